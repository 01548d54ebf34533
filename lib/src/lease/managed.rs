//! A lease on any [`Backend`]: its state in this process, and the task that makes the requests.
//!
//! Invariants: a term ends in the state before the backend is sent a release and before handlers
//! are called. The task makes one request at a time, so a renewal can't race an acquire. At most one
//! term of the lease may exist at the backend: it is released before the next one is acquired.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::backend::{AcquireResult, Backend};
use super::options::LeaseOptions;
use super::token::LeaseToken;
use super::{Lease, LeaseError, LeaseFuture, LostHandler, Subscription};
use crate::background::movable::MovableTasks;
use crate::background::watchdog::{self, GRACE, OVERDUE_AFTER};
use crate::clock::{Clock, Moment};
use crate::core::validity::LossReason;
use crate::renewing::{Renewal, Renewed};

/// A call to the backend that takes longer has failed. [`Backend`] documents it.
const MAX_CALL: Duration = Duration::from_secs(30);

/// A [`Lease`] on a [`Backend`], renewed by a task in the background.
#[derive(derive_more::Debug)]
#[debug("ManagedLease({:?}, alive: {})", self.shared.options, self.check_alive())]
pub struct ManagedLease<B: Backend> {
    shared: Arc<Shared<B>>,
    /// The task ends when this is dropped.
    requests: mpsc::UnboundedSender<Request>,
}

struct Shared<B: Backend> {
    backend: B,
    options: LeaseOptions,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// The tasks that a renewal needs: that of the lease, and those of its backend.
    tasks: Vec<Arc<MovableTasks>>,
    /// Locked while the watchdog reports a loss, so that no term begins before the handlers have returned.
    reporting: Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Only the task begins a term.
    term: Option<Term>,
    /// Cancelled by the next release. All acquires that were requested before have child tokens.
    released: CancellationToken,
    /// How the last term was lost, unless the lease was acquired, denied or released since.
    lost: Option<LossReason>,
    /// In the order of subscription.
    handlers: Vec<Arc<LostHandler>>,
}

/// The time from an acquire that won to the loss or the release.
#[derive(Clone)]
struct Term {
    token: Option<LeaseToken>,
    renewal: Arc<Renewal>,
    /// Cancelled by a release. Before a caller has received the term, it is also cancelled if the
    /// caller that acquired it is dropped. Check it while the state is locked.
    ended: CancellationToken,
}

/// A request to the task.
struct Request {
    /// Ends the acquire when it is cancelled. `None` if the request is a release.
    acquire: Option<CancellationToken>,
    /// Whether this owner holds the lease after the request.
    reply: oneshot::Sender<Result<bool, LeaseError>>,
}

impl<B: Backend> ManagedLease<B> {
    /// A call to the backend that takes longer has failed.
    pub const MAX_CALL: Duration = MAX_CALL;

    /// A lease on this backend.
    ///
    /// # Panics
    ///
    /// Must be called within a tokio runtime, which then runs the renewals.
    pub fn new(backend: B, options: LeaseOptions) -> Self {
        Self::with_tasks(backend, options, None)
    }

    /// A lease on a backend that needs these tasks for a renewal.
    pub(super) fn with_tasks(
        backend: B,
        options: LeaseOptions,
        of_backend: Option<Arc<MovableTasks>>,
    ) -> Self {
        let own = MovableTasks::new();
        let shared = Arc::new(Shared {
            clock: backend.clock(),
            backend,
            options,
            state: Mutex::default(),
            tasks: of_backend.into_iter().chain([Arc::clone(&own)]).collect(),
            reporting: Mutex::default(),
        });
        let (requests, received) = mpsc::unbounded_channel();
        let task = Task { shared: Arc::clone(&shared), hold: None };
        own.spawn(Box::pin(task.run(received)));
        Self { shared, requests }
    }

    /// The backend, for tests that inject faults into it.
    pub fn backend(&self) -> &B {
        &self.shared.backend
    }

    async fn request(&self, acquire: Option<CancellationToken>) -> Result<bool, LeaseError> {
        let (reply, response) = oneshot::channel();
        let _ = self.requests.send(Request { acquire, reply });
        let stopped = |_| LeaseError::unavailable("the runtime of the lease has shut down");
        response.await.map_err(stopped)?
    }

    /// Returns the present term, new or renewed; `None` if another owner holds the lease.
    async fn take(&self) -> Result<Option<Term>, LeaseError> {
        let ended = self.shared.state.lock().released.child_token();
        let guard = ended.clone().drop_guard();
        if !self.request(Some(ended.clone())).await? {
            return Ok(None);
        }
        let mut state = self.shared.state.lock();
        match &mut state.term {
            _ if ended.is_cancelled() => Err(LeaseError::Superseded),
            Some(term) if self.shared.is_valid(term) => {
                // From now on, only a release cancels it.
                term.ended = guard.disarm();
                Ok(Some(term.clone()))
            }
            _ => Err(LeaseError::unavailable("the response arrived too late")),
        }
    }
}

