//! The parts of a node that the simulation needs, to act as a server or as a client's connection.
//!
//! They are no part of the public API.

use std::sync::Arc;

use super::MemoryNode;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::StoredMarker;
use crate::protocol::members::marker::{DataLoss, MarkerCommand};
use crate::protocol::members::recovery::Markers;
use crate::protocol::node_state::NodeState;

impl MemoryNode {
    /// Replaces the data of the running server. With a `promotion`, the server was a replica until now.
    pub fn load(&self, data: NodeState, promotion: Option<&str>) {
        let mut state = self.state.lock();
        state.node = data;
        state.run.promotion = promotion.map(Arc::from).or(state.run.promotion.take());
    }

    /// Exchanges the servers of two different nodes. The subscribers stay.
    pub fn swap(&self, other: &Self) {
        std::mem::swap(&mut *self.state.lock(), &mut *other.state.lock());
    }

    /// Guards the node, like a client that knows the settings in the data of a `peer`.
    pub fn guard(&self, loss: DataLoss, peer: &NodeState) {
        self.mark_now(match peer.stored_marker().and_then(StoredMarker::settings) {
            Some(settings) => Change::Guard(loss, settings.clone()),
            None => Change::Command(MarkerCommand::Guard(loss)),
        });
    }

    /// Whether the votes of each node of a cluster count.
    pub fn voting<'a>(nodes: impl IntoIterator<Item = &'a Self>) -> Vec<bool> {
        let read = |node: &Self| Some(node.mark_now(Change::READ));
        let markers: Vec<_> = nodes.into_iter().map(read).collect();
        (0..markers.len()).map(|node| Markers(&markers).votes(node)).collect()
    }
}
