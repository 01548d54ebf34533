//! The application's runtime, as the library's thread sees it: whether it still runs its tasks, and when it shuts down.
//!
//! A *probe* is an empty task in that runtime. It waits for its turn like the application's own tasks.
//!
//! Invariants:
//! - A runtime has at most one probe of this value at a time, so nothing piles up while it hangs.
//! - After its shutdown, this value has no handle and no waker of it. Each would keep its files open.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::LONGEST_WAIT;
use crate::clock::{Clock as _, Moment, SystemClock};

pub(crate) struct Application {
    pub(super) id: Id,
    /// The application's runtime. After that has ended, it is the library's runtime.
    runtime: Mutex<Handle>,
    has_ended: AtomicBool,
    /// Tells the futures of [`Self::until_shutdown`] that the runtime has ended. Each of their polls holds a read lock
    /// of `polls`, so that the shutdown can wait for it.
    ended: CancellationToken,
    polls: RwLock<()>,
    probes: Mutex<Probes>,
    at_shutdown: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// Dropping this ends the task that waits for the shutdown.
    alive: Mutex<Option<oneshot::Sender<()>>>,
}

#[derive(Clone, Copy, Default)]
struct Probes {
    is_waiting: bool,
    /// When the last probe that has run was spawned, and when it ran.
    spawned: Moment,
    ran: Moment,
}

impl Application {
    /// The present runtime. The `library`'s takes its place when it ends.
    pub(crate) fn current(library: &Handle) -> Arc<Self> {
        let (runtime, (alive, dropped)) = (Handle::current(), oneshot::channel());
        let this = Arc::new(Self {
            id: runtime.id(),
            runtime: Mutex::new(runtime.clone()),
            has_ended: AtomicBool::new(false),
            ended: CancellationToken::new(),
            polls: RwLock::default(),
            probes: Mutex::default(),
            at_shutdown: Mutex::default(),
            alive: Mutex::new(Some(alive)),
        });
        let shutdown = Shutdown { application: Arc::downgrade(&this), library: library.clone() };
        runtime.spawn(async move {
            let _ = dropped.await;
            drop(shutdown);
        });
        this
    }

    /// Sets the function that the runtime's shutdown calls and waits for.
    pub(crate) fn at_shutdown(&self, function: impl FnOnce() + Send + 'static) {
        *self.at_shutdown.lock() = Some(Box::new(function));
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    /// The runtime in which the application's callbacks spawn tasks: its own, or after its end the library's.
    pub(crate) fn runtime(&self) -> Handle {
        self.runtime.lock().clone()
    }

    /// Polls a future outside of the runtime, and drops it at the runtime's shutdown, as the runtime does with its own
    /// tasks. The future's timers would panic if it were polled after that.
    pub(super) async fn until_shutdown<T>(
        self: Arc<Self>,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let (mut future, mut was_woken) = (pin!(future), false);
        let polling = poll_fn(|context| {
            let _polling = self.polls.read();
            // The shutdown may have woken it, by dropping a task that it waits for.
            if self.has_ended() || (was_woken && refuses_tasks(&self.runtime())) {
                return Poll::Ready(None);
            }
            was_woken = true;
            future.as_mut().poll(context).map(Some)
        });
        self.ended.run_until_cancelled(polling).await?
    }

    /// Whether the runtime still exists, but has run no probe for a whole `lease`. The time before `since` does not
    /// count. Each renewal asks this, and so spawns the probe for the next one.
    pub(crate) fn hangs(self: &Arc<Self>, since: Moment, lease: Duration) -> bool {
        self.probe()
            .is_some_and(|it| it.is_waiting && it.ran.max(since) + lease <= SystemClock.now())
    }

    /// Returns a time before which all tasks that were woken have been run. A later call may return a later time.
    pub(crate) fn served_until(self: &Arc<Self>) -> Moment {
        self.probe().map_or_else(|| SystemClock.now(), |probes| probes.spawned)
    }

    /// Spawns a probe unless one is waiting. Returns the state before that; `None` if the runtime has ended.
    fn probe(self: &Arc<Self>) -> Option<Probes> {
        if self.has_ended() {
            return None;
        }
        let mut probes = self.probes.lock();
        let before = *probes;
        probes.is_waiting = true;
        drop(probes);
        if !before.is_waiting {
            let (this, spawned) = (Arc::clone(self), SystemClock.now());
            self.runtime().spawn(async move {
                *this.probes.lock() = Probes { is_waiting: false, spawned, ran: SystemClock.now() };
            });
        }
        Some(before)
    }
}

/// Whether this runtime has begun to shut down. It refuses new tasks before it drops the first of its own.
pub(super) fn refuses_tasks(runtime: &Handle) -> bool {
    let probe = runtime.spawn(pending::<()>());
    let is_refused = probe.is_finished();
    probe.abort();
    is_refused
}

/// Notices the shutdown: a runtime that shuts down drops its tasks, one of which owns this. The runtime's timers end
/// only after that.
struct Shutdown {
    application: Weak<Application>,
    library: Handle,
}

impl Drop for Shutdown {
    fn drop(&mut self) {
        let Some(application) = self.application.upgrade() else { return };
        application.has_ended.store(true, Ordering::SeqCst);
        *application.runtime.lock() = self.library.clone();
        *application.alive.lock() = None;
        application.ended.cancel();
        drop(application.polls.try_write_for(LONGEST_WAIT));
        let function = application.at_shutdown.lock().take();
        if let Some(function) = function {
            function();
        }
    }
}
