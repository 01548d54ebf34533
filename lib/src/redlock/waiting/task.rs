//! The task of one queue, which is its timer and waits for the replies to its attempts.
//!
//! Invariant: it may be dropped at any await point, and started again in another runtime. Its attempts are undone then.

use std::sync::{Arc, Weak};

use futures_util::StreamExt as _;
use futures_util::future::{Fuse, FutureExt as _};
use futures_util::stream::FuturesUnordered;

use super::queue::{Action, Attempt, Event, WaitQueue};
use crate::node::Node;
use crate::redlock::Inner;

pub(super) fn start(inner: &Arc<Inner>, queue: &Arc<WaitQueue>) {
    let (weak, queue) = (Arc::downgrade(inner), Arc::downgrade(queue));
    let run = move || run(Weak::clone(&weak), Weak::clone(&queue));
    inner.background.spawn(run);
}

async fn run(inner: Weak<Inner>, queue: Weak<WaitQueue>) {
    if let (Some(client), Some(own)) = (inner.upgrade(), queue.upgrade()) {
        own.subscribe(&client.nodes);
    }
    let (mut attempts, mut counting) = (FuturesUnordered::new(), Fuse::terminated());
    while let (Some(client), Some(own)) = (inner.upgrade(), queue.upgrade()) {
        let Some(Action::Sleep(until)) = own.handle(Event::Tick) else {
            let mut queues = client.waiting.queues.lock();
            // A request may have joined since.
            if own.state.lock().is_idle() {
                queues.remove(&own.key);
                return;
            }
            continue;
        };
        let until = own.listen(&client.nodes).map_or(until, |end| end.min(until));
        attempts.extend(own.sent.lock().drain(..).map(Attempt::run));
        if let Some(node) = own.to_count.lock().take() {
            let node = Arc::clone(&client.nodes[node]);
            counting = count_subscribers(node, Weak::clone(&queue)).boxed().fuse();
        }
        let (time, changed) = (client.remaining(until), Arc::clone(&own.changed));
        // While the task sleeps, it must not keep the client or the queue alive.
        drop((client, own));
        tokio::select! {
            biased;
            Some(()) = attempts.next() => {}
            _ = &mut counting => {}
            () = changed.notified() => {}
            () = tokio::time::sleep(time) => {}
        }
    }
}

/// Tells the queue how many processes wait for its lock, if the node knows that.
async fn count_subscribers(node: Arc<dyn Node>, queue: Weak<WaitQueue>) -> Option<()> {
    let (key, server) = (queue.upgrade()?.key.clone(), node.server().await.ok()??);
    drop(node);
    let subscribers = server.subscribers(&key).await?;
    queue.upgrade()?.handle(Event::Counted { subscribers });
    Some(())
}
