//! Shows operators which nodes are being rebuilt.

use futures_util::future::join_all;

use crate::core::members::marker::change::Change;
use crate::core::names::NodeId;
use crate::redlock::{Inner, Redlock};

impl Redlock {
    /// The nodes that any client rebuilds at present, each with the number of locks that were copied so far. Nodes that
    /// don't respond are left out.
    pub async fn rebuilds(&self) -> Vec<(NodeId, u64)> {
        let nodes = self
            .groups
            .iter()
            .flat_map(|group| (0..group.nodes.len()).map(move |node| group.rebuild_of(node)));
        join_all(nodes.collect::<Vec<_>>()).await.into_iter().flatten().collect()
    }
}

impl Inner {
    async fn rebuild_of(&self, node: usize) -> Option<(NodeId, u64)> {
        let marked = self.reader(node, self.settings.node_timeout).mark(Change::READ).await.ok()?;
        let claim = marked.recovery()?.claim(marked.time).filter(|it| it.until > marked.time)?;
        Some((self.nodes[node].id().clone(), claim.copied))
    }
}
