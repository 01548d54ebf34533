//! A node on a Redis or Valkey server.
//!
//! One task owns the node's connection. It sends waiting commands together, in the order in which they were
//! submitted. Each command is answered: with the server's reply, or with a fault.
//!
//! Invariant: each new connection is checked before a command for a lock is sent on it. The redis crate never
//! reconnects by itself.
//!
//! Each module uses only those before it: `codec` and `dns`, then `tls` and `connect`, then `ops` and `look_up`, then
//! `check`, and last `session`, which is that task.

mod access;
mod check;
mod client_context;
pub(crate) mod codec;
mod connect;
mod data;
#[cfg(test)]
mod differential;
mod dns;
mod evidence;
pub(crate) mod format;
mod look_up;
mod marker;
mod ops;
pub(crate) mod scripts;
pub(crate) mod server;
mod server_history;
mod session;
#[cfg_attr(not(feature = "tls-no-provider"), path = "redis/no_tls.rs")]
mod tls;
mod url;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Mutex, mpsc, watch};

pub(crate) use self::client_context::ClientContext;
use self::codec::Keys;
use self::connect::Connector;
#[cfg(feature = "test-util")]
pub(crate) use self::connect::Link;
use self::connect::connection::Connection;
#[cfg(feature = "test-util")]
pub(crate) use self::connect::pub_sub::Listener;
pub(crate) use self::connect::{Connect, from_function};
pub use self::data::DataNode;
pub(crate) use self::dns::{LONGEST_DNS_DELAY, timeout_beside_dns};
pub(crate) use self::look_up::endpoint::Endpoint;
pub(crate) use self::look_up::sentinel::Asker;
pub(crate) use self::look_up::slots::HashSlots;
use self::look_up::{LookUp, Waking};
#[cfg(feature = "test-util")]
pub use self::ops::read_answer;
use self::ops::{listing, rebuilding};
use self::server_history::ServerHistory;
use self::session::shared::{
    NodeContext, SharedMarkerState, SharedStatus, Status, StatusWriter, mark_for_maintenance,
};
use self::session::task::{
    BackOff, LONGEST_BACK_OFF, LONGEST_WATCHED_BACK_OFF, NodeTask, along_with,
};
use self::session::writes::{Queue, QueuedOp};
pub(crate) use self::tls::{ClientCertificates, check_certificates};
pub(crate) use self::url::Located;
pub use self::url::Target;
#[cfg(feature = "internal")]
pub use self::url::not_initialised;
use super::recovery::{RecoveryOp, Response};
use super::{
    Admission, Checked, Node, NodeFuture, OnRelease, RecoveryReply, RecoveryRequest, ReplySender,
    Subscribers, Subscription,
};
use crate::clock::Moment;
use crate::names::{NodeId, Resource};
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::clock_monitor::ClockWatch;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{MarkerCommand, MarkerState};
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, FaultKind};

/// The most commands that wait for one node. Further ones fail with [`FaultKind::Backlog`].
const MAX_WAITING: usize = 8_192;
/// Acquires may not use the last this many places of that queue. They can pile up for a node that no quorum waits for,
/// and must leave room for other commands.
const RESERVED: usize = 4_096;

/// A node on a Redis server.
#[derive(derive_more::Debug)]
#[debug("RedisNode({id})")]
pub(crate) struct RedisNode {
    id: NodeId,
    requests: mpsc::Sender<QueuedOp>,
    /// The number of checks that were asked for.
    checks: watch::Sender<u64>,
    status: Arc<SharedStatus>,
    look_up: LookUp,
    marker_state: Arc<parking_lot::Mutex<SharedMarkerState>>,
    waking: Arc<Waking>,
    /// The subscribers, and the locks that one was added to or removed from. `None` if the node can't subscribe.
    subscriptions: Option<(Subscribers, mpsc::UnboundedSender<Resource>)>,
    data: DataNode,
    history: Arc<ServerHistory>,
    context: Arc<ClientContext>,
}

