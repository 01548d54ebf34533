//! Acquiring a lock.
//!
//! `attempt.rs` has one attempt, and `acquire/retry.rs` repeats it.
//!
//! Invariant: if the future is dropped, each part cleans up after itself. `Round` undoes a round that has no
//! result, `Place` leaves the queue, `Acquired` undoes a lock that was not taken, and `Ticket` leaves the
//! nodes' queues. An attempt that the queue has begun for the request ends first, and is undone if it was won.

mod outage_retry;
mod retry;
pub(crate) mod several;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::attempt::Acquired;
use super::request::{Names, Request};
use super::spec::Spec;
use super::{Grant, Inner, Redlock, Tentative};
use crate::clock::Moment;
use crate::config::{AcquireOptions, AttemptCounter};
use crate::core::names::Resource;
use crate::core::want::Want;
use crate::error::Error;
use crate::observer::{AcquireOutcome, Event};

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
        let acquiring = self.acquire_name(name, Spec::of(options, self.lease_limit())?);
        acquiring.await
    }

    pub(super) async fn acquire_name(
        &self,
        name: Resource,
        mut spec: Spec,
    ) -> Result<Grant, Error> {
        let key = self.inner.namespace.key(&name)?;
        let reported = Reported::begin(&self.inner, &mut spec);
        let result = if spec.want == Want::Whole {
            self.acquire_key((name, key), spec).await.map(Acquired::take)
        } else {
            Box::pin(self.acquire_shared((name, key), spec)).await.map(Tentative::take)
        };
        reported.end(result)
    }

    /// Like [`Redlock::acquire`], but the caller decides afterwards whether it takes the lock. This is for the proxy,
    /// and not part of the stable interface.
    #[doc(hidden)]
    pub async fn acquire_tentatively(
        &self,
        name: Resource,
        options: AcquireOptions,
    ) -> Result<Tentative, Error> {
        self.acquire_name_tentatively(name, Spec::of(options, self.lease_limit())?).await
    }

    pub(super) async fn acquire_name_tentatively(
        &self,
        name: Resource,
        mut spec: Spec,
    ) -> Result<Tentative, Error> {
        let key = self.inner.namespace.key(&name)?;
        let reported = Reported::begin(&self.inner, &mut spec);
        reported.end(if spec.want == Want::Whole {
            self.acquire_key((name, key), spec).await.map(Tentative::from)
        } else {
            self.acquire_shared((name, key), spec).await
        })
    }

    /// Acquires a lock by its name and its key on the nodes.
    pub(super) fn acquire_key(
        &self,
        names: Names,
        spec: Spec,
    ) -> impl Future<Output = Result<Acquired, Error>> {
        Request::new(self.group(&names.1), names, spec).run()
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

/// Reports the end of an acquire to the observer, also if the future is dropped. It may take several locks.
pub(super) struct Reported<'a> {
    inner: &'a Inner,
    started: Moment,
    attempts: AttemptCounter,
    has_waited: Arc<AtomicBool>,
    outcome: AcquireOutcome,
}

impl<'a> Reported<'a> {
    pub(super) fn begin(inner: &'a Inner, spec: &mut Spec) -> Self {
        Self {
            inner,
            started: inner.clock.now(),
            attempts: spec.counter.get_or_insert_default().clone(),
            has_waited: Arc::clone(&spec.has_waited),
            outcome: AcquireOutcome::Cancelled,
        }
    }

    pub(super) fn end<T>(mut self, result: Result<T, Error>) -> Result<T, Error> {
        self.outcome = match result {
            Ok(_) => AcquireOutcome::Acquired,
            Err(Error::Contended { .. } | Error::QueueFull { .. } | Error::Revoked { .. }) => {
                AcquireOutcome::Contended
            }
            Err(Error::NotALock { .. }) => AcquireOutcome::NotALock,
            Err(ref error) => {
                if error.is_overloaded() {
                    self.inner.event(&Event::Overloaded);
                }
                AcquireOutcome::Unavailable
            }
        };
        result
    }
}

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.inner.event(&Event::Acquired {
            outcome: self.outcome,
            attempts: self.attempts.made(),
            waited: self.has_waited.load(Ordering::Relaxed),
            took: self.inner.clock.now().saturating_since(self.started),
        });
    }
}
