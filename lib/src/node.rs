//! The interface of a node, and the ways in which its replies and releases reach the client.
//!
//! A [`Node`] answers each command through a [`ReplySender`], and a [`ReplyReceiver`] collects the replies of all
//! nodes. [`Subscribers`] hear of released locks, and [`Unanswered`] reports each answer to the observer.
//!
//! Invariants:
//! - Each submitted command gets exactly one reply, even if the caller stops waiting, or if the command can't be sent.
//!   Late replies are still handled.
//! - Each sender delivers exactly one reply: to the receiver, or to its handler of late replies.

mod client_node;
pub(crate) mod memory;
pub(crate) mod recovery;
pub(crate) mod redis;

use std::collections::HashMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

pub(crate) use client_node::ClientNode;
use parking_lot::{Mutex, MutexGuard};
pub(crate) use recovery::RecoveryClient;
pub use recovery::{RecoveryReply, RecoveryRequest};
pub(crate) use sealed::Checked;
use smallvec::SmallVec;

use crate::clock::Moment;
use crate::environment::Environment;
use crate::names::{NodeId, Resource};
use crate::observer::{CommandTrace, Event, Trace};
pub use crate::protocol::members::admission::Admission;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::marker::{Marked, MarkerCommand, MarkerState};
use crate::protocol::op::Op;
use crate::protocol::quorum::Details;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};
pub(crate) use crate::subscription::Subscription;

/// The future of a node's less frequent operations.
pub type NodeFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Fault>> + Send + 'a>>;

mod sealed {
    /// A node's marker and time at the end of a check, and when the client asked for these and got them.
    #[derive(Clone, Debug)]
    pub struct Checked {
        pub(crate) marked: super::Marked,
        pub(crate) sent: super::Moment,
        pub(crate) received: super::Moment,
    }

    impl Checked {
        pub(crate) fn round_trip(&self) -> std::time::Duration {
            self.received.saturating_since(self.sent)
        }
    }
}

/// One independent server that votes.
pub trait Node: Send + Sync + fmt::Debug {
    /// The node's name in reports and logs.
    fn id(&self) -> &NodeId;

    /// Submits a command, without waiting for the reply. It is sent even if the caller stops waiting. If it
    /// can't be sent before `not_after`, it fails. `sender` is always answered, possibly within this call.
    /// Commands of one caller for the same lock reach the node in order.
    fn submit(&self, op: Op, not_after: Moment, sender: ReplySender);

    /// Reads or changes the node's marker.
    ///
    /// If the future is dropped, the change was made or not, but never in part.
    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState>;

    /// Reads the server's description of itself.
    fn facts(&self) -> NodeFuture<'_, ServerFacts>;

    /// Whether the server is used as a node, by the last check. `None` before the first one. An in-memory node is
    /// checked by each call.
    fn admission(&self) -> Option<Admission>;

    /// Whether the client uses the node, by its [admission](Self::admission). It may still be guarded.
    fn serves(&self) -> bool {
        matches!(self.admission(), Some(Admission::Admitted(_)))
    }

    /// Checks now whether the server can be used as a node.
    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>>;

    /// Calls `on_release` for each published release of the lock on this node: releases, undos of dropped
    /// attempts, and waiters that leave the queue of a free lock. Expiry is not published.
    ///
    /// It is called with `None` when the subscription has begun, and after each reconnection, since releases
    /// may have been missed until then. A node that can't subscribe calls it once with `None`, within this
    /// call.
    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        let _ = resource;
        on_release(None);
        Subscription::none()
    }

    /// Executes a request for the marker, a rebuild or a list.
    fn recover(&self, request: RecoveryRequest) -> NodeFuture<'_, RecoveryReply> {
        let _ = request;
        Box::pin(async { Ok(RecoveryReply(recovery::Response::Unsupported)) })
    }

    /// The result of the last check, which spares a new client one round trip. Only Redis nodes have it.
    fn take_checked(&self) -> Option<Checked> {
        None
    }

    /// Returns the look-up that an acquire would have to wait for now, if one is due. With `renews_for`, it is the one
    /// for a renewal with that lease. The look-up begins when the future is polled, and fails if the server is silent.
    fn due_look_up(&self, now: Moment, renews_for: Option<Duration>) -> Option<NodeFuture<'_, ()>> {
        let _ = (now, renews_for);
        None
    }

    /// Whether submitted commands wait for a connection, or for its first check.
    fn is_connecting(&self) -> bool {
        false
    }

    /// Whether holders must not reclaim their locks now, since an old primary may still grant them.
    fn forbids_reclaims(&self) -> bool {
        false
    }

    /// Whether this client finds the server through Sentinels.
    fn has_sentinels(&self) -> bool {
        false
    }

    /// Whether its server keeps the waiting lists of locks, and can call this client.
    fn has_waiting_lists(&self) -> bool {
        false
    }

    /// The most bytes that its server may use, by the last answer that said so. `None` if it has no such limit.
    fn max_memory(&self) -> Option<u64> {
        None
    }

    /// The cause and the remedy, if the caller's own set-up makes its requests time out.
    fn timeout_advice(&self) -> Option<&'static str> {
        None
    }

    /// Direct access to the server, for upgrades and waiting lists. Only Redis nodes have it.
    fn server(&self) -> NodeFuture<'_, Option<crate::node::redis::server::Server>> {
        Box::pin(async { Ok(None) })
    }

    /// Access to the server for the proxy's own data. Only Redis nodes have it.
    fn data(&self) -> Option<crate::node::redis::DataNode> {
        None
    }
}

