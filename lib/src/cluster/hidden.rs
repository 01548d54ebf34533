//! The methods of a cluster for the proxy and its commands. The modules `internal` and `testing` export them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::status::{extension_problem, status_group, status_within_group, unknown_nodes};
use super::{Cluster, NodeStatus, Placement, STEP_TIMEOUT, within};
use crate::config::mistakes::evicted;
use crate::error::ConfigError;
use crate::node::redis::DataNode;
use crate::node::redis::server::Server;
use crate::node::redis::server::clients::Connected;
use crate::protocol::members::marker::change::Change;

impl Cluster {
    /// The present status of each node. Like each client, this guards nodes that may have lost data.
    pub(crate) async fn status(&self) -> Vec<NodeStatus> {
        match self.own_groups().await {
            Ok(groups) => join_all(groups.iter().map(status_group)).await.concat(),
            Err(error) => unknown_nodes(self, &error),
        }
    }

    /// Like [`Cluster::status`], with this timeout for each response, but it does not compare the nodes'
    /// generations. Without a quorum, it also waits a few seconds for connections.
    pub(crate) async fn status_within(&self, time: Duration) -> Vec<NodeStatus> {
        match self.own_groups().await {
            Ok(groups) => {
                join_all(groups.iter().map(|group| status_within_group(group, time))).await.concat()
            }
            Err(error) => unknown_nodes(self, &error),
        }
    }

    /// Where the nodes are in a Redis Cluster; `None` for other deployments. It changes nothing, and also works
    /// before the nodes are initialised.
    pub(crate) async fn placement(&self) -> Result<Option<Placement>, ConfigError> {
        let Some(groups) = &self.slot_groups else { return Ok(None) };
        Placement::read(groups).await.map(Some)
    }

    /// The nodes that the proxy keeps its own data on.
    pub(crate) async fn data_nodes(&self) -> Result<Vec<DataNode>, ConfigError> {
        Ok(self.own_groups().await?[0].nodes().iter().filter_map(|node| node.data()).collect())
    }

    /// Why a new client would refuse the server, by the `init` in its URL.
    pub(crate) async fn url_problem(&self) -> Option<String> {
        let init = self.url_init?;
        let stored = self.maintenance.client(0).mark(Change::READ).await.ok()?.stored;
        init.mismatch(&stored.filter(|it| it.marker.nonce.is_none())?)
    }

    /// The servers whose failover may go unnoticed, each with its name and the warning. It relies on an earlier request
    /// to the nodes.
    pub(crate) async fn failover_warnings(&self) -> Vec<(String, &'static str)> {
        if let Some(groups) = &self.slot_groups {
            let map = groups.slots.map();
            let facts = tokio::time::timeout(STEP_TIMEOUT, groups.slots.facts(&map)).await;
            let primaries = map.primaries().iter().zip(facts.unwrap_or_default());
            return primaries
                .filter_map(|(address, it)| Some((address.to_string(), it.failover_warning?)))
                .collect();
        }
        let checked = self.nodes().iter().filter(|node| node.admission().is_some());
        let all = checked.map(async |node| {
            let server = within(STEP_TIMEOUT, node.server()).await.ok()??;
            Some((node.id().to_string(), server.failover_warning()?))
        });
        join_all(all).await.into_iter().flatten().collect()
    }

    /// The connections of all servers that show them. It relies on an earlier request to the nodes.
    pub(crate) async fn clients(&self) -> Vec<Connected> {
        let groups = self.own_groups().await.unwrap_or_default();
        let nodes = groups.iter().flat_map(Self::nodes).filter(|node| node.serves());
        let servers = join_all(nodes.map(|node| within(STEP_TIMEOUT, node.server()))).await;
        // The nodes of a Redis Cluster share their servers.
        let by_run = |server: Server| (Arc::clone(&server.0.run_id), server);
        let mut servers: HashMap<_, _> =
            servers.into_iter().flatten().flatten().map(by_run).collect();
        let lists = servers.values_mut().map(|it| tokio::time::timeout(STEP_TIMEOUT, it.clients()));
        join_all(lists).await.into_iter().flatten().flatten().flatten().collect()
    }

    /// The error for nodes that are not initialised, if an eviction is the likely cause.
    pub(crate) async fn eviction_problem(&self) -> Option<String> {
        let all = self.own_groups().await.ok()?.iter().flat_map(Self::nodes);
        let policies = all.map(async |node| {
            let asked = async { node.server().await.ok()??.evicting_policy().await };
            tokio::time::timeout(STEP_TIMEOUT, asked).await.ok()?
        });
        join_all(policies).await.into_iter().flatten().next().map(|policy| evicted(&policy))
    }

    /// Fails if a node that answers would refuse extensions.
    pub(crate) async fn try_extensions(&self) -> Result<(), ConfigError> {
        let all = self.own_groups().await?.iter().flat_map(Self::nodes);
        let used = all.filter(|node| node.admission().is_some_and(|it| it.cluster().is_some()));
        let tried =
            used.map(async |node| Some((node.id().clone(), extension_problem(&**node).await?)));
        let nodes: Vec<_> = join_all(tried).await.into_iter().flatten().collect();
        let need = "the nodes are initialised, but locks could not be extended";
        if nodes.is_empty() { Ok(()) } else { Err(ConfigError::UnfitNodes { need, nodes }) }
    }
}
