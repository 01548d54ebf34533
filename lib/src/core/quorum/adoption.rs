//! Decides when a request *adopts* the values that another request of its owner has stored.
//!
//! A repeated acquire relies on these values, so it pins them and raises their sequence numbers. No undo reverses that. But
//! nodes can't tell them from values whose release is late, and a request that fails would keep those alive.
//!
//! Invariant: a request adopts values only if a round has shown that it can't win without them, and can with them.

use super::replies::Replies;
use crate::core::vote::{Vote, majority};

/// When a request adopts values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Adoption {
    /// In the next round of the attempt.
    #[default]
    IfNeeded,
    /// Never, since it needs other locks, too. It only tells its caller that it could.
    Deferred,
    /// From its first round on.
    AtOnce,
}

/// Whether a round needs its owner's values for a quorum, and has found enough. `None` if that depends on missing replies.
pub(crate) fn is_needed(replies: &Replies) -> Option<bool> {
    let count =
        |wanted: fn(&Vote) -> bool| replies.votes().flatten().filter(|it| wanted(it)).count();
    let own = count(|vote| matches!(vote, Vote::Newer { .. }));
    if own == 0 {
        return Some(false);
    }
    let taken = count(|vote| matches!(vote, Vote::Granted | Vote::Unfenced { .. }));
    let quorum = majority(replies.votes().count());
    let is_enough = own + taken >= quorum;
    (is_enough || own + taken + replies.pending() < quorum).then_some(is_enough && taken < quorum)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::time::Moment;
    use crate::core::vote::Reply;

    /// `o`: another request of the owner has the key, `g`: granted, `u`: the token is too low, `r`: a rival, `?`: no reply.
    #[test]
    fn values_are_adopted_only_if_they_complete_a_quorum() {
        for (nodes, expected) in [
            ("oo?", Some(true)),
            ("ogr", Some(true)),
            ("our", Some(true)),
            ("ogg", Some(false)),
            ("orr", Some(false)),
            ("gr?", Some(false)),
            ("or?", None),
            ("ogr??", None),
        ] {
            let mut replies = Replies::new(nodes.len(), Moment::default());
            for (node, kind) in nodes.chars().enumerate() {
                let vote = match kind {
                    'o' => Vote::Newer { number: 5 },
                    'g' => Vote::Granted,
                    'u' => Vote::Unfenced { floor: None },
                    'r' => Vote::Held { remaining: None, since: Some(5) },
                    _ => continue,
                };
                replies.record(node, Reply::without_clock(vote), Moment::default());
            }
            assert_eq!(is_needed(&replies), expected, "{nodes}");
        }
    }
}
