//! The options for readers, writers and permits. `client/spec/options.rs` has their valid combinations.

use super::{AcquireOptions, MAX_PERMITS};

/// A change of a lock that the owner holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conversion {
    Upgrade,
    Downgrade,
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
}
