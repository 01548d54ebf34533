//! The options for readers, writers, permits and conversions, and their valid combinations.

use super::{AcquireOptions, MAX_PERMITS};
use crate::error::ConfigError;
use crate::protocol::want::Want;

/// The kind of lock as a caller names it, in [`AcquireOptions`] or in the fields of an HTTP request.
#[derive(Clone, Copy, Debug)]
#[allow(
    missing_docs,
    clippy::struct_excessive_bools,
    reason = "they are the options of the same names"
)]
pub struct KindOptions {
    pub permits: Option<u32>,
    pub take: u32,
    pub shared: bool,
    pub exclusive: bool,
    pub upgradable: bool,
    pub upgrade: bool,
    pub downgrade: bool,
}

impl KindOptions {
    /// What a request with these options asks for. Fails if they contradict each other, its owner id or `fifo`.
    pub(crate) fn want(self, has_owner: bool, fifo: bool) -> Result<Want, ConfigError> {
        let Self { permits, take, shared, exclusive, upgradable, upgrade, downgrade } = self;
        let (is_conversion, is_reader) = (upgrade || downgrade, shared || upgradable || downgrade);
        let total = permits.or(is_reader.then_some(MAX_PERMITS));
        check_total(total.unwrap_or(1))?;
        let conflict = if is_conversion && !has_owner {
            Some("false without the owner id of the lock that is held")
        } else if is_conversion && (fifo || upgradable) {
            Some("false with fifo or upgradable")
        } else if upgrade && downgrade {
            Some("false with downgrade")
        } else if (exclusive || upgrade) && total.is_some() {
            Some("false with permits or shared")
        } else if (upgradable || downgrade) && (permits.is_some() || take != 1) {
            Some("false with permits or take")
        } else {
            (shared && permits.is_some()).then_some("false with permits")
        };
        if let Some(bounds) = conflict {
            // The error names the conversion, if there is one.
            let options = [
                (upgrade, "upgrade"),
                (downgrade, "downgrade"),
                (exclusive, "exclusive"),
                (upgradable, "upgradable"),
            ];
            let option = options.iter().find(|(is_set, _)| *is_set).map_or("shared", |it| it.1);
            return Err(ConfigError::out_of_bounds(option, &true, bounds));
        }
        check_count(take, total.unwrap_or(1))?;
        Ok(match total {
            _ if upgrade => Want::Upgrade { follows: None, replaces_reader: true },
            _ if downgrade => Want::Downgrade { follows: None },
            _ if upgradable => Want::UpgradableRead,
            Some(total) => Want::permits(take, total),
            None => Want::Whole,
        })
    }
}

/// Checks the numbers of a request for permits.
pub(crate) fn check_want(want: Want) -> Result<(), ConfigError> {
    let Want::Permits { count, total } = want else { return Ok(()) };
    check_total(total).and_then(|()| check_count(count, total))
}

fn check_total(total: u32) -> Result<(), ConfigError> {
    ConfigError::check_number("permits", total, 1..=MAX_PERMITS)
}

fn check_count(count: u32, total: u32) -> Result<(), ConfigError> {
    if (1..=total).contains(&count) {
        return Ok(());
    }
    let bounds = format!("1 to {total}, the number of permits");
    Err(ConfigError::out_of_bounds("take", &count, bounds))
}

impl AcquireOptions {
    /// For readers: up to 10,000 owners with this option hold the lock at the same time. It is the same as
    /// that number of [`permits`](Self::permits).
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
        Self { upgrade: true, ..self.exclusive() }
    }

    /// Makes the [owner](Self::owner), who holds the lock alone, a reader. It must stop writing first, and repeat a
    /// request that finds no quorum. The error is [`NotHeld`](crate::Error::NotHeld) if the owner does not have the lock.
    /// No other writer gets in between if it succeeds within the write lock's validity.
    /// Guards have [`Guard::downgrade`](crate::Guard::downgrade).
    #[must_use]
    pub fn downgrade(self) -> Self {
        Self { downgrade: true, ..self.shared() }
    }

    /// Its options for the kind of lock. A reader is stored as the highest number of permits, so that the later setter wins.
    pub(crate) fn kind(&self) -> KindOptions {
        let &Self { permits, take, exclusive, upgradable, upgrade, downgrade, .. } = self;
        let shared = permits == Some(MAX_PERMITS);
        KindOptions {
            permits: permits.filter(|_| !shared),
            take,
            shared,
            exclusive,
            upgradable,
            upgrade,
            downgrade,
        }
    }
}
