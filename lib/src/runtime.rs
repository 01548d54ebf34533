//! Runs the background tasks of a client: its connections, renewals and clean-ups.
//!
//! They run on the library's [`thread`], so that a busy [`application`] does not delay them. Some clients stay in the
//! runtime that has built them, such as those with custom nodes. [`Runner`] names these ways, and what the
//! [watchdog](thread::watchdog) does for each.
//!
//! At the end of `main`, guards are dropped just before the process exits. So the shutdown of the application's runtime
//! waits for a moment until the nodes have responded. If it drops tasks of the client, they start again on the
//! library's thread. So tasks must tolerate being dropped at any await point and started again.
//!
//! [`Background`] starts the tasks. [`Origin`] recognises the child of a fork, and a [`Scope`] carries the
//! application's `tracing` context to the library's threads.

pub(crate) mod application;
pub(crate) mod movable;
pub(crate) mod renewal;
pub(crate) mod thread;

#[cfg(feature = "tracing")]
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
#[cfg(feature = "tracing")]
use tracing::subscriber::NoSubscriber;
#[cfg(feature = "tracing")]
use tracing::{Dispatch, Span, dispatcher};

use self::application::{Application, refuses_tasks};
use self::movable::MovableTasks;
#[cfg(feature = "tracing")]
use self::thread::is_own_thread;
use self::thread::{is_library_thread, shared_runtime};
use crate::clock::{Moment, is_runtime_paused};

/// The longest time for which the shutdown of a runtime waits; [`Guard`](crate::Guard) documents it.
/// A new connection needs about seven round trips, also with TLS over long distances. Only if a
/// quorum of nodes hangs, all of this time is used.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// The time between two checks, which doubles from the shortest to the longest.
const SHORTEST_BACK_OFF: Duration = Duration::from_micros(200);
const LONGEST_BACK_OFF: Duration = Duration::from_millis(5);

type Condition = Arc<dyn Fn() -> bool + Send + Sync>;

pub(crate) struct Background {
    runner: Runner,
    origin: Origin,
    /// The runtime that the client was built in.
    runtime: Handle,
    /// The number of tasks in that runtime.
    tasks: AtomicUsize,
    /// Whether tasks are started again when that runtime shuts down. That depends on the nodes, and not on the runner.
    survives: bool,
    /// The conditions under which the process may end. Each says whether the nodes have responded.
    may_end: Mutex<Vec<Condition>>,
    /// For each group of nodes, whether an attempt is under way whose waiter has left.
    is_cancelling: Mutex<Vec<Condition>>,
    /// Whether the last wait reached [`LONGEST_WAIT`].
    timed_out: AtomicBool,
}

impl Background {
    /// Runs tasks in the present runtime, which must be the one that `runner` names.
    pub(crate) fn new(runner: Runner, survives: bool) -> Arc<Self> {
        let this = Arc::new(Self {
            runtime: Handle::current(),
            origin: Origin::of_new_client(runner.is_on_thread()),
            runner,
            tasks: AtomicUsize::new(0),
            survives,
            may_end: Mutex::default(),
            is_cancelling: Mutex::default(),
            timed_out: AtomicBool::new(false),
        });
        if let Some(application) = this.runner.application() {
            let weak = Arc::downgrade(&this);
            application.at_shutdown(move || {
                weak.upgrade().iter().for_each(|it| it.wait_at_end_for_attempts());
            });
        }
        this
    }

    pub(crate) const fn runner(&self) -> &Runner {
        &self.runner
    }

    /// The runtime that has called `connect`, if the client does not run in it.
    pub(crate) const fn application(&self) -> Option<&Arc<Application>> {
        self.runner.application()
    }

    /// The tasks in the client's runtime; `None` unless the watchdog moves them.
    pub(crate) const fn movable(&self) -> Option<&Arc<MovableTasks>> {
        self.runner.movable()
    }

    /// The runtime that the client was built in.
    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// The runtime in which the application's callbacks spawn tasks.
    pub(crate) fn runtime_for_callbacks(&self) -> Handle {
        if let Some(application) = self.runner.application() {
            return application.runtime();
        }
        let has_moved = self.survives && self.tasks.load(Ordering::SeqCst) == 0;
        has_moved.then(shared_runtime).flatten().unwrap_or(&self.runtime).clone()
    }

