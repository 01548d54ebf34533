//! Tasks that another worker of their runtime can take over.
//!
//! One blocked worker can stop a task in two ways, although the other workers are free. They may all sleep, and leave
//! the timers and sockets to the blocked worker. Or the task is in that worker's LIFO slot, from which tokio does not
//! steal. The remedy is to spawn a task from outside. That wakes a free worker, which gives each future a new tokio
//! task: its *runner*.
//!
//! Invariant: only runners own a future, so it is dropped when the runtime shuts down.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::clock::{Clock as _, Moment, SystemClock};

/// The least time between two moves. Slow nodes look like a blocked worker and cause needless moves, whose cost this
/// keeps small.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(50);
const INTERVAL_PER_TASK: Duration = Duration::from_micros(100);
/// The most requests that pile up in a runtime without a free worker.
const MAX_REQUESTS: u32 = 16;

/// Some tasks of one runtime.
pub(crate) struct MovableTasks {
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tasks: Vec<Weak<Mutex<MovableTask>>>,
    /// The requests for a move since the last one was made.
    requests: u32,
    next_move_at: Moment,
}

struct MovableTask {
    /// `None` while it is polled, and after it has completed or panicked.
    future: Option<BoxFuture<'static, ()>>,
    /// The number and the waker of the latest runner.
    runner: u64,
    waker: Option<Waker>,
}

impl MovableTasks {
    /// For the present runtime.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { runtime: Handle::current(), state: Mutex::default() })
    }

    pub(crate) fn spawn(&self, future: BoxFuture<'static, ()>) {
        let task =
            Arc::new(Mutex::new(MovableTask { future: Some(future), runner: 0, waker: None }));
        self.state.lock().add(Arc::downgrade(&task));
        self.spawn_runner(task);
    }

    /// Asks a free worker to take over all tasks. The caller must be no worker.
    pub(crate) fn move_to_free_worker(self: &Arc<Self>) {
        if self.state.lock().admit_request(SystemClock.now()) {
            let this = Arc::clone(self);
            self.runtime.spawn(async move { this.take_over() });
        }
    }

    fn take_over(&self) {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.requests) == 0 {
            return;
        }
        let tasks: Vec<_> = state.tasks.iter().filter_map(Weak::upgrade).collect();
        drop(state);
        for task in tasks {
            self.spawn_runner(task);
        }
    }

    fn spawn_runner(&self, task: Arc<Mutex<MovableTask>>) {
        let mut runner = Poller { task, number: None };
        self.runtime.spawn(poll_fn(move |context| runner.poll(context)));
    }
}

impl State {
    fn add(&mut self, task: Weak<Mutex<MovableTask>>) {
        if self.tasks.len() == self.tasks.capacity() {
            self.forget_ended();
            // Room for as many tasks again keeps these searches rare.
            self.tasks.reserve(self.tasks.len());
        }
        self.tasks.push(task);
    }

    fn forget_ended(&mut self) {
        self.tasks.retain(|task| task.strong_count() > 0);
    }

    fn admit_request(&mut self, now: Moment) -> bool {
        if now < self.next_move_at || self.requests == MAX_REQUESTS {
            return false;
        }
        self.forget_ended();
        let tasks = u32::try_from(self.tasks.len()).unwrap_or(u32::MAX);
        self.next_move_at = now + SHORTEST_INTERVAL.max(INTERVAL_PER_TASK * tasks);
        self.requests += 1;
        true
    }
}

/// A runner: it polls the future until a later runner takes over.
struct Poller {
    task: Arc<Mutex<MovableTask>>,
    /// `None` before its first poll.
    number: Option<u64>,
}

impl Poller {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut task = self.task.lock();
        let is_replaced = self.number.is_some_and(|own| own != task.runner);
        // A future that is being polled needs no new runner.
        let Some(mut future) = task.future.take_if(|_| !is_replaced) else {
            return Poll::Ready(());
        };
        let mut replaced = None;
        if self.number.is_none() {
            task.runner += 1;
            self.number = Some(task.runner);
            replaced = task.waker.replace(context.waker().clone());
        }
        drop(task);
        if let Some(replaced) = replaced {
            // It ends at its next poll.
            replaced.wake();
        }
        let poll = future.as_mut().poll(context);
        if poll.is_pending() {
            self.task.lock().future = Some(future);
        }
        poll
    }
}
