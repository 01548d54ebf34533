//! Decides whether a lock may be copied to nodes that lack it.
//!
//! A lock on a bare quorum is lost with the first node that fails. So its holder stores it on the other nodes,
//! too. The holder may not know that another process has released the lock, so it asks the nodes first.
//!
//! Invariant: a lock is copied only while a node has it, and a quorum may have it.

use std::sync::Arc;
use std::time::Duration;

use crate::names::OwnerId;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::step::began_after;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::vote::{Vote, majority};
use crate::time::Moment;

/// The time before the first try. Most locks are released sooner, and need no copies.
pub(crate) const FIRST_BACK_OFF: Duration = Duration::from_millis(5);

/// What the replies to an acquire or an extension have shown of the lock. Its copies are made from this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Confirmation {
    /// The owner's entry, if it shares the lock.
    pub(crate) share: Option<Arc<PermitNumbers>>,
    /// When it was first taken, by the token clock.
    pub(crate) acquired_at: u64,
    /// The sequence number of the acquire or extension. A later release has a higher one.
    pub(crate) number: u64,
    pub(crate) valid_until: Moment,
    /// A bit mask of the nodes that have confirmed the lock.
    pub(crate) nodes: u64,
    /// Whether the nodes have shown that the owner was granted no other permits than those of `share`.
    pub(crate) has_all_permits: bool,
    /// The token with which a quorum has just granted the whole lock. `None` after an extension.
    pub(crate) token: Option<FencingToken>,
}

/// The back-off after this one. The first six tries take less than 100 ms, since a rival's attempt is soon undone.
pub(crate) fn next_back_off(back_off: Duration) -> Duration {
    back_off + back_off / 2
}

/// Whether a reply to an inspection shows this owner.
pub(crate) fn is_own(vote: &Vote, owner: &OwnerId) -> bool {
    matches!(vote, Vote::Holder { owner: holder, .. } if **holder == *owner.as_str())
}

/// Whether a reply to an inspection shows a value that this owner has taken after the step with this `number`. That is
/// a repeated acquire, or the owner's next lock.
pub(crate) fn is_later(vote: &Vote, owner: &OwnerId, number: u64) -> bool {
    is_own(vote, owner)
        && matches!(vote, Vote::Holder { since: acquired_at, .. } if began_after(*acquired_at, number))
}

/// Whether the owner may still hold the lock of the step with this `number`, by the replies to an inspection so far.
/// `None` if that is not known yet.
pub(crate) fn may_be_held<'a>(
    votes: impl IntoIterator<Item = Option<&'a Vote>>,
    owner: &OwnerId,
    number: u64,
) -> Option<bool> {
    let (mut nodes, mut own, mut later, mut hidden, mut pending, mut failed) = (0, 0, 0, 0, 0, 0);
    for vote in votes {
        nodes += 1;
        match vote {
            Some(vote) if is_later(vote, owner, number) => later += 1,
            Some(vote) if is_own(vote, owner) => own += 1,
            Some(vote) if vote.found() == Some(Blocker::Placeholder) => hidden += 1,
            Some(Vote::Failed(_)) => failed += 1,
            None => pending += 1,
            Some(_) => {}
        }
    }
    let quorum = majority(nodes);
    if later >= quorum {
        return Some(false);
    }
    if own + later + hidden + pending + failed < quorum {
        // The caller must know whether any node has the lock: the others may have lost it.
        return (own > 0 || pending == 0).then_some(false);
    }
    // A minority that hangs must not delay the copies.
    (own > 0 && nodes - pending - failed >= quorum).then_some(true)
}

/// Whether an inspection shows that one of the nodes that have `confirmed` the lock no longer has it. If that node
/// still votes, the lock was released or converted, because a rebuild would have kept it.
pub(crate) fn has_ended<'a>(
    votes: impl IntoIterator<Item = Option<&'a Vote>>,
    owner: &OwnerId,
    confirmed: u64,
) -> bool {
    let lacks_it = |vote: &Vote| {
        !(is_own(vote, owner)
            || matches!(vote, Vote::Failed(_))
            || vote.found() == Some(Blocker::Placeholder))
    };
    votes
        .into_iter()
        .take(64)
        .enumerate()
        .any(|(node, vote)| confirmed >> node & 1 == 1 && vote.is_some_and(lacks_it))
}

/// Returns the nodes whose copies must be deleted, given the replies of all nodes to an inspection. There are such
/// nodes only if a quorum lacks the owner's lock, and every node that has it got it as a copy.
pub(crate) fn stray_copies<'a>(
    votes: impl IntoIterator<Item = &'a Vote>,
    owner: &OwnerId,
    is_copy: impl Fn(usize) -> bool,
) -> Vec<usize> {
    let (mut nodes, mut without, mut left) = (0, 0, Vec::new());
    for (node, vote) in votes.into_iter().enumerate() {
        nodes += 1;
        match vote {
            vote if is_own(vote, owner) => {
                if !is_copy(node) {
                    return Vec::new();
                }
                left.push(node);
            }
            Vote::Failed(_) => left.extend(is_copy(node).then_some(node)),
            vote if vote.found() == Some(Blocker::Placeholder) => {}
            _ => without += 1,
        }
    }
    if without >= majority(nodes) { left } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::vote::{Fault, FaultKind};

    /// `o`: the owner has the lock, `l`: a later one, `r`: a rival has it, `-`: free, `x`: failed, `?`: no reply yet.
    fn verdict(nodes: &str) -> Option<bool> {
        let holder = |owner: &str, acquired_at| Vote::Holder {
            owner: owner.into(),
            remaining: None,
            since: Some(acquired_at),
        };
        let vote = |node| match node {
            'o' => Some(holder("owner", 5)),
            'l' => Some(holder("owner", 6)),
            'r' => Some(holder("rival", 5)),
            '-' => Some(Vote::Absent),
            'x' => Some(Vote::Failed(Fault::unsent(FaultKind::Refused, ""))),
            _ => None,
        };
        let votes: Vec<_> = nodes.chars().map(vote).collect();
        may_be_held(votes.iter().map(Option::as_ref), &OwnerId::new("owner").unwrap(), 5)
    }

    #[test]
    fn a_lock_is_copied_only_while_a_quorum_may_have_it() {
        for (nodes, expected) in [
            ("ooo-r", Some(true)),
            ("xxo--", Some(true)),
            ("??o-r", Some(true)),
            ("???o-", None),
            ("xxx--", None),
            ("oo---", Some(false)),
            ("??---", None),
            ("x----", Some(false)),
            ("xorr-", Some(false)),
            ("ool--", Some(true)),
            ("lllo-", Some(false)),
        ] {
            assert_eq!(verdict(nodes), expected, "{nodes}");
        }
    }
}