    pub(crate) const fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The cause and the remedy, if the caller's requests time out however healthy the nodes are.
    pub(crate) fn timeout_advice(&self) -> Option<&'static str> {
        let has_real_servers = self.runner.is_watched() && self.survives;
        self.origin.advice().or_else(|| has_real_servers.then(advice_for_paused_time)?)
    }

    /// Adds a condition that a shutdown waits for.
    pub(crate) fn wait_until(&self, may_end: impl Fn() -> bool + Send + Sync + 'static) {
        self.may_end.lock().push(Arc::new(may_end));
    }

    /// Adds a condition for [`Self::wait_at_end_for_attempts`].
    pub(crate) fn wait_while(&self, is_cancelling: impl Fn() -> bool + Send + Sync + 'static) {
        self.is_cancelling.lock().push(Arc::new(is_cancelling));
    }

    /// Runs the task that `start` returns. If the runtime shuts down before it has completed, another
    /// one is started.
    pub(crate) fn spawn<F>(self: &Arc<Self>, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.fetch_add(1, Ordering::SeqCst);
        let task = LocalTask {
            background: Arc::clone(self),
            start: Some(Box::new(move || Box::pin(start()))),
        };
        match self.runner.movable() {
            Some(movable) => movable.spawn(Box::pin(task.run())),
            None => drop(self.runtime.spawn(task.run())),
        }
    }

    /// Gives a check to the [`watchdog`], if the client is watched.
    pub(crate) fn watch(&self, check: impl Fn(Moment) -> Option<Moment> + Send + 'static) {
        if self.runner.is_watched() {
            thread::watchdog::watch(self.runtime.clone(), check);
        }
    }

    /// Whether the client's runtime has begun to shut down, while the caller goes on in another one.
    pub(crate) fn has_outlived_runtime(&self) -> bool {
        self.survives
            && self.runner.application().is_none()
            && !is_current(self.runtime.id())
            && refuses_tasks(&self.runtime)
    }

    /// Whether the runtime that has called `connect` shuts down or has ended, and the caller may block.
    fn is_at_end(&self) -> bool {
        let (runtime, has_ended) = match self.runner.application() {
            Some(application) => (application.id, application.has_ended()),
            None => (self.runtime.id(), self.tasks.load(Ordering::SeqCst) == 0),
        };
        // Don't block another runtime: it may be the one that runs the tasks now.
        let is_elsewhere = || Handle::try_current().is_ok() && !is_current(runtime);
        self.survives && has_ended && !is_elsewhere() && !is_library_thread()
    }

    /// At the [end](Self::is_at_end) of the runtime, blocks until the process may end.
    pub(crate) fn wait_at_end(&self) {
        if self.is_at_end() {
            self.wait_for_nodes();
        }
    }

    /// At the [end](Self::is_at_end) of the runtime, blocks until the process may end after a waiter was dropped. The
    /// library's thread may be making an attempt for that waiter, which must be undone.
    pub(crate) fn wait_at_end_for_attempts(&self) {
        if self.runner.application().is_none() || !self.is_at_end() {
            return;
        }
        let (conditions, (running, ended)) =
            (self.is_cancelling.lock().clone(), mpsc::channel::<()>());
        // The check runs on the library's thread, so that it can't fall between the end of an attempt and its undo.
        self.runtime.spawn(async move {
            while conditions.iter().any(|is_cancelling| is_cancelling()) {
                tokio::time::sleep(SHORTEST_BACK_OFF).await;
            }
            drop(running);
        });
        if !self.timed_out.load(Ordering::Relaxed)
            && ended.recv_timeout(LONGEST_WAIT) == Err(RecvTimeoutError::Timeout)
        {
            self.timed_out.store(true, Ordering::Relaxed);
        } else {
            self.wait_for_nodes();
        }
    }

    /// Blocks until the process may end.
    pub(crate) fn wait_for_nodes(&self) {
        let (mut left, mut back_off) = (LONGEST_WAIT, SHORTEST_BACK_OFF);
        let conditions = self.may_end.lock().clone();
        while !conditions.iter().all(|may_end| may_end()) {
            // After one timeout, the other guards of the program don't wait again.
            if left.is_zero() || self.timed_out.load(Ordering::Relaxed) {
                self.timed_out.store(true, Ordering::Relaxed);
                return;
            }
            std::thread::sleep(back_off);
            left = left.saturating_sub(back_off);
            back_off = (back_off * 2).min(LONGEST_BACK_OFF);
        }
        self.timed_out.store(false, Ordering::Relaxed);
    }
}

