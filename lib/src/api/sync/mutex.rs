//! A lock with one holder at a time.

use super::guard::MutexGuard;
use super::handle::{Handle, setters};
use crate::client::guard::Held;
use crate::error::Error;
use crate::protocol::want::Want;

/// A lock with one holder at a time, from [`Redlock::mutex`](crate::Redlock::mutex). The [module](super) describes waiting and errors.
#[derive(Clone, Debug)]
#[must_use = "a handle does not acquire its lock by itself"]
pub struct Mutex {
    pub(crate) handle: Handle,
}

impl Mutex {
    setters!(also);

    /// Waits until the lock is acquired.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let mutex = redlock.mutex("reports:daily");
    /// let guard = mutex.lock().await?;
    /// tokio::select! {
    ///     () = async { /* the work, with guard.token() for the storage */ } => {}
    ///     reason = guard.lost() => eprintln!("stopped: the lock is lost ({reason:?})"),
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held, and the request loses its place in the queue.
    pub async fn lock(&self) -> Result<MutexGuard, Error> {
        self.handle.lock(Want::Whole).await.map(MutexGuard)
    }

    /// Acquires the lock if it is free. `None` if it is not.
    ///
    /// **Check the `Option`, and keep the guard.** The compiler does not warn if you drop it.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let mutex = redlock.mutex("cleanup");
    ///
    /// // Wrong: this goes on without the lock, whether it was free or not.
    /// mutex.try_lock().await?;
    ///
    /// if let Some(guard) = mutex.try_lock().await? {
    ///     // The work.
    ///     guard.release().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held.
    pub async fn try_lock(&self) -> Result<Option<MutexGuard>, Error> {
        Ok(self.handle.try_lock(Want::Whole).await?.map(MutexGuard))
    }

    /// Waits for the lock, runs `work`, and releases the lock.
    ///
    /// If the lock was lost before the work ended, the error is [`Error::Lost`], and the work's value is dropped. The
    /// work is not interrupted: use [`Held::lost`] to stop early. If only the release finds no quorum, the value is
    /// returned, and the release is repeated in the background.
    ///
    /// Between waiting calls of one client, the lock is [passed on](crate::Redlock::with_lock)
    /// without a request to the nodes, unless the handle has `fifo`, `min_hold`, `time_limit` or `also`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let mutex = redlock.mutex("orders:42");
    /// let receipt = mutex.with_lock(async |held| format!("paid under {}", held.token())).await?;
    /// assert!(receipt.starts_with("paid"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is the work, and the lock is released in the background.
    pub async fn with_lock<T>(&self, work: impl AsyncFnOnce(Held) -> T) -> Result<T, Error> {
        self.handle.run(Want::Whole, work).await
    }
}