impl<B: Backend> Shared<B> {
    fn is_valid(&self, term: &Term) -> bool {
        !term.ended.is_cancelled() && self.clock.now() < term.renewal.valid_until()
    }

    fn valid_term(&self) -> Option<Term> {
        let state = self.state.lock();
        state.term.clone().filter(|term| self.is_valid(term))
    }

    fn begin(self: &Arc<Self>, term: Term) {
        let _reported = self.reporting.lock();
        if self.clock.is_system_clock() {
            let (shared, renewal) = (Arc::downgrade(self), Arc::clone(&term.renewal));
            watchdog::watch(Handle::current(), move |now| shared.upgrade()?.check(&renewal, now));
        }
        let mut state = self.state.lock();
        state.lost = None;
        state.term = Some(term);
    }

    /// The watchdog's check of one term: reports its loss, or moves the tasks if its renewal is overdue.
    fn check(&self, renewal: &Arc<Renewal>, now: Moment) -> Option<Moment> {
        let _reporting = self.reporting.lock();
        let is_present = |it: &Term| Arc::ptr_eq(&it.renewal, renewal) && !it.ended.is_cancelled();
        if !self.state.lock().term.as_ref().is_some_and(is_present) {
            return None;
        }
        let end = renewal.valid_until() + GRACE;
        if end <= now {
            self.lose(LossReason::Expired);
            return None;
        }
        if renewal.due().is_none_or(|due| due + OVERDUE_AFTER <= now) {
            self.tasks.iter().for_each(MovableTasks::move_to_free_worker);
        }
        Some(end)
    }

    /// Ends the present term, and calls the handlers. Does nothing if it was released.
    fn lose(&self, reason: LossReason) {
        let mut state = self.state.lock();
        let term = state.term.take();
        if term.is_none_or(|term| term.ended.is_cancelled()) {
            return;
        }
        state.lost = Some(reason);
        let handlers = state.handlers.clone();
        drop(state);
        for handler in handlers {
            let is_same = |other| Arc::ptr_eq(other, &handler);
            // An earlier handler may have ended the subscription.
            if self.state.lock().handlers.iter().any(is_same) {
                call(&handler, reason);
            }
        }
    }
}

/// Calls a handler. The panic hook reports a panic of the handler, which is then caught.
fn call(handler: &LostHandler, reason: LossReason) {
    let _ = catch_unwind(AssertUnwindSafe(|| handler(reason)));
}

impl<B: Backend> Lease for ManagedLease<B> {
    fn options(&self) -> &LeaseOptions {
        &self.shared.options
    }

    fn acquire(&self) -> LeaseFuture<'_, bool> {
        Box::pin(async { Ok(self.take().await?.is_some()) })
    }

    fn supports_tokens(&self) -> bool {
        self.shared.backend.supports_tokens()
    }

    fn acquire_with_token(&self) -> LeaseFuture<'_, Option<LeaseToken>> {
        Box::pin(async {
            if !self.supports_tokens() {
                return Err(LeaseError::NoTokens);
            }
            Ok(self.take().await?.and_then(|term| term.token))
        })
    }

    fn release(&self) -> LeaseFuture<'_, ()> {
        Box::pin(async {
            {
                let mut state = self.shared.state.lock();
                std::mem::take(&mut state.released).cancel();
                state.lost = None;
            }
            self.request(None).await.map(drop)
        })
    }

    fn check_alive(&self) -> bool {
        self.shared.valid_term().is_some()
    }

    fn token(&self) -> Option<LeaseToken> {
        self.shared.valid_term()?.token
    }

    fn on_lost(&self, handler: LostHandler) -> Subscription {
        let handler = Arc::new(handler);
        let mut state = self.shared.state.lock();
        state.handlers.push(Arc::clone(&handler));
        let lost = state.lost;
        drop(state);
        if let Some(reason) = lost {
            call(&handler, reason);
        }
        let shared = Arc::downgrade(&self.shared);
        Subscription::new(move || {
            if let Some(shared) = shared.upgrade() {
                let mut state = shared.state.lock();
                // `handler` is dropped after the lock: its destructor may use the lease.
                state.handlers.retain(|other| !Arc::ptr_eq(other, &handler));
            }
        })
    }
}

impl<B: Backend> Drop for ManagedLease<B> {
    fn drop(&mut self) {
        self.shared.state.lock().released.cancel();
    }
}

/// The task of a lease. It renews the term between the requests.
struct Task<B: Backend> {
    shared: Arc<Shared<B>>,
    /// The term that may exist at the backend.
    hold: Option<B::Hold>,
}

