//! When the lock of a command is renewed.
//!
//! The command is ended `--kill-after` before the end of the validity, so it has less time for an outage than the holder
//! of a library. It therefore renews sooner, and never later than in `testing/scenarios/renewals.json`.

use std::time::Duration;

/// The lock is renewed this often within the usable part of the lease, so that an outage may take most of it.
const RENEWALS: u32 = 5;
/// After a failure, it is tried this often within that time.
const RETRIES: u32 = 40;
/// A lower `renewWithin` counts as this. No proxy sends one.
const SHORTEST_WITHIN: Duration = Duration::from_millis(100);
/// The shortest time after which a renewal is slow.
const SHORTEST_SLOW: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    /// The lease without `--kill-after`.
    pub(super) usable: Duration,
    /// `renewWithin` of the last success.
    pub(super) within: Option<Duration>,
}

impl Schedule {
    /// The longest time from the start of one renewal to the start of the next.
    pub(super) fn interval(self) -> Duration {
        (self.usable / RENEWALS).min(self.within.unwrap_or(Duration::MAX).max(SHORTEST_WITHIN))
    }

    /// That time after a success with this validity.
    pub(super) fn after_success(self, validity: Duration) -> Duration {
        self.interval().min(validity / 3)
    }

    /// That time without a response, if this much validity is left at the start.
    pub(super) fn in_silence(self, left: Duration) -> Duration {
        self.interval().min((left / 3).max(SHORTEST_SLOW))
    }

    /// The longest pause after a failure. The library's rule applies, too.
    pub(super) fn longest_retry(self) -> Duration {
        self.usable / RETRIES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use everlock_testkit::renewals::{After, table};

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn no_renewal_is_later_than_in_the_table() {
        for row in table().renewals {
            let schedule = Schedule { usable: ms(row.lease), within: row.within.map(ms) };
            let interval = match row.after {
                After::Success => schedule.after_success(ms(row.left + row.took)),
                After::Silence => schedule.in_silence(ms(row.left)),
                // The library's loop follows the rows for failures, and the command has no time limit.
                After::Failure | After::SuccessAtTheLimit | After::AwaitedSilence => continue,
            };
            assert!(interval <= ms(row.took + row.next), "{row:?}: {interval:?}");
        }
    }

    #[test]
    fn the_default_lease_is_renewed_every_two_seconds() {
        let schedule = Schedule { usable: ms(10_000), within: None };
        assert_eq!(schedule.after_success(ms(14_848)), ms(2_000));
        assert_eq!(schedule.in_silence(ms(12_848)), ms(2_000));
        assert_eq!(schedule.longest_retry(), ms(250));
    }
}
