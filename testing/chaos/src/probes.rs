//! Measures, outside the product, when the machine is too busy.
//!
//! A watchdog thread records when it oversleeps, and when the kernel reports that a client or a proxy had to wait for
//! a CPU. One thread for each server records when it answers late without a fault.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::pauses::{Cause, Pause, Target};
use crate::servers::Servers;
use crate::{micros, now};

/// The time between two probes.
const REST: Duration = Duration::from_millis(100);
/// A probe that ends this many microseconds too late shows a pause. A request needs several steps within the node
/// timeout.
const SLOW: u64 = 75_000;
/// A thread that only has much work also waits for a CPU, but for less than this each time.
const LONG_WAIT: u64 = SLOW / 3;

/// The pauses of a run. The threads end with this value.
#[derive(Default)]
pub(crate) struct Probes {
    /// The servers that have a fault now, in the order of [`Servers::all`].
    pub(crate) faulty: Mutex<Vec<bool>>,
    processes: Mutex<Vec<(u32, Target)>>,
    pauses: Mutex<Vec<Pause>>,
}

/// The kernel's account of one thread. Times are in microseconds.
#[derive(Clone, Copy)]
struct Scheduling {
    ran: u64,
    waited: u64,
    turns: u64,
}

impl Probes {
    pub(crate) fn start(servers: &Arc<Servers>) -> Arc<Self> {
        let count = servers.all().len();
        let probes = Arc::new(Self { faulty: Mutex::new(vec![false; count]), ..Self::default() });
        for index in 0..count {
            let (probes, servers) = (Arc::downgrade(&probes), Arc::downgrade(servers));
            std::thread::spawn(move || while probe(&probes, &servers, index).is_some() {});
        }
        let watchdog = Arc::downgrade(&probes);
        std::thread::spawn(move || {
            let (mut threads, mut last) = (HashMap::new(), now());
            loop {
                std::thread::sleep(REST);
                let Some(probes) = watchdog.upgrade() else { return };
                probes.late(Cause::BusyMachine, Target::All, last + micros(REST));
                last = now();
                threads = probes.compare_threads(&threads);
            }
        });
        probes
    }

    /// Records when this process waits for a CPU, until it ends.
    pub(crate) fn watch(&self, pid: u32, target: Target) {
        self.processes.lock().unwrap().push((pid, target));
    }

    /// Records a pause that the run has injected, from then until now.
    pub(crate) fn injected(&self, target: Target, from: u64) {
        self.pauses.lock().unwrap().push(Pause {
            cause: Cause::Injected,
            target,
            time: from..now(),
        });
    }

    /// The pauses so far.
    pub(crate) fn pauses(&self) -> Vec<Pause> {
        self.pauses.lock().unwrap().clone()
    }

    /// Called at the end of something that was due at `from`.
    pub(crate) fn late(&self, cause: Cause, target: Target, from: u64) {
        let until = now();
        if until > from + SLOW {
            self.pauses.lock().unwrap().push(Pause { cause, target, time: from..until });
        }
    }

    /// Records the long waits of threads since the earlier accounts, and returns the present ones.
    fn compare_threads(
        &self,
        earlier: &HashMap<PathBuf, Scheduling>,
    ) -> HashMap<PathBuf, Scheduling> {
        let mut present = HashMap::new();
        self.processes.lock().unwrap().retain(|(pid, target)| {
            let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return false };
            for thread in threads.flatten().map(|thread| thread.path()) {
                let Some(after) = Scheduling::read(&thread) else { continue };
                if let Some(before) = earlier.get(&thread) {
                    let waited = after.waited.saturating_sub(before.waited);
                    if waited > LONG_WAIT * after.turns.saturating_sub(before.turns) {
                        self.late(Cause::BusyMachine, *target, now() - waited);
                    }
                }
                present.insert(thread, after);
            }
            true
        });
        present
    }
}

impl Scheduling {
    /// `None` if the thread has ended, or on a system without these accounts.
    fn read(thread: &Path) -> Option<Self> {
        let text = fs::read_to_string(thread.join("schedstat")).ok()?;
        let mut numbers = text.split_whitespace().map(|number| number.parse::<u64>().ok());
        let mut next = || numbers.next()?;
        Some(Self { ran: next()? / 1_000, waited: next()? / 1_000, turns: next()? })
    }
}

/// Returns `None` if the run is over.
fn probe(probes: &Weak<Probes>, servers: &Weak<Servers>, index: usize) -> Option<()> {
    let is_faulty = || Some(probes.upgrade()?.faulty.lock().unwrap()[index]);
    let due = now() + micros(REST);
    std::thread::sleep(REST);
    if is_faulty()? {
        return Some(());
    }
    let servers = servers.upgrade()?;
    let server = servers.all()[index];
    let process = PathBuf::from(format!("/proc/{}", server.pid().unwrap_or_default()));
    let ran = || Scheduling::read(&process).map_or(0, |account| account.ran);
    let before = ran();
    let _ = server.try_command(&[b"PING"]);
    // The product's own commands may have kept the server busy.
    let computed = ran().saturating_sub(before);
    if !is_faulty()? {
        probes.upgrade()?.late(Cause::SlowServer, Target::Server(index), due + computed);
    }
    Some(())
}
