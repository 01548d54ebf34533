//! The interface of a node, and the receiver that collects the nodes' replies.
//!
//! Invariant: each submitted command gets exactly one reply, even if the caller stops waiting, or if the command
//! can't be sent. Late replies are still handled.

mod client_node;
pub mod memory;
pub mod redis;
mod subscribers;

pub use crate::core::admission::Admission;
#[allow(deprecated, reason = "old names")]
pub use crate::deprecated::node::{Ballot, BallotReader, Listening, ReplySlot};
pub use crate::subscription::Subscription;
pub(crate) use client_node::{ClientNode, LONGEST_DELAY};
pub use subscribers::OnRelease;

/// A node with injected faults, as earlier releases had it.
#[cfg(feature = "test-util")]
pub mod faulty {
    pub use crate::deprecated::faulty::{DEFAULT_SILENCE, FaultyNode, Mishap, Odds, Plan};
}

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use crate::clock::Moment;
use crate::core::admission::ServerFacts;
use crate::core::command::Command;
use crate::core::marker::{MarkerCommand, MarkerState};
use crate::core::names::{NodeId, Resource};
use crate::core::vote::{Fault, FaultKind, Reply};
use crate::observer::Trace;

/// The future of a node's less frequent operations.
pub type NodeFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Fault>> + Send + 'a>>;

/// One independent server that votes.
pub trait Node: Send + Sync + fmt::Debug {
    /// The node's name in reports and logs.
    fn id(&self) -> &NodeId;

    /// Submits a command, without waiting for the reply. It is sent even if the caller stops waiting. If it
    /// can't be sent before `not_after`, it fails. `sender` is always answered, possibly within this call.
    /// Commands of one caller for the same lock reach the node in order.
    fn submit(&self, command: Command, not_after: Moment, sender: ReplySender);

    /// Reads or changes the node's marker.
    ///
    /// If the future is dropped, the change was made or not, but never in part.
    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState>;

    /// Reads the server's description of itself.
    fn facts(&self) -> NodeFuture<'_, ServerFacts>;

    /// Whether the server is used as a node, by the last check. `None` before the first one. An in-memory node is checked
    /// by each call.
    fn admission(&self) -> Option<Admission>;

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

    /// Direct access to the server, for upgrades. Only Redis nodes have it. Other nodes keep their format.
    #[doc(hidden)]
    fn server(&self) -> NodeFuture<'_, Option<redis::format::Server>> {
        Box::pin(async { Ok(None) })
    }
}

/// Whether the client uses the node, by the last check. It may still be guarded.
pub(crate) fn serves(node: &dyn Node) -> bool {
    matches!(node.admission(), Some(Admission::Admitted(_)))
}

/// Handles replies after the receiver was dropped.
type Late = Box<dyn Fn(usize, Reply) + Send + Sync>;

/// The state that a receiver shares with its senders.
#[derive(Default, derive_more::Debug)]
#[debug("Shared")]
struct Shared {
    state: Mutex<State>,
    late: Option<Late>,
}

#[derive(Default)]
struct State {
    arrived: VecDeque<(usize, Reply)>,
    closed: bool,
    waker: Option<Waker>,
}

impl Shared {
    fn deliver(&self, node: usize, reply: Reply) {
        let mut state = self.state.lock();
        if !state.closed {
            state.arrived.push_back((node, reply));
            let waker = state.waker.take();
            drop(state);
            if let Some(waker) = waker {
                waker.wake();
            }
        } else if let Some(late) = &self.late {
            drop(state);
            late(node, reply);
        }
    }
}

/// Receives the replies of several nodes to one command. Once it is dropped, unread and further replies are
/// late.
#[derive(Debug, Default)]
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
        let shared = Shared { late: Some(Box::new(late)), ..Shared::default() };
        Self { shared: Arc::new(shared), trace: None }
    }

    /// The sender for one node's reply.
    pub fn sender(&self, node: usize) -> ReplySender {
        ReplySender {
            node,
            shared: Some(Arc::clone(&self.shared)),
            unanswered: None,
            trace: self.trace.clone(),
            may_defer: false,
        }
    }

    /// The same receiver with a trace for its commands.
    pub(crate) fn followed(mut self, trace: Option<&Arc<dyn Trace>>) -> Self {
        self.trace = trace.cloned();
        self
    }

    /// The next reply, with the node's number. Dropping the future loses no reply.
    pub async fn next(&mut self) -> (usize, Reply) {
        poll_fn(|context| {
            let mut state = self.shared.state.lock();
            if let Some(arrived) = state.arrived.pop_front() {
                return Poll::Ready(arrived);
            }
            state.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Drop for ReplyReceiver {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        let unread = std::mem::take(&mut state.arrived);
        drop(state);
        if let Some(late) = &self.shared.late {
            for (node, reply) in unread {
                late(node, reply);
            }
        }
    }
}

/// Takes one node's reply. If it is dropped, it reports a fault.
#[derive(Debug)]
pub struct ReplySender {
    node: usize,
    shared: Option<Arc<Shared>>,
    /// Reports the reply to the observer.
    unanswered: Option<client_node::Unanswered>,
    /// Traces the operation, until the command is submitted.
    trace: Option<Arc<dyn Trace>>,
    /// Whether the command is sent later, or not at all if the lock is released before.
    pub(crate) may_defer: bool,
}

impl ReplySender {
    /// Whether the caller still waits for replies.
    pub(crate) fn is_awaited(&self) -> bool {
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
        self.deliver(reply);
    }

    fn deliver(&mut self, reply: Reply) {
        if let Some(shared) = self.shared.take() {
            if let Some(mut unanswered) = self.unanswered.take() {
                unanswered.vote = Some(reply.vote.clone());
            }
            shared.deliver(self.node, reply);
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
            self.deliver(Reply::failed(fault));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::vote::Vote;
    use std::sync::mpsc;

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
