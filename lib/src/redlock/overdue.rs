//! The nodes that have owed a failed round their reply for a whole node timeout.
//!
//! While a round waits, it keeps the nodes that it has got. Rivals that each wait for a node that hangs would keep the
//! free nodes from a holder, which needs them for its copies. So a round that was refused does not wait for these nodes.
//!
//! Invariant: a node is overdue only while a request to it is open, so its reply or its failure ends that.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::clock::Moment;
use crate::core::replies::Replies;
use crate::core::time::micros;
use crate::core::vote::{Vote, majority};

const NEVER: u64 = u64::MAX;

/// For each node, the moment in microseconds from which it is overdue.
pub(super) struct Overdue(Box<[AtomicU64]>);

fn missing(replies: &Replies) -> impl Iterator<Item = usize> {
    replies.votes().enumerate().filter_map(|(node, vote)| vote.is_none().then_some(node))
}

impl Overdue {
    pub(super) fn new(nodes: usize) -> Self {
        Self((0..nodes).map(|_| AtomicU64::new(NEVER)).collect())
    }

    /// Notes the replies that a failed round lacks, and when they are due.
    pub(super) fn expect(&self, replies: &Replies, due: Moment) {
        for node in missing(replies) {
            self.0[node].fetch_min(micros(due.since_origin()), Ordering::Relaxed);
        }
    }

    /// Notes a reply to any round, or its failure.
    pub(super) fn replied(&self, node: usize) {
        if self.0[node].load(Ordering::Relaxed) != NEVER {
            self.0[node].store(NEVER, Ordering::Relaxed);
        }
    }

    fn has(&self, node: usize, now: Moment) -> bool {
        self.0[node].load(Ordering::Relaxed) <= micros(now.since_origin())
    }

    pub(super) fn has_any(&self, now: Moment) -> bool {
        (0..self.0.len()).any(|node| self.has(node, now))
    }

    /// Whether a node has refused the round, and only an overdue minority has not replied. After an outage of the
    /// client's own network, all nodes are overdue.
    pub(super) fn ends_round(&self, replies: &Replies, now: Moment) -> bool {
        let is_refusal =
            |vote: &Vote| matches!(vote, Vote::Exists | Vote::Held { .. } | Vote::Queued { .. });
        self.0.len() - replies.pending() >= majority(self.0.len())
            && replies.votes().flatten().any(is_refusal)
            && missing(replies).all(|node| self.has(node, now))
    }
}
