//! Monotonic time and wall clock time.
//!
//! Invariant: validity is computed from [`Moment`]s only. [`WallTime`] is for tokens, where an error costs a
//! round trip but no safety, and for the nodes' clocks.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A reading of a monotonic clock that also counts while the machine is suspended.
///
/// Moments of different processes can't be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(Duration);

impl Moment {
    /// The moment `since_origin` after the clock's arbitrary origin.
    pub const fn from_origin(since_origin: Duration) -> Self {
        Self(since_origin)
    }

    /// The time since the clock's arbitrary origin.
    pub const fn since_origin(self) -> Duration {
        self.0
    }

    /// The duration from `earlier` to this moment; zero if `earlier` is later.
    pub const fn saturating_since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(rhs))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, rhs: Duration) -> Self {
        Self(self.0.saturating_sub(rhs))
    }
}

/// A wall clock's reading in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallTime(u64);

impl WallTime {
    /// The time `micros` microseconds after the Unix epoch.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }

    /// Microseconds since the Unix epoch.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// This time plus `by`.
    #[must_use]
    pub fn plus(self, by: Duration) -> Self {
        Self(self.0.saturating_add(micros(by)))
    }

    /// This time minus `by`; the epoch at the earliest.
    #[must_use]
    pub fn minus(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(micros(by)))
    }

    /// The duration from `earlier` to this time; zero if `earlier` is later.
    pub const fn saturating_since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// A duration in whole microseconds, saturating.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// A duration in whole milliseconds, rounded up, so that a node keeps a lease no shorter than asked.
pub(crate) fn millis_ceil(duration: Duration) -> u64 {
    let rest = duration.subsec_nanos().div_ceil(1_000_000);
    duration.as_secs().saturating_mul(1_000).saturating_add(rest.into())
}

/// The median, the lower one of an even number. `None` if there are no values.
pub fn median<T: Copy + Ord>(mut values: Vec<T>) -> Option<T> {
    median_of(&mut values)
}

/// Like [`median`]. It sorts the values.
pub(crate) fn median_of<T: Copy + Ord>(values: &mut [T]) -> Option<T> {
    values.sort_unstable();
    let middle = values.len().checked_sub(1)? / 2;
    values.get(middle).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn milliseconds_are_rounded_up_never_down() {
        assert_eq!(millis_ceil(Duration::from_micros(1)), 1);
        assert_eq!(millis_ceil(Duration::from_millis(7)), 7);
        assert_eq!(millis_ceil(Duration::from_micros(7_001)), 8);
        assert_eq!(millis_ceil(Duration::from_nanos(2_999_000_001)), 3_000);
        assert_eq!(millis_ceil(Duration::MAX), u64::MAX);
    }

    #[test]
    fn time_never_runs_below_zero() {
        let early = Moment::from_origin(Duration::from_secs(1));
        assert_eq!(early.saturating_since(early + Duration::from_secs(1)), Duration::ZERO);
        assert_eq!(WallTime::from_micros(5).minus(Duration::from_secs(1)), WallTime::default());
    }

    #[test]
    fn one_wild_clock_does_not_move_the_median() {
        let at = WallTime::from_micros;
        assert_eq!(median::<WallTime>(vec![]), None);
        assert_eq!(median(vec![at(7)]), Some(at(7)));
        assert_eq!(median(vec![at(u64::MAX), at(10), at(12)]), Some(at(12)));
        assert_eq!(median(vec![at(0), at(10), at(12), at(u64::MAX)]), Some(at(10)));
    }
}
