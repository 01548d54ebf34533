//! How long a lock is valid, when it is renewed, and why it is lost.
//!
//! Invariant: the validity ends before the lease does on any node, if the clocks' rates differ by less than
//! the drift factor.

use std::time::Duration;

use crate::time::Moment;

/// The part of each lease that is reserved for clock drift: `lease × factor + margin`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Drift {
    factor: f64,
    margin: Duration,
}

/// The default factor: 1 %, a hundred times the drift between unsynchronised quartz clocks.
pub const DEFAULT_DRIFT_FACTOR: f64 = 0.01;
/// The default margin. Redis expires keys by whole milliseconds and a cached clock. This allows one
/// millisecond for each.
pub const DEFAULT_DRIFT_MARGIN: Duration = Duration::from_millis(2);
/// The highest factor. A higher one would leave less than half of the lease.
pub const MAX_DRIFT_FACTOR: f64 = 0.5;

impl Default for Drift {
    fn default() -> Self {
        Self { factor: DEFAULT_DRIFT_FACTOR, margin: DEFAULT_DRIFT_MARGIN }
    }
}

impl Drift {
    /// `None` unless 0 ≤ factor ≤ [`MAX_DRIFT_FACTOR`].
    pub fn new(factor: f64, margin: Duration) -> Option<Self> {
        (0.0..=MAX_DRIFT_FACTOR).contains(&factor).then_some(Self { factor, margin })
    }

    /// The part of this lease that is reserved.
    pub fn of(self, lease: Duration) -> Duration {
        lease.mul_f64(self.factor).saturating_add(self.margin)
    }

    /// The end of the validity of a lease that was asked for at `started`. A lease that is shorter than the
    /// reserved part is never valid.
    pub fn valid_until(self, started: Moment, lease: Duration) -> Moment {
        started + lease.saturating_sub(self.of(lease))
    }
}

/// Why a held lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
pub enum LossReason {
    /// Its validity ended before a renewal succeeded.
    #[display("the lock expired before it was renewed")]
    Expired,
    /// The nodes responded that it is not held, held by another owner, or revoked.
    #[display("the lock is gone from the nodes, or was revoked")]
    Gone,
    /// It has reached its time limit, or was held for the longest time that `max_hold` allows.
    #[display("the lock was held for its maximum time")]
    HeldTooLong,
}

/// A lock is renewed when this fraction of its validity is left: two more attempts fit in.
pub(crate) const RENEW_AT: f64 = 2.0 / 3.0;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ten_seconds_lose_one_per_cent_and_two_milliseconds() {
        assert_eq!(Drift::default().of(Duration::from_secs(10)), Duration::from_millis(102));
    }

    #[test]
    fn factors_that_leave_nothing_are_refused() {
        for factor in [-0.01, 0.51, f64::NAN, f64::INFINITY] {
            assert_eq!(Drift::new(factor, Duration::ZERO), None, "{factor}");
        }
    }

    proptest! {
        #[test]
        fn validity_never_exceeds_the_lease_and_never_runs_backwards(
            lease in 0u64..10_000_000, started in 0u64..10_000_000,
            factor in 0.0..=MAX_DRIFT_FACTOR, margin in 0u64..10_000,
        ) {
            let drift = Drift::new(factor, Duration::from_micros(margin)).unwrap();
            let started = Moment::from_origin(Duration::from_micros(started));
            let lease = Duration::from_micros(lease);
            let until = drift.valid_until(started, lease);
            prop_assert!(until >= started);
            prop_assert!(until <= started + lease);
            let longer = drift.valid_until(started, lease + Duration::from_millis(1));
            prop_assert!(longer >= until, "a longer lease is never valid for less");
        }
    }
}
