//! A lock with a limited number of holders.

use super::guard::SemaphorePermit;
use super::handle::{Handle, setters};
use crate::client::guard::Held;
use crate::error::Error;
use crate::protocol::want::Want;

/// A lock with a number of permits, from [`Redlock::semaphore`](crate::Redlock::semaphore). The [module](super) describes waiting and errors.
///
/// It has no readers and writers:
///
/// ```compile_fail,E0599
/// async fn read(exports: &everlock::sync::Semaphore) {
///     let _guard = exports.read().await;
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not acquire its lock by itself"]
pub struct Semaphore {
    pub(crate) handle: Handle,
    pub(crate) permits: u32,
}

impl Semaphore {
    setters!();

    /// Waits until a permit is acquired.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// // All workers together make at most three requests to this partner at the same time.
    /// let partner = redlock.semaphore("partner-api", 3);
    /// let permit = partner.acquire().await?;
    /// permit.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held, and the request loses its place in the queue.
    pub async fn acquire(&self) -> Result<SemaphorePermit, Error> {
        self.handle.lock(self.want(1)).await.map(SemaphorePermit)
    }

    /// Acquires a permit if one is free. `None` if none is.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let exports = redlock.semaphore("exports", 2);
    /// let permits = [exports.try_acquire().await?, exports.try_acquire().await?];
    /// assert!(permits.iter().all(Option::is_some));
    /// assert!(exports.try_acquire().await?.is_none());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held.
    pub async fn try_acquire(&self) -> Result<Option<SemaphorePermit>, Error> {
        Ok(self.handle.try_lock(self.want(1)).await?.map(SemaphorePermit))
    }

    /// Waits until `count` permits are acquired, all at once. Later requests for fewer can't starve it.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let workers = redlock.semaphore("workers", 8);
    /// let permits = workers.acquire_many(6).await?;
    /// assert_eq!(permits.permits().len(), 6);
    /// assert!(workers.try_acquire_many(3).await?.is_none());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held, and the request loses its place in the queue.
    pub async fn acquire_many(&self, count: u32) -> Result<SemaphorePermit, Error> {
        self.handle.lock(self.want(count)).await.map(SemaphorePermit)
    }

    /// Acquires `count` permits if so many are free. `None` if they are not.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held.
    pub async fn try_acquire_many(&self, count: u32) -> Result<Option<SemaphorePermit>, Error> {
        Ok(self.handle.try_lock(self.want(count)).await?.map(SemaphorePermit))
    }

    /// Runs `work` with a permit. A loss is an error, as for [`Mutex::with_lock`](super::Mutex::with_lock).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let partner = redlock.semaphore("partner-api", 3);
    /// let status = partner.with_permit(async |_held| 200).await?;
    /// assert_eq!(status, 200);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is the work, and the lock is released in the background.
    pub async fn with_permit<T>(&self, work: impl AsyncFnOnce(Held) -> T) -> Result<T, Error> {
        self.handle.run(self.want(1), work).await
    }

    const fn want(&self, count: u32) -> Want {
        Want::permits(count, self.permits)
    }
}
