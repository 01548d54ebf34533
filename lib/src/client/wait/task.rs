//! The task of one queue, which is its timer and waits for the replies to its attempts.
//!
//! Invariant: it may be dropped at any await point, and started again in another runtime. Its attempts are undone then.

use std::sync::{Arc, Weak};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::Waiters;
use super::list::List;
use super::queue::{Action, Event, LockQueue, QueuedAttempt};
use crate::protocol::wait::wait_queue::RENEW_EVERY;

pub(super) fn start(waiters: &Arc<Waiters>, queue: &Arc<LockQueue>) {
    let (weak, queue) = (Arc::downgrade(waiters), Arc::downgrade(queue));
    let run = move || run(Weak::clone(&weak), Weak::clone(&queue));
    waiters.group().env.background.spawn(run);
}

async fn run(weak: Weak<Waiters>, queue: Weak<LockQueue>) {
    if let (Some(waiters), Some(own)) = (weak.upgrade(), queue.upgrade()) {
        own.subscribe(&waiters.group().nodes);
    }
    let (mut attempts, mut list) = (FuturesUnordered::new(), List::default());
    while let (Some(waiters), Some(own)) = (weak.upgrade(), queue.upgrade()) {
        if let Some(application) = waiters.group().env.background.application() {
            own.state
                .lock()
                .allow_for_backlog(waiters.group().now(), || application.served_until());
        }
        let until = match own.handle(Event::Tick) {
            Some(Action::Sleep(until)) => until,
            _ if own.has_holder_with_rivals() => waiters.group().now() + RENEW_EVERY,
            _ => {
                let mut queues = waiters.queues.lock();
                // A request may have joined since.
                if own.state.lock().is_idle() {
                    queues.remove(&own.key);
                    return;
                }
                continue;
            }
        };
        let sooner = [own.listen(&waiters.group().nodes), list.sync(&waiters, &own)];
        let until = sooner.into_iter().flatten().fold(until, Ord::min);
        attempts.extend(own.sent.lock().drain(..).map(QueuedAttempt::run));
        let (time, changed) = (waiters.group().remaining(until), Arc::clone(&own.changed));
        // While the task sleeps, it must not keep the client or the queue alive.
        drop((waiters, own));
        tokio::select! {
            biased;
            Some(()) = attempts.next() => {}
            Some(()) = list.answered() => {}
            () = changed.notified() => {}
            () = tokio::time::sleep(time) => {}
        }
    }
}
