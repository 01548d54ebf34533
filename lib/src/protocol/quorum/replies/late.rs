//! Judges replies that arrive after a quorum has confirmed an acquire or an extension.
//!
//! They don't count, but they show which nodes need a copy.

use std::sync::Arc;

use super::permits::for_permits;
use super::{DOUBTED, Details, Replies};
use crate::protocol::members::generation::Generations;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::vote::Vote;

/// The permits and generations that the quorum has shown.
#[derive(Clone, Debug)]
pub(crate) struct Confirmed {
    /// A bit mask of the nodes that belong to the quorum. It covers the first 64 nodes.
    pub(crate) nodes: u64,
    permits: Option<Arc<PermitNumbers>>,
    /// Whether the owner was granted no other permits.
    pub(crate) has_all_permits: bool,
    /// The generations that one node of the quorum knows. One is enough, because a new generation is announced to all
    /// nodes that vote.
    generations: Option<Arc<Generations>>,
}

impl Confirmed {
    pub(crate) fn by(replies: &Replies) -> Self {
        let confirms = |node| replies.of(node).is_some_and(|it| it.vote.is_confirmation());
        let generations = replies.generations.iter().find(|(node, _)| confirms(*node));
        let counted = replies.counted().take(64).enumerate();
        let counted = counted.filter(|(_, vote)| vote.is_some_and(Vote::is_confirmation));
        Self {
            nodes: counted.map(|(node, _)| 1 << node).sum(),
            permits: replies.agreed.clone(),
            has_all_permits: replies.agreed.is_some() && replies.rules_out_other_permits(),
            generations: generations.map(|(_, known)| Arc::clone(known)),
        }
    }

    /// Returns a late vote as it would have counted if it had come in time.
    pub(crate) fn judge<'a>(&self, vote: &'a Vote, details: &Details) -> &'a Vote {
        let outdates = |known: &Arc<Generations>| known.outdates(details.generations.as_deref());
        if vote.is_confirmation() && self.generations.as_ref().is_some_and(outdates) {
            return &DOUBTED;
        }
        for_permits(vote, details.permits.as_deref(), self.permits.as_deref())
    }

    /// Whether a node has shown permits that were not granted.
    pub(crate) fn has_strays(&self, own: Option<&PermitNumbers>) -> bool {
        self.has_all_permits
            && self.permits.as_ref().zip(own).is_some_and(|(all, own)| !all.contains(own))
    }
}
