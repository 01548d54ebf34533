//! Random numbers. No other module draws them, so that tests can replace them by a seeded generator.

use std::cell::RefCell;
use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};

use rand::rngs::{StdRng, SysRng};
use rand::{Rng, SeedableRng};

use crate::time::WallTime;

/// A source of random numbers.
pub trait Entropy: Send + Sync + fmt::Debug {
    /// 64 random bits.
    fn bits(&self) -> u64;
}

/// A generator for each thread, seeded by the operating system. The child of a fork gets a new seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn bits(&self) -> u64 {
        thread_local! {
            static GENERATOR: RefCell<Generator> = RefCell::new(Generator::new());
        }
        GENERATOR.with_borrow_mut(Generator::bits)
    }
}

/// The process id at the last call of [`check_process`].
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// Notices a fork that runs no handlers, such as a raw `clone`. The child of a fork needs a new client, so each
/// client calls this once.
pub(crate) fn check_process() {
    let process = std::process::id();
    // A write would take the value out of the caches of other cores.
    if PROCESS.load(Ordering::Relaxed) != process {
        PROCESS.store(process, Ordering::Relaxed);
    }
}

/// The numbers of one thread. A fork copies them, and equal owner ids would give two holders.
struct Generator {
    /// Learns of forks by `pthread_atfork`. Asking for the process id would cost each number a system call.
    forks: forkguard::Guard,
    /// [`PROCESS`] when the numbers were seeded.
    process: u32,
    numbers: StdRng,
}

impl Generator {
    fn new() -> Self {
        let (forks, numbers) = (forkguard::new(), StdRng::try_from_rng(&mut SysRng));
        let process = PROCESS.load(Ordering::Relaxed);
        Self { forks, process, numbers: numbers.expect("the operating system has random numbers") }
    }

    fn bits(&mut self) -> u64 {
        if self.forks.detected_fork() || self.process != PROCESS.load(Ordering::Relaxed) {
            *self = Self::new();
        }
        self.numbers.next_u64()
    }
}

/// A random number in `0.0..1.0`.
pub(crate) fn roll(entropy: &dyn Entropy) -> f64 {
    const STEPS: u64 = 1 << 32;
    let step = u32::try_from(entropy.bits() % STEPS).unwrap_or(0);
    f64::from(step) / 4_294_967_296.0
}

/// A new UUID of version 7.
pub(crate) fn uuid_v7(entropy: &dyn Entropy, wall: WallTime) -> uuid::Uuid {
    let mut random = [0; 10];
    random[..8].copy_from_slice(&entropy.bits().to_le_bytes());
    random[8..].copy_from_slice(&entropy.bits().to_le_bytes()[..2]);
    uuid::Builder::from_unix_timestamp_millis(wall.as_micros() / 1_000, &random).into_uuid()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::OwnerId;

    #[test]
    fn fresh_owner_ids_differ() {
        let all: std::collections::BTreeSet<_> = (0..1_000).map(|_| OwnerId::fresh()).collect();
        assert_eq!(all.len(), 1_000);
    }

    #[cfg(unix)]
    #[test]
    fn the_children_of_a_fork_draw_other_numbers() {
        use std::io::{Read as _, Write as _};
        let of_child = || {
            let (mut reader, mut writer) = std::io::pipe().unwrap();
            if matches!(fork::fork().unwrap(), fork::Fork::Child) {
                let written = writer.write_all(&SystemEntropy.bits().to_le_bytes());
                std::process::exit(written.is_err().into());
            }
            drop(writer);
            let mut bytes = [0; 8];
            reader.read_exact(&mut bytes).unwrap();
            u64::from_le_bytes(bytes)
        };
        let drawn = [SystemEntropy.bits(), of_child(), of_child(), SystemEntropy.bits()];
        assert_eq!(std::collections::BTreeSet::from(drawn).len(), 4);
    }

    #[test]
    fn copies_of_a_generator_in_another_process_draw_other_numbers() {
        // Only unsafe code can fork without handlers, so this sets up what such a child inherits.
        let of_child = || {
            let (process, numbers) = (std::process::id() + 1, StdRng::seed_from_u64(1));
            PROCESS.store(process, Ordering::Relaxed);
            let mut copy = Generator { process, numbers, ..Generator::new() };
            OwnerId::fresh();
            copy.bits()
        };
        assert_ne!(of_child(), of_child());
    }

    #[test]
    fn rolls_stay_below_one() {
        #[derive(Debug)]
        struct Highest;
        impl Entropy for Highest {
            fn bits(&self) -> u64 {
                u64::MAX
            }
        }
        assert!(roll(&Highest) < 1.0);
    }
}
