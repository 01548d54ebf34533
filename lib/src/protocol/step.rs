//! Names the step that a request follows: the acquire, conversion or extension whose response the caller has.
//!
//! An owner's requests pass through clients whose clocks differ, and any of them may be late. So "up to now" says
//! nothing, and a request ends only values up to the sequence number of its step.
//!
//! Invariant: a quorum of nodes has recorded the sequence number of a step before a caller learns it. So each later
//! acquire of the lock stores a higher one.

use std::fmt;

use smallvec::SmallVec;

use super::quorum::{Counts, Replies};
use super::stored::StoredOwner;
use super::vote::{Vote, majority};
use crate::names::OwnerId;
use crate::protocol::vote::Blocker;

/// In place of a sequence number: the caller knows no step, so the request ends nothing.
pub(crate) const UNKNOWN: u64 = 0;
/// In place of a sequence number: an earlier request has released this lock, and is repeated for other locks.
pub(crate) const RELEASED: u64 = 1;

/// The sequence number of a step for each of its locks, in the order of their names. Only the proxy uses steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step(SmallVec<u64, 2>);

impl Step {
    /// A step that names nothing. A release with it returns the present one.
    pub(crate) fn unknown() -> Self {
        Self::one(UNKNOWN)
    }

    /// A step whose locks need no release any more.
    pub(crate) fn released() -> Self {
        Self::one(RELEASED)
    }

    /// Reads the text of a step.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_number =
            |part: &&str| part.len() <= 16 && part.bytes().all(|it| it.is_ascii_digit());
        let numbers = text.split('.').map(|part| Some(part).filter(is_number)?.parse().ok());
        numbers.collect::<Option<_>>().map(Self)
    }

    /// One step for two sets of `count` locks.
    pub(crate) fn join(halves: [&Self; 2], count: usize) -> Self {
        Self(
            halves
                .iter()
                .flat_map(|half| (0..count).map(|index| half.number(index, count)))
                .collect(),
        )
    }

    /// The steps that were [joined](Self::join).
    pub(crate) fn split(&self, count: usize) -> [Self; 2] {
        let half =
            |first| (first..first + count).map(|index| self.number(index, 2 * count)).collect();
        [Self(half(0)), Self(half(count))]
    }

    pub(crate) fn one(number: u64) -> Self {
        Self(SmallVec::from([number]))
    }

    /// The step of several locks, from the name and the sequence number of each.
    pub(crate) fn of_all<N: Ord>(locks: impl IntoIterator<Item = (N, u64)>) -> Self {
        let mut locks: Vec<_> = locks.into_iter().collect();
        locks.sort();
        Self(locks.into_iter().map(|(_, number)| number).collect())
    }

    /// The sequence number for the lock with this index among `count` locks. If the step has another number of locks,
    /// the result is [`UNKNOWN`].
    pub(crate) fn number(&self, index: usize, count: usize) -> u64 {
        match *self.0 {
            [RELEASED] => RELEASED,
            ref all if all.len() == count => all[index],
            _ => UNKNOWN,
        }
    }

    /// The sequence number of a step that has one lock.
    pub(crate) fn only_number(&self) -> u64 {
        self.number(0, 1)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, number) in self.0.iter().enumerate() {
            write!(f, "{}{number}", if index == 0 { "" } else { "." })?;
        }
        Ok(())
    }
}

/// Whether a value that was first taken at `acquired_at` belongs to an acquisition after this step.
pub(crate) fn began_after(acquired_at: Option<u64>, step: u64) -> bool {
    step != UNKNOWN && acquired_at.is_some_and(|acquired_at| acquired_at > step)
}

/// The highest sequence number of the owner's values that a release or an extension has left as they were.
pub(crate) fn newer(replies: &Replies) -> Option<u64> {
    let numbers = replies.votes().filter_map(|vote| match vote {
        Some(Vote::Newer { number }) => Some(*number),
        _ => None,
    });
    numbers.max()
}

/// Whether a quorum has recorded a sequence number, by the replies to
/// [`Op::RecordStep`](crate::protocol::op::Op::RecordStep).
pub(crate) fn is_recorded(replies: &Replies) -> bool {
    let counts = Counts::of(replies.votes());
    counts.absent + counts.other >= majority(replies.votes().count())
}

/// What the replies to an inspection show of the acquisition that a step belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sighting {
    quorum: usize,
    /// The number of nodes that have that acquisition.
    pub(crate) same: usize,
    /// The nodes that have a later acquisition of its owner.
    pub(crate) later: usize,
    /// The nodes that have failed or have a placeholder.
    unknown: usize,
    pending: usize,
    /// The highest sequence number that the acquisition has on any node.
    pub(crate) highest: u64,
}

