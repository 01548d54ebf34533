//! Decides when a round may have met a value whose release a node has missed.
//!
//! The other nodes may have its [tombstone](crate::protocol::rebuild::tombstone). Passing that on needs no quorum.

use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::{Vote, majority};

/// Where to look for missed releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Missed {
    /// The nodes that have answered. Only they are read, since the others may hang.
    pub(crate) answered: Vec<usize>,
    /// The minority of them that may have the value.
    pub(crate) suspects: Vec<usize>,
}

impl Missed {
    /// For an extension without a quorum: another owner's value may keep the holder's copy from a node. The reply for
    /// an entry does not show the entries of others.
    pub(crate) fn by_rivals(replies: &Replies) -> Option<Self> {
        Self::of(replies, |vote| matches!(vote, Vote::Held { .. } | Vote::Absent))
    }

    /// For an acquire that was refused. A value on a minority keeps it from its quorum only while other nodes fail.
    pub(crate) fn beside_failure(replies: &Replies) -> Option<Self> {
        replies.votes().flatten().find(|vote| matches!(vote, Vote::Failed(_)))?;
        Self::of(replies, |vote| matches!(vote, Vote::Held { .. }))
    }

    /// For an acquire that is about to adopt its owner's values. That would raise them above their tombstone.
    pub(crate) fn by_owner(replies: &Replies) -> Option<Self> {
        Self::of(replies, |vote| matches!(vote, Vote::Newer { .. }))
    }

    fn of(replies: &Replies, has_value: fn(&Vote) -> bool) -> Option<Self> {
        let nodes = |is_wanted: fn(&Vote) -> bool| -> Vec<_> {
            let votes = replies.votes().enumerate();
            votes.filter(|(_, vote)| vote.is_some_and(is_wanted)).map(|(node, _)| node).collect()
        };
        let (answered, suspects) =
            (nodes(|vote| !matches!(vote, Vote::Failed(_))), nodes(has_value));
        let too_many = majority(replies.votes().count()).min(answered.len());
        (1..too_many).contains(&suspects.len()).then_some(Self { answered, suspects })
    }
}
