//! A lease on any [`Backend`]: its state in this process, and the task that makes the requests.
//!
//! Invariants: a term ends in the state before the backend is sent a release and before handlers
//! are called. The task makes one request at a time, so a renewal can't race an acquire. At most one
//! term of the lease may exist at the backend: it is released before the next one is acquired.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::backend::Backend;
use super::options::LeaseOptions;
use super::{Lease, LeaseError, LeaseFuture, LeaseToken, LostHandler, Subscription};
use crate::clock::{Clock, Moment};
use crate::lease::backend::AcquireResult;
use crate::protocol::validity::LossReason;
use crate::runtime::application::Application;
use crate::runtime::movable::MovableTasks;
use crate::runtime::renewal::{Renewal, Renewed};
use crate::runtime::thread::watchdog::{self, GRACE, OVERDUE_AFTER};
use crate::runtime::thread::{call_handlers, is_own_thread, let_go};
use crate::runtime::{Background, LONGEST_WAIT, Origin, Runner, Scope};

/// A call to the backend that takes longer has failed. [`Backend`] documents it.
const MAX_CALL: Duration = Duration::from_secs(30);

/// A [`Lease`] on a [`Backend`], renewed by a task in the background.
#[derive(derive_more::Debug)]
#[debug("ManagedLease({:?}, alive: {})", self.shared.options, self.check_alive())]
pub struct ManagedLease<B: Backend> {
    shared: Arc<Shared<B>>,
    /// The task ends when this is dropped.
    requests: mpsc::UnboundedSender<LeaseCall>,
    /// That of its client, if it has one.
    origin: Option<Origin>,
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
        Self::with_client(backend, options, None)
    }

    /// A lease that follows its client to the library's thread, and otherwise runs in the present runtime.
    pub(super) fn with_client(
        backend: B,
        options: LeaseOptions,
        client: Option<&Arc<Background>>,
    ) -> Self {
        let (requests, received) = mpsc::unbounded_channel();
        let begin = |runner| {
            let shared = Arc::new(Shared {
                clock: backend.clock(),
                backend,
                options,
                state: Mutex::default(),
                runner,
                client_tasks: client.and_then(|it| it.movable()).cloned(),
                scope: Scope::current(),
            });
            let (task, scope) =
                (Box::pin(LeaseTask::new(Arc::clone(&shared)).run(received)), Scope::current());
            (shared, async move { scope.poll(task).await })
        };
        let shared = if let Some(client) = client
            && let Runner::LibraryThread(_) = client.runner()
        {
            let application = Application::current(client.runtime());
            let (shared, task) = begin(Runner::LibraryThread(Arc::clone(&application)));
            spawn_for(&application, client, task);
            shared
        } else {
            let tasks = MovableTasks::new();
            let (shared, task) = begin(Runner::ApplicationRuntime(Arc::clone(&tasks)));
            tasks.spawn(Box::pin(task));
            shared
        };
        Self { shared, requests, origin: client.map(|it| it.origin().clone()) }
    }

    /// The backend, for tests that inject faults into it.
    pub fn backend(&self) -> &B {
        &self.shared.backend
    }

    async fn request(&self, acquire: Option<CancellationToken>) -> Result<bool, LeaseError> {
        if let Some(advice) = self.origin.as_ref().and_then(Origin::advice) {
            return Err(LeaseError::refused(advice));
        }
        let (reply, response) = oneshot::channel();
        let _ = self.requests.send(LeaseCall { acquire, reply });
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

    fn lost(&self) -> Pin<Box<dyn Future<Output = LossReason> + Send + '_>> {
        let state = self.shared.state.lock();
        let (mut lost, mut next) = (state.lost, state.next_loss.subscribe());
        drop(state);
        Box::pin(async move {
            if lost.is_none() {
                lost = next.wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
            }
            lost.unwrap_or(LossReason::Expired)
        })
    }
}

impl<B: Backend> Drop for ManagedLease<B> {
    fn drop(&mut self) {
        self.shared.state.lock().released.cancel();
    }
}

