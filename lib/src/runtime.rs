//! Background tasks of a client: its connections, renewals and clean-ups.
//!
//! They run on the library's [`thread`], so that a busy [`application`] does not delay them. Some clients stay in the
//! runtime that has built them, such as those with custom nodes. [`Runner`] names these ways, and what the [`watchdog`]
//! does for each.
//!
//! At the end of `main`, guards are dropped just before the process exits. So the shutdown of the application's runtime
//! waits for a moment until the nodes have responded. If it drops tasks of the client, they start again on the library's
//! thread. So tasks must tolerate being dropped at any await point and started again.

pub(crate) mod alarms;
pub(crate) mod application;
pub(crate) mod callbacks;
pub(crate) mod executor;
mod helpers;
pub(crate) mod misuse;
pub(crate) mod movable;
pub(crate) mod renewal;
pub(crate) mod runner;
pub(crate) mod scope;
pub(crate) mod thread;
pub(crate) mod watchdog;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

use self::application::{Application, refuses_tasks};
use self::misuse::{Origin, advice_for_paused_time};
use self::movable::MovableTasks;
use self::runner::Runner;
use self::thread::{is_library_thread, shared_runtime};
use crate::clock::Moment;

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
            watchdog::watch(self.runtime.clone(), check);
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
