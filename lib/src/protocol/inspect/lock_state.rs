//! The state of a lock, from the responses of the nodes to an inspection.
//!
//! Invariant: a lock counts as free only if no owner can have it on a quorum of nodes, also if all missing nodes
//! have it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::vote::{Vote, majority};

/// The state of a lock on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LockState {
    /// No quorum of nodes has the lock.
    Free,
    /// One owner has the lock on a quorum of nodes.
    Held {
        /// The owner id. It is enough to release the lock.
        owner: Arc<str>,
        /// When the lock was first acquired, by the token clock; `None` if another client wrote the key.
        since: Option<u64>,
        /// The time until no quorum has the lock, unless it is extended; `None` if it never expires.
        remaining: Option<Duration>,
    },
    /// Too few nodes responded.
    Unknown,
}

impl LockState {
    /// Judges the responses of all nodes to `Op::Inspect`.
    pub(crate) fn of<'a>(votes: impl IntoIterator<Item = &'a Vote>) -> Self {
        let mut holders: BTreeMap<_, (Vec<Duration>, Option<u64>)> = BTreeMap::new();
        let (mut nodes, mut missing) = (0, 0);
        for vote in votes {
            nodes += 1;
            match vote {
                Vote::Holder { owner, remaining, since: acquired_at } => {
                    let (left, first) = holders.entry(owner).or_default();
                    left.push(remaining.unwrap_or(Duration::MAX));
                    // If nodes have different acquisitions, the owner has repeated its request.
                    *first = (*first).into_iter().chain(*acquired_at).min();
                }
                Vote::Absent | Vote::NotALock => {}
                _ => missing += 1,
            }
        }
        let quorum = majority(nodes);
        let first = holders.into_iter().max_by_key(|(_, (left, _))| left.len());
        let most = first.as_ref().map_or(0, |(_, (left, _))| left.len());
        match first {
            Some((owner, (mut left, acquired_at))) if most >= quorum => {
                left.sort_unstable_by(|one, other| other.cmp(one));
                let remaining = Some(left[quorum - 1]).filter(|left| *left < Duration::MAX);
                Self::Held { owner: Arc::clone(owner), since: acquired_at, remaining }
            }
            _ if most + missing >= quorum => Self::Unknown,
            _ => Self::Free,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::vote::{Fault, FaultKind};

    fn holder(owner: &str, acquired_at: u64, seconds: u64) -> Vote {
        Vote::Holder {
            owner: owner.into(),
            remaining: Some(Duration::from_secs(seconds)),
            since: Some(acquired_at),
        }
    }

    #[test]
    fn a_state_needs_a_quorum_and_missing_nodes_could_have_the_lock() {
        let a = || holder("a", 1, 5);
        let down = || Vote::Failed(Fault::maybe_executed(FaultKind::Timeout, ""));
        let held = || LockState::Held {
            owner: "a".into(),
            since: Some(1),
            remaining: Some(Duration::from_secs(5)),
        };
        for (votes, expected) in [
            ([a(), a(), a()], held()),
            ([a(), a(), Vote::Absent], held()),
            ([a(), Vote::Absent, Vote::Absent], LockState::Free),
            ([a(), Vote::Absent, down()], LockState::Unknown),
            ([a(), holder("b", 2, 5), holder("c", 3, 5)], LockState::Free),
            ([holder("a", 2, 5), a(), Vote::Absent], held()),
            ([Vote::Absent, Vote::Absent, down()], LockState::Free),
            ([down(), down(), Vote::Absent], LockState::Unknown),
        ] {
            assert_eq!(LockState::of(&votes), expected, "{votes:?}");
        }
    }

    #[test]
    fn a_lock_is_free_when_it_has_expired_on_so_many_nodes_that_no_quorum_is_left() {
        let votes = [9, 1, 5, 7, 3].map(|seconds| holder("a", 1, seconds));
        let LockState::Held { remaining, .. } = LockState::of(&votes) else {
            panic!("it is held");
        };
        assert_eq!(remaining, Some(Duration::from_secs(5)));
    }
}
