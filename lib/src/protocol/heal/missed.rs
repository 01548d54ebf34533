//! Decides when a round may have met a value whose release a node has missed.
//!
//! The other nodes may have the [tombstone](crate::protocol::rebuild::tombstone) of that release. The client can then
//! send the release to the node, and needs no quorum for that.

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
    /// Where to look after an extension has got no quorum. Another owner's old value may block the holder's copy on a
    /// node. `Absent` counts, too, because the reply for an entry does not show the entries of other owners.
    pub(crate) fn by_rivals(replies: &Replies) -> Option<Self> {
        Self::of(replies, |vote| matches!(vote, Vote::Held { .. } | Vote::Absent))
    }

    /// Where to look after an acquire was refused. An old value on a minority can cost it the quorum only while other
    /// nodes fail.
    pub(crate) fn beside_failure(replies: &Replies) -> Option<Self> {
        replies.votes().flatten().find(|vote| matches!(vote, Vote::Failed(_)))?;
        Self::of(replies, |vote| matches!(vote, Vote::Held { .. }))
    }

    /// Where to look before an acquire adopts its owner's values. Adopting a value whose release was missed would raise
    /// its sequence number above the tombstone.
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
