//! The tokens with which a process passes a lock on without the nodes.
//!
//! Proposed tokens are multiples of 64, so the 63 numbers after a granted token are free. `with_lock` gives them
//! to the next calls in this process, and sends nothing to the nodes.
//!
//! Invariant: tokens rise, and none is given twice. A section gets one only if it had asked before the
//! grant was proposed. At that time no other client could have a higher token. This needs no clock.

use std::time::Duration;

use crate::protocol::token::{FencingToken, TOKENS_PER_GRANT};
use crate::protocol::validity::RENEW_AT;

/// The tokens after that of a grant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenRange {
    /// When the grant was proposed, as an event index.
    pub(crate) proposed: u64,
    pub(crate) lease: Duration,
}

impl TokenRange {
    /// The token for a section that asked for this `lease`, if this much validity is `left`. `last` is the token of the
    /// section before it. `None` if the section must ask the nodes.
    ///
    /// `asked` is when the section asked, or when the lock may have been released, if that was later. If it was after
    /// the proposal, another client may have a higher token.
    pub(crate) fn next(
        self,
        last: FencingToken,
        asked: u64,
        lease: Duration,
        left: Duration,
    ) -> Option<FencingToken> {
        let next = last.next();
        let is_free = next > last && !next.as_u64().is_multiple_of(TOKENS_PER_GRANT.into());
        // The section gets nearly all of the lease that it asked for.
        let is_fresh = left >= self.lease.mul_f64(RENEW_AT);
        (is_free && is_fresh && asked < self.proposed && lease == self.lease).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LEASE: Duration = Duration::from_secs(10);
    const LAST: FencingToken = FencingToken::new(1_024);
    const RANGE: TokenRange = TokenRange { proposed: 10, lease: LEASE };

    #[test]
    fn a_section_that_asked_later_or_for_another_lease_must_ask_the_nodes() {
        assert_eq!(RANGE.next(LAST, 10, LEASE, LEASE), None, "asked later, or was released");
        assert_eq!(RANGE.next(LAST, 9, LEASE * 2, LEASE), None, "wants more");
        assert!(RANGE.next(LAST, 9, LEASE, LEASE).is_some());
    }

    #[test]
    fn a_lease_that_is_due_for_renewal_is_not_passed_on() {
        assert_eq!(RANGE.next(LAST, 1, LEASE, LEASE.mul_f64(0.6)), None);
        assert!(RANGE.next(LAST, 1, LEASE, LEASE.mul_f64(0.9)).is_some());
    }

    proptest! {
        #[test]
        fn tokens_rise_below_the_next_multiple_and_go_to_earlier_sections_only(
            proposed in 0u64..50,
            asks in prop::collection::vec((0u64..60, 0u64..12_000, any::<bool>()), 0..200),
        ) {
            let range = TokenRange { proposed, lease: LEASE };
            let mut last = LAST;
            for (event, left, same) in asks {
                let lease = if same { LEASE } else { LEASE / 2 };
                let left = Duration::from_millis(left);
                if let Some(token) = range.next(last, event, lease, left) {
                    prop_assert!(token > last && token.as_u64() < 1_024 + u64::from(TOKENS_PER_GRANT));
                    prop_assert!(event < proposed && same);
                    prop_assert!(left > LEASE / 2);
                    last = token;
                }
            }
            prop_assert_eq!(range.next(FencingToken::MAX, 0, LEASE, LEASE), None);
        }
    }
}
