//! Acquiring a lock.
//!
//! Each request begins in `acquire/entrance.rs`. `attempt.rs` has one attempt, and `acquire/retry.rs` repeats it.
//!
//! Invariant: if the future is dropped, each part cleans up after itself. `Round` undoes a round that has no
//! result, `Place` leaves the queue, `Acquired` undoes a lock that was not taken, and `Ticket` leaves the
//! nodes' queues. An attempt that the queue has begun for the request ends first, and is undone if it was won.

mod entrance;
mod outage_retry;
mod reported;
mod retry;
mod several;

use super::spec::{Locks, Spec};
use super::{Grant, Redlock, Tentative};
use crate::config::AcquireOptions;
use crate::core::names::Resource;
use crate::error::Error;

impl Redlock {
    /// Acquires the lock. While another owner holds it, the request waits and retries as the options say.
    ///
    /// **Low-level.** Nothing renews or releases this lock. The [handles](crate::sync) do both.
    ///
    /// If the [owner](AcquireOptions::owner) of the options holds the lock already, the request succeeds with
    /// a higher token, and the lease is extended if it is shorter than requested.
    ///
    /// The error is [`Error::Contended`] if another owner still holds the lock after all retries, and
    /// [`Error::Unavailable`] if no quorum of nodes responds, or if the client is
    /// [overloaded](Error::is_overloaded). After an error, or if the future is dropped,
    /// the attempts are undone in the background. On nodes that don't respond, the lock may stay until its
    /// lease ends.
    pub async fn acquire<R>(&self, resource: R, options: AcquireOptions) -> Result<Grant, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        let name = resource.try_into().map_err(Into::into)?;
        // In one statement, the future of each waiter would keep room for another copy of the request.
        let acquiring = self.enter(Locks::One(name), Spec::of(options, self.lease_limit())?);
        acquiring.await.map(Tentative::take)
    }

    /// Like [`Redlock::acquire`], but the caller decides afterwards whether it takes the lock. This is for the proxy,
    /// and not part of the stable interface.
    #[doc(hidden)]
    pub async fn acquire_tentatively(
        &self,
        name: Resource,
        options: AcquireOptions,
    ) -> Result<Tentative, Error> {
        self.enter(Locks::One(name), Spec::of(options, self.lease_limit())?).await
    }

    /// Makes one attempt to acquire the lock, like [`Redlock::acquire`] without retries.
    ///
    /// **Low-level.** Prefer [`Mutex::try_lock`](crate::sync::Mutex::try_lock).
    pub async fn try_acquire<R>(&self, resource: R, options: AcquireOptions) -> Result<Grant, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        self.acquire(resource, options.retries(0)).await
    }
}
