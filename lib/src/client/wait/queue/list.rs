//! Keeps this client's place on one lock's waiting list, on each node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::super::Waiters;
use super::{Event, LockQueue};
use crate::clock::{Clock, Moment};
use crate::names::Resource;
use crate::node::{Node, Subscription};
use crate::protocol::waiting::list::{ListCall, Order, Place, PlaceChange, Update, head_start};
use crate::time::micros;

/// The most requests for lists that one client has under way at one node. More could delay the renewals of its holders.
const MOST_REQUESTS: usize = 64;

/// Sends the requests for the waiting lists of all locks to one node, and limits how many are under way.
pub(crate) struct ListSender {
    requests: Semaphore,
    /// How long the last request took.
    round_trip: Mutex<Duration>,
}

impl ListSender {
    /// Creates one for each node. Returns none if any node keeps no waiting lists.
    pub(crate) fn to_all(nodes: &[Arc<dyn Node>]) -> Vec<Arc<Self>> {
        let have_lists = nodes.iter().all(|node| node.has_waiting_lists());
        let new = |_| {
            Arc::new(Self { requests: Semaphore::new(MOST_REQUESTS), round_trip: Mutex::default() })
        };
        nodes.iter().filter(|_| have_lists).map(new).collect()
    }

    async fn send(
        self: Arc<Self>,
        (node, clock): (Arc<dyn Node>, Arc<dyn Clock>),
        lock: Resource,
        change: PlaceChange,
    ) -> Option<()> {
        let _permit = self.requests.acquire().await.ok()?;
        let server = node.server().await.ok()??;
        drop(node);
        let sent = clock.now();
        server.change_list(&lock, change).await.ok()?;
        *self.round_trip.lock() = clock.now().saturating_since(sent);
        Some(())
    }
}

/// Keeps this client's place on one lock's [waiting list](crate::protocol::waiting::list) up to date on each node.
///
/// Invariant: each node has at most one request for the lock under way, and gets the latest update after it. So
/// requests keep their order, and don't pile up at a hung node. One that is lost leaves a place that expires.
#[derive(Default)]
pub(crate) struct List {
    process: u64,
    update: Update,
    order: u64,
    /// Empty until the client takes its first place.
    nodes: Vec<ListOnNode>,
    /// The requests that are under way. Each returns the index of its node.
    requests: FuturesUnordered<BoxFuture<'static, usize>>,
}

impl List {
    /// Sends the latest update to the nodes that lack it. Returns the latest time at which this must be called again.
    pub(crate) fn sync(&mut self, waiters: &Waiters, queue: &Arc<LockQueue>) -> Option<Moment> {
        let update = queue.update.lock().take();
        if update.is_none() && self.nodes.is_empty() {
            return None;
        }
        let round_trip = round_trip(waiters);
        if let Some(update) = update {
            self.follow(update, waiters, round_trip);
        }
        let until = queue.state.lock().takes_calls_until();
        let is_over = until.is_some_and(|until| until <= waiters.group().now());
        let Update { place, permits, roll_call, .. } = self.update;
        let new = place.map(|(serial, _)| Place::new(self.process, serial, round_trip));
        if new.is_some() && queue.state.lock().listens_until().is_none() {
            // The client may have been idle while it was far back on the list. It begins its look-ups now, so that they
            // don't delay its attempt later.
            waiters.group().due_look_ups(None).and_then(BoxFuture::now_or_never);
        }
        for (index, (on, node)) in self.nodes.iter_mut().zip(&waiters.group().nodes).enumerate() {
            if is_over {
                (on.calls, on.can_call) = (None, false);
            } else if new.is_some() && on.calls.is_none() {
                on.subscribe((index, &**node), queue, self.process);
            }
            if on.has_subscribed.swap(false, Ordering::Relaxed) {
                (on.can_call, on.lacks_update) = (true, true);
            }
            let new = new.filter(|_| on.can_call);
            let is_due = on.place != new || on.lacks_update && new.is_some();
            if is_due && !on.is_busy && node.serves() {
                let change =
                    PlaceChange { old: on.place, new, order: self.order, permits, roll_call };
                (on.place, on.lacks_update, on.is_busy) = (new, false, true);
                let (sender, to) = (
                    Arc::clone(&waiters.list_senders()[index]),
                    (Arc::clone(node), Arc::clone(&waiters.group().env.clock)),
                );
                self.requests
                    .push(sender.send(to, queue.key.clone(), change).map(move |_| index).boxed());
            }
        }
        until.filter(|_| !is_over)
    }

    fn follow(&mut self, update: Update, waiters: &Waiters, round_trip: Duration) {
        if self.nodes.is_empty() {
            self.process = waiters.group().env.entropy.bits();
            self.nodes.resize_with(waiters.group().nodes.len(), ListOnNode::default);
        }
        let first_wait = || waiters.group().number().saturating_sub(micros(update.waited));
        self.order = match update.place.filter(|_| update.place != self.update.place) {
            Some((_, Order::Ticket(order))) => order,
            Some((_, Order::Since(order))) => order.min(first_wait()),
            Some((_, Order::Last)) => first_wait() + micros(head_start(round_trip)),
            None => self.order,
        };
        self.update = update;
        self.nodes.iter_mut().for_each(|on| on.lacks_update = true);
    }

    /// Waits for the end of a request. `None` if none is under way.
    pub(super) async fn answered(&mut self) -> Option<()> {
        self.nodes[self.requests.next().await?].is_busy = false;
        Some(())
    }
}

#[derive(Default)]
struct ListOnNode {
    calls: Option<Subscription>,
    /// Set when the subscription has begun, also after a reconnection.
    has_subscribed: Arc<AtomicBool>,
    /// Whether the node can notify this process. The process takes no place on its list before that.
    can_call: bool,
    place: Option<Place>,
    lacks_update: bool,
    is_busy: bool,
}

impl ListOnNode {
    fn subscribe(
        &mut self,
        (index, node): (usize, &dyn Node),
        queue: &Arc<LockQueue>,
        process: u64,
    ) {
        let (weak, has_subscribed) = (Arc::downgrade(queue), Arc::clone(&self.has_subscribed));
        let on_call = move |call: Option<u64>| {
            let Some(queue) = weak.upgrade() else { return };
            if let Some(call) = call {
                queue.handle(Event::Called { node: index, call: ListCall::read(call) });
            } else {
                has_subscribed.store(true, Ordering::Relaxed);
                queue.changed.notify_one();
            }
        };
        self.calls = Some(node.subscribe(&queue.key.of_calls(process), Arc::new(on_call)));
    }
}

/// The time in which a quorum of the nodes has last answered.
fn round_trip(waiters: &Waiters) -> Duration {
    let mut times: Vec<_> =
        waiters.list_senders().iter().map(|sender| *sender.round_trip.lock()).collect();
    *times.select_nth_unstable(waiters.group().quorum() - 1).1
}
