//! Background tasks of a client. They survive the tokio runtime that the client was built in.
//!
//! A runtime that shuts down drops its tasks at any await point. At the end of `main`, that would
//! leave the locks of guards that were dropped just before. So tasks that were dropped are started
//! again on a thread that all clients of the process share, and the shutdown waits for a moment
//! until the nodes have responded.
//!
//! Tasks must tolerate being dropped at any await point and started again.

pub(crate) mod movable;
pub(crate) mod watchdog;

use std::future::{Future, pending};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};

use self::movable::MovableTasks;
use crate::clock::Moment;

/// The longest time for which the shutdown of a runtime waits; [`Guard`](crate::Guard) documents it.
/// A new connection needs about seven round trips, also with TLS over long distances. Only if a
/// quorum of nodes hangs, all of this time is used.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// The time between two checks, which doubles from the shortest to the longest.
const SHORTEST_BACK_OFF: Duration = Duration::from_micros(200);
const LONGEST_BACK_OFF: Duration = Duration::from_millis(5);

type Condition = Arc<dyn Fn() -> bool + Send + Sync>;

pub(crate) struct Background {
    /// The runtime that the client was built in.
    runtime: Handle,
    /// The number of tasks in that runtime.
    tasks: AtomicUsize,
    /// These tasks, if the [`watchdog`] checks on this client.
    movable: Option<Arc<MovableTasks>>,
    /// Whether tasks are started again when it shuts down.
    survives: bool,
    /// Whether the process may end: the nodes have responded.
    may_end: Mutex<Vec<Condition>>,
    /// Whether the last wait reached [`LONGEST_WAIT`].
    timed_out: AtomicBool,
}

impl Background {
    /// Runs tasks in the present runtime.
    pub(crate) fn new(survives: bool, is_watched: bool) -> Arc<Self> {
        Arc::new(Self {
            runtime: Handle::current(),
            tasks: AtomicUsize::new(0),
            movable: is_watched.then(MovableTasks::new),
            survives,
            may_end: Mutex::default(),
            timed_out: AtomicBool::new(false),
        })
    }

    /// Adds a condition that a shutdown waits for.
    pub(crate) fn wait_until(&self, may_end: impl Fn() -> bool + Send + Sync + 'static) {
        self.may_end.lock().push(Arc::new(may_end));
    }

    /// Runs the task that `start` returns. If the runtime shuts down before it has completed, another
    /// one is started.
    pub(crate) fn spawn<F>(self: &Arc<Self>, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.fetch_add(1, Ordering::SeqCst);
        let task =
            Task { background: Arc::clone(self), start: Some(Box::new(move || Box::pin(start()))) };
        match &self.movable {
            Some(movable) => movable.spawn(Box::pin(task.run())),
            None => drop(self.runtime.spawn(task.run())),
        }
    }

    /// The tasks in the client's runtime; `None` if the client is not watched.
    pub(crate) const fn movable(&self) -> Option<&Arc<MovableTasks>> {
        self.movable.as_ref()
    }

    /// Gives a check to the [`watchdog`], if the client is watched. It ends with the client's runtime at the latest.
    pub(crate) fn watch(
        self: &Arc<Self>,
        check: impl Fn(Moment) -> Option<Moment> + Send + 'static,
    ) {
        if self.movable.is_some() {
            let this = Arc::clone(self);
            let check = move |now| (this.tasks.load(Ordering::SeqCst) > 0).then(|| check(now))?;
            watchdog::watch(self.runtime.clone(), check);
        }
    }

    /// Whether the client's runtime has begun to shut down, while the caller goes on in another one.
    pub(crate) fn has_outlived_runtime(&self) -> bool {
        if !self.survives || self.is_current_runtime() {
            return false;
        }
        // A runtime refuses new tasks before it drops the first of its own.
        let probe = self.runtime.spawn(pending::<()>());
        let is_refused = probe.is_finished();
        probe.abort();
        is_refused
    }

    /// Whether the caller runs in the runtime that the client was built in.
    fn is_current_runtime(&self) -> bool {
        Handle::try_current().is_ok_and(|current| current.id() == self.runtime.id())
    }

    /// If the client's runtime shuts down or has ended, blocks until the process may end.
    pub(crate) fn wait_at_end(&self) {
        // Don't block another runtime: it may be the one that runs the tasks now.
        let elsewhere = Handle::try_current().is_ok() && !self.is_current_runtime();
        if !self.survives || elsewhere || self.tasks.load(Ordering::SeqCst) > 0 {
            return;
        }
        let (mut left, mut back_off) = (LONGEST_WAIT, SHORTEST_BACK_OFF);
        let conditions = self.may_end.lock().clone();
        while !conditions.iter().all(|may_end| may_end()) {
            // After one timeout, the other guards of the program don't wait again.
            if left.is_zero() || self.timed_out.load(Ordering::Relaxed) {
                self.timed_out.store(true, Ordering::Relaxed);
                return;
            }
            thread::sleep(back_off);
            left = left.saturating_sub(back_off);
            back_off = (back_off * 2).min(LONGEST_BACK_OFF);
        }
        self.timed_out.store(false, Ordering::Relaxed);
    }
}

/// A task in the client's own runtime.
struct Task {
    background: Arc<Background>,
    /// `None` once the task has completed.
    start: Option<Box<dyn Fn() -> BoxFuture<'static, ()> + Send>>,
}

impl Task {
    async fn run(mut self) {
        let work = self.start.as_ref().map(|start| start());
        if let Some(work) = work {
            work.await;
        }
        self.start = None;
    }
}

impl Drop for Task {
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

/// The runtime of the shared thread; `None` if the system can't start a thread.
pub(crate) fn shared_runtime() -> Option<&'static Handle> {
    static SHARED: OnceLock<Option<Handle>> = OnceLock::new();
    let start = || {
        let (sender, receiver) = mpsc::channel();
        let run = move || {
            if let Ok(runtime) = Builder::new_current_thread().enable_all().build() {
                let _ = sender.send(runtime.handle().clone());
                runtime.block_on(pending::<()>());
            }
        };
        let thread = thread::Builder::new().name("everlock".to_owned());
        thread.spawn(run).ok()?;
        receiver.recv().ok()
    };
    SHARED.get_or_init(start).as_ref()
}
