//! The task of one queue, which is its timer and waits for the replies to its attempts.
//!
//! Invariant: it may be dropped at any await point, and started again in another runtime. Its attempts are undone then.

use std::sync::{Arc, Weak};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::Waiters;
use super::list::List;
use super::queue::{Action, Event, QueuedAttempt, WaitQueue};
use crate::protocol::wait::wait_queue::RENEW_EVERY;

pub(super) fn start(waiters: &Arc<Waiters>, queue: &Arc<WaitQueue>) {
    let (weak, queue) = (Arc::downgrade(waiters), Arc::downgrade(queue));
    let run = move || run(Weak::clone(&weak), Weak::clone(&queue));
    waiters.group().background.spawn(run);
}

async fn run(waiters: Weak<Waiters>, queue: Weak<WaitQueue>) {
    if let (Some(client), Some(own)) = (waiters.upgrade(), queue.upgrade()) {
        own.subscribe(&client.group().nodes);
    }
    let (mut attempts, mut list) = (FuturesUnordered::new(), List::default());
    while let (Some(client), Some(own)) = (waiters.upgrade(), queue.upgrade()) {
        if let Some(application) = client.group().background.application() {
            own.state
                .lock()
                .allow_for_backlog(client.group().clock.now(), || application.served_until());
        }
        let until = match own.handle(Event::Tick) {
            Some(Action::Sleep(until)) => until,
            _ if own.has_holder_with_rivals() => client.group().clock.now() + RENEW_EVERY,
            _ => {
                let mut queues = client.queues.lock();
                // A request may have joined since.
                if own.state.lock().is_idle() {
                    queues.remove(&own.key);
                    return;
                }
                continue;
            }
        };
        let sooner = [own.listen(&client.group().nodes), list.sync(&client, &own)];
        let until = sooner.into_iter().flatten().fold(until, Ord::min);
        attempts.extend(own.sent.lock().drain(..).map(QueuedAttempt::run));
        let (time, changed) = (client.group().remaining(until), Arc::clone(&own.changed));
        // While the task sleeps, it must not keep the client or the queue alive.
        drop((client, own));
        tokio::select! {
            biased;
            Some(()) = attempts.next() => {}
            Some(()) = list.answered() => {}
            () = changed.notified() => {}
            () = tokio::time::sleep(time) => {}
        }
    }
}
