//! Takes calls from the caller to the library's thread, which runs a task for each.
//!
//! A task that another thread spawns costs a system call. Here, only the first of a series of calls does.
//!
//! Invariant: the library's thread follows the orders in the order in which they were given.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use super::outcome::Outcome;
use super::queue::{Completion, Queue};

type Order = Box<dyn FnOnce(&mut Tasks) + Send>;

/// The caller's end of the channel.
pub(super) struct Orders(UnboundedSender<Order>);

impl Orders {
    pub(super) fn new(runtime: &Handle, queue: Arc<Queue>) -> Self {
        let (sender, mut orders) = unbounded_channel::<Order>();
        runtime.spawn(async move {
            let mut tasks =
                Tasks { queue, finishing: None, running: HashMap::default(), tidy_at: 0 };
            while let Some(order) = orders.recv().await {
                order(&mut tasks);
            }
        });
        Self(sender)
    }

    /// Calls a function on the library's thread. It must not panic.
    pub(super) fn give(&self, order: impl FnOnce(&mut Tasks) + Send + 'static) {
        let _ = self.0.send(Box::new(order));
    }
}

pub(super) struct Task {
    pub(super) handle: JoinHandle<()>,
    /// Whether it may wait for a lock, so that an exit ends it.
    pub(super) is_wait: bool,
}

/// The library's end of the channel.
pub(super) struct Tasks {
    pub(super) queue: Arc<Queue>,
    /// The last task that an exit waits for. It waits for the one before it.
    pub(super) finishing: Option<JoinHandle<()>>,
    /// By the numbers of their calls. Some may have ended.
    running: HashMap<u32, Task, RandomState>,
    /// At this length, the tasks that have ended are forgotten.
    tidy_at: usize,
}

impl Tasks {
    /// The task makes its future itself, so that it has no room for a second copy of that. Without the box, tokio would
    /// copy its kilobytes several times, and keep them until the task is forgotten.
    pub(super) fn spawn<F>(
        &mut self,
        number: u32,
        is_wait: bool,
        start: impl FnOnce() -> F + Send + 'static,
    ) where
        F: Future<Output = Outcome> + Send,
    {
        if self.running.len() >= self.tidy_at {
            self.running.retain(|_, task| !task.handle.is_finished());
            self.tidy_at = 2 * self.running.len() + 16;
            self.running.shrink_to(2 * self.tidy_at);
        }
        let completion = Completion::new(Arc::clone(&self.queue), number);
        let handle = tokio::spawn(Box::pin(async move { completion.finish(start().await) }));
        self.running.insert(number, Task { handle, is_wait });
    }

    pub(super) fn abort(&self, number: u32) {
        if let Some(task) = self.running.get(&number) {
            task.handle.abort();
        }
    }

    /// Hands over the tasks that have not ended.
    pub(super) fn take_all(&mut self) -> Vec<Task> {
        self.running
            .drain()
            .map(|(_, task)| task)
            .filter(|task| !task.handle.is_finished())
            .collect()
    }
}
