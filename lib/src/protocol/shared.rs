//! Readers and permits: several owners share one lock, each with an entry of its own.
//!
//! Nodes that counted their holders could each admit other ones. So each entry has numbered permits, and votes count
//! together only for the same permits. While any entry exists, the lock's key has the owner
//! [`Shares`](super::stored::StoredOwner::Shares).
//!
//! Invariant: two entries conflict if they have a permit in common, or if a permit of either is beyond the other's
//! total.

use std::ops::RangeInclusive;

use super::token::FencingToken;

/// The highest number of permits or readers.
pub(crate) const MOST_PERMITS: u16 = 10_000;
/// The permit of the one reader that may upgrade. It is also the total of all readers.
pub(crate) const UPGRADABLE_PERMIT: u16 = MOST_PERMITS + 1;

/// Whether nodes record this token, so that it can count without being the highest one. Only rounds for
/// [taken](Take::taken) permits need that, and they propose odd tokens. All other rounds propose even ones, which saves
/// the nodes that work.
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
    /// permits and with a total of zero, so that it conflicts with all entries of others.
    Upgrade,
}

impl Access {
    /// The highest permit that any holder may have meanwhile.
    pub(crate) const fn total(self) -> u16 {
        match self {
            Self::Read | Self::UpgradableRead => UPGRADABLE_PERMIT,
            Self::Permits { total, .. } => total,
            Self::Upgrade => 0,
        }
    }

    /// The number of permits.
    pub(crate) const fn count(self) -> u16 {
        match self {
            Self::Read | Self::UpgradableRead => 1,
            Self::Permits { count, .. } => count,
            Self::Upgrade => 0,
        }
    }

    /// The permits that it may get.
    pub(crate) const fn range(self) -> RangeInclusive<u16> {
        match self {
            Self::Read | Self::Upgrade => 1..=MOST_PERMITS,
            Self::UpgradableRead => UPGRADABLE_PERMIT..=UPGRADABLE_PERMIT,
            Self::Permits { total, .. } => 1..=total,
        }
    }

    /// One of these permits, for a random number.
    pub(crate) fn permit(self, random: u64) -> u16 {
        let range = self.range();
        range.start() + u16::try_from(random % range.len() as u64).unwrap_or_default()
    }

    /// After this request was refused, returns the highest permit that later requests may get while it waits.
    /// `is_beyond_total` says whether a holder has a permit beyond the total of this request. The result is `None` if
    /// the next free permit will do, because others then can't starve it.
    pub(crate) const fn limit_for_others(self, is_beyond_total: bool) -> Option<u16> {
        match self {
            Self::Upgrade => Some(0),
            Self::Permits { count: count @ 2.., total } => Some(total - count),
            Self::Permits { total, .. } if is_beyond_total => Some(total),
            _ => None,
        }
    }
}

/// The permits of an entry, and the total that its owner has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PermitNumbers {
    /// In ascending order.
    pub(crate) numbers: Vec<u16>,
    pub(crate) total: u16,
}

impl PermitNumbers {
    /// Stands for the owner's entry with this access, whichever permits it has.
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

    /// Whether an entry with these permits and this total excludes all that one with the `other` ones does.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.total <= other.total && self.contains(other)
    }

    /// Adds the permits that the same owner has on another node. The result conflicts with all that either did.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.numbers.extend(&other.numbers);
        self.numbers.sort_unstable();
        self.numbers.dedup();
        self.total = self.total.min(other.total);
    }

    /// Removes all permits but these, which are in ascending order.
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
pub struct Take {
    pub(crate) access: Access,
    /// The node chooses the first free permits from this one on, and then from the lowest.
    pub(crate) start: u16,
    /// The permits that the owner has on other nodes. The node gives it these, or none.
    pub(crate) taken: Option<Vec<u16>>,
    /// Whether a quorum has given those permits to an earlier round, whose token was too low. The token of this round
    /// is above the floors of that quorum. So it need not be the highest one, only unique.
    pub(crate) is_above_floors: bool,
    /// Only reservations with a lower `priority` restrict the request.
    pub(crate) priority: u64,
    /// Whether the entry replaces the owner's exclusive lock. Nodes that have neither refuse it.
    pub(crate) is_downgrade: bool,
    /// Whether it [adopts](super::quorum::Adoption) an entry of another request of the owner. Otherwise the vote is
    /// `Newer`.
    pub(crate) adopts: bool,
    /// The [step](super::step) that an upgrade or a downgrade follows. The node converts no later lock of the owner.
    pub(crate) follows: Option<u64>,
}

impl Take {
    /// The token for a round with this sequence number. It is above `floor`. No section gets the lock from a reader or
    /// a permit, so no tokens are left out for that.
    pub(crate) fn token(
        number: u64,
        floor: Option<FencingToken>,
        is_above_floors: bool,
    ) -> FencingToken {
        let least = FencingToken::new(number).max(floor.unwrap_or_default().next());
        if is_recorded(least) == is_above_floors { least } else { least.next() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permits(numbers: &[u16], total: u16) -> PermitNumbers {
        PermitNumbers { numbers: numbers.to_vec(), total }
    }

    #[test]
    fn entries_conflict_by_their_permits_and_totals() {
        let cases = [
            (permits(&[1], 3), permits(&[2, 3], 3), false),
            (permits(&[1, 2], 3), permits(&[2], 3), true),
            (permits(&[1], 3), permits(&[3], 5), false),
            (permits(&[1], 3), permits(&[4], 5), true),
            (permits(&[], 0), permits(&[1], UPGRADABLE_PERMIT), true),
            (permits(&[], 0), permits(&[], 0), true),
        ];
        for (one, other, conflicts) in cases {
            assert_eq!(one.conflicts_with(&other), conflicts, "{one:?} {other:?}");
            assert_eq!(other.conflicts_with(&one), conflicts, "{other:?} {one:?}");
        }
    }

    #[test]
    fn only_rounds_for_taken_permits_propose_tokens_that_are_recorded() {
        let cases = [
            (false, 10, None, 10),
            (false, 11, None, 12),
            (false, 10, Some(20), 22),
            (true, 10, Some(20), 21),
            (true, 30, Some(20), 31),
        ];
        for (is_above_floors, number, floor, token) in cases {
            let floor = floor.map(FencingToken::new);
            assert_eq!(Take::token(number, floor, is_above_floors).as_u64(), token);
        }
    }

    #[test]
    fn permits_survive_their_text() {
        for numbers in [&[][..], &[7], &[1, 20, UPGRADABLE_PERMIT]] {
            assert_eq!(
                PermitNumbers::parse(&PermitNumbers::text(numbers), 3),
                Some(permits(numbers, 3))
            );
        }
        assert_eq!(PermitNumbers::parse("1,x", 3), None);
    }
}