/// Waits for a node's response. After this time, the result is a timeout of the node.
pub(crate) async fn within<T>(
    time: Duration,
    step: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let done = tokio::time::timeout(time, step).await;
    done.unwrap_or_else(|_| Err(Fault::maybe_executed(FaultKind::Timeout, "")))
}

/// Receives the replies of several nodes to one command. Once it is dropped, unread and further replies are
/// late.
#[derive(Debug)]
pub struct ReplyReceiver {
    shared: Arc<Shared>,
    /// Traces the operation.
    trace: Option<Arc<dyn Trace>>,
}

impl ReplyReceiver {
    /// A receiver that ignores late replies.
    pub fn new() -> Self {
        Self::default()
    }

    /// A receiver that passes replies to `late` once it was dropped.
    pub fn with_late(late: impl Fn(usize, Reply) + Send + Sync + 'static) -> Self {
        Self::with_late_details(move |(node, reply, _)| late(node, reply))
    }

    /// Like [`ReplyReceiver::with_late`], with the details of each reply.
    pub(crate) fn with_late_details(late: impl Fn(Arrived) + Send + Sync + 'static) -> Self {
        Self { shared: Arc::new(Shared { state: Mutex::default(), late }), trace: None }
    }

    /// The sender for one node's reply.
    pub fn sender(&self, node: usize) -> ReplySender {
        ReplySender {
            node,
            shared: Some(Arc::clone(&self.shared)),
            unanswered: None,
            trace: self.trace.clone(),
            may_defer: false,
            checks_generations: false,
            may_share_token: true,
            purpose: Purpose::Vote,
        }
    }

    /// The same receiver with a trace for its commands.
    pub(crate) fn followed(mut self, trace: Option<&Arc<dyn Trace>>) -> Self {
        self.trace = trace.cloned();
        self
    }

    /// The next reply, with the node's number. Dropping the future loses no reply.
    pub async fn next(&mut self) -> (usize, Reply) {
        let (node, reply, _) = self.next_with_details().await;
        (node, reply)
    }

