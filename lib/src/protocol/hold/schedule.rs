//! When a lock is renewed. All clients follow the same rules: `testing/scenarios/renewals.json` has their cases.

use std::time::Duration;

/// The shortest time between renewals.
pub(crate) const SHORTEST_INTERVAL: Duration = Duration::from_millis(5);
/// After a failure, the next renewal follows after this fraction of the remaining validity.
pub(crate) const RETRY_AFTER: f64 = 0.25;
/// The longest pause after a failure. With it, one failure leaves enough validity for an outage.
const LONGEST_RETRY: Duration = Duration::from_millis(1_500);

/// What the next renewal depends on. The methods return the time until that renewal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    pub(crate) lease: Duration,
    /// The rest of the validity.
    pub(crate) left: Duration,
    /// The time since the last request began.
    pub(crate) took: Duration,
    /// The longest time between the starts of two renewals.
    pub(crate) within: Option<Duration>,
}

impl Pace {
    /// The time until the next renewal after a success: a third of the validity. It counts from the start of the
    /// request, because a slow reply leaves less of the validity for an outage.
    pub(crate) fn after_success(self) -> Duration {
        self.after(self.left.saturating_add(self.took).min(self.lease) / 3)
    }

    /// The time until the next renewal if the lease already reaches the time limit. Such renewals gain no time. But
    /// they notice a revocation, and store the lock again after a restart of its only node.
    pub(crate) fn at_limit(self) -> Duration {
        self.after(self.lease / 3)
    }

    /// The time until the next renewal after a failure. The node may be in a short pause, and several tries must fit
    /// into that.
    pub(crate) fn after_failure(self) -> Duration {
        let pause = self.left.mul_f64(RETRY_AFTER).min(LONGEST_RETRY);
        Self { within: self.within.map(|within| within / 2), ..self }.pause(pause)
    }

    /// Returns this `time`, shortened so that the next renewal respects `within`.
    pub(crate) fn pause(self, time: Duration) -> Duration {
        self.after(self.took.saturating_add(time))
    }

    /// The rest of an `interval` that counts from the start of the last request, as far as `within` allows it.
    fn after(self, interval: Duration) -> Duration {
        let interval = self.within.map_or(interval, |within| within.min(interval));
        interval.saturating_sub(self.took).max(SHORTEST_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::validity::Drift;
    use everlock_testkit::renewals::{After, table};
    use proptest::prelude::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn renewals_are_due_as_in_the_table() {
        for row in table().renewals {
            let (lease, left, took) = (ms(row.lease), ms(row.left), ms(row.took));
            let pace = Pace { lease, left, took, within: row.within.map(ms) };
            let next = match row.after {
                After::Success => pace.after_success(),
                After::SuccessAtTheLimit => pace.at_limit(),
                After::Failure => pace.after_failure(),
                // The node timeout makes a failure of it. The command's tests have these rows.
                After::Silence | After::AwaitedSilence => continue,
            };
            assert_eq!(next, ms(row.next), "{row:?}");
        }
    }

    proptest! {
        /// `docs/concepts/guarantees.md` promises 0.6 × lease − 4 s, and gives the holder 3 s more.
        #[test]
        fn a_holder_outlives_the_promised_outage_also_after_a_failure_and_a_slow_reply(
            lease in 7_000u64..3_600_000, took in 0u64..2_000,
        ) {
            let (lease, took) = (ms(lease), ms(took));
            let left = lease.saturating_sub(Drift::default().of(lease) + took);
            let mut pace = Pace { lease, left, took, within: None };
            pace.left -= pace.after_success();
            pace.left -= pace.after_failure();
            let outage = lease.mul_f64(0.6).saturating_sub(ms(1_000));
            prop_assert!(pace.left > outage);
            let left_after_it = pace.left.saturating_sub(outage);
            while pace.left > left_after_it {
                pace.left = pace.left.saturating_sub(pace.after_failure());
            }
            prop_assert!(!pace.left.is_zero());
        }
    }
}
