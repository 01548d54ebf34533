//! Which permits the replies for a reader or a permit count for.
//!
//! Nodes may have given an attempt *stray* permits, which the quorum did not. Copies and rebuilds may mix these with
//! the granted ones.
//!
//! An extension by name can't tell which permit was granted. So it fills free nodes with all
//! possible permits, and only if a quorum is free or shows its permits.
//!
//! Invariant: once a quorum has shown the owner's entry or none, each granted permit is among the possible ones,
//! and the granted total is not below theirs.

use std::sync::Arc;

use super::Replies;
use crate::protocol::clocks::Span;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::vote::{Vote, majority};
use crate::time::Moment;

/// Replaces the vote of a node that lacks one of the agreed permits, or has a higher total.
static OTHER_PERMITS: Vote = Vote::Unfenced { floor: None };

/// The vote as it counts if the owner must have the `agreed` permits.
pub(super) fn for_permits<'a>(
    vote: &'a Vote,
    own: Option<&PermitNumbers>,
    agreed: Option<&PermitNumbers>,
) -> &'a Vote {
    let differs = agreed.is_some_and(|agreed| own.is_none_or(|own| !own.covers(agreed)));
    if differs && vote.is_confirmation() { &OTHER_PERMITS } else { vote }
}

/// The permits that a node must have, so that its vote counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CountedPermits {
    /// For an acquire: those that most nodes have.
    Most,
    /// For an extension by name: all that a quorum may have.
    Possible,
    /// For an extension of a grant: its own.
    Granted,
}

const fn is_taken(vote: &Vote) -> bool {
    vote.is_confirmation() || matches!(vote, Vote::Unfenced { .. })
}

impl Replies {
    /// Like [`Replies::new`], for an extension. `granted` has the permits of its grant, if there is one.
    pub(crate) fn of_extension(
        nodes: usize,
        sent: Moment,
        granted: Option<&PermitNumbers>,
    ) -> Self {
        let wanted =
            if granted.is_some() { CountedPermits::Granted } else { CountedPermits::Possible };
        Self { wanted, agreed: granted.cloned().map(Arc::new), ..Self::new(nodes, sent) }
    }

    /// Chooses the agreed permits after a reply.
    pub(super) fn agree(&mut self) {
        let all = self.permits.iter().map(|(_, permits)| permits);
        let first = all.clone().next();
        self.agreed = match self.wanted {
            CountedPermits::Granted => return,
            _ if all.clone().all(|permits| Some(permits) == first) => first.cloned(),
            CountedPermits::Most => {
                let quorum = majority(self.all.len());
                // No node has a higher total than the request.
                let total = all.clone().map(|permits| permits.total).max().unwrap_or_default();
                let rank = |permits: &PermitNumbers| {
                    (self.takers_of(permits).count().min(quorum), permits.numbers.len())
                };
                let shown =
                    all.map(|permits| PermitNumbers { total, ..PermitNumbers::clone(permits) });
                shown.max_by_key(rank).map(Arc::new)
            }
            // If no permit is possible, no quorum has all that were shown.
            CountedPermits::Possible => {
                match self.possible_permits().or_else(|| self.shown_permits()) {
                    Some(permits) => Some(Arc::new(permits)),
                    None => first.cloned(),
                }
            }
        };
    }

    /// The permits that a node has shown, if it votes.
    fn shown_by(&self, node: usize) -> Option<&PermitNumbers> {
        self.permits_of(node).filter(|_| self.of(node).is_some_and(|it| is_taken(&it.vote)))
    }

    fn shown_permits(&self) -> Option<PermitNumbers> {
        let mut shown = (0..self.all.len()).filter_map(|node| self.shown_by(node));
        let mut all = shown.next()?.clone();
        shown.for_each(|permits| all.merge(permits));
        Some(all)
    }

    /// The owner's permits on each node that shows them, and `None` for each that has no entry of it. A node that
    /// refuses an extension may have any permits. One whose clock has jumped may have dropped them.
    fn known_permits(&self) -> Vec<Option<&PermitNumbers>> {
        let clocks = self.agreeing(|reply| reply.clock.is_some());
        let of = |node: usize| {
            let (reply, _) = self.all[node].as_ref().filter(|(_, it)| clocks.includes(*it))?;
            let shown = self.shown_by(node);
            (shown.is_some() || reply.vote == Vote::Absent).then_some(shown)
        };
        (0..self.all.len()).filter_map(of).collect()
    }

    /// The permits that were shown, and that a quorum may have, with the lowest such total. `None` if there are none.
    fn possible_permits(&self) -> Option<PermitNumbers> {
        let (mut permits, known, nodes) =
            (self.shown_permits()?, self.known_permits(), self.all.len());
        let is_possible = |has: &dyn Fn(&PermitNumbers) -> bool| {
            nodes - known.iter().filter(|own| !own.is_some_and(has)).count() >= majority(nodes)
        };
        permits
            .numbers
            .retain(|number| is_possible(&|own| own.numbers.binary_search(number).is_ok()));
        let totals = (0..nodes).filter_map(|node| Some(self.shown_by(node)?.total));
        let totals = totals.filter(|total| is_possible(&|own| own.total <= *total));
        permits.total = totals.min().unwrap_or(permits.total);
        (!permits.numbers.is_empty() || permits.is_exclusive()).then_some(permits)
    }

