//! Decides whether a release may answer that the lock was not held.
//!
//! Such a *denial* tells the caller that its work may have run without the lock. So a holder that releases within its
//! validity should not get one. The rules here choose the answer and some delays. None of them prevents a second holder.
//!
//! In all examples, A holds the lock on N1 and N2, but not on N3. N1 deletes the value, and both N2 and N3 reply that
//! they don't have it. That looks like a lock that had expired on a quorum. But N2 may lack the value because
//!
//! - the release was slow, and the next holder has deleted the value first: see [`may_have_had_it`];
//! - N2 has lost its data: see [`on_voters`].

use std::time::Duration;

use crate::protocol::heal::copies::FIRST_BACK_OFF;
use crate::protocol::quorum::hold_outcome::{Counts, HoldOutcome};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::step::UNKNOWN;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::vote::{FaultKind, Vote};

/// The clocks of two clients differ by less than this many microseconds.
const MOST_APART: u64 = 1_000_000;

/// A reply to a release is slow after this time. That is when the next holder may begin to delete values.
pub(crate) fn slow_after(node_timeout: Duration) -> Duration {
    FIRST_BACK_OFF.max(node_timeout / 60)
}

/// Whether a node with this slow reply may have had the lock when its release was sent, and the next holder has deleted
/// it. That is ruled out if the node has a lock from well before the `present` sequence number.
///
/// 1. A's release frees N1. Its command to N2 is delayed.
/// 2. B acquires the lock on N1 and N3, deletes A's value on N2 as stale, and copies its own lock there.
/// 3. A's release reaches N2, which is free or shows B.
///
/// So once any node has deleted the lock, a slow N2 counts as if it had, too. But if N2's holder is more than a second
/// older than the release, that holder did not follow the release, and N2 counts against A.
pub(crate) fn may_have_had_it(vote: &Vote, present: u64) -> bool {
    match vote.blocker() {
        Some(Blocker::Holder(acquired_at)) => acquired_at.saturating_add(MOST_APART) > present,
        Some(_) => true,
        None => *vote == Vote::Absent,
    }
}

/// How long a client waits before it deletes a lock whose release by another client is under way. That release would
/// otherwise answer that the lock was not held.
pub(crate) fn wait_for_release(node_timeout: Duration) -> Duration {
    node_timeout / 5
}

const fn is_of_connection(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Timeout | FaultKind::Refused | FaultKind::Unreachable | FaultKind::Disconnected
    )
}

/// What is known of the lock's deletion on one node.
#[derive(Clone, Copy)]
pub(crate) struct Deletion {
    /// The node has deleted the lock by now.
    pub(super) is_done: bool,
    /// Its reply does not show whether it had the lock, such as a late one that has found a later value.
    pub(super) is_open: bool,
}

/// Judges a release again whose `replies` say that the lock is not held. This time it leaves out the nodes that don't
/// vote, as the `pings` after the release show. `None` if the outcome is not known yet.
///
/// N2 has restarted empty. Its reply to the release does not show that, so the client pings all nodes. N2 does not vote,
/// and so counts as unknown instead of absent. With N1's deletion, A may have had a quorum, and the release succeeds.
pub(crate) fn on_voters(
    (replies, up_to): (&Replies, u64),
    found: impl Iterator<Item = Deletion>,
    pings: &Replies,
) -> Option<HoldOutcome> {
    let (mut counts, mut is_any_unclear) = (Counts::default(), false);
    // N2 may answer the release while it is empty, and finish its rebuild before the ping. It then votes, and its reply
    // would deny a valid release. A rebuild sets the floor base to the highest sequence number of the peers. So a floor
    // base of at least `up_to`, the number of the release, shows that the rebuild may have ended after the release.
    let is_rebuilt = |node| {
        up_to != UNKNOWN && pings.number_of(node).is_some_and(|floor_base| floor_base >= up_to)
    };
    let voting = pings.voting().enumerate().map(|(node, votes)| votes && !is_rebuilt(node));
    for (((vote, Deletion { is_done, is_open }), ping), votes) in
        replies.votes().zip(found).zip(pings.votes()).zip(voting)
    {
        let has_failed = |vote| matches!(vote, Some(&Vote::Failed(_)));
        // A rebuild may have stored a placeholder in place of A's value. So the node counts as unknown, although it votes.
        let is_hidden = vote.and_then(Vote::blocker) == Some(Blocker::Placeholder);
        let is_unclear =
            is_open || is_hidden || has_failed(vote) || vote.is_none() && has_failed(ping);
        // A ping is a write, which a full server refuses. A failure of the connection shows nothing.
        let has_refused =
            matches!(ping, Some(Vote::Failed(fault)) if !is_of_connection(fault.kind));
        is_any_unclear |= is_unclear;
        *if is_done {
            &mut counts.done
        } else if ping.is_none() && !is_unclear {
            &mut counts.pending
        } else if is_unclear || !votes && !has_refused {
            &mut counts.unknown
        } else {
            &mut counts.absent
        } += 1;
    }
    match counts.release()? {
        // A quorum is unknown. If these nodes have answered and only don't vote, none has the lock any more. The caller
        // then gains nothing from `Unavailable` and a retry.
        HoldOutcome::Unavailable if !is_any_unclear && counts.pending > 0 => None,
        HoldOutcome::Unavailable if !is_any_unclear && counts.done > 0 => Some(HoldOutcome::Done),
        HoldOutcome::Unavailable if !is_any_unclear => Some(HoldOutcome::NotHeld),
        outcome => Some(outcome),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::quorum::replies::Details;
    use crate::protocol::vote::Reply;
    use crate::time::Moment;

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
        let found = [true, false, false].map(|is_done| Deletion { is_done, is_open: false });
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
        let held = |acquired_at| Vote::Held { remaining: None, since: Some(acquired_at) };
        assert!(may_have_had_it(&Vote::Absent, 9_000_000));
        assert!(may_have_had_it(&held(8_500_000), 9_000_000));
        assert!(!may_have_had_it(&held(7_000_000), 9_000_000));
    }
}