    /// Like [`ReplyReceiver::next`], with the details of the reply.
    pub(crate) async fn next_with_details(&mut self) -> Arrived {
        poll_fn(|context| {
            let mut state = self.shared.state.lock();
            if let Some(arrived) = state.take() {
                return Poll::Ready(arrived);
            }
            state.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Default for ReplyReceiver {
    fn default() -> Self {
        Self::with_late_details(drop)
    }
}

impl Drop for ReplyReceiver {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        // No reply is added from now on.
        while let Some(unread) = state.take() {
            MutexGuard::unlocked(&mut state, || (self.shared.late)(unread));
        }
    }
}

/// Takes one node's reply. If it is dropped, it reports a fault.
#[derive(Debug)]
pub struct ReplySender {
    node: usize,
    shared: Option<Arc<Shared>>,
    /// Reports the reply to the observer.
    unanswered: Option<Unanswered>,
    /// Traces the operation, until the command is submitted.
    trace: Option<Arc<dyn Trace>>,
    /// Whether the command is sent later, or not at all if the lock is released before.
    pub(crate) may_defer: bool,
    /// Whether the receiver compares the generations of the replies.
    pub(crate) checks_generations: bool,
    /// Whether the token of an acquire may be refused because of another one in the same write.
    may_share_token: bool,
    pub(crate) purpose: Purpose,
}

impl ReplySender {
    /// The sender for a caller that expects the vote for its own token, and judges each node alone.
    #[cfg(feature = "test-util")]
    #[must_use]
    pub const fn with_own_token(mut self) -> Self {
        (self.may_share_token, self.checks_generations) = (false, true);
        self
    }

    /// Whether the caller still waits for replies.
    fn is_awaited(&self) -> bool {
        let shared = self.shared.as_ref();
        shared.is_some_and(|shared| !shared.state.lock().closed)
    }

    /// The command was sent, in one write with others. `together` is the number of all of them.
    pub(crate) fn sent(&mut self, together: usize) {
        let unanswered = self.unanswered.as_mut();
        if let Some(trace) = unanswered.and_then(|unanswered| unanswered.trace.as_mut()) {
            trace.sent(together);
        }
    }

    /// Delivers the reply.
    pub fn reply(mut self, reply: Reply) {
        self.deliver(reply, Details::default());
    }

    /// Delivers a reply with its details. If the node has generations, its grant or extension is safe only for a
    /// receiver that compares them, so any other receiver gets a fault instead.
    fn reply_with(mut self, mut reply: Reply, details: Details) {
        let counts = matches!(reply.vote, Vote::Granted | Vote::Extended { .. });
        if details.generations.is_some() && counts && !self.checks_generations {
            let why = "its vote does not count, since the caller does not compare generations";
            reply.vote = Vote::Failed(Fault::maybe_executed(FaultKind::Unsuitable, why));
        }
        self.deliver(reply, details);
    }

    /// A sender for a node that this one wraps. `then` gets that node's reply, and a function that passes a
    /// reply on to a sender, together with the parts that [`Reply`] has no fields for.
    #[cfg(feature = "test-util")]
    pub fn relay(then: impl FnOnce(Reply, PassOn) + Send + 'static) -> Self {
        let then = Mutex::new(Some(then));
        let receiver = ReplyReceiver::with_late_details(move |(_, reply, details)| {
            let then = then.lock().take();
            if let Some(then) = then {
                then(reply, Box::new(|sender, reply| sender.reply_with(reply, details)));
            }
        });
        // The receiver is dropped here, so the reply is a late one.
        let mut sender = receiver.sender(0);
        sender.checks_generations = true;
        sender
    }

    fn deliver(&mut self, reply: Reply, details: Details) {
        if let Some(shared) = self.shared.take() {
            if let Some(unanswered) = &mut self.unanswered {
                unanswered.report(&reply.vote);
            }
            shared.deliver((self.node, reply, details));
        }
    }

    /// Reports that there is no reply.
    pub fn fail(self, fault: Fault) {
        self.reply(Reply::failed(fault));
    }
}

impl Drop for ReplySender {
    fn drop(&mut self) {
        if self.shared.is_some() {
            let fault = Fault::maybe_executed(
                FaultKind::Disconnected,
                "the connection ended before the reply",
            );
            self.deliver(Reply::failed(fault), Details::default());
        }
    }
}

/// What the caller wants to learn. A Redis node uses it to save a round trip, and other nodes may ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Vote,
    /// For a plain acquire: also the holder, if the key exists.
    Holder,
    /// For a ping: only that all earlier commands have been answered.
    Barrier,
}

/// A reply with the number of its node, and its details.
type Arrived = (usize, Reply, Details);

/// Passes a reply on to a sender.
#[cfg(feature = "test-util")]
type PassOn = Box<dyn FnOnce(ReplySender, Reply) + Send>;

/// The state that a receiver shares with its senders.
#[derive(derive_more::Debug)]
#[debug("Shared")]
struct Shared<Late: ?Sized = dyn Fn(Arrived) + Send + Sync> {
    state: Mutex<State>,
    /// Handles replies after the receiver was dropped.
    late: Late,
}

impl Shared {
    fn deliver(&self, arrived: Arrived) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            return (self.late)(arrived);
        }
        state.arrived.push(Some(arrived));
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

#[derive(Default)]
struct State {
    /// The replies so far. Those before the index `read` were already taken out.
    arrived: SmallVec<Option<Arrived>, 3>,
    read: usize,
    closed: bool,
    waker: Option<Waker>,
}

impl State {
    fn take(&mut self) -> Option<Arrived> {
        let arrived = self.arrived.get_mut(self.read)?.take();
        self.read += 1;
        if self.read == self.arrived.len() {
            self.arrived.clear();
            self.read = 0;
        }
        arrived
    }
}

/// Called with the sequence number of each release of a lock on a node, and with `None` if a release may have been
/// missed. It must not block.
pub type OnRelease = Arc<dyn Fn(Option<u64>) + Send + Sync>;

/// The callbacks for released locks on one node, for each lock. Clones share them.
///
/// They only shorten the wait. Messages can be lost, so waiters also try again after their retry delays.
#[derive(Clone, Default)]
pub(crate) struct Subscribers(Arc<Mutex<HashMap<Resource, Vec<OnRelease>>>>);

impl Subscribers {
    /// Adds a callback until the subscription is dropped. `changed` is called after it was added, and after
    /// it was removed.
    pub(crate) fn add(
        &self,
        resource: &Resource,
        on_release: OnRelease,
        changed: impl Fn(Resource) + Send + Sync + 'static,
    ) -> Subscription {
        let (subscribers, resource) = (self.clone(), resource.clone());
        let callback = Arc::clone(&on_release);
        subscribers.0.lock().entry(resource.clone()).or_default().push(callback);
        changed(resource.clone());
        Subscription::new(move || {
            let mut locks = subscribers.0.lock();
            let callbacks = locks.entry(resource.clone()).or_default();
            callbacks.retain(|other| !Arc::ptr_eq(other, &on_release));
            if callbacks.is_empty() {
                locks.remove(&resource);
            }
            drop(locks);
            changed(resource);
        })
    }

    /// Calls the callbacks for a lock. Returns how many there are.
    pub(crate) fn notify(&self, resource: &str, release: Option<u64>) -> usize {
        let callbacks = self.0.lock().get(resource).cloned().unwrap_or_default();
        for on_release in &callbacks {
            on_release(release);
        }
        callbacks.len()
    }

    /// The locks that have subscribers. They are sorted, so that a simulation sends the same commands in each run.
    pub(crate) fn locks(&self) -> Vec<Resource> {
        let mut locks: Vec<_> = self.0.lock().keys().cloned().collect();
        locks.sort_unstable();
        locks
    }

    pub(crate) fn count(&self, resource: &Resource) -> u32 {
        self.0.lock().get(resource).map_or(0, Vec::len).try_into().unwrap_or(u32::MAX)
    }

    pub(crate) fn has(&self, resource: &Resource) -> bool {
        self.0.lock().contains_key(resource)
    }
}

/// The node whose answers are reported, and the environment with the observer.
struct Reporter {
    node: NodeId,
    environment: Arc<Environment>,
}

/// A command that was submitted. If this is dropped without a report, the command has timed out.
///
/// It reports the answer to the observer, also if there is none.
#[derive(derive_more::Debug)]
#[debug("Unanswered({operation})")]
struct Unanswered {
    /// `None` after the report.
    by: Option<Arc<Reporter>>,
    operation: &'static str,
    started: Moment,
    trace: Option<Box<dyn CommandTrace>>,
}

impl Unanswered {
    fn new(
        by: &Arc<Reporter>,
        operation: &'static str,
        trace: Option<Box<dyn CommandTrace>>,
    ) -> Self {
        let started = by.environment.clock.now();
        Self { by: Some(Arc::clone(by)), operation, started, trace }
    }

    fn report(&mut self, vote: &Vote) {
        let Some(by) = self.by.take() else { return };
        let Reporter { node, environment } = &*by;
        let took = environment.clock.now().saturating_since(self.started);
        let operation = self.operation;
        environment.event(&Event::Answered { node, operation, vote, took });
        if let Some(trace) = self.trace.take() {
            trace.answered(vote);
        }
    }

    /// Ends it without a report.
    fn cancel(mut self) {
        self.by = None;
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        if self.by.is_some() {
            self.report(&Vote::Failed(Fault::maybe_executed(FaultKind::Timeout, "")));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn pong() -> Reply {
        Reply::without_clock(Vote::Pong)
    }

    #[tokio::test]
    async fn a_dropped_sender_reports_a_fault_after_which_the_command_may_take_effect() {
        let mut receiver = ReplyReceiver::new();
        drop(receiver.sender(3));
        let (node, reply) = receiver.next().await;
        let Vote::Failed(fault) = reply.vote else { panic!("{reply:?}") };
        assert!(node == 3 && fault.maybe_done);
    }

    #[tokio::test]
    async fn late_replies_are_passed_on_whether_they_had_arrived_or_not() {
        let (sender, late) = mpsc::channel();
        let mut receiver = ReplyReceiver::with_late(move |node, _| sender.send(node).unwrap());
        let (first, second, third) = (receiver.sender(0), receiver.sender(1), receiver.sender(2));
        first.reply(pong());
        second.reply(pong());
        assert_eq!(receiver.next().await.0, 0);
        drop(receiver);
        assert_eq!(late.try_recv(), Ok(1), "arrived but unread");
        third.reply(pong());
        assert_eq!(late.try_recv(), Ok(2), "arrived after");
    }
}
