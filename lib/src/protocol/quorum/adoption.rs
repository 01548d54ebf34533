//! Decides when a request *adopts* the values that another request of its owner has stored.
//!
//! A repeated acquire relies on these values, so it pins them and raises their sequence numbers. No undo reverses that. But
//! nodes can't tell them from values whose release is late, and a request that fails would keep those alive.
//!
//! The entry of a reader or a permit counts only together with nodes that give the owner the same permits. So the request
//! first asks the other nodes for the permits of that entry.
//!
//! Invariant: a request adopts values only if a round has shown that it can't win without them, and can with them.

use std::mem::{discriminant, take};

use super::replies::Replies;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::vote::{Vote, majority};

/// When a request adopts values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Adoption {
    /// In the next round of the attempt.
    #[default]
    IfNeeded,
    /// Never, because the request needs other locks, too. It only tells its caller that it could adopt the values.
    Deferred,
    /// From its first round on.
    AtOnce,
}

/// The nodes on which the owner has the lock after a round that has met values of its other requests.
struct Support<'a> {
    /// The permits that most of these nodes have; `None` for a whole lock.
    permits: Option<&'a PermitNumbers>,
    /// The nodes whose earlier value has these permits, and those that have given them to this round.
    earlier: usize,
    taken: usize,
    /// The nodes that have given this round other permits.
    willing: usize,
}

const fn is_earlier(vote: &Vote) -> bool {
    matches!(vote, Vote::Newer { .. })
}

const fn is_taken(vote: &Vote) -> bool {
    matches!(vote, Vote::Granted | Vote::Unfenced { .. })
}

/// The number of nodes with such a vote on which the owner has these permits.
fn count(
    replies: &Replies,
    is_wanted: fn(&Vote) -> bool,
    permits: Option<&PermitNumbers>,
) -> usize {
    let lacks = |node| {
        replies.permits_of_owner(node).zip(permits).is_some_and(|(own, all)| !own.contains(all))
    };
    let votes = replies.votes().enumerate();
    votes.filter(|(node, vote)| vote.is_some_and(is_wanted) && !lacks(*node)).count()
}

impl<'a> Support<'a> {
    /// `None` if the round has met no such value.
    fn of(replies: &'a Replies) -> Option<Self> {
        replies.votes().flatten().find(|vote| is_earlier(vote))?;
        let (nodes, all_taken) = (replies.votes().count(), count(replies, is_taken, None));
        let of = |permits| {
            let taken = count(replies, is_taken, permits);
            let earlier = count(replies, is_earlier, permits);
            Self { permits, earlier, taken, willing: all_taken - taken }
        };
        let rank = |it: &Self| {
            let size = it.permits.map_or(0, |permits| permits.numbers.len());
            ((it.earlier + it.taken).min(majority(nodes)), it.earlier, size)
        };
        let shown = (0..nodes).filter_map(|node| replies.permits_of_owner(node));
        let best =
            shown.map(|permits| of(Some(permits))).filter(|it| it.earlier > 0).max_by_key(rank);
        Some(best.unwrap_or_else(|| of(None)))
    }
}

/// Whether a round needs its owner's earlier values for a quorum, and has found enough of them. `None` if that depends
/// on missing replies.
pub(crate) fn is_needed(replies: &Replies) -> Option<bool> {
    let Some(Support { earlier, taken, willing, .. }) = Support::of(replies) else {
        return Some(false);
    };
    let (quorum, usable) = (majority(replies.votes().count()), earlier + taken + willing);
    let is_known = usable >= quorum || usable + replies.pending() < quorum;
    is_known.then_some(earlier + taken >= quorum && taken < quorum)
}

/// The permits of the owner's earlier entries.
fn permits(replies: &Replies) -> Option<Vec<u16>> {
    Some(Support::of(replies)?.permits?.numbers.clone()).filter(|numbers| !numbers.is_empty())
}

/// The permits that the next round of an attempt asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Any, since no round has met an earlier entry of the owner.
    #[default]
    Any,
    /// Those of such an entry.
    Own(Vec<u16>),
    /// Any again, because the owner's entry is only left over on a minority, and other owners have its permits.
    Others,
}

impl Wanted {
    /// Chooses the permits for the next round from the replies to this one. `refused` says whether other owners have
    /// refused it. Returns whether the choice has changed, which happens twice at most.
    pub(crate) fn follow(&mut self, replies: &Replies, refused: bool) -> bool {
        let before = discriminant(self);
        if !refused && *self != Self::Others {
            *self = permits(replies).map_or_else(|| take(self), Self::Own);
        } else if matches!(self, Self::Own(_)) {
            let is_useless = |vote: &&Vote| {
                matches!(vote, Vote::Newer { .. } | Vote::Failed(_) | Vote::Guarded { .. })
            };
            let (nodes, useless) =
                (replies.votes().count(), replies.votes().flatten().filter(is_useless).count());
            if nodes - useless >= majority(nodes) {
                *self = Self::Others;
            }
        }
        discriminant(self) != before
    }

    pub(crate) fn permits(&self) -> Option<Vec<u16>> {
        if let Self::Own(permits) = self { Some(permits.clone()) } else { None }
    }
}

/// The number of nodes whose earlier entry of the owner lacks [those permits](permits). No round can count on them.
pub(crate) fn strays(replies: &Replies) -> usize {
    Support::of(replies).map_or(0, |support| count(replies, is_earlier, None) - support.earlier)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::quorum::replies::Details;
    use crate::protocol::vote::Reply;
    use crate::time::Moment;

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

    /// Each node has a letter as above, and the digits of the owner's permits there.
    #[test]
    fn entries_are_adopted_only_if_a_quorum_has_the_same_permits() {
        for (nodes, expected, wanted, stray) in [
            ("o1 g1 ?", Some(true), "1", 0),
            ("o1 g2 ?", Some(false), "1", 0),
            ("o13 g12 ?", Some(false), "13", 0),
            ("o12 g1 ?", Some(true), "1", 0),
            ("o1 r ?", None, "1", 0),
            ("o2 o1 ?", None, "1", 1),
            ("o1 o2 g1", Some(true), "1", 1),
            ("o1 o1 g2", Some(true), "1", 0),
            ("o o ?", Some(true), "", 0),
        ] {
            let mut replies = Replies::new(3, Moment::default());
            let digits =
                |text: &str| text.bytes().map(|it| u16::from(it - b'0')).collect::<Vec<_>>();
            for (node, text) in nodes.split(' ').enumerate() {
                let (kind, numbers) = text.split_at(1);
                let vote = match kind {
                    "o" => Vote::Newer { number: 5 },
                    "g" => Vote::Granted,
                    "r" => Vote::Held { remaining: None, since: Some(5) },
                    _ => continue,
                };
                let shown = PermitNumbers { numbers: digits(numbers), total: 3 };
                let details =
                    Details { permits: (kind != "r").then(|| shown.into()), ..Details::default() };
                replies.record_with(node, Reply::without_clock(vote), details, Moment::default());
            }
            let found =
                (is_needed(&replies), permits(&replies).unwrap_or_default(), strays(&replies));
            assert_eq!(found, (expected, digits(wanted), stray), "{nodes}");
        }
    }
}
