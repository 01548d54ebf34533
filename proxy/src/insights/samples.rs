//! The samples of one key or of all keys.

use std::ops::AddAssign;
use std::time::Duration;

use everlock::clock::Moment;
use everlock_http_api::millis_up;
use serde::{Deserialize, Serialize};

/// The samples of the current period and of the previous one.
#[derive(Debug)]
pub(super) struct Window {
    period: Duration,
    since: Moment,
    present: KeySamples,
    past: KeySamples,
    /// The time for which the key was held, in the current period and in the previous one.
    occupied: [Duration; 2],
}

/// The recorded requests for one key, or for all keys.
#[derive(Clone, Copy, Debug, Default, derive_more::AddAssign, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeySamples {
    /// The length of the recording, in milliseconds.
    pub window_ms: u64,
    /// Acquires that have ended.
    pub acquires: u64,
    /// Acquires that got the lock.
    pub acquired: u64,
    /// Acquires that failed because another owner held the lock.
    pub contended: u64,
    /// Acquires that were refused before their first attempt. They count for no key.
    #[serde(default)]
    pub refused: u64,
    /// The attempts of all acquires.
    pub attempts: u64,
    /// How long all acquires took together, in milliseconds.
    pub wait_ms: u64,
    /// The releases of locks.
    pub holds: u64,
    /// How long the locks were held until their release, in milliseconds.
    pub held_ms: u64,
    /// The longest of these times, in milliseconds.
    pub longest_hold_ms: Highest,
    /// The longest lease that clients asked for, in milliseconds.
    pub lease_ms: Highest,
    /// Releases that did not find the lock. Usually its lease had ended.
    pub late: u64,
}

/// The highest of the numbers that were added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Highest(pub u64);

impl AddAssign for Highest {
    fn add_assign(&mut self, other: Self) {
        self.0 = self.0.max(other.0);
    }
}

impl Window {
    pub(super) fn new(period: Duration, now: Moment) -> Self {
        Self {
            period,
            since: now,
            present: KeySamples::default(),
            past: KeySamples::default(),
            occupied: [Duration::ZERO; 2],
        }
    }

    /// The samples of the current period.
    pub(super) fn present(&mut self, now: Moment) -> &mut KeySamples {
        let age = now.saturating_since(self.since);
        if age >= self.period {
            self.past = std::mem::take(&mut self.present);
            self.past.window_ms = millis_up(age);
            self.occupied = [Duration::ZERO, self.occupied[0]];
            if age >= 2 * self.period {
                (self.past, self.occupied) = Default::default();
            }
            self.since = now;
        }
        &mut self.present
    }

    /// The beginning of both periods.
    pub(super) fn start(&mut self, now: Moment) -> Moment {
        self.present(now);
        self.since - Duration::from_millis(self.past.window_ms)
    }

    /// Adds to the time for which the key was held, until `now`.
    pub(super) fn occupy(&mut self, held: Duration, now: Moment) {
        self.present(now);
        let of_present = held.min(now.saturating_since(self.since));
        self.occupied[0] += of_present;
        self.occupied[1] += held.saturating_sub(of_present);
    }

    /// The time for which the key was held in both periods.
    pub(super) fn occupied(&mut self, now: Moment) -> Duration {
        let length = now.saturating_since(self.start(now));
        length.min(self.occupied.iter().sum())
    }

    /// The samples of both periods.
    pub(super) fn samples(&mut self, now: Moment) -> KeySamples {
        let mut all = *self.present(now);
        all.window_ms = millis_up(now.saturating_since(self.since));
        all += self.past;
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insights::KEY_PERIOD;

    #[test]
    fn samples_are_forgotten_after_two_periods() {
        let start = Moment::default();
        let mut window = Window::new(KEY_PERIOD, start);
        window.present(start).acquired = 1;
        window.present(start + KEY_PERIOD).acquired = 2;
        let both = window.samples(start + KEY_PERIOD * 3 / 2);
        let length = millis_up(KEY_PERIOD * 3 / 2);
        assert_eq!((both.acquired, both.window_ms), (3, length));
        assert_eq!(window.samples(start + KEY_PERIOD * 2).acquired, 2);
        assert_eq!(window.samples(start + KEY_PERIOD * 4).acquired, 0);
    }
}
