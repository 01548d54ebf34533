//! The state of the task that owns a node's connection. It outlasts each connection.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::client_context::ClientContext;
use super::connection::Connection;
use super::connector::Connector;
use super::data::DataNode;
use super::hints::Hints;
use super::keys::Keys;
use super::moves::Moves;
use crate::clock::Moment;
use crate::core::command::Command;
use crate::core::names::{NodeId, Resource};
use crate::core::vote::Fault;
use crate::node::subscribers::Subscribers;
use crate::node::{Admission, ReplySender};

/// A submitted command.
pub(super) struct QueuedCommand {
    pub(super) command: Command,
    pub(super) not_after: Moment,
    pub(super) sender: ReplySender,
    /// Whether the server has refused a script call for it, so that it is sent again.
    pub(super) is_repeated: bool,
}

/// The state of the node's connection.
#[derive(Default)]
pub(super) struct Status {
    /// The present connection, or why the last one failed. `None` during the first attempt to connect.
    pub(super) connection: Option<Result<Connection, Fault>>,
    /// The result of the last check.
    pub(super) admission: Option<Admission>,
    /// The number of the last request for a check that it has answered.
    pub(super) checked: u64,
}

pub(super) struct NodeTask {
    pub(super) id: NodeId,
    pub(super) index: usize,
    pub(super) connector: Connector,
    pub(super) keys: Keys,
    pub(super) moves: Moves,
    pub(super) data: DataNode,
    pub(super) longest_pause: Duration,
    pub(super) hints: Arc<Mutex<Hints>>,
    pub(super) context: Arc<ClientContext>,
    pub(super) requests: mpsc::Receiver<QueuedCommand>,
    /// Requests that were taken from the channel and not sent yet.
    pub(super) waiting: Vec<QueuedCommand>,
    pub(super) subscribers: Subscribers,
    /// The locks that a subscriber was added to or removed from.
    pub(super) changed: mpsc::UnboundedReceiver<Resource>,
    pub(super) checks: watch::Receiver<u64>,
    pub(super) status: watch::Sender<Status>,
}