struct Shared<B: Backend> {
    backend: B,
    options: LeaseOptions,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// Where the task runs. Its application is the runtime that has created the lease.
    runner: Runner,
    /// The tasks of its client, if the watchdog moves them. A renewal needs them, too.
    client_tasks: Option<Arc<MovableTasks>>,
    /// That of the thread that has created the lease.
    scope: Scope,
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
        let (shared, renewal) = (Arc::downgrade(self), Arc::clone(&term.renewal));
        let mut state = self.state.lock();
        state.lost = None;
        state.term = Some(term);
        drop(state);
        self.watch(move |now| {
            let shared = shared.upgrade()?;
            let next = shared.check(&renewal, now);
            let_go(shared);
            next
        });
    }

    /// Gives a check to the watchdog, unless the lease has the clock of a test.
    fn watch(&self, check: impl Fn(Moment) -> Option<Moment> + Send + 'static) {
        if self.clock.is_system_clock() {
            watchdog::watch(Handle::current(), check);
        }
    }

    /// The watchdog's check of one term: signals its loss, or moves the tasks if its renewal is overdue.
    fn check(self: &Arc<Self>, renewal: &Arc<Renewal>, now: Moment) -> Option<Moment> {
        if !self.state.lock().term.as_ref().is_some_and(|term| term.is_running(renewal)) {
            return None;
        }
        let end = renewal.valid_until() + GRACE;
        if end <= now {
            let (loss, this) = (self.end_term(renewal, LossReason::Expired)?, Arc::clone(self));
            self.on_helper(move || {
                this.call_all(&loss);
                this.backend.report_loss(loss.reason, loss.held);
            });
            return None;
        }
        if renewal.due().is_none_or(|due| due + OVERDUE_AFTER <= now) {
            self.client_tasks
                .iter()
                .chain(self.runner.movable())
                .for_each(MovableTasks::move_to_free_worker);
        }
        Some(end)
    }

    /// Ends this term, and tells the handlers and the backend. Does nothing if it is over.
    fn lose(self: &Arc<Self>, term: &Term, reason: LossReason) {
        let Some(loss) = self.end_term(&term.renewal, reason) else { return };
        let held = loss.held;
        if is_own_thread() && !loss.handlers.is_empty() {
            let this = Arc::clone(self);
            self.on_helper(move || this.call_all(&loss));
        } else {
            self.call_all(&loss);
        }
        self.backend.report_loss(reason, held);
    }

    /// Ends the term with this renewal, unless it is over.
    fn end_term(&self, renewal: &Arc<Renewal>, reason: LossReason) -> Option<UnreportedLoss> {
        let mut state = self.state.lock();
        let term = state.term.take_if(|term| term.is_running(renewal))?;
        state.lost = Some(reason);
        let now = self.clock.now();
        let loss = UnreportedLoss {
            reason,
            held: now.saturating_since(term.since),
            handlers: state.handlers.clone(),
            waiters: std::mem::take(&mut state.next_loss),
            _handled: state.handled.insert(CancellationToken::new()).clone().drop_guard(),
        };
        drop(state);
        if loss.waiters.receiver_count() > 0 {
            // The waiters come after the handlers, unless one of these blocks.
            let (waiters, latest) = (loss.waiters.clone(), now + OVERDUE_AFTER);
            self.watch(move |now| {
                if now < latest {
                    return Some(latest);
                }
                waiters.send_replace(Some(reason));
                None
            });
        }
        Some(loss)
    }

    fn on_helper(&self, call: impl FnOnce() + Send + 'static) {
        let runtime = self.runner.application().map_or_else(Handle::current, |it| it.runtime());
        let scope = self.scope.clone();
        call_handlers(runtime, move || scope.run(call));
    }

    fn call_all(&self, loss: &UnreportedLoss) {
        for handler in &loss.handlers {
            // An earlier handler may have ended the subscription.
            if self.state.lock().handlers.iter().any(|other| Arc::ptr_eq(other, handler)) {
                call(handler, loss.reason);
            }
        }
        loss.waiters.send_replace(Some(loss.reason));
    }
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
    /// Cancelled when the handlers for the last loss have returned.
    handled: Option<CancellationToken>,
    /// Tells the futures of [`Lease::lost`] of the next loss.
    next_loss: watch::Sender<Option<LossReason>>,
}

/// The loss of a term, of which the application has not heard yet.
struct UnreportedLoss {
    reason: LossReason,
    held: Duration,
    handlers: Vec<Arc<LostHandler>>,
    waiters: watch::Sender<Option<LossReason>>,
    /// The lease sends no request until this is dropped.
    _handled: DropGuard,
}

