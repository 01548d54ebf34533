//! Decides when an extension copies its lock to the free nodes again, instead of waiting once more for nodes that were
//! silent.
//!
//! The attempts of rivals take the free nodes for a moment, and a copy that arrives just then is refused.
//!
//! Invariant: a round that ends early counts as if the nodes that were silent before had timed out again. It ends early
//! only if the lock may then still be held. The last round waits for those nodes.

use std::time::Duration;

use crate::protocol::quorum::hold_outcome::Counts;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::{Vote, majority};
use crate::time::Moment;

/// The back-offs before the further tries. They differ, so that they don't follow the rhythm of the rivals.
const BACK_OFFS_MS: [u64; 6] = [1, 2, 4, 8, 16, 32];

/// The further tries of one extension, after its first round has failed.
#[derive(Clone, Debug)]
pub(crate) struct CopyRetry {
    /// Whether each node has timed out in the first round.
    silent: Vec<bool>,
    /// No round ends early after this time.
    until: Moment,
    tries: usize,
}

impl CopyRetry {
    pub(crate) fn after(first: &Replies, now: Moment, node_timeout: Duration) -> Self {
        let silent = first.votes().map(|vote| vote.is_some_and(Vote::is_timeout)).collect();
        Self { silent, until: now + node_timeout / 4, tries: 0 }
    }

    /// Whether the round ends early: only silent nodes are missing, and with copies the others would be a quorum.
    pub(crate) fn is_due(&self, replies: &Replies, now: Moment) -> bool {
        let (counts, quorum) = (Counts::of(replies.counted()), majority(self.silent.len()));
        let is_open = counts.pending > 0
            && counts.done < quorum
            && counts.done + counts.unknown + counts.pending >= quorum;
        let others_replied =
            replies.votes().zip(&self.silent).all(|(vote, silent)| vote.is_some() || *silent);
        let has_time = self.tries < BACK_OFFS_MS.len() && now < self.until;
        has_time && is_open && others_replied && to_fill(replies).is_some()
    }

    /// Counts a further try, and returns its time. Until then, the silent nodes may still answer.
    pub(crate) fn next_try(&mut self, now: Moment) -> Moment {
        let back_off = BACK_OFFS_MS.get(self.tries).copied().unwrap_or_default();
        self.tries += 1;
        self.until.min(now + Duration::from_millis(back_off))
    }
}

/// The nodes that have replied without the lock; `None` unless they make a quorum with those that have it.
pub(crate) fn to_fill(replies: &Replies) -> Option<Vec<usize>> {
    // A rival's attempt may be undone by now. `Unfenced` stands for an entry with other permits.
    let lacks =
        |vote: &Vote| matches!(vote, Vote::Absent | Vote::Held { .. } | Vote::Unfenced { .. });
    let nodes = replies.counted().enumerate().filter(|(_, vote)| vote.is_some_and(lacks));
    let nodes: Vec<_> = nodes.map(|(node, _)| node).collect();
    let quorum = majority(replies.counted().count());
    (Counts::of(replies.counted()).done + nodes.len() >= quorum).then_some(nodes)
}