impl Sighting {
    pub(crate) fn of(replies: &Replies, owner: &OwnerId, step: u64) -> Self {
        let mut seen = Self { quorum: majority(replies.votes().count()), ..Self::default() };
        let is_own = |holder: &str| {
            holder == owner.as_str()
                || StoredOwner::of(holder) == StoredOwner::Finished(owner.as_str())
        };
        for (node, vote) in replies.votes().enumerate() {
            match vote {
                None => seen.pending += 1,
                Some(Vote::Holder { owner, since: acquired_at, .. }) if is_own(owner) => {
                    if began_after(*acquired_at, step) {
                        seen.later += 1;
                    } else {
                        seen.same += 1;
                        seen.highest = seen.highest.max(replies.number_of(node).unwrap_or(0));
                    }
                }
                Some(Vote::Failed(_)) => seen.unknown += 1,
                Some(vote) if vote.found() == Some(Blocker::Placeholder) => seen.unknown += 1,
                Some(_) => {}
            }
        }
        seen
    }

    /// Whether a quorum has a later acquisition. `None` if that depends on missing replies.
    pub(crate) const fn is_replaced(&self) -> Option<bool> {
        self.is_quorum(self.later, 0)
    }

    /// Whether a quorum may have the acquisition, together with so many `other` nodes. `None` if that depends on
    /// missing replies.
    pub(crate) const fn may_be_held(&self, other: usize) -> Option<bool> {
        self.is_quorum(self.same + self.unknown, other)
    }

    /// Whether a quorum is known to have the acquisition. `None` if that depends on missing replies.
    pub(crate) const fn is_held(&self) -> Option<bool> {
        self.is_quorum(self.same, 0)
    }

    /// Whether the acquisition reaches a quorum only together with later values of its owner. A conversion that has
    /// failed leaves such values, too.
    pub(crate) const fn is_partly_converted(&self) -> bool {
        self.later < self.quorum && self.same + self.later >= self.quorum
    }

    /// Whether too few nodes have replied to tell anything.
    pub(crate) const fn is_unclear(&self) -> bool {
        self.unknown + self.pending >= self.quorum
    }

    /// Whether the nodes that have failed or have a placeholder would complete a quorum with this many `other` nodes.
    pub(crate) const fn may_be_hidden(&self, other: usize) -> bool {
        self.unknown > 0 && self.unknown + other >= self.quorum
    }

    /// Whether a quorum may have the acquisition, or has a later one. Otherwise the last node may be needed: the others
    /// may have lost the lock, or have converted it.
    pub(crate) const fn shows_enough(&self) -> bool {
        (matches!(self.may_be_held(0), Some(true)) || self.later >= self.quorum)
            && !self.is_unclear()
    }

    const fn is_quorum(&self, count: usize, other: usize) -> Option<bool> {
        let count = count + other;
        if count >= self.quorum || count + self.pending < self.quorum {
            Some(count >= self.quorum)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::quorum::Details;
    use crate::protocol::vote::{Fault, FaultKind, Reply};
    use crate::time::Moment;

    #[test]
    fn a_step_survives_its_text_and_other_texts_are_refused() {
        let step = Step::of_all([("b", 1_797_546_840_123_456), ("a", 7)]);
        assert_eq!(step.to_string(), "7.1797546840123456");
        assert_eq!(Step::parse("7.1797546840123456"), Some(step));
        for text in ["", "7.", "+7", "7 ", "x", "17975468401234567"] {
            assert_eq!(Step::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_step_for_another_number_of_locks_names_nothing() {
        let step = Step::of_all([("a", 7), ("b", 8)]);
        assert_eq!((step.number(1, 2), step.number(1, 3), step.only_number()), (8, 0, 0));
        let both = Step::join([&step, &Step::released()], 2);
        assert_eq!(both.to_string(), "7.8.1.1");
        assert_eq!(both.split(2)[0], step);
        assert_eq!(step.split(2)[0].to_string(), "0.0");
    }

    /// `s`: the acquisition of step 10, extended to 12. `l`: a later one. `-`: free, `x`: failed, `?`: no reply yet.
    fn seen(nodes: &str, step: u64) -> Sighting {
        let mut replies = Replies::new(nodes.len(), Moment::default());
        for (node, kind) in nodes.chars().enumerate() {
            let own = |acquired_at| Vote::Holder {
                owner: "o".into(),
                remaining: None,
                since: Some(acquired_at),
            };
            let (vote, number) = match kind {
                's' => (own(5), Some(12)),
                'l' => (own(20), Some(25)),
                '-' => (Vote::Absent, None),
                'x' => (Vote::Failed(Fault::unsent(FaultKind::Refused, "")), None),
                _ => continue,
            };
            let details = Details { number, ..Details::default() };
            replies.record_with(node, Reply::without_clock(vote), details, Moment::default());
        }
        Sighting::of(&replies, &OwnerId::new("o").unwrap(), step)
    }

    #[test]
    fn a_later_acquisition_is_not_taken_for_that_of_the_step() {
        for (nodes, may_be_held, is_replaced, highest) in [
            ("ss?", Some(true), Some(false), 12),
            ("sl?", None, None, 12),
            ("slx", Some(true), Some(false), 12),
            ("sll", Some(false), Some(true), 12),
            ("l-x", Some(false), Some(false), 0),
        ] {
            let seen = seen(nodes, 10);
            let all = (seen.may_be_held(0), seen.is_replaced(), seen.highest);
            assert_eq!(all, (may_be_held, is_replaced, highest), "{nodes}");
        }
        assert_eq!(seen("sll", UNKNOWN).highest, 25);
    }
}
