//! The state of the task that owns a node's connection. It outlasts each connection.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::back_off::BackOff;
use super::hints::Hints;
use super::status::StatusWriter;
use crate::clock::Moment;
use crate::entropy::roll;
use crate::names::{NodeId, Resource};
use crate::node::ReplySender;
use crate::node::redis::client_context::ClientContext;
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::connect::connector::Connector;
use crate::node::redis::data::DataNode;
use crate::node::redis::dns::previous_answer::PreviousAnswer;
use crate::node::redis::lineage::Lineage;
use crate::node::redis::look_up::LookUp;
use crate::node::redis::look_up::moves::Moves;
use crate::node::redis::look_up::waking::Waking;
use crate::node::subscribers::Subscribers;
use crate::protocol::members::clock_watch::ClockWatch;
use crate::protocol::op::Op;
use crate::protocol::vote::Fault;
use crate::protocol::vote::look_up_faults::is_slow_dns;

/// A submitted command.
pub(crate) struct QueuedOp {
    pub(crate) op: Op,
    pub(crate) not_after: Moment,
    pub(crate) sender: ReplySender,
    /// Whether the server has refused a script call for it, so that it is sent again.
    pub(crate) is_repeated: bool,
}

pub(crate) struct NodeTask {
    pub(crate) id: NodeId,
    pub(crate) index: usize,
    pub(crate) connector: Connector,
    pub(crate) look_up: LookUp,
    pub(crate) keys: Keys,
    pub(crate) moves: Moves,
    pub(crate) data: DataNode,
    pub(crate) longest_back_off: Duration,
    pub(crate) back_off: BackOff,
    pub(crate) lineage: Arc<Lineage>,
    pub(crate) clock_watch: ClockWatch,
    pub(crate) previous_answer: PreviousAnswer,
    pub(crate) waking: Arc<Waking>,
    pub(crate) hints: Arc<Mutex<Hints>>,
    pub(crate) context: Arc<ClientContext>,
    pub(crate) requests: mpsc::Receiver<QueuedOp>,
    /// Requests that were taken from the channel and not sent yet.
    pub(crate) waiting: Vec<QueuedOp>,
    pub(crate) subscribers: Subscribers,
    /// The locks that a subscriber was added to or removed from.
    pub(crate) changed: mpsc::UnboundedReceiver<Resource>,
    pub(crate) checks: watch::Receiver<u64>,
    pub(crate) status: StatusWriter,
}

impl NodeTask {
    /// Records the result of a new connection, which may be a look-up.
    pub(super) fn record_connect(&mut self, fault: Option<&Fault>) {
        // Slow DNS says nothing about the server's load.
        let kind = fault.filter(|it| !is_slow_dns(it)).map(|it| it.kind);
        self.back_off.record(kind, || roll(&*self.context.environment.entropy));
    }
}
