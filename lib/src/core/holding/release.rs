//! Decides up to which number a release deletes its owner's values, and whether it may answer that there were none.
//!
//! Invariant: a release never goes beyond the step or the grant that it names. One by the owner id alone goes only as
//! far as its own clock and the numbers that nodes have shown it.

use std::time::Duration;

use crate::core::quorum::hold_outcome::{Counts, HoldOutcome};
use crate::core::quorum::replies::Replies;
use crate::core::vote::{FaultKind, Vote};

/// The number of a step may be this many microseconds ahead of the clock. A higher one is used only if a node has it,
/// since callers could make it up.
const MOST_AHEAD: u64 = 100_000;

/// A node is late if it answers a release this long after another one has deleted the lock. The next holder may have
/// deleted its value by then, so it counts as if it had the lock.
pub(crate) fn late_after(node_timeout: Duration) -> Duration {
    node_timeout / 10
}

/// How long a client waits before it deletes a lock whose release by another client is under way. That release would
/// otherwise answer that the lock was not held.
pub(crate) fn wait_for_release(node_timeout: Duration) -> Duration {
    2 * late_after(node_timeout)
}

/// The numbers of one release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The number of its first round.
    pub(crate) first: u64,
    /// Its number if nobody reads the replies.
    pub(crate) at_once: u64,
    /// The highest number of a later round.
    last: u64,
}

impl Bounds {
    /// For a release by the owner id alone, when the token clock reads `present`.
    pub(crate) const fn by_owner(present: u64) -> Self {
        Self { first: present, at_once: present, last: u64::MAX }
    }

    /// For a release that names a step.
    pub(crate) fn of_step(step: u64, present: u64) -> Self {
        let first = step.min(present.saturating_add(MOST_AHEAD));
        Self { first, at_once: first, last: step }
    }

    /// For a grant with this number whose validity has ended. The owner may have acquired the lock again since.
    pub(crate) const fn of_expired_grant(number: u64) -> Self {
        Self { first: number, at_once: number, last: number }
    }

    /// For a valid grant with this number. Another process may have extended it by name. The exact number comes
    /// first, since nodes need not record that one.
    pub(crate) fn of_grant(number: u64, present: u64) -> Self {
        let last = number.max(present);
        Self { first: number, at_once: last, last }
    }

    /// The number of the round after one with `up_to`, if a node has kept a `newer` value.
    pub(crate) fn next(self, up_to: u64, newer: Option<u64>) -> Option<u64> {
        let newer = newer.filter(|newer| *newer > up_to && *newer <= self.last)?;
        Some(newer.max(self.at_once))
    }
}

/// The outcome of a release whose `replies` say that the lock is not held, without the nodes that don't vote by the
/// `pings` that followed it. `None` if that is not known yet. `found` says for each node whether it has deleted the lock
/// by now, and whether its late reply has shown a later value.
pub(crate) fn on_voters(
    replies: &Replies,
    found: impl Iterator<Item = (bool, bool)>,
    pings: &Replies,
) -> Option<HoldOutcome> {
    let (mut counts, mut is_any_silent) = (Counts::default(), false);
    for (((vote, (has_deleted, has_later)), ping), votes) in
        replies.votes().zip(found).zip(pings.votes()).zip(pings.voting())
    {
        let has_failed = |vote| matches!(vote, Some(&Vote::Failed(_)));
        let is_silent = has_later || has_failed(vote) || vote.is_none() && has_failed(ping);
        // A ping is a write, which a full server refuses. A timeout shows nothing, since this client may have been paused.
        let has_refused =
            matches!(ping, Some(Vote::Failed(fault)) if fault.kind != FaultKind::Timeout);
        is_any_silent |= is_silent;
        *if has_deleted {
            &mut counts.done
        } else if ping.is_none() && !is_silent {
            &mut counts.pending
        } else if is_silent || !votes && !has_refused {
            &mut counts.unknown
        } else {
            &mut counts.absent
        } += 1;
    }
    match counts.release()? {
        // No node has the lock any more, unless one is silent.
        HoldOutcome::Unavailable if !is_any_silent && counts.pending > 0 => None,
        HoldOutcome::Unavailable if !is_any_silent && counts.done > 0 => Some(HoldOutcome::Done),
        HoldOutcome::Unavailable if !is_any_silent => Some(HoldOutcome::NotHeld),
        outcome => Some(outcome),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_by_owner_follows_any_newer_value() {
        assert_eq!(Bounds::by_owner(10).next(10, Some(50)), Some(50));
        assert_eq!(Bounds::of_step(7, 10).next(7, Some(8)), None);
        assert_eq!(Bounds::of_expired_grant(7).next(7, Some(8)), None);
        assert_eq!(Bounds::of_grant(7, 10).next(7, Some(8)), Some(10));
        assert_eq!(Bounds::of_grant(7, 10).next(7, Some(11)), None);
    }

    #[test]
    fn a_step_far_ahead_is_used_only_as_far_as_a_node_has_it() {
        let bounds = Bounds::of_step(9_000_000, 10);
        assert_eq!(bounds.first, 10 + MOST_AHEAD);
        assert_eq!(bounds.next(bounds.first, Some(2_000_000)), Some(2_000_000));
    }
}