/// The time from an acquire that won to the loss or the release.
#[derive(Clone)]
struct Term {
    token: Option<LeaseToken>,
    since: Moment,
    renewal: Arc<Renewal>,
    /// Cancelled by a release. Before a caller has received the term, it is also cancelled if the
    /// caller that acquired it is dropped. Check it while the state is locked.
    ended: CancellationToken,
}

impl Term {
    /// Whether this is the term with this renewal, and it was not released.
    fn is_running(&self, renewal: &Arc<Renewal>) -> bool {
        Arc::ptr_eq(&self.renewal, renewal) && !self.ended.is_cancelled()
    }
}

/// A request to the task.
struct LeaseCall {
    /// Ends the acquire when it is cancelled. `None` if the request is a release.
    acquire: Option<CancellationToken>,
    /// Whether this owner holds the lease after the request.
    reply: oneshot::Sender<Result<bool, LeaseError>>,
}

/// Calls a handler. The panic hook reports a panic of the handler, which is then caught.
fn call(handler: &LostHandler, reason: LossReason) {
    let _ = catch_unwind(AssertUnwindSafe(|| handler(reason)));
}

/// Runs the task on the library's thread. The application's shutdown ends it, and waits for the release of its term.
fn spawn_for(
    application: &Arc<Application>,
    client: &Arc<Background>,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let (running, ended) = std::sync::mpsc::channel::<()>();
    // The fields of a tuple are dropped in their order, so the task has sent its release when `running` goes.
    let mut both = (Box::pin(task), running);
    let task = client.runtime().spawn(async move {
        both.0.as_mut().await;
        drop(both);
    });
    let client = Arc::clone(client);
    application.at_shutdown(move || {
        task.abort();
        let _ = ended.recv_timeout(LONGEST_WAIT);
        client.wait_for_nodes();
    });
}

/// The task of a lease. It makes the requests to the backend one at a time, and renews the term between them.
struct LeaseTask<B: Backend> {
    shared: Arc<Shared<B>>,
    /// The term that may exist at the backend.
    hold: Option<B::Hold>,
}

impl<B: Backend> LeaseTask<B> {
    const fn new(shared: Arc<Shared<B>>) -> Self {
        Self { shared, hold: None }
    }

    /// Runs until the lease is dropped.
    async fn run(mut self, mut requests: mpsc::UnboundedReceiver<LeaseCall>) {
        loop {
            let request = tokio::select! {
                biased;
                request = requests.recv() => request,
                () = self.keep() => requests.recv().await,
            };
            let Some(LeaseCall { acquire, reply }) = request else {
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
            let renew = || async {
                let (application, ttl) =
                    (self.shared.runner.application(), self.shared.options.ttl());
                if application.is_some_and(|it| it.hangs(term.since, ttl)) {
                    self.limit_interval(&term.renewal);
                    return Renewed::Unknown;
                }
                self.renew(hold, &term).await.unwrap_or(Renewed::Unknown)
            };
            let renewing = term.renewal.until_lost(&*self.shared.clock, renew);
            if let Some(reason) = term.ended.run_until_cancelled(renewing).await {
                self.shared.lose(&term, reason);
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
                Some(Renewed::Gone) => self.shared.lose(&term, LossReason::Gone),
                Some(_) if self.shared.valid_term().is_some() => return result,
                Some(_) => self.shared.lose(&term, LossReason::Expired),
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
                        since: self.shared.clock.now(),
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

    /// Releases the term that may exist at the backend, unless it is the present one. The handlers of its loss come
    /// first.
    async fn release(&mut self) -> Result<(), LeaseError> {
        let handled = self.shared.state.lock().handled.clone();
        if let Some(handled) = handled {
            handled.cancelled().await;
        }
        if let Some(hold) = &self.hold
            && self.present().is_none()
        {
            limited(self.shared.backend.release(hold)).await??;
            self.hold = None;
        }
        Ok(())
    }
}

impl<B: Backend> Drop for LeaseTask<B> {
    /// The runtime shuts down, or the lease was dropped while the backend was unavailable.
    fn drop(&mut self) {
        self.shared.state.lock().released.cancel();
        if let Some(hold) = &self.hold {
            self.shared.backend.abandon(hold);
        }
    }
}

async fn limited<T>(call: impl Future<Output = T>) -> Result<T, LeaseError> {
    let response = tokio::time::timeout(MAX_CALL, call).await;
    response.map_err(|_| LeaseError::unavailable("the call timed out"))
}