impl RedisNode {
    /// `index` is the node's place among the client's nodes.
    pub(crate) fn new(endpoint: Endpoint, index: usize, context: &Arc<ClientContext>) -> Self {
        let Endpoint {
            id,
            prefix,
            connect,
            route,
            look_up,
            can_subscribe,
            has_tls,
            mut statements,
            addressing,
            previous_answer,
            moves,
            sentinels,
            connect_at,
        } = endpoint;
        let settings = &context.environment.settings;
        statements.is_fenced |= settings.is_fenced;
        let history = ServerHistory::new(statements, addressing, sentinels.clone());
        let is_alone = context.nodes() == 1 && route.is_none();
        let history = history.with_old_server_access(is_alone, connect_at, settings.node_timeout);
        let history = Arc::new(history);
        let keys = Keys::new(&prefix);
        let subscribers = can_subscribe.then(Subscribers::default);
        let (requests, waiting) = mpsc::channel(MAX_WAITING);
        let (checks, check_requests) = watch::channel(0);
        let status_writer = StatusWriter::default();
        let status = status_writer.shared();
        let (change_sender, changed_locks) = mpsc::unbounded_channel();
        let fails_over = sentinels.is_some() || route.is_some();
        let node_timeout = settings.node_timeout;
        let data = DataNode::new(Arc::clone(&connect), keys.clone(), fails_over, node_timeout);
        let data = data.under(sentinels.clone());
        let look_up = look_up.unwrap_or_else(|| Arc::clone(&connect));
        let look_up = LookUp::new(look_up, route.clone(), node_timeout);
        let connector = Connector::new(connect, node_timeout).through(route);
        let (marker_state, waking) = (Arc::default(), Arc::<Waking>::default());
        let node = NodeContext {
            id: id.clone(),
            index,
            client: Arc::clone(context),
            status: status_writer,
            marker_state: Arc::clone(&marker_state),
            history: Arc::clone(&history),
            look_up: look_up.clone(),
            waking: Arc::clone(&waking),
            moves: moves.clone(),
            previous_answer,
            subscribers: subscribers.clone().unwrap_or_default(),
            data: data.clone(),
        };
        let task = NodeTask {
            connector,
            keys,
            longest_back_off: sentinels
                .as_ref()
                .map_or(LONGEST_BACK_OFF, |_| LONGEST_WATCHED_BACK_OFF),
            back_off: BackOff::new(has_tls),
            clock_watch: ClockWatch::default(),
            queue: Queue::new(waiting),
            changed_locks,
            check_requests,
            node,
        };
        // The background task may be started again on another runtime. Waiting commands must survive that.
        let task = Arc::new(Mutex::new(task));
        context.environment.background.spawn(move || {
            let (task, moves) = (Arc::clone(&task), moves.clone());
            let watching =
                sentinels.clone().map(|it| async move { it.watch(&moves).await }.boxed());
            async move { Box::pin(along_with(task.lock().await.run(), watching)).await }
        });
        let subscriptions = subscribers.map(|subscribers| (subscribers, change_sender));
        let context = Arc::clone(context);
        Self {
            id,
            requests,
            checks,
            status,
            look_up,
            marker_state,
            waking,
            subscriptions,
            data,
            history,
            context,
        }
    }

    /// The present connection. During the first attempt to connect, it waits for the result.
    async fn connection(&self) -> Result<Connection, Fault> {
        let connection =
            self.status.wait_for(|it| it.connection.is_some(), |it| it.connection.clone());
        connection.await.unwrap_or_else(|| Err(shut_down()))
    }
}

fn shut_down() -> Fault {
    let detail = "the tokio runtime in which the client was built has ended";
    Fault::unsent(FaultKind::Disconnected, detail)
}

impl Node for RedisNode {
    fn id(&self) -> &NodeId {
        &self.id
    }

    fn has_sentinels(&self) -> bool {
        self.data.has_sentinels()
    }

    fn submit(&self, op: Op, not_after: Moment, sender: ReplySender) {
        if op.acquires() && self.requests.capacity() <= RESERVED {
            return sender.fail(Fault::unsent(FaultKind::Backlog, ""));
        }
        let request = QueuedOp { op, not_after, sender, is_repeated: false };
        if let Err(error) = self.requests.try_send(request) {
            let fault = match error {
                TrySendError::Full(_) => Fault::unsent(FaultKind::Backlog, ""),
                TrySendError::Closed(_) => shut_down(),
            };
            error.into_inner().sender.fail(fault);
        }
    }

    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState> {
        let change = Change::Command(command);
        Box::pin(async move {
            Ok(marker::mark(&mut self.connection().await?, &change).await?.to_public())
        })
    }

