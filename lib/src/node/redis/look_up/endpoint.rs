//! How a node finds its server: at a fixed address, in a pool, through Sentinels or in a Redis Cluster.

mod pools;

use std::sync::Arc;

use super::moves::Moves;
use super::sentinel::Sentinels;
use crate::names::NodeId;
use crate::node::redis::access::Addressing;
use crate::node::redis::connect::{Connect, ConnectAt, SharedRoute};
use crate::node::redis::dns::previous_answer::PreviousAnswer;
use crate::protocol::members::statements::Statements;

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) id: NodeId,
    /// The beginning of all keys.
    pub(crate) prefix: String,
    pub(crate) connect: Connect,
    /// Replaces `connect` for locks and look-ups, if the node shares its connection with others.
    pub(crate) route: Option<Arc<dyn SharedRoute>>,
    /// For look-ups, if they have a cheaper way.
    pub(crate) look_up: Option<Connect>,
    pub(crate) can_subscribe: bool,
    /// Whether the node's own connections are known to use TLS.
    pub(crate) has_tls: bool,
    pub(crate) statements: Statements,
    pub(crate) addressing: Addressing,
    pub(crate) previous_answer: PreviousAnswer,
    pub(crate) moves: Moves,
    /// The node's task listens for their failovers.
    pub(crate) sentinels: Option<Arc<Sentinels>>,
    /// `None` unless the library itself connects to a single address.
    pub(crate) connect_at: Option<ConnectAt>,
}

impl Endpoint {
    pub(crate) fn new(id: NodeId, connect: Connect) -> Self {
        let (prefix, moves) = (String::new(), Moves::default());
        Self {
            id,
            prefix,
            connect,
            route: None,
            look_up: None,
            can_subscribe: true,
            has_tls: false,
            statements: Statements::default(),
            addressing: Addressing::Name,
            previous_answer: PreviousAnswer::default(),
            moves,
            sentinels: None,
            connect_at: None,
        }
    }

    pub(crate) const fn id(&self) -> &NodeId {
        &self.id
    }

    /// For connections that can't subscribe.
    pub(crate) fn without_subscriptions(self) -> Self {
        Self { can_subscribe: false, ..self }
    }
}
