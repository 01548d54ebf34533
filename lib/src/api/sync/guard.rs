//! The guards of the handles. Each kind has its own type, so that a function can require the right one.

use std::ops::Deref;
use std::time::Duration;

use super::handle;
use crate::client::guard::{Guard, Held, UpgradeError};
use crate::error::Error;

macro_rules! guard {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// It is renewed in the background, and released when the guard is dropped. See [Guards](super#guards).
        #[derive(Debug)]
        #[must_use = "a guard that is dropped releases its lock"]
        pub struct $name(pub(super) Guard);

        impl $name {
            /// The held lock, for tasks that need it. It does not keep the lock from being released.
            pub fn held(&self) -> Held {
                self.0.held()
            }

            /// Releases the lock, and waits for the nodes.
            ///
            /// The error is [`Error::Lost`] if the lock was not held until now. After [`Error::Unavailable`], it was,
            /// and the release is repeated in the background.
            ///
            /// # Cancel safety
            ///
            /// If the future is dropped, the lock is released in the background.
            pub async fn release(self) -> Result<(), Error> {
                handle::release(self.0).await
            }
        }

        impl Deref for $name {
            type Target = Held;

            fn deref(&self) -> &Held {
                &self.0
            }
        }
    };
}

guard! {
    /// A held [`Mutex`](super::Mutex).
    MutexGuard
}
guard! {
    /// An [`RwLock`](super::RwLock) that is held for reading.
    RwLockReadGuard
}
guard! {
    /// An [`RwLock`](super::RwLock) that is held for writing.
    RwLockWriteGuard
}
guard! {
    /// A held permit of a [`Semaphore`](super::Semaphore).
    SemaphorePermit
}
guard! {
    /// An [`RwLock`](super::RwLock) that is held for reading, by the one reader that may become the writer.
    RwLockUpgradableReadGuard
}

impl RwLockUpgradableReadGuard {
    /// Waits until the other readers have left, and becomes the writer, with a higher token. New readers wait
    /// meanwhile, and no other writer gets in between.
    /// [`RwLock::upgradable_read`](super::RwLock::upgradable_read) has an example.
    ///
    /// It waits for the handle's [`max_wait`](super::RwLock::max_wait) at most. To keep the read lock if it fails, use
    /// [`upgrade_within`](Self::upgrade_within).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn upgrade(self) -> Result<RwLockWriteGuard, Error> {
        let max_wait = self.0.max_wait();
        Ok(self.upgrade_within(max_wait).await?)
    }

    /// Like [`upgrade`](Self::upgrade), but waits for this time at most. The error has this guard.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// use std::time::Duration;
    ///
    /// let page = redlock.rw_lock("page:7");
    /// let (reader, _other) = (page.upgradable_read().await?, page.read().await?);
    /// let refused = reader.upgrade_within(Duration::from_millis(50)).await.unwrap_err();
    /// assert!(refused.into_reader().is_valid());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released.
    pub async fn upgrade_within(
        self,
        max_wait: Duration,
    ) -> Result<RwLockWriteGuard, UpgradeError<Self>> {
        self.0.upgrade_within(max_wait).await.map(RwLockWriteGuard).map_err(|error| error.map(Self))
    }

    /// Becomes the writer if no other reader has the lock. The error has this guard.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released.
    pub async fn try_upgrade(self) -> Result<RwLockWriteGuard, UpgradeError<Self>> {
        self.upgrade_within(Duration::ZERO).await
    }
}

impl RwLockWriteGuard {
    /// Becomes a reader, with a higher token. No other writer gets in between.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn downgrade(self) -> Result<RwLockReadGuard, Error> {
        self.0.downgrade().await.map(RwLockReadGuard)
    }
}