    fn recover(&self, request: RecoveryRequest) -> NodeFuture<'_, RecoveryReply> {
        Box::pin(async move {
            let mut connection = self.connection().await?;
            let response = match request.for_server(&connection.run_id)? {
                RecoveryOp::Mark(change) => {
                    let change = self.history.complete_change(change, &mut connection).await?;
                    let marked =
                        mark_for_maintenance(&mut connection, change, &self.marker_state).await?;
                    self.data.note_marker(marked.marker());
                    Response::Marked(Box::new(marked))
                }
                RecoveryOp::Scan(cursor) => rebuilding::scan(&mut connection, cursor).await?,
                RecoveryOp::Read(names) => rebuilding::read(&mut connection, &names).await?,
                RecoveryOp::Find { start, cursor } => {
                    listing::find(&mut connection, &start, cursor).await?
                }
                RecoveryOp::Lacking(names) => listing::lacking(&mut connection, &names).await?,
                RecoveryOp::Shorten { lock, owner, most } => {
                    listing::shorten(&mut connection, &lock, &owner, most).await?
                }
                RecoveryOp::Survey(names) => listing::survey(&mut connection, &names).await?,
                RecoveryOp::Store { claim, locks } => {
                    rebuilding::store(&mut connection, claim, &locks).await?
                }
                RecoveryOp::DeleteShares { claim, ended } => {
                    rebuilding::delete_shares(&mut connection, claim, &ended).await?
                }
                RecoveryOp::HighestToken(up_to) => {
                    Response::Token(rebuilding::highest_token(&mut connection, up_to).await?)
                }
                RecoveryOp::LookUp => {
                    let is_same = self.look_up.server().await?.run_id == connection.run_id;
                    self.waking.has_moved.fetch_or(!is_same, Ordering::Relaxed);
                    Response::Done(is_same)
                }
                RecoveryOp::Confirm(at) => {
                    *self.waking.peers_agreed.lock() = Some((connection.run_id, at));
                    Response::Done(true)
                }
            };
            Ok(RecoveryReply(response))
        })
    }

    fn take_checked(&self) -> Option<Checked> {
        self.marker_state.lock().checked.take()
    }

    fn due_look_up(&self, now: Moment, renews_for: Option<Duration>) -> Option<NodeFuture<'_, ()>> {
        if !self.waking.is_due(now, renews_for) {
            return None;
        }
        Some(Box::pin(async move {
            let connection = self.status.read().connection.clone().transpose()?;
            let Some(connection) = connection else { return Ok(()) };
            self.waking.look_up(connection, self.data.node_timeout()).await
        }))
    }

    fn is_connecting(&self) -> bool {
        let status = self.status.read();
        status.connection.is_none() || status.admission.is_none()
    }

    fn forbids_reclaims(&self) -> bool {
        self.history.reclaim_refusal(&self.context.environment).is_some()
    }

    fn has_waiting_lists(&self) -> bool {
        self.subscriptions.is_some()
    }

    fn max_memory(&self) -> Option<u64> {
        Some(self.status.read().max_memory()).filter(|bytes| *bytes > 0)
    }

    fn facts(&self) -> NodeFuture<'_, ServerFacts> {
        Box::pin(async move { self.connection().await?.facts().await })
    }

    fn server(&self) -> NodeFuture<'_, Option<server::Server>> {
        Box::pin(async move { Ok(Some(server::Server(self.connection().await?))) })
    }

    fn data(&self) -> Option<DataNode> {
        Some(self.data.clone())
    }

    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        let Some((subscribers, changed)) = &self.subscriptions else {
            on_release(None);
            return Subscription::none();
        };
        let changed = changed.clone();
        subscribers.add(resource, on_release, move |lock| {
            let _ = changed.send(lock);
        })
    }

    fn admission(&self) -> Option<Admission> {
        self.status.read().admission.clone()
    }

    fn serves(&self) -> bool {
        matches!(self.status.read().admission, Some(Admission::Admitted(_)))
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>> {
        Box::pin(async move {
            let mut number = 0;
            self.checks.send_modify(|latest| {
                *latest += 1;
                number = *latest;
            });
            let is_done = |status: &Status| {
                status.checked >= number || matches!(status.connection, Some(Err(_)))
            };
            let admission = self.status.wait_for(is_done, |it| it.admission.clone()).await;
            admission.unwrap_or_else(|| Admission::Unreachable(shut_down()))
        })
    }
}
