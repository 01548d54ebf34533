//! Readers and permits: several owners share one lock, each with an entry of its own.
//!
//! Nodes that counted their holders could each admit other ones. So each entry has numbered *slots*, and votes count
//! together only for the same slots. While any entry exists, the lock's key has the owner [`Shares`](super::stored::codes::StoredOwner::Shares).
//!
//! Invariant: two entries conflict if they have a slot in common, or if a slot of either is beyond the other's total.

use std::ops::RangeInclusive;

use super::token::FencingToken;

/// The highest number of permits or readers.
pub(crate) const MOST_PERMITS: u16 = 10_000;
/// The highest number of permits in format 2, where each is a lock of its own.
pub(crate) const MOST_OLD_PERMITS: u16 = 100;
/// The slot of the one reader that may upgrade. It is also the total of all readers.
pub(crate) const UPGRADABLE_SLOT: u16 = MOST_PERMITS + 1;

/// Whether nodes record this token, so that it can count without being the highest one. Only rounds for
/// [taken](Take::taken) slots need that, and they propose odd tokens. All others spare the nodes the record.
pub(crate) const fn is_recorded(token: FencingToken) -> bool {
    token.as_u64() % 2 == 1
}

/// The part of a lock that a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    UpgradableRead,
    Permits {
        count: u16,
        total: u16,
    },
    /// All of the lock, for the owner who reads it with [`Access::UpgradableRead`]. That is a second entry, without
    /// slots and with a total of zero, so that it conflicts with all entries of others.
    Upgrade,
}

impl Access {
    /// The highest slot that any holder may have meanwhile.
    pub(crate) const fn total(self) -> u16 {
        match self {
            Self::Read | Self::UpgradableRead => UPGRADABLE_SLOT,
            Self::Permits { total, .. } => total,
            Self::Upgrade => 0,
        }
    }

    /// The number of slots.
    pub(crate) const fn count(self) -> u16 {
        match self {
            Self::Read | Self::UpgradableRead => 1,
            Self::Permits { count, .. } => count,
            Self::Upgrade => 0,
        }
    }

    /// The slots that it may get.
    pub(crate) const fn range(self) -> RangeInclusive<u16> {
        match self {
            Self::Read | Self::Upgrade => 1..=MOST_PERMITS,
            Self::UpgradableRead => UPGRADABLE_SLOT..=UPGRADABLE_SLOT,
            Self::Permits { total, .. } => 1..=total,
        }
    }

    /// One of these slots, for a random number.
    pub(crate) fn slot(self, random: u64) -> u16 {
        let range = self.range();
        range.start() + u16::try_from(random % range.len() as u64).unwrap_or_default()
    }

    /// The highest slot that later requests may get while this one waits, after a refusal. That
    /// `is_beyond_total` if a holder has a slot beyond the total of this request.
    /// `None` if the next free slot will do, so that they can't starve it.
    pub(crate) const fn limit_for_others(self, is_beyond_total: bool) -> Option<u16> {
        match self {
            Self::Upgrade => Some(0),
            Self::Permits { count: count @ 2.., total } => Some(total - count),
            Self::Permits { total, .. } if is_beyond_total => Some(total),
            _ => None,
        }
    }
}

/// The slots of an entry, and the total that its owner has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Slots {
    /// In ascending order.
    pub(crate) numbers: Vec<u16>,
    pub(crate) total: u16,
}

impl Slots {
    /// Stands for the owner's entry with this access, whichever slots it has.
    pub(crate) const fn any(access: Access) -> Self {
        Self { numbers: Vec::new(), total: access.total() }
    }

    /// Reads the text of a script: numbers with commas in between.
    pub(crate) fn parse(numbers: &str, total: u16) -> Option<Self> {
        let numbers = numbers.split_terminator(',').map(|number| number.parse().ok());
        Some(Self { numbers: numbers.collect::<Option<_>>()?, total })
    }

    pub(crate) fn text(numbers: &[u16]) -> String {
        numbers.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
    }

    /// Whether it is the entry of an [upgrade](Access::Upgrade).
    pub(crate) const fn is_exclusive(&self) -> bool {
        self.total == 0
    }

    pub(crate) fn contains(&self, other: &Self) -> bool {
        other.numbers.iter().all(|number| self.numbers.binary_search(number).is_ok())
    }

