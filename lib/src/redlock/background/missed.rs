//! Passes [missed releases](crate::core::holding::missed) on, as a rebuild does.
//!
//! Invariant: a node gets only a release that a tombstone covers. To the node, that release is only late.

use std::sync::{Arc, Weak};

use super::cleanup::RETRY_FOR;
use crate::cluster::Peers;
use crate::core::holding::missed::Missed;
use crate::core::names::Resource;
use crate::redlock::Inner;

impl Inner {
    /// When this returns, the releases are sent. So they precede the next round.
    pub(crate) async fn pass_on_releases(&self, lock: &Resource, missed: &Missed) {
        let reader = |node: &usize| self.reader(*node, self.settings.node_timeout);
        let clients = missed.answered.iter().map(reader).collect();
        let peers = Peers { clients, nodes: self.nodes.len(), target: None };
        let witnesses = peers.witness(&Arc::from([lock.clone()])).await.unwrap_or_default();
        for (peer, release) in witnesses.into_iter().flat_map(|witness| witness.missed) {
            let node = missed.answered[peer];
            if missed.suspects.contains(&node) {
                self.cleanup.send(node, release, RETRY_FOR, None);
            }
        }
    }

    pub(crate) fn pass_on_releases_later(self: &Arc<Self>, lock: Resource, missed: Missed) {
        let client = Arc::downgrade(self);
        self.background.spawn(move || run(Weak::clone(&client), lock.clone(), missed.clone()));
    }
}

async fn run(client: Weak<Inner>, lock: Resource, missed: Missed) {
    if let Some(inner) = client.upgrade() {
        inner.pass_on_releases(&lock, &missed).await;
    }
}
