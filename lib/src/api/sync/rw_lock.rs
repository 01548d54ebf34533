//! A lock for many readers or one writer.

use super::guard::{RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard};
use super::handle::{Handle, setters};
use crate::client::guard::Held;
use crate::error::Error;
use crate::protocol::want::Want;

/// A lock for many readers or one writer, from [`Redlock::rw_lock`](crate::Redlock::rw_lock). The [module](super) describes waiting and errors.
///
/// A waiting writer stops new readers. So a task that reads must not wait for a second read lock.
///
/// A reader's guard does not pass for a writer's:
///
/// ```compile_fail,E0308
/// use everlock::sync::{RwLock, RwLockWriteGuard};
///
/// async fn edit(page: &RwLock) -> Result<RwLockWriteGuard, everlock::Error> {
///     page.read().await
/// }
/// ```
///
/// Nor can every reader upgrade:
///
/// ```compile_fail,E0599
/// async fn edit(reader: everlock::sync::RwLockReadGuard) {
///     let _writer = reader.upgrade().await;
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not acquire its lock by itself"]
pub struct RwLock {
    pub(crate) handle: Handle,
}

impl RwLock {
    setters!();

    /// Waits until the lock is acquired for reading.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let page = redlock.rw_lock("page:7");
    /// let (first, second) = (page.read().await?, page.read().await?);
    /// assert!(first.is_valid() && second.is_valid());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held, and the request loses its place in the queue.
    pub async fn read(&self) -> Result<RwLockReadGuard, Error> {
        self.handle.lock(Want::Read).await.map(RwLockReadGuard)
    }

    /// Waits until the lock is acquired for writing.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let page = redlock.rw_lock("page:7");
    /// let writer = page.write().await?;
    /// assert!(page.try_read().await?.is_none());
    /// writer.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held, and the request loses its place in the queue.
    pub async fn write(&self) -> Result<RwLockWriteGuard, Error> {
        self.handle.lock(Want::Whole).await.map(RwLockWriteGuard)
    }

    /// Waits until the lock is acquired for reading, with the right to become the writer. Only one reader has that.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let page = redlock.rw_lock("page:7");
    /// let reader = page.upgradable_read().await?;
    /// // No writer changes the page between the read and the write, nor after it.
    /// let writer = reader.upgrade().await?;
    /// assert!(page.try_read().await?.is_none());
    /// let _reader = writer.downgrade().await?;
    /// assert!(page.try_read().await?.is_some());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held, and the request loses its place in the queue.
    pub async fn upgradable_read(&self) -> Result<RwLockUpgradableReadGuard, Error> {
        self.handle.lock(Want::UpgradableRead).await.map(RwLockUpgradableReadGuard)
    }

    /// Acquires the lock for reading. `None` if a writer holds it or waits for it.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let page = redlock.rw_lock("page:7");
    /// let reader = page.try_read().await?;
    /// assert!(reader.is_some());
    /// assert!(page.try_write().await?.is_none());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held.
    pub async fn try_read(&self) -> Result<Option<RwLockReadGuard>, Error> {
        Ok(self.handle.try_lock(Want::Read).await?.map(RwLockReadGuard))
    }

    /// Acquires the lock for writing. `None` if it is not free. [`try_read`](Self::try_read) has an example.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held.
    pub async fn try_write(&self) -> Result<Option<RwLockWriteGuard>, Error> {
        Ok(self.handle.try_lock(Want::Whole).await?.map(RwLockWriteGuard))
    }

    /// Runs `work` as a reader. A loss is an error, as for [`Mutex::with_lock`](super::Mutex::with_lock).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let page = redlock.rw_lock("page:7");
    /// let written = page.with_write(async |held| held.token()).await?;
    /// let read = page.with_read(async |held| held.token()).await?;
    /// assert!(read > written);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is the work, and the lock is released in the background.
    pub async fn with_read<T>(&self, work: impl AsyncFnOnce(Held) -> T) -> Result<T, Error> {
        self.handle.run(Want::Read, work).await
    }

    /// Runs `work` as the writer, like [`with_read`](Self::with_read).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is the work, and the lock is released in the background.
    pub async fn with_write<T>(&self, work: impl AsyncFnOnce(Held) -> T) -> Result<T, Error> {
        self.handle.run(Want::Whole, work).await
    }
}
