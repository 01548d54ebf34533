//! One group of old or new nodes: reads and replaces their markers, and lists their locks.

use std::collections::BTreeSet;

use futures_util::future::{join_all, try_join_all};

use crate::cluster::{Cluster, STEP_TIMEOUT};
use crate::error::ConfigError;
use crate::names::{NodeId, Resource};
use crate::node::redis::server::Server;
use crate::node::{Node, RecoveryClient, within};
use crate::protocol::members::moving::{OldNodes, Staged};
use crate::protocol::vote::{Fault, FaultKind, majority};

/// Running clients change a marker every few seconds.
const MAX_TRIES: usize = 8;
pub(super) const CHANGED: &str = "it has lost data meanwhile, or another move has changed it";

pub(super) struct Side<'a> {
    pub(super) cluster: &'a Cluster,
    /// The last reading of each node. A node that has failed is not asked again.
    pub(super) nodes: Vec<Result<Staged, Fault>>,
}

impl<'a> Side<'a> {
    pub(super) async fn read(cluster: &'a Cluster) -> Self {
        let read = cluster.nodes().iter().map(|node| {
            within(cluster.connect_time, async move { server(&**node).await?.staged().await })
        });
        Self { cluster, nodes: join_all(read).await }
    }

    pub(super) async fn read_again(&mut self) {
        let all = self.cluster.nodes().iter().zip(&mut self.nodes).filter(|(_, last)| last.is_ok());
        join_all(all.map(async |(node, last)| {
            *last = within(STEP_TIMEOUT, async { server(&**node).await?.staged().await }).await;
        }))
        .await;
    }

    /// Replaces each marker with its `new` text, until that is `None` or the present one.
    pub(super) async fn change(&mut self, new: impl Fn(usize, &Staged) -> Option<String>) {
        let all = self.cluster.nodes().iter().zip(&mut self.nodes).enumerate();
        join_all(all.map(async |(index, (node, last))| {
            for _ in 0..MAX_TRIES {
                let Ok(seen) = &*last else { return };
                let Some(text) = new(index, seen).filter(|text| *text != seen.text) else { return };
                let replaced = async { server(&**node).await?.replace(seen, &text).await };
                let replaced = within(STEP_TIMEOUT, replaced).await;
                *last = replaced;
            }
        }))
        .await;
    }

    /// The readings of the nodes that have not failed.
    pub(super) fn readings(&self) -> Vec<Option<&Staged>> {
        self.nodes.iter().map(|node| node.as_ref().ok()).collect()
    }

    /// A client for the server that was read last.
    pub(super) fn client(&self, node: usize) -> RecoveryClient<'_> {
        let run_id = self.nodes[node].as_ref().ok().map(|staged| &staged.marked.run.id);
        RecoveryClient { run_id, ..self.cluster.maintenance.client(node) }
    }

    /// The names in the indexes of all peers whose keys exist.
    pub(super) async fn names(
        &self,
        source: &OldNodes,
        need: &'static str,
    ) -> Result<BTreeSet<Resource>, ConfigError> {
        let each = source.peers.iter().map(async |peer| {
            let (mut all, mut cursor) = (Vec::new(), Some(0));
            while let Some(next) = cursor {
                let page = self.client(*peer).scan(next).await;
                let (names, next) = page.map_err(|fault| self.failure(need, *peer, &fault))?;
                all.extend(names);
                cursor = next;
            }
            Ok::<_, ConfigError>(all)
        });
        Ok(try_join_all(each).await?.into_iter().flatten().collect())
    }

    /// Leaves out the nodes for which there is a `problem`.
    pub(super) fn exclude(&mut self, problem: impl Fn(&Staged) -> Option<String>) {
        for node in &mut self.nodes {
            if let Some(problem) = node.as_ref().ok().and_then(&problem) {
                *node = Err(Fault::unsent(FaultKind::Unsuitable, problem));
            }
        }
    }

    /// Leaves out the nodes that are not as `expected`, and fails if any is left out.
    pub(super) fn require_all(
        &mut self,
        need: &'static str,
        expected: impl Fn(&Staged) -> bool,
    ) -> Result<(), ConfigError> {
        self.exclude(|node| (!expected(node)).then(|| CHANGED.to_owned()));
        if self.nodes.iter().all(Result::is_ok) { Ok(()) } else { Err(self.failures(need)) }
    }

    /// Leaves out the nodes that are not as `expected`, and fails if no quorum is left.
    pub(super) fn require_quorum(
        &mut self,
        need: &'static str,
        expected: impl Fn(&Staged) -> bool,
    ) -> Result<(), ConfigError> {
        let all = self.require_all(need, expected);
        if self.nodes.iter().flatten().count() >= majority(self.nodes.len()) { Ok(()) } else { all }
    }

    /// The error with all nodes that are left out.
    pub(super) fn failures(&self, need: &'static str) -> ConfigError {
        let nodes = self.nodes.iter().enumerate();
        let nodes = nodes.filter_map(|(node, it)| Some(self.named(node, it.as_ref().err()?)));
        ConfigError::UnfitNodes { need, nodes: nodes.collect() }
    }

    /// The error for the fault of one node.
    pub(super) fn failure(&self, need: &'static str, node: usize, fault: &Fault) -> ConfigError {
        ConfigError::UnfitNodes { need, nodes: vec![self.named(node, fault)] }
    }

    fn named(&self, node: usize, fault: &Fault) -> (NodeId, String) {
        let problem = match fault.kind {
            FaultKind::Unsuitable => fault.detail.to_string(),
            _ => fault.to_string(),
        };
        (self.cluster.nodes()[node].id().clone(), problem)
    }
}

/// The number of names that are not everlock's own.
pub(super) fn count_locks<'a>(names: impl Iterator<Item = &'a Resource>) -> u64 {
    names.filter(|name| !name.is_reserved()).count() as u64
}

async fn server(node: &dyn Node) -> Result<Server, Fault> {
    let problem = "only nodes on Redis or Valkey servers can take part in a move";
    node.server().await?.ok_or_else(|| Fault::unsent(FaultKind::Unsuitable, problem))
}
