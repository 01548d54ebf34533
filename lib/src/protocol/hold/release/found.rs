//! What the rounds of a release and their late replies have found on each node.

use smallvec::SmallVec;

use super::denial::Deletion;
use crate::protocol::quorum::hold_outcome::{Counts, HoldOutcome, unless_not_a_lock};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::Vote;

#[derive(Clone, Copy, Default)]
struct OnNode {
    has_deleted: bool,
    /// Its reply was so slow that it [may have had the lock](super::denial::may_have_had_it).
    was_slow: bool,
    /// The sequence number of a value that the node has kept, as a late reply has shown. It is `u64::MAX` if the node
    /// has entries instead of the whole lock, because no round deletes those.
    kept: u64,
}

#[derive(Clone)]
pub(super) struct Found(SmallVec<OnNode, 5>);

impl Found {
    pub(super) fn nothing(nodes: usize) -> Self {
        Self(std::iter::repeat_n(OnNode::default(), nodes).collect())
    }

    pub(super) fn note_deleted(&mut self, node: usize) {
        self.0[node].has_deleted = true;
    }

    pub(super) fn note_slow(&mut self, node: usize) {
        self.0[node].was_slow = true;
    }

    pub(super) fn note_kept(&mut self, node: usize, number: u64) {
        self.0[node].kept = self.0[node].kept.max(number);
    }

    /// Whether each node has deleted the lock so far. Once any node has, the slow nodes count as if they had, too.
    fn freed(&self) -> impl Iterator<Item = bool> {
        let has_any = self.0.iter().any(|node| node.has_deleted);
        self.0.iter().map(move |node| node.has_deleted || has_any && node.was_slow)
    }

    pub(super) fn deletions(&self) -> usize {
        self.freed().filter(|is_freed| *is_freed).count()
    }

    /// Counts the replies to a round. A node that has deleted the lock in an earlier round counts as if it had done so
    /// now.
    pub(super) fn counts(&self, replies: &Replies) -> Counts {
        const RELEASED: Vote = Vote::Released { since: None };
        Counts::of(replies.votes().zip(self.freed()).map(|(vote, is_freed)| match vote {
            Some(Vote::Absent | Vote::Held { .. }) if is_freed => Some(&RELEASED),
            vote => vote,
        }))
    }

    pub(super) fn outcome(&self, replies: &Replies) -> Option<HoldOutcome> {
        unless_not_a_lock(self.counts(replies).release()?, replies)
    }

    /// For each node, whether it has deleted the lock, and whether the `replies` to the round `up_to` leave that open.
    pub(super) fn for_denial(
        &self,
        replies: &Replies,
        up_to: u64,
    ) -> impl Iterator<Item = Deletion> {
        // If the reply to a deletion was lost, the next holder may have deleted the lock on the slow nodes.
        let is_reply_lost = replies.votes().flatten().any(Vote::is_cut_short);
        let is_open = move |node: &OnNode| node.kept > up_to || is_reply_lost && node.was_slow;
        self.freed()
            .zip(&self.0)
            .map(move |(is_done, node)| Deletion { is_done, is_open: is_open(node) })
    }
}

/// When each of the deleted values was first taken.
pub(super) fn deleted_acquired_at(replies: &Replies) -> impl Iterator<Item = Option<u64>> {
    replies.votes().filter_map(|vote| match vote {
        Some(Vote::Released { since: acquired_at }) => Some(*acquired_at),
        _ => None,
    })
}
