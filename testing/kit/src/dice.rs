//! Random numbers from a seed.

use std::time::Duration;

use everlock::internal::Entropy;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// Returns the same numbers for the same seed.
#[derive(Debug)]
pub struct Dice(Mutex<StdRng>);

impl Entropy for Dice {
    fn bits(&self) -> u64 {
        self.0.lock().next_u64()
    }
}

impl Dice {
    /// The numbers of this seed.
    pub fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }

    /// The numbers of one of several streams of this seed.
    pub fn stream(seed: u64, stream: u64) -> Self {
        Self::new(seed ^ stream.rotate_left(40))
    }

    /// A number below this one.
    pub fn below(&self, sides: u64) -> u64 {
        self.bits() % sides
    }

    /// A number from `-most` to `most`.
    pub fn either_way(&self, most: i64) -> i64 {
        let drawn = self.below(2 * most.unsigned_abs() + 1);
        drawn.cast_signed() - most
    }

    /// Returns `true` once in this many times.
    pub fn one_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// An index into a list of this length.
    pub fn index(&self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("it is below an index")
    }

    /// A time from `least` to `most` milliseconds.
    pub fn millis(&self, least: u64, most: u64) -> Duration {
        Duration::from_millis(least + self.below(most - least + 1))
    }

    /// The same, but each power of two is equally likely, so most times are short.
    pub fn mostly_short(&self, least: u64, most: u64) -> Duration {
        let doublings = (most / least).ilog2() + 1;
        let scale = least << self.below(u64::from(doublings));
        self.millis(scale, (2 * scale).min(most))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_stay_within_their_bounds() {
        let dice = Dice::new(1);
        for _ in 0..10_000 {
            let time = dice.mostly_short(10, 4_000);
            assert!((10..=4_000).contains(&time.as_millis()), "{time:?}");
        }
    }
}