fn is_current(runtime: Id) -> bool {
    Handle::try_current().is_ok_and(|current| current.id() == runtime)
}

/// A task in the client's own runtime.
struct LocalTask {
    background: Arc<Background>,
    /// `None` once the task has completed.
    start: Option<Box<dyn Fn() -> BoxFuture<'static, ()> + Send>>,
}

impl LocalTask {
    async fn run(mut self) {
        let work = self.start.as_ref().map(|start| start());
        if let Some(work) = work {
            work.await;
        }
        self.start = None;
    }
}

impl Drop for LocalTask {
    fn drop(&mut self) {
        if let Some(start) = self.start.take()
            && self.background.survives
            && let Some(shared) = shared_runtime()
        {
            shared.spawn(start());
        }
        self.background.tasks.fetch_sub(1, Ordering::SeqCst);
        self.background.wait_at_end();
    }
}

/// Where the connections and the renewals of a client or a lease run. This also decides what the watchdog does for
/// them.
pub(crate) enum Runner {
    /// On the library's thread, for the runtime of an application. Renewals stop while that hangs, and its shutdown
    /// waits for releases.
    LibraryThread(Arc<Application>),
    /// On the library's thread, for a program without a runtime.
    Blocking,
    /// In the runtime of an application. The watchdog moves these tasks away from a blocked worker.
    ApplicationRuntime(Arc<MovableTasks>),
    /// In a runtime that the watchdog leaves alone: it has no work of the application, or the client has a test's
    /// clock.
    OwnRuntime,
}

impl Runner {
    /// The runtime of the application, if the tasks run outside of it.
    pub(crate) const fn application(&self) -> Option<&Arc<Application>> {
        if let Self::LibraryThread(application) = self { Some(application) } else { None }
    }

    /// The tasks, if the watchdog moves them.
    pub(crate) const fn movable(&self) -> Option<&Arc<MovableTasks>> {
        if let Self::ApplicationRuntime(tasks) = self { Some(tasks) } else { None }
    }

    /// Whether the watchdog signals the losses.
    const fn is_watched(&self) -> bool {
        !matches!(self, Self::OwnRuntime)
    }

    /// Whether it needs the library's thread, which the child of a fork lacks.
    const fn is_on_thread(&self) -> bool {
        matches!(self, Self::LibraryThread(_) | Self::Blocking)
    }
}

/// The process whose thread runs the client that was built last; zero if that client has stayed in its runtime.
static LAST_CLIENT: AtomicU32 = AtomicU32::new(0);

const FORKED: &str = "this process has forked after `connect`, and the library's thread has stayed in the parent. \
                      Connect after the fork, or use `in_current_runtime` with a current-thread runtime";
const PAUSED: &str = "tokio's time is paused, so it jumps to the timeout before a reply arrives. Test with \
                      `memory_nodes`, or without paused time: with `in_current_runtime`, only some replies are in time";

/// The process whose thread runs a client or a lease, unless that has stayed in its runtime.
///
/// With it and the functions below, the library recognises programs that can't use its thread, so that their errors
/// name the cause.
#[derive(Clone)]
pub(crate) struct Origin(Option<forkguard::Guard>);

impl Origin {
    fn of_new_client(is_on_thread: bool) -> Self {
        let process = if is_on_thread { std::process::id() } else { 0 };
        LAST_CLIENT.store(process, Ordering::Relaxed);
        Self(is_on_thread.then(forkguard::new))
    }

