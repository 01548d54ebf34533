//! Decides up to which number a release deletes its owner's values, and whether it may answer that there were none.
//!
//! Invariant: a release never goes beyond the step or the grant that it names. One by the owner id alone goes only as
//! far as its own clock and the numbers that nodes have shown it.

use std::time::Duration;

use super::copies::FIRST_PAUSE;
use super::step::UNKNOWN;
use crate::core::quorum::hold_outcome::{Counts, HoldOutcome};
use crate::core::quorum::replies::Replies;
use crate::core::stored::codes::Blocker;
use crate::core::vote::{FaultKind, Vote};

/// The number of a step may be this many microseconds ahead of the clock. A higher one is used only if a node has it,
/// since callers could make it up.
const MOST_AHEAD: u64 = 100_000;

/// The clocks of two clients differ by less than this many microseconds.
const MOST_APART: u64 = 1_000_000;

/// A reply to a release is slow after this time. With the default timeout, that is when the next holder may begin to
/// delete values.
pub(crate) fn slow_after(node_timeout: Duration) -> Duration {
    FIRST_PAUSE.max(node_timeout / 60)
}

/// Whether a node with this slow reply may have had the lock when its release was sent, and the next holder has deleted
/// it. That is ruled out if the node has a lock from well before the `present` number.
pub(crate) fn may_have_had_it(vote: &Vote, present: u64) -> bool {
    match vote.blocker() {
        Some(Blocker::Holder(since)) => since.saturating_add(MOST_APART) > present,
        Some(_) => true,
        None => *vote == Vote::Absent,
    }
}

/// How long a client waits before it deletes a lock whose release by another client is under way. That release would
/// otherwise answer that the lock was not held.
pub(crate) fn wait_for_release(node_timeout: Duration) -> Duration {
    node_timeout / 5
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

const fn is_of_connection(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Timeout | FaultKind::Refused | FaultKind::Unreachable | FaultKind::Disconnected
    )
}

/// The outcome of a release whose `replies` say that the lock is not held, without the nodes that don't vote by the
/// `pings` that followed it. `None` if that is not known yet. `found` says for each node whether it has deleted the lock
/// by now, and whether its reply leaves that open, such as a late one that has shown a later value.
pub(crate) fn on_voters(
    (replies, up_to): (&Replies, u64),
    found: impl Iterator<Item = (bool, bool)>,
    pings: &Replies,
) -> Option<HoldOutcome> {
    let (mut counts, mut is_any_silent) = (Counts::default(), false);
    // A node whose rebuild has seen the number of the release may have answered that before it voted again.
    let is_rebuilt = |node| {
        up_to != UNKNOWN && pings.number_of(node).is_some_and(|floor_base| floor_base >= up_to)
    };
    let voting = pings.voting().enumerate().map(|(node, votes)| votes && !is_rebuilt(node));
    for (((vote, (has_deleted, has_later)), ping), votes) in
        replies.votes().zip(found).zip(pings.votes()).zip(voting)
    {
        let has_failed = |vote| matches!(vote, Some(&Vote::Failed(_)));
        let is_hidden = vote.and_then(Vote::blocker) == Some(Blocker::Placeholder);
        let is_silent =
            has_later || is_hidden || has_failed(vote) || vote.is_none() && has_failed(ping);
        // A ping is a write, which a full server refuses. A failure of the connection shows nothing.
        let has_refused =
            matches!(ping, Some(Vote::Failed(fault)) if !is_of_connection(fault.kind));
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
    use crate::core::quorum::replies::Details;
    use crate::core::time::Moment;
    use crate::core::vote::Reply;

    /// The outcome if one node has deleted the lock, one is free, and the last one has this vote and this floor base.
    fn outcome(last: Vote, floor_base: u64) -> Option<HoldOutcome> {
        let now = Moment::default();
        let (mut replies, mut pings) = (Replies::new(3, now), Replies::new(3, now));
        for (node, vote) in
            [Vote::Released { since: None }, Vote::Absent, last].into_iter().enumerate()
        {
            replies.record(node, Reply::without_clock(vote), now);
            let details =
                Details { number: (node == 2).then_some(floor_base), ..Details::default() };
            pings.record_with(node, Reply::without_clock(Vote::Pong), details, now);
        }
        let found = [(true, false), (false, false), (false, false)];
        on_voters((&replies, 10), found.into_iter(), &pings)
    }

    #[test]
    fn neither_a_placeholder_nor_a_node_that_was_just_rebuilt_denies_a_release() {
        let placeholder = Vote::blocked_by(Blocker::Placeholder, Duration::ZERO);
        assert_eq!(outcome(Vote::Absent, 9), Some(HoldOutcome::NotHeld));
        assert_eq!(outcome(Vote::Absent, 10), Some(HoldOutcome::Done));
        assert_eq!(outcome(placeholder, 9), Some(HoldOutcome::Done));
    }

    #[test]
    fn only_an_older_holder_shows_that_a_slow_node_lacked_the_lock() {
        let held = |since| Vote::Held { remaining: None, since: Some(since) };
        assert!(may_have_had_it(&Vote::Absent, 9_000_000));
        assert!(may_have_had_it(&held(8_500_000), 9_000_000));
        assert!(!may_have_had_it(&held(7_000_000), 9_000_000));
    }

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
