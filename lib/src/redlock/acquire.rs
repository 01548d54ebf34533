//! Acquiring a lock.
//!
//! The first attempt is made in the caller's future, unless other requests of this client wait for the lock
//! already. If it fails, the request joins the lock's queue, which makes the attempts from then on (see
//! `waiting.rs`). With FIFO, it joins the queue only once a quorum of nodes has accepted its ticket.
//! Each attempt needs a pass of the client's gate (`gate.rs`).
//!
//! Invariant: if the future is dropped, each part cleans up after itself. `Round` undoes a round that has no
//! result, `Place` leaves the queue, `Acquired` undoes a lock that was not taken, and `Ticket` leaves the
//! nodes' queues. An attempt that the queue has begun for the request ends first, and is undone if it was won.

mod persisting;
pub(crate) mod several;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::attempt::Acquired;
use super::attempt::round::Round;
use super::attempt::ticket::Ticket;
use super::request::Request;
use super::waiting::{EarlierMark, wait};
use super::{Grant, Inner, Redlock, Tentative};
use crate::clock::Moment;
use crate::config::{AcquireOptions, AttemptCounter};
use crate::core::names::Resource;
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
        self.acquire_for(name, options, false).await
    }

    /// Acquires the lock, for a section of `with_lock` if `is_section` is true.
    pub(super) async fn acquire_for(
        &self,
        name: Resource,
        options: AcquireOptions,
        is_section: bool,
    ) -> Result<Grant, Error> {
        let mut options = options.checked(self.inner.max_lease())?;
        let key = self.inner.namespace.key(&name)?;
        let reported = Reported::begin(&self.inner, &mut options);
        let result = if options.permits.is_some() || options.exclusive {
            Box::pin(self.acquire_shared((name, key), options)).await.map(Tentative::take)
        } else {
            self.acquire_key((name, key), options, is_section).await.map(Acquired::take)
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
        let mut options = options.checked(self.inner.max_lease())?;
        let key = self.inner.namespace.key(&name)?;
        let reported = Reported::begin(&self.inner, &mut options);
        reported.end(if options.permits.is_some() || options.exclusive {
            self.acquire_shared((name, key), options).await
        } else {
            self.acquire_key((name, key), options, false).await.map(Tentative::from)
        })
    }

    /// Acquires a lock by its name and its key on the nodes. The options must have been checked.
    pub(super) fn acquire_key(
        &self,
        names: (Resource, Resource),
        options: AcquireOptions,
        is_section: bool,
    ) -> impl Future<Output = Result<Acquired, Error>> {
        self.run_request(Request::new(self.group(&names.1), names, options, is_section))
    }

    async fn run_request(&self, request: Arc<Request>) -> Result<Acquired, Error> {
        let _mark = EarlierMark::of(&request);
        let persisting = match self.follow_plan(&request).await {
            Err(error) if request.obstacle(&error).is_some() => {
                Box::pin(self.persist(&request, error))
            }
            decided => return decided,
        };
        persisting.await
    }

    async fn follow_plan(&self, request: &Arc<Request>) -> Result<Acquired, Error> {
        let group = &request.inner;
        let (options, waiting) = (&request.options, &group.waiting);
        let mut ticket = None;
        if !group.knows_time() {
            Box::pin(request.await_time()).await?;
        }
        let pause = waiting.pause(request);
        if options.most_retries() > 0 && !pause.is_zero() {
            request.report_waiting();
            tokio::time::sleep(pause.min(self.inner.remaining(request.end()))).await;
        }
        // A request with a given owner id may hold the lock already, so it must try first.
        let may_join = options.owner.is_none() && !options.fifo && options.most_retries() > 0;
        let mut collisions = 0;
        let mut must_try = !may_join || !waiting.has_waiters(&request.key);
        loop {
            if must_try {
                let turn = group.pace.turn(options.access).await;
                let pass = match request.enter() {
                    Ok(pass) => pass,
                    Err(place) => match Box::pin(request.await_pass(place)).await {
                        None => return Err(request.give_up()),
                        Some(_) if may_join && waiting.has_waiters(&request.key) => {
                            must_try = false;
                            continue;
                        }
                        Some(pass) => pass,
                    },
                };
                if options.fifo && ticket.is_none() {
                    ticket = Some(Ticket::new(request));
                }
                let started = group.clock.now();
                // A request that waits does not need the memory of an attempt.
                let attempt = Box::pin(request.run_attempt(
                    Round::send(request, None, ticket.as_ref()),
                    pass,
                    || false,
                ));
                let acquired = attempt.await;
                if let Some(turn) = turn {
                    group.pace.end(turn, group.clock.now().saturating_since(started));
                }
                waiting.tried(request, acquired.is_some());
                if let Some(acquired) = acquired {
                    return Ok(acquired);
                }
                if let Some(pause) = request.pause_after_collision(collisions, started) {
                    collisions += 1;
                    tokio::time::sleep(pause).await;
                    continue;
                }
                let next = request.next_attempt();
                let has_place = ticket.as_ref().is_none_or(|ticket| ticket.accepted().is_some());
                if next.is_none() || !has_place {
                    let Some(next) = next.filter(|_| request.full_queue().is_none()) else {
                        return Err(request.give_up());
                    };
                    // Meanwhile, the refused tickets must not delay others.
                    ticket = None;
                    request.report_waiting();
                    tokio::time::sleep(self.inner.remaining(next)).await;
                    continue;
                }
            }
            request.report_waiting();
            if let Some(result) = wait(request, ticket.as_ref()).await {
                return result;
            }
            must_try = options.fifo || !waiting.has_waiters(&request.key);
        }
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
    pub(super) fn begin(inner: &'a Inner, options: &mut AcquireOptions) -> Self {
        Self {
            inner,
            started: inner.clock.now(),
            attempts: options.counter.get_or_insert_default().clone(),
            has_waited: Arc::clone(options.has_waited.insert(Arc::default())),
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