    /// Whether the replies show that the agreed permits include all that were granted, and that some may have been
    /// granted.
    pub(crate) fn rules_out_other_permits(&self) -> bool {
        let Some(agreed) = &self.agreed else { return false };
        let quorum = majority(self.all.len());
        // The usual case needs no allocation.
        let has_agreed = |node: usize| self.shown_by(node) == Some(agreed);
        let confirmed = self.counted().map(|vote| vote.is_some_and(Vote::is_confirmation));
        confirmed.enumerate().filter(|(node, counts)| *counts && has_agreed(*node)).count()
            >= quorum
            || self.known_permits().len() >= quorum
                && self.possible_permits().is_some_and(|possible| agreed.contains(&possible))
    }

    /// The votes of the nodes that vote, and have given the owner at least these permits with no higher total.
    fn takers_of<'a>(&'a self, permits: &'a PermitNumbers) -> impl Iterator<Item = &'a Vote> {
        let nodes = self.permits.iter().filter(|(_, own)| own.covers(permits));
        nodes.filter_map(|(node, _)| Some(&self.of(*node)?.vote)).filter(|vote| is_taken(vote))
    }

    /// The permits that the votes count for.
    pub(crate) const fn agreed_permits(&self) -> Option<&Arc<PermitNumbers>> {
        self.agreed.as_ref()
    }

    /// The permits in a node's reply.
    pub(crate) fn permits_of(&self, node: usize) -> Option<&PermitNumbers> {
        self.permits.iter().find(|(of, _)| *of == node).map(|(_, own)| &**own)
    }

    /// The permits that the owner has on a node: those of this round, or of an earlier request.
    pub(crate) fn permits_of_owner(&self, node: usize) -> Option<&PermitNumbers> {
        let mut all = self.permits.iter().chain(&self.earlier_permits);
        all.find(|(of, _)| *of == node).map(|(_, own)| &**own)
    }

    /// The votes of the nodes that have given the owner the agreed permits, whether or not they accept its token.
    pub(crate) fn takers(&self) -> impl Iterator<Item = &Vote> {
        self.agreed.iter().flat_map(|agreed| self.takers_of(agreed))
    }

    /// Whether any node has given the owner other permits than the agreed ones.
    pub(crate) fn has_other_permits(&self) -> bool {
        self.permits.iter().any(|(_, permits)| Some(permits) != self.agreed.as_ref())
    }

    /// Each vote and the shift of its clock, by node. Votes for other permits are replaced by [`Vote::Unfenced`].
    pub(super) fn by_permits(&self) -> impl Iterator<Item = Option<(&Vote, Span)>> + Clone {
        self.all.iter().enumerate().map(|(node, received)| {
            let (reply, shift) = received.as_ref()?;
            let has_permits = self.agreed.is_some();
            Some((
                if has_permits { self.for_permits(node, &reply.vote) } else { &reply.vote },
                *shift,
            ))
        })
    }

    /// Not inlined, so that the loops over the replies stay small for plain locks.
    #[inline(never)]
    fn for_permits<'a>(&self, node: usize, vote: &'a Vote) -> &'a Vote {
        for_permits(vote, self.permits_of(node), self.agreed.as_deref())
    }

    /// Like [`Replies::votes`], but a node that has given the owner other permits has not confirmed anything.
    pub(crate) fn votes_by_permits(&self) -> impl Iterator<Item = Option<&Vote>> + Clone {
        self.by_permits().map(|received| received.map(|(vote, _)| vote))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::quorum::replies::Details;
    use crate::protocol::vote::Reply;

    /// The agreed permits after two of three nodes have shown these.
    fn agreed(mut replies: Replies, shown: [(&str, u16); 2]) -> (PermitNumbers, usize) {
        for (node, (numbers, total)) in shown.into_iter().enumerate() {
            let details = Details {
                permits: PermitNumbers::parse(numbers, total).map(Arc::new),
                ..Details::default()
            };
            replies.record_with(
                node,
                Reply::without_clock(Vote::Granted),
                details,
                Moment::default(),
            );
        }
        ((**replies.agreed_permits().unwrap()).clone(), replies.takers().count())
    }

    #[test]
    fn a_repeated_acquire_counts_entries_with_lower_totals_and_more_permits() {
        let replies = Replies::new(3, Moment::default());
        assert_eq!(
            agreed(replies, [("1,2", 3), ("1", 2)]),
            (PermitNumbers::parse("1", 3).unwrap(), 2)
        );
    }
}
