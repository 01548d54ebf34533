//! The options for readers, writers and permits, and their valid combinations.

use super::{AcquireOptions, MAX_PERMITS};
use crate::core::holding::step::Step;
use crate::core::shared::{Access, MOST_OLD_PERMITS};
use crate::error::ConfigError;

/// A change of a lock that the owner holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conversion {
    Upgrade,
    /// An upgrade after which the reader's guard releases its entry.
    UpgradeOfGuard,
    Downgrade,
}

impl AcquireOptions {
    /// For readers: up to [`MAX_PERMITS`] owners with this option hold the lock at the same time. It is the same as
    /// that number of [`permits`](Self::permits). On nodes of format 2, there are 100.
    #[must_use]
    pub fn shared(self) -> Self {
        self.permits(MAX_PERMITS)
    }

    /// For a reader that may [upgrade](crate::Guard::upgrade). It shares the lock with other readers, but not with
    /// another one that has this option.
    #[must_use]
    pub fn upgradable(self) -> Self {
        Self { upgradable: true, ..self.shared() }
    }

    /// Makes the [owner](Self::owner), an [upgradable](Self::upgradable) reader, the writer. The caller must renew the
    /// read lock while this waits. The error is [`NotHeld`](crate::Error::NotHeld) if the owner does not have it.
    /// Guards have [`Guard::upgrade`](crate::Guard::upgrade).
    #[must_use]
    pub fn upgrade(self) -> Self {
        Self { conversion: Some(Conversion::Upgrade), ..self.exclusive() }
    }

    /// Makes the [owner](Self::owner), who holds the lock alone, a reader. It must stop writing first, and repeat a
    /// request that finds no quorum. The error is [`NotHeld`](crate::Error::NotHeld) if the owner does not have the lock.
    /// No other writer gets in between if it succeeds within the write lock's validity.
    /// Guards have [`Guard::downgrade`](crate::Guard::downgrade).
    #[must_use]
    pub fn downgrade(self) -> Self {
        Self { conversion: Some(Conversion::Downgrade), ..self.shared() }
    }

    /// Names the step that an upgrade or a downgrade follows. This is for the proxy, and not part of the stable
    /// interface.
    #[doc(hidden)]
    #[must_use]
    pub fn after(self, step: &Step) -> Self {
        Self { follows: Some(step.only_number()), ..self }
    }

    /// The entry that the options ask for; `None` for the whole lock. They must have been checked.
    pub(crate) fn requested_access(&self) -> Option<Access> {
        let short = |number: u32| u16::try_from(number).unwrap_or_default();
        match (self.permits, self.take) {
            (None, _) => self.conversion.map(|_| Access::Upgrade),
            (Some(_), _) if self.upgradable => Some(Access::UpgradableRead),
            (Some(MAX_PERMITS), 1) => Some(Access::Read),
            (Some(total), count) => {
                Some(Access::Permits { count: short(count), total: short(total) })
            }
        }
    }

    /// The number of permits in format 2; `None` if the options need format 3.
    pub(crate) fn old_permits(&self) -> Option<u32> {
        match self.requested_access().filter(|_| self.conversion.is_none())? {
            Access::Read => Some(MOST_OLD_PERMITS.into()),
            Access::Permits { count: 1, total: total @ ..=MOST_OLD_PERMITS } => Some(total.into()),
            _ => None,
        }
    }

    pub(super) fn check_kind(&self) -> Result<(), ConfigError> {
        let total = self.permits.unwrap_or(1);
        ConfigError::check_number("permits", total, 1..=MAX_PERMITS)?;
        let is_reader = total == MAX_PERMITS && self.take == 1;
        let is_downgrade = self.conversion == Some(Conversion::Downgrade);
        let conversion = if is_downgrade { "downgrade" } else { "upgrade" };
        let (field, bounds) = if self.conversion.is_some() && self.owner.is_none() {
            (conversion, "false without the owner id of the lock that is held")
        } else if self.conversion.is_some() && (self.fifo || self.upgradable) {
            (conversion, "false with fifo or upgradable")
        } else if self.exclusive && self.permits.is_some() {
            (self.conversion.map_or("exclusive", |_| conversion), "false with permits or shared")
        } else if (self.upgradable || is_downgrade) && !is_reader {
            (self.conversion.map_or("upgradable", |_| conversion), "false with permits or take")
        } else if (1..=total).contains(&self.take) {
            return Ok(());
        } else {
            let bounds = format!("1 to {total}, the number of permits");
            return Err(ConfigError::out_of_bounds("take", &self.take, bounds));
        };
        Err(ConfigError::out_of_bounds(field, &true, bounds))
    }
}
