//! The kinds of locks that a request can ask for, and which of them can be held at the same time.

use super::shared::{Access, MOST_PERMITS};
use super::step::Step;

/// What a request asks for. `Access` is the entry that the nodes store for it.
///
/// A conversion `follows` the step with this sequence number, if its caller has named one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum Want {
    /// A plain lock, which is also the write lock. It waits for all entries.
    Whole,
    /// The lock together with any number of other readers.
    Read,
    /// The lock together with plain readers. It excludes its own kind, so it takes turns, as a writer does.
    UpgradableRead,
    /// `count` of the `total` permits of a semaphore. [`Want::permits`] makes it.
    Permits { count: u32, total: u32 },
    /// The write lock for an owner that is the upgradable reader. If it `replaces_reader`, its entry takes over the
    /// read lock. Otherwise the reader's guard releases that.
    Upgrade { follows: Option<u64>, replaces_reader: bool },
    /// A read lock for an owner that holds the lock alone.
    Downgrade { follows: Option<u64> },
}

impl Want {
    /// What a caller means by these numbers. The interfaces define a reader as one permit of the highest total,
    /// and this is the only place that knows it.
    pub const fn permits(count: u32, total: u32) -> Self {
        if count == 1 && total == MOST_PERMITS as u32 {
            Self::Read
        } else {
            Self::Permits { count, total }
        }
    }

    /// Names the step that a conversion follows. Other kinds ignore it.
    #[must_use]
    pub fn after(mut self, step: &Step) -> Self {
        if let Self::Upgrade { follows, .. } | Self::Downgrade { follows } = &mut self {
            *follows = Some(step.only_number());
        }
        self
    }

    /// The entry to ask the nodes for; `None` for the whole lock. The numbers of permits must have been checked.
    pub(crate) fn access(self) -> Option<Access> {
        let short = |number: u32| u16::try_from(number).unwrap_or_default();
        match self {
            Self::Whole => None,
            Self::Read | Self::Downgrade { .. } => Some(Access::Read),
            Self::UpgradableRead => Some(Access::UpgradableRead),
            Self::Permits { count, total } => {
                Some(Access::Permits { count: short(count), total: short(total) })
            }
            Self::Upgrade { .. } => Some(Access::Upgrade),
        }
    }

    /// Whether it changes a lock that the owner holds.
    pub(crate) const fn is_conversion(self) -> bool {
        matches!(self, Self::Upgrade { .. } | Self::Downgrade { .. })
    }

    /// Whether it needs all of the lock.
    pub(crate) const fn is_exclusive(self) -> bool {
        matches!(self, Self::Whole | Self::Upgrade { .. })
    }

    /// Whether it holds the lock together with any number of its kind, and so takes no turns.
    pub(crate) const fn is_plain_reader(self) -> bool {
        matches!(self, Self::Read | Self::Downgrade { .. })
    }

    /// Whether the `other` request may try at the same time as this one, because both can hold the lock together if
    /// enough of it is free. An upgradable reader never joins another request, because it would overtake the upgradable
    /// readers of other processes.
    pub(crate) const fn shares_with(self, other: Self) -> bool {
        match self {
            Self::Read | Self::Downgrade { .. } | Self::UpgradableRead => other.is_plain_reader(),
            Self::Permits { total, .. } => total > 1 && other.total() > 1,
            Self::Whole | Self::Upgrade { .. } => false,
        }
    }

    /// The total of a semaphore, or 1.
    pub(crate) const fn total(self) -> u32 {
        if let Self::Permits { total, .. } = self { total } else { 1 }
    }

    /// The number of permits that it takes of a semaphore, or 0.
    pub(crate) const fn count(self) -> u32 {
        if let Self::Permits { count, .. } = self { count } else { 0 }
    }
}
