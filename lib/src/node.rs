//! The interface of a node.
//!
//! Invariant: each submitted command gets exactly one reply, even if the caller stops waiting, or if the command
//! can't be sent. Late replies are still handled.

mod client_node;
pub(crate) mod memory;
mod receiver;
pub(crate) mod recovery;
pub(crate) mod redis;
mod subscribers;
mod unanswered;

pub use crate::protocol::members::admission::Admission;
pub(crate) use crate::subscription::Subscription;
pub(crate) use client_node::ClientNode;
pub(crate) use receiver::Purpose;
pub use receiver::{ReplyReceiver, ReplySender};
pub(crate) use recovery::RecoveryClient;
pub use recovery::{RecoveryReply, RecoveryRequest};
pub use subscribers::OnRelease;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use crate::clock::Moment;
use crate::names::{NodeId, Resource};
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::members::marker::{MarkerCommand, MarkerState};
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, FaultKind};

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
pub(crate) use sealed::Checked;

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

    /// Whether the server is used as a node, by the last check. `None` before the first one. An in-memory node is checked
    /// by each call.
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