impl<B: Backend> Task<B> {
    /// Runs until the lease is dropped.
    async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Request>) {
        loop {
            let request = tokio::select! {
                biased;
                request = requests.recv() => request,
                () = self.keep() => requests.recv().await,
            };
            let Some(Request { acquire, reply }) = request else {
                break;
            };
            let result = match acquire {
                Some(ended) => self.acquire(&ended).await,
                None => self.release().await.map(|()| false),
            };
            let _ = reply.send(result);
        }
        let _ = self.release().await;
    }

    /// Renews the present term until it ends, and then releases it. The next request drops this
    /// future, and repeats a release that has not completed.
    async fn keep(&mut self) {
        while let Some((hold, term)) = self.present() {
            let renew = || async { self.renew(hold, &term).await.unwrap_or(Renewed::Unknown) };
            let renewing = term.renewal.until_lost(&*self.shared.clock, renew);
            if let Some(reason) = term.ended.run_until_cancelled(renewing).await {
                self.shared.lose(reason);
            }
        }
        let _ = self.release().await;
    }

    /// The present term, also if its validity has just ended.
    fn present(&self) -> Option<(&B::Hold, Term)> {
        let state = self.shared.state.lock();
        let term = state.term.clone();
        let term = term.filter(|term| !term.ended.is_cancelled());
        self.hold.as_ref().zip(term)
    }

    async fn renew(&self, hold: &B::Hold, term: &Term) -> Result<Renewed, LeaseError> {
        self.limit_interval(&term.renewal);
        let valid_until = limited(self.shared.backend.renew(hold)).await??;
        Ok(valid_until.map_or(Renewed::Gone, Renewed::Until))
    }

    /// Makes the next renewal begin as soon as the backend needs it, counted from now.
    fn limit_interval(&self, renewal: &Renewal) {
        let within = self.shared.backend.renew_within();
        renewal.again_by(within.map(|within| self.shared.clock.now() + within));
    }

    /// Returns whether this owner holds the lease.
    async fn acquire(&mut self, ended: &CancellationToken) -> Result<bool, LeaseError> {
        if let Some((hold, term)) = self.present() {
            // This owner holds the lease already, unless the renewal shows that it was lost.
            let mut result = Ok(true);
            let renewing = async {
                self.renew(hold, &term).await.unwrap_or_else(|error| {
                    result = Err(error);
                    Renewed::Unknown
                })
            };
            let renewing = term.renewal.renew(&*self.shared.clock, renewing);
            match ended.run_until_cancelled(renewing).await {
                None => return Err(LeaseError::Superseded),
                Some(Renewed::Gone) => self.shared.lose(LossReason::Gone),
                Some(_) if self.shared.valid_term().is_some() => return result,
                Some(_) => self.shared.lose(LossReason::Expired),
            }
        }
        self.release().await?;
        let (options, defaults) = (&self.shared.options, self.shared.backend.defaults());
        let given = &options.0;
        let mut attempts = given.acquire_retries.unwrap_or(defaults.attempts);
        let delay = given.acquire_retry_delay.unwrap_or(defaults.retry_delay);
        while !ended.is_cancelled() {
            let result = limited(self.shared.backend.acquire()).await?;
            if matches!(result, AcquireResult::Held)
                && let Some(back_off) = self.shared.backend.undecided_for()
            {
                ended.run_until_cancelled(tokio::time::sleep(back_off)).await;
                continue;
            }
            attempts = attempts.saturating_sub(1);
            match result {
                AcquireResult::Won(won) => {
                    self.hold = Some(won.hold);
                    let renewal = Renewal::new(won.valid_until);
                    self.limit_interval(&renewal);
                    let term = Term {
                        token: won.token,
                        renewal: Arc::new(renewal.interval(options.interval(&defaults))),
                        ended: ended.clone(),
                    };
                    if self.shared.is_valid(&term) {
                        self.shared.begin(term);
                    }
                    return Ok(true);
                }
                AcquireResult::Unknown { error, maybe } => {
                    self.hold = maybe;
                    return Err(error);
                }
                AcquireResult::Held if attempts == 0 || !defaults.retry_while_held => {
                    self.shared.state.lock().lost = None;
                    return Ok(false);
                }
                AcquireResult::Raced if attempts == 0 => {
                    return Err(LeaseError::unavailable("other owners are acquiring it"));
                }
                AcquireResult::Held | AcquireResult::Raced => {}
            }
            let back_off = tokio::time::sleep(delay);
            ended.run_until_cancelled(back_off).await;
        }
        Err(LeaseError::Superseded)
    }

    /// Releases the term that may exist at the backend, unless it is the present one.
    async fn release(&mut self) -> Result<(), LeaseError> {
        if let Some(hold) = &self.hold
            && self.present().is_none()
        {
            limited(self.shared.backend.release(hold)).await??;
            self.hold = None;
        }
        Ok(())
    }
}

async fn limited<T>(call: impl Future<Output = T>) -> Result<T, LeaseError> {
    let response = tokio::time::timeout(MAX_CALL, call).await;
    response.map_err(|_| LeaseError::unavailable("the call timed out"))
}

impl<B: Backend> Drop for Task<B> {
    /// The runtime shuts down, or the lease was dropped while the backend was unavailable.
    fn drop(&mut self) {
        self.shared.state.lock().released.cancel();
        if let Some(hold) = &self.hold {
            self.shared.backend.abandon(hold);
        }
    }
}
