//! The methods that describe the client and its nodes, and those for the end of a program.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::api::Redlock;
use crate::client::group::Readiness;
use crate::client::inspect::status::rebuild_of;
use crate::cluster::{Admissions, Cluster, NodeStatus};
use crate::config::MAX_PERMITS;
use crate::names::NodeId;
use crate::protocol::members::init::{PrefixMistake, unprotected};
use crate::protocol::members::settings::ClusterSettings;

/// # The health and the limits of the nodes
impl Redlock {
    /// Problems of the configuration that don't prevent a quorum: nodes that can't be used, an even number
    /// of nodes, a recovery wait of zero, a URL with too few Sentinels, a parameter inside a URL's prefix,
    /// a setting that has no effect in a Redis Cluster, and the use of a name that has the
    /// [prefix](crate::RedlockBuilder::global_prefix) already. The last one is also written to standard error, once.
    pub fn warnings(&self) -> Vec<String> {
        let nodes = self.node_count();
        let even = nodes.is_multiple_of(2).then(|| {
            format!(
                "{nodes} nodes tolerate no more failures than {} nodes: use an odd number",
                nodes - 1
            )
        });
        let unfit =
            self.client.groups.iter().flat_map(|group| Admissions::last(&group.nodes).unusable());
        let unfit = unfit.map(|(node, problem)| format!("node {node} is not used: {problem}"));
        let (own, of_nodes) =
            (&self.client.group().env.settings, self.client.group().maintenance.settings());
        let has_short_wait = of_nodes.as_ref().is_some_and(ClusterSettings::is_opt_out);
        let first = self.client.group().nodes[0].data();
        let sentinels = first.and_then(|it| it.sentinel_warning(has_short_wait));
        let no_wait = of_nodes.filter(|_| !own.allows_no_pause).and_then(|it| unprotected(&it));
        let prefix = own.prefix_mistake.map(PrefixMistake::warning);
        let ignored = own.ignored.map(str::to_owned);
        let others = [no_wait, sentinels, prefix, ignored, self.client.group().namespace.warning()];
        even.into_iter().chain(unfit).chain(others.into_iter().flatten()).collect()
    }

    /// Asks each node whether it may vote, and guarded nodes for the cause. The node timeout applies to each
    /// response. In a Redis Cluster, this is the group that has the fewest votes.
    pub async fn readiness(&self) -> Readiness {
        let mut groups = join_all(self.client.groups.iter().map(|group| group.readiness())).await;
        groups.sort_by_key(|group| (group.is_ready(), group.votes()));
        groups.swap_remove(0)
    }

    /// The [readiness](Self::readiness) of each group of nodes. A Redis Cluster has several, and each has a part of
    /// the locks. All other deployments have one. This is for health checks, so it ends within two seconds, and soon after
    /// a quorum has answered.
    pub(crate) async fn group_readiness(&self) -> Vec<Readiness> {
        join_all(self.client.groups.iter().map(|group| group.probe())).await
    }

    /// The server, the clock and the marker of each node, for operators. `time` is the timeout of each
    /// response. This asks more of the nodes than [`Redlock::readiness`].
    pub(crate) async fn node_status(&self, time: Duration) -> Vec<NodeStatus> {
        let all = self.client.groups.iter().map(async |group| {
            let (clock, entropy) = (Arc::clone(&group.env.clock), Arc::clone(&group.env.entropy));
            Cluster::of(group.nodes.clone(), clock, entropy).status_within(time).await
        });
        join_all(all).await.concat()
    }

    /// The nodes that any client rebuilds at present, each with the number of locks that were copied so far. Nodes that
    /// don't respond are left out.
    pub(crate) async fn rebuilds(&self) -> Vec<(NodeId, u64)> {
        let nodes = self
            .client
            .groups
            .iter()
            .flat_map(|group| (0..group.nodes.len()).map(move |node| rebuild_of(group, node)));
        join_all(nodes.collect::<Vec<_>>()).await.into_iter().flatten().collect()
    }

    /// The number of configured nodes; in a Redis Cluster, the number of nodes in each group.
    pub(crate) fn node_count(&self) -> usize {
        self.client.group().nodes.len()
    }

    /// The longest lease that a request may have: the maximum of the cluster, or the lower one of this
    /// client. `None` until a quorum of nodes has reported the cluster's.
    pub fn max_lease(&self) -> Option<Duration> {
        self.client.group().known_max_lease()
    }

    /// The highest number of permits or readers: 10,000.
    pub const fn max_permits(&self) -> u32 {
        MAX_PERMITS
    }
}

/// # Before the process exits
impl Redlock {
    /// Waits until the nodes have executed all commands of this client, for `within` at most. That includes
    /// locks and releases on nodes beyond the quorum, and clean-up in the background. Call it before the process exits.
    ///
    /// It does not wait for nodes that are down. Returns whether no clean-up is pending on any node.
    pub async fn drained(&self, within: Duration) -> bool {
        let _ = tokio::time::timeout(within, self.client.drained()).await;
        self.pending_cleanups() == 0
    }

    /// The number of clean-up commands without a response: undos, and releases that are repeated.
    ///
    /// Each is sent again until its node responds. It is given up after the lock must have expired.
    pub(crate) fn pending_cleanups(&self) -> usize {
        self.client.healers.iter().map(|healer| healer.cleanup.pending()).sum()
    }

    /// Finishes the rebuild of nodes that have lost data, for `within` at most. It returns at once if all nodes
    /// have answered or are down, and none has lost data. For a node that has never answered, it waits for the node
    /// timeout, but at most for a second. Programs that run only briefly should call it before they exit: if no client finishes a
    /// rebuild, the restart of a second node stops all locks.
    pub(crate) async fn finish_rebuilds(&self, within: Duration) {
        let all =
            join_all(self.client.groups.iter().map(|group| group.maintenance.finish_rebuilds()));
        let _ = tokio::time::timeout(within, all).await;
    }
}
