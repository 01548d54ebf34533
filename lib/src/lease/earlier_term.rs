//! Decides how long an acquire waits for a holder that has the name of its own owner.
//!
//! That holder may be the term of a process that has died, and then a restarted owner gets its lease back. But it may
//! also be a process that still runs, or another kind of lock. Only a renewal or the expiry tells them apart.
//!
//! Invariant: an acquire never ends such a holder, and waits for it for about one ttl at most.

use std::time::Duration;

use crate::clock::Moment;
use crate::protocol::validity::Drift;

/// The bounds of the time between two attempts, which is otherwise a tenth of the ttl.
const SOONEST_LOOK: Duration = Duration::from_millis(1);
const LATEST_LOOK: Duration = Duration::from_secs(1);

/// What the attempts of one lease have seen of such a holder. The default has seen none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EarlierTerm {
    /// Its lease ends by then, unless it is renewed.
    ends_by: Option<Moment>,
    next_look: Option<Duration>,
}

impl EarlierTerm {
    /// After a request that was `asked` and `answered` at these times, and has shown that this much of its lease is `left`.
    pub(super) fn after(
        self,
        (asked, answered): (Moment, Moment),
        left: Duration,
        ttl: Duration,
    ) -> Self {
        let slack = Drift::default().of(ttl);
        if left > ttl + slack {
            return Self::default();
        }
        let latest = answered + left + slack;
        match self.ends_by.unwrap_or(latest) {
            end if end < asked + left => Self { ends_by: Some(latest), next_look: None },
            end => {
                let next_look = (left + SOONEST_LOOK).min(ttl / 10);
                let next_look = Some(next_look.clamp(SOONEST_LOOK, LATEST_LOOK));
                Self { ends_by: Some(end), next_look }
            }
        }
    }

    /// The time until the next attempt. `None` if the holder is renewed, or lasts longer than a term can.
    pub(super) const fn next_look(self) -> Option<Duration> {
        self.next_look
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds until the next attempt after each of these looks, which have a time and the rest of the lease.
    fn next_looks<const N: usize>(looks: [(u64, u64); N]) -> [Option<u128>; N] {
        let mut term = EarlierTerm::default();
        looks.map(|(at, left)| {
            let asked = Moment::from_origin(Duration::from_millis(at));
            let times = (asked, asked + Duration::from_millis(5));
            term = term.after(times, Duration::from_millis(left), Duration::from_secs(5));
            term.next_look().map(|time| time.as_millis())
        })
    }

    #[test]
    fn a_term_is_watched_until_it_ends() {
        let looks = [(0, 5_000), (500, 4_530), (4_900, 100)];
        assert_eq!(next_looks(looks), [Some(500), Some(500), Some(101)]);
    }

    #[test]
    fn a_renewal_ends_the_wait_and_a_later_acquire_waits_again() {
        let looks = [(0, 4_000), (500, 4_900), (1_000, 4_400)];
        assert_eq!(next_looks(looks), [Some(500), None, Some(500)]);
    }

    #[test]
    fn small_renewals_add_up() {
        let looks = [(0, 4_000), (500, 3_540), (1_000, 3_080)];
        assert_eq!(next_looks(looks), [Some(500), Some(500), None]);
    }

    #[test]
    fn a_holder_that_lasts_longer_than_a_term_is_not_awaited() {
        assert_eq!(next_looks([(0, 6_000), (0, u64::MAX)]), [None, None]);
    }
}
