//! The application's runtime, as the library's thread sees it: whether it still runs its tasks, and when it shuts down.
//!
//! A *probe* is an empty task in that runtime. It waits for its turn like the application's own tasks.
//!
//! Invariant: a runtime has at most one probe of this value at a time, so nothing piles up while it hangs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::thread::shared_runtime;
use crate::clock::{Clock as _, Moment, SystemClock};

pub(crate) struct Application {
    pub(super) runtime: Handle,
    has_ended: AtomicBool,
    probes: Mutex<Probes>,
    at_shutdown: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// Its drop ends the task that waits for the shutdown.
    _alive: oneshot::Sender<()>,
}

#[derive(Clone, Copy, Default)]
struct Probes {
    is_waiting: bool,
    /// When the last one that has run was spawned, and when it ran.
    spawned: Moment,
    ran: Moment,
}

impl Application {
    /// The present runtime.
    pub(crate) fn current() -> Arc<Self> {
        let (alive, dropped) = oneshot::channel();
        let this = Arc::new(Self {
            runtime: Handle::current(),
            has_ended: AtomicBool::new(false),
            probes: Mutex::default(),
            at_shutdown: Mutex::default(),
            _alive: alive,
        });
        let shutdown = Shutdown(Arc::downgrade(&this));
        this.runtime.spawn(async move {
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
    pub(crate) fn runtime_for_callbacks(&self) -> &Handle {
        self.has_ended().then(shared_runtime).flatten().unwrap_or(&self.runtime)
    }

    /// Whether the runtime still exists, but has run no probe for a whole `lease`. The time before `since` does not count.
    /// Each renewal asks this, and so spawns the probe for the next one.
    pub(crate) fn hangs(self: &Arc<Self>, since: Moment, lease: Duration) -> bool {
        self.probe()
            .is_some_and(|it| it.is_waiting && it.ran.max(since) + lease <= SystemClock.now())
    }

    /// Tasks that were woken before this time have had their turn. A later call may know more.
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
            self.runtime.spawn(async move {
                *this.probes.lock() = Probes { is_waiting: false, spawned, ran: SystemClock.now() };
            });
        }
        Some(before)
    }
}

/// A runtime that shuts down drops its tasks, and this with them.
struct Shutdown(Weak<Application>);

impl Drop for Shutdown {
    fn drop(&mut self) {
        let Some(application) = self.0.upgrade() else { return };
        application.has_ended.store(true, Ordering::SeqCst);
        let function = application.at_shutdown.lock().take();
        if let Some(function) = function {
            function();
        }
    }
}