    /// The cause and the remedy, if this is another process. It makes no system call, so each request can ask.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        self.0.clone()?.detected_fork().then_some(FORKED)
    }
}

/// The cause and the remedy of a timeout on a real server, if the caller's time is paused.
fn advice_for_paused_time() -> Option<&'static str> {
    is_runtime_paused().then_some(PAUSED)
}

/// The cause and the remedy of a loss, if this process has inherited its last client without the thread.
pub(crate) fn advice_for_loss() -> Option<&'static str> {
    let process = LAST_CLIENT.load(Ordering::Relaxed);
    (process != 0 && process != std::process::id()).then_some(FORKED)
}

#[cfg(feature = "tracing")]
thread_local! {
    /// Whether a scope has set this thread's subscriber.
    static IS_SUBSCRIBED: Cell<bool> = const { Cell::new(false) };
}

/// The subscriber and the span of `tracing` in which the application has begun something, for the library's threads.
///
/// Tests often have a subscriber for only their own thread. Without the feature `tracing`, a scope is empty.
///
/// Invariant: the library's threads enter and drop a span only under its own subscriber. The registry of
/// tracing-subscriber closes a span's parent in that of the present thread, and panics if it is not there.
#[derive(Clone)]
pub(crate) struct Scope {
    #[cfg(feature = "tracing")]
    subscriber: Option<Dispatch>,
    #[cfg(feature = "tracing")]
    span: Option<Span>,
}

impl Scope {
    /// The subscriber of this thread.
    pub(crate) fn current() -> Self {
        Self::with_span_if(false)
    }

    /// The subscriber of this thread, and the present span if `has_span` is set. The scope then keeps that span open.
    #[cfg_attr(not(feature = "tracing"), allow(unused_variables, reason = "there are no spans"))]
    pub(crate) fn with_span_if(has_span: bool) -> Self {
        Self {
            #[cfg(feature = "tracing")]
            subscriber: dispatcher::get_default(|it| {
                (!it.is::<NoSubscriber>()).then(|| it.clone())
            }),
            #[cfg(feature = "tracing")]
            span: has_span.then(Span::current),
        }
    }

    /// Calls a function in this scope. A thread of the application keeps its subscriber.
    #[cfg_attr(not(feature = "tracing"), allow(clippy::unused_self, reason = "it is empty"))]
    pub(crate) fn run<T>(&self, call: impl FnOnce() -> T) -> T {
        #[cfg(feature = "tracing")]
        let _subscribed = self.subscribe();
        #[cfg(feature = "tracing")]
        let _entered = self.span.as_ref().map(Span::enter);
        call()
    }

    /// Calls a function in this scope, unless the caller is in one already. The scope of a guard comes before that of
    /// its client.
    pub(crate) fn run_by_default<T>(&self, call: impl FnOnce() -> T) -> T {
        #[cfg(feature = "tracing")]
        if IS_SUBSCRIBED.get() {
            return call();
        }
        self.run(call)
    }

    /// Polls a future in this scope.
    pub(crate) async fn poll<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| self.run(|| future.as_mut().poll(context))).await
    }

    #[cfg(feature = "tracing")]
    fn subscribe(&self) -> Option<Subscribed> {
        let subscriber = self.subscriber.as_ref().filter(|_| is_own_thread())?;
        let default = dispatcher::set_default(subscriber);
        Some(Subscribed { _default: default, was_subscribed: IS_SUBSCRIBED.replace(true) })
    }
}

#[cfg(feature = "tracing")]
impl Drop for Scope {
    fn drop(&mut self) {
        if let Some(span) = self.span.take() {
            let _subscribed = self.subscribe();
            drop(span);
        }
    }
}

/// Gives the thread its earlier subscriber back when it is dropped.
#[cfg(feature = "tracing")]
struct Subscribed {
    _default: dispatcher::DefaultGuard,
    was_subscribed: bool,
}

#[cfg(feature = "tracing")]
impl Drop for Subscribed {
    fn drop(&mut self) {
        IS_SUBSCRIBED.set(self.was_subscribed);
    }
}