    /// Whether an entry with these slots and this total excludes all that one with the `other` ones does.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.total <= other.total && self.contains(other)
    }

    /// Adds the slots that the same owner has on another node. The result conflicts with all that either did.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.numbers.extend(&other.numbers);
        self.numbers.sort_unstable();
        self.numbers.dedup();
        self.total = self.total.min(other.total);
    }

    /// Removes all slots but these, which are in ascending order.
    pub(crate) fn keep_only(&mut self, numbers: &[u16]) {
        self.numbers.retain(|number| numbers.binary_search(number).is_ok());
    }

    /// Whether the entries of two owners exclude each other.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let is_beyond = |one: &Self, of: &Self| one.numbers.last().is_some_and(|it| *it > of.total);
        self.is_exclusive()
            || other.is_exclusive()
            || is_beyond(self, other)
            || is_beyond(other, self)
            || self.numbers.iter().any(|number| other.numbers.binary_search(number).is_ok())
    }
}

/// One round of a request for an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Take {
    pub(crate) access: Access,
    /// The node chooses the first free slots from this one on, and then from the lowest.
    pub(crate) start: u16,
    /// For a reader: before that, the node looks among the first 100 slots in the same way, from this one on. Clients
    /// of earlier releases read with a total of 100, and could not join readers with higher slots.
    pub(crate) low_start: Option<u16>,
    /// The slots that a quorum has given an earlier round, whose token was too low. The token of this round is above
    /// the floors of that quorum. So it need not be the highest one, only unique.
    pub(crate) taken: Option<Vec<u16>>,
    /// Only marks with a lower number restrict the request.
    pub(crate) priority: u64,
    /// Whether the entry replaces the owner's exclusive lock. Nodes that have neither refuse it.
    pub(crate) is_downgrade: bool,
    /// Whether it [adopts](super::quorum::adoption) an entry of another request of the owner. Otherwise the vote is `Newer`.
    pub(crate) adopts: bool,
    /// The [step](super::holding::step) that an upgrade or a downgrade follows. The node converts no later lock of the owner.
    pub(crate) follows: Option<u64>,
    /// Whether the node looks for permits of format 2. Otherwise it refuses the round if there may be any.
    pub(crate) counts_old_permits: bool,
}

impl Take {
    /// The token for a round with this number. It is above `floor`. No section gets the lock from a reader or a permit,
    /// so no tokens are left out for that.
    pub(crate) fn token(&self, number: u64, floor: Option<FencingToken>) -> FencingToken {
        let least = FencingToken::new(number).max(floor.unwrap_or_default().next());
        if is_recorded(least) == self.taken.is_some() { least } else { least.next() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(numbers: &[u16], total: u16) -> Slots {
        Slots { numbers: numbers.to_vec(), total }
    }

    #[test]
    fn entries_conflict_by_their_slots_and_totals() {
        let cases = [
            (slots(&[1], 3), slots(&[2, 3], 3), false),
            (slots(&[1, 2], 3), slots(&[2], 3), true),
            (slots(&[1], 3), slots(&[3], 5), false),
            (slots(&[1], 3), slots(&[4], 5), true),
            (slots(&[], 0), slots(&[1], UPGRADABLE_SLOT), true),
            (slots(&[], 0), slots(&[], 0), true),
        ];
        for (one, other, conflicts) in cases {
            assert_eq!(one.conflicts_with(&other), conflicts, "{one:?} {other:?}");
            assert_eq!(other.conflicts_with(&one), conflicts, "{other:?} {one:?}");
        }
    }

    #[test]
    fn only_rounds_for_taken_slots_propose_tokens_that_are_recorded() {
        let cases = [
            (None, 10, None, 10),
            (None, 11, None, 12),
            (None, 10, Some(20), 22),
            (Some(vec![1]), 10, Some(20), 21),
            (Some(vec![1]), 30, Some(20), 31),
        ];
        for (taken, number, floor, token) in cases {
            let take = Take {
                access: Access::Read,
                start: 1,
                low_start: None,
                taken,
                priority: 0,
                is_downgrade: false,
                adopts: false,
                follows: None,
                counts_old_permits: false,
            };
            assert_eq!(take.token(number, floor.map(FencingToken::new)).as_u64(), token);
        }
    }

    #[test]
    fn slots_survive_their_text() {
        for numbers in [&[][..], &[7], &[1, 20, UPGRADABLE_SLOT]] {
            assert_eq!(Slots::parse(&Slots::text(numbers), 3), Some(slots(numbers, 3)));
        }
        assert_eq!(Slots::parse("1,x", 3), None);
    }
}
