//! Initialises, repairs, moves and upgrades the nodes of a cluster, and reports their status.
//!
//! The methods of [`Cluster`] find its groups of nodes. The modules do the work, on one group at a time.
//!
//! [`Limits`] and [`InitOptions`] are the options of an operator who initialises a cluster or changes its limits.

mod admissions;
mod initialising;
mod maintenance;
mod moving;
mod operations;
pub(crate) mod overview;
pub(crate) mod slot_groups;
pub(crate) mod upgrade;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use admissions::Admissions;
use futures_util::future::join_all;
pub use initialising::Initialised;
pub(crate) use initialising::{agree_on_lease, init_group};
pub(crate) use maintenance::Maintenance;
pub(crate) use maintenance::rebuild::rebuild_nodes;
pub use moving::{Move, MovePlan, MoveStep, Moved};
pub use overview::{LastWait, NodeOverview, Overview, PauseEvidence, Recovery};
pub(crate) use slot_groups::SlotGroups;
pub use upgrade::{NodeUpgrade, Upgrade};

pub(crate) use self::initialising::rejoin;
pub(crate) use self::maintenance::rebuild::Peers;
use self::operations::{repair_with_gaps, restored_group, resume_group, set_group};
pub(crate) use self::overview::NodeStatus;
use self::overview::{
    extension_problem, overview_group, status_group, status_within_group, unknown_nodes,
};
pub(crate) use self::slot_groups::{OpenedNodes, Opener, Placement};
use self::upgrade::{FORMAT, NEWEST_FORMAT, preview_upgrade, upgrade_group};
use crate::clock::Clock;
use crate::config::mistakes::evicted;
use crate::entropy::Entropy;
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::node::redis::DataNode;
use crate::node::redis::server::{Connected, Server};
use crate::node::{Node, within};
use crate::observer::Observer;
use crate::protocol::members::init::{Init, PrefixMistake};
use crate::protocol::members::layout::Shape;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{DEFAULT_MAX_LEASE, MIN_MAX_LEASE, Marked};
use crate::protocol::members::settings::LONGEST_MAX_LEASE;

/// The time for each answer of a node.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The nodes of a cluster, for its operator. In a Redis Cluster, each command covers all groups.
#[derive(Clone, derive_more::Debug)]
#[debug("Cluster({:?})", self.nodes())]
pub struct Cluster {
    maintenance: Arc<Maintenance>,
    /// The groups of a Redis Cluster. Then the cluster has no nodes of its own.
    slot_groups: Option<Arc<SlotGroups>>,
    /// Whether it is a single server that is no part of a Redis Cluster. Only that can have reclaims.
    is_single_server: bool,
    /// Whether its clients refuse servers that may evict any key.
    refuses_eviction: bool,
    /// The parameter `init` of a single node's URL.
    url_init: Option<Init>,
    prefix_mistake: Option<PrefixMistake>,
    /// The time for a node's first connection and its check.
    connect_time: Duration,
}

impl Cluster {
    /// Initialises new nodes, or finds them initialised. Several processes may call it at once, and again after a
    /// crash. If the future is dropped, the next call continues.
    ///
    /// New nodes look like ones that have all lost their data, so they begin with the pause. An operator who knows that
    /// they are new skips it with [`InitOptions::new_servers`].
    ///
    /// New nodes are initialised only if all of them can be used. Otherwise, a minority may be missing:
    /// see [`Initialised::away`]. A node without a marker does not vote until it is rebuilt, or has waited.
    /// `max_lease` must be the present or the first one of an existing cluster. `None` accepts any, or uses the
    /// default.
    pub async fn init(&self, max_lease: Option<Duration>) -> Result<Initialised, ConfigError> {
        self.init_with(InitOptions::with_max_lease(max_lease)).await
    }

    /// Like [`Cluster::init`], with more options.
    pub async fn init_with(&self, options: InitOptions) -> Result<Initialised, ConfigError> {
        match &self.slot_groups {
            Some(groups) => Box::pin(groups.init(options)).await,
            None => init_group(self, options).await,
        }
    }

    /// The limits of the cluster, and the recovery of each node. Like each client, this guards nodes that may have
    /// lost data, but it rebuilds none.
    pub async fn overview(&self) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_any(groups, join_all(groups.iter().map(overview_group)).await)
    }

    /// Rebuilds the nodes that have lost data, as running clients do. If one of them is at work, it waits for it.
    /// Once all nodes vote, it compares their locks, and rebuilds each node that has missed some.
    ///
    /// It returns when no more can be done now, or after about the time `within` for each rebuild.
    /// [`Overview::is_complete`] says whether all nodes vote. Then the next one may be restarted.
    pub async fn repair(&self, within: Duration) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_any(
            groups,
            join_all(groups.iter().map(|group| repair_with_gaps(group, within))).await,
        )
    }

    /// Ends the wait of the nodes that can't be rebuilt, and rebuilds the others. It takes about two seconds.
    ///
    /// **Call it only if no lock is held.** These nodes may have forgotten locks, and would grant them again.
    pub async fn resume(&self) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_all(groups, join_all(groups.iter().map(resume_group)).await)
    }

    /// Treats all nodes as having lost data, after they were restored from a backup. So they wait for the recovery
    /// wait, and grant higher tokens than before. All nodes must answer.
    ///
    /// This is needed if URLs have `aof=trusted`, since such clients can't tell a backup from a server's own data.
    /// **None of them may reach the nodes before this has succeeded.**
    pub async fn restored(&self) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_all(groups, join_all(groups.iter().map(restored_group)).await)
    }

    /// Changes the limits while clients run. They follow within a few seconds. All nodes must answer.
    /// A client with `?init=` in its URL refuses to start with another recovery wait.
    ///
    /// Leases that were granted before stay as they are, and keep the protection of the old recovery wait.
    pub async fn set(&self, limits: Limits) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_all(
            groups,
            join_all(groups.iter().map(|group| set_group(group, limits))).await,
        )
    }

    /// A move of this deployment to the `new` nodes, which must be empty and not initialised. With another prefix,
    /// they may be on the same servers. Nothing happens before a method of the result is called.
    pub fn move_to(&self, new: &Self) -> Move {
        Move::new(self.clone(), new.clone())
    }

    /// Brings all nodes to the current format, and a single server to format 5, with their settings, held locks,
    /// permits, tokens and guards. It is safe to call this while clients run, by several processes at once, and again
    /// after a crash. If the future is dropped, the next call continues.
    ///
    /// While a client of 0.10.0 is connected, a single server gets only format 4, so that this client keeps its locks.
    /// So does a server that refuses `CLIENT LIST`, since it may have such a client.
    ///
    /// It fails without upgrading any node if no quorum can be upgraded, or if a node has a newer format.
    /// Otherwise a minority may be left: see [`Upgrade::is_complete`]. The nodes' user needs the permissions
    /// `SCAN` and `ZSCAN`.
    pub async fn upgrade(&self) -> Result<Upgrade, ConfigError> {
        self.upgrade_to(self.upgrade_format().await).await
    }

    /// Like [`Cluster::upgrade`], to this format: 3, or up to 5 for a single node. A later format stays.
    ///
    /// In format 4, holders keep their locks through most restarts. In format 5, they also keep them through most
    /// failovers, and evidence shortens the pause. Clients of 0.10.0 refuse format 5.
    pub async fn upgrade_to(&self, format: u32) -> Result<Upgrade, ConfigError> {
        self.check_format(format)?;
        if let Some(groups) = &self.slot_groups {
            return groups.upgrade().await;
        }
        upgrade_group(self, format).await
    }

    /// Returns what [`Cluster::upgrade`] would do now, and upgrades nothing. Like each client, this guards nodes
    /// of the current format that may have lost data.
    pub async fn upgrade_dry_run(&self) -> Result<Upgrade, ConfigError> {
        self.upgrade_to_dry_run(self.upgrade_format().await).await
    }

    /// Like [`Cluster::upgrade_dry_run`], for [`Cluster::upgrade_to`].
    pub async fn upgrade_to_dry_run(&self, format: u32) -> Result<Upgrade, ConfigError> {
        self.check_format(format)?;
        if let Some(groups) = &self.slot_groups {
            return groups.upgrade().await;
        }
        preview_upgrade(self, format).await
    }

    /// The cluster of these nodes.
    pub(crate) fn of(
        nodes: Vec<Arc<dyn Node>>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        Self::new(nodes, clock, entropy, None)
    }

    pub(crate) fn new(
        nodes: Vec<Arc<dyn Node>>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        observer: Option<Arc<dyn Observer>>,
    ) -> Self {
        let is_single_server = nodes.len() == 1;
        let maintenance = Maintenance::new(nodes, clock, entropy, observer, STEP_TIMEOUT);
        Self {
            maintenance: Arc::new(maintenance),
            slot_groups: None,
            is_single_server,
            refuses_eviction: false,
            url_init: None,
            prefix_mistake: None,
            connect_time: STEP_TIMEOUT,
        }
    }

    pub(crate) fn of_slots(groups: SlotGroups, opener: &Opener) -> Self {
        let Environment { clock, entropy, .. } = opener.environment.clone();
        let without_nodes = Self::new(Vec::new(), clock, entropy, None);
        Self { slot_groups: Some(Arc::new(groups)), ..without_nodes }
    }

    /// The groups of nodes, each of which is a quorum of its own. A Redis Cluster has several, which are known once
    /// it is initialised. All other deployments have one.
    pub(crate) async fn groups(&self) -> Result<Vec<Self>, ConfigError> {
        Ok(self.own_groups().await?.to_vec())
    }

    async fn own_groups(&self) -> Result<&[Self], ConfigError> {
        match &self.slot_groups {
            Some(groups) => Box::pin(groups.clusters(None)).await,
            None => Ok(std::slice::from_ref(self)),
        }
    }

    /// The nodes. A Redis Cluster has none but those of its [groups](Self::groups).
    pub(crate) fn nodes(&self) -> &[Arc<dyn Node>] {
        &self.maintenance.nodes
    }

    fn clock(&self) -> &dyn Clock {
        &*self.maintenance.clock
    }

    /// The highest format that these nodes can have.
    const fn highest_format(&self) -> u32 {
        if self.is_single_server { NEWEST_FORMAT } else { FORMAT }
    }

    /// The highest format that no connected client refuses. `None` if the only server does not show its clients.
    async fn format_for_clients(&self) -> Option<u32> {
        if !self.is_single_server {
            return Some(FORMAT);
        }
        let asked = async { self.nodes()[0].server().await.ok()??.has_client_of_format_4().await };
        let has_old_client = tokio::time::timeout(STEP_TIMEOUT, asked).await.ok()??;
        Some(if has_old_client { 4 } else { NEWEST_FORMAT })
    }

    /// An upgrade can't be undone, and would end the locks of a client that it does not see.
    async fn upgrade_format(&self) -> u32 {
        self.format_for_clients().await.unwrap_or(4)
    }

    fn check_format(&self, format: u32) -> Result<(), ConfigError> {
        if (FORMAT..=self.highest_format()).contains(&format) {
            return Ok(());
        }
        let bounds = "3, or up to 5 for a single server that is no Redis Cluster";
        Err(ConfigError::out_of_bounds("format", &format, bounds))
    }

    /// The policy of the only server, if that may evict any key.
    async fn cache_policy(&self) -> Option<String> {
        let [node] = self.nodes() else { return None };
        within(STEP_TIMEOUT, node.facts()).await.ok()?.evicts_any_key().map(str::to_owned)
    }

    /// See [`Admissions::check`].
    pub(crate) async fn check(&self, extra: Duration) -> Admissions {
        Admissions::check(self.nodes(), self.clock(), self.connect_time, extra).await
    }

    /// Checks all nodes, and lets empty ones return.
    async fn members(&self) -> Admissions {
        let check = || self.check(STEP_TIMEOUT);
        let seen = check().await;
        if rejoin(self, &seen).await { check().await } else { seen }
    }

    /// Reads the markers of all nodes that can be used.
    async fn sample(&self, seen: &Admissions) -> Vec<Option<Marked>> {
        self.maintenance.sample(&[&seen.members[..], &seen.new].concat()).await.markers
    }
}

// The proxy and its commands use these methods. The modules `internal` and `testing` export them.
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

/// The limits of a cluster. Those that are not set keep their values, or get their defaults in a new cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Limits {
    max_lease: Option<Duration>,
    recovery_wait: Option<Duration>,
}

impl Limits {
    /// No limit is set.
    pub fn new() -> Self {
        Self::default()
    }

    /// The longest lease that clients may ask for: up to seven days, by default five minutes.
    pub fn max_lease(mut self, value: Duration) -> Self {
        self.max_lease = Some(value);
        self
    }

    /// How long a node waits after a loss of data if it can't be rebuilt from the others. By default it is the
    /// maximum lease. A shorter one protects only leases up to its length from such a loss.
    pub fn recovery_wait(mut self, value: Duration) -> Self {
        self.recovery_wait = Some(value);
        self
    }

    /// The maximum lease and the recovery wait after a change from the `present` ones. A wait that was the
    /// maximum lease follows it.
    fn resolve(
        self,
        (max_lease, wait): (Duration, Duration),
    ) -> Result<(Duration, Duration), ConfigError> {
        let new_lease = self.max_lease.unwrap_or(max_lease);
        ConfigError::check("maximum lease", new_lease, MIN_MAX_LEASE..=LONGEST_MAX_LEASE)?;
        let kept = if wait >= max_lease { new_lease } else { wait.min(new_lease) };
        let wait = self.recovery_wait.unwrap_or(kept);
        ConfigError::check("recovery wait", wait, Duration::ZERO..=new_lease)?;
        Ok((new_lease, wait))
    }
}

/// The options of [`Cluster::init_with`](Cluster::init_with). They only affect a new cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct InitOptions {
    pub(crate) limits: Limits,
    format: Option<u32>,
    pub(crate) new_servers: bool,
    keep_limits: bool,
    groups: Option<usize>,
    group_size: Option<usize>,
}

impl InitOptions {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// The limits of the cluster.
    pub fn limits(mut self, value: Limits) -> Self {
        self.limits = value;
        self
    }

    /// The format of the nodes. A single server gets 5, or 4 while a client of 0.10.0 is connected. With both, its
    /// holders keep their locks if it loses its data. All other clusters have 3.
    pub fn format(mut self, value: u32) -> Self {
        self.format = Some(value);
        self
    }

    /// States that no lock has ever been held on these servers, so that the cluster begins without the pause.
    ///
    /// **Servers that have lost their data look like new ones**, and would grant locks that are still held. So a
    /// program that initialises them at each start must not set this, except in tests.
    pub fn new_servers(mut self, value: bool) -> Self {
        self.new_servers = value;
        self
    }

    /// Whether an existing cluster may have another maximum lease, which it keeps. Otherwise that is an error.
    pub fn keep_limits(mut self, value: bool) -> Self {
        self.keep_limits = value;
        self
    }

    /// The number of groups in a Redis Cluster, up to 256. It can't change later, and the load spreads over at most as
    /// many primaries as all groups have nodes. The default is 2 for three primaries; otherwise two thirds of the
    /// primaries, and at least 4.
    pub fn groups(mut self, value: usize) -> Self {
        self.groups = Some(value);
        self
    }

    /// The number of nodes in each group of a Redis Cluster: 1, 3 or 5. The default is 3, or 1 if there are fewer than
    /// three primaries.
    pub fn group_size(mut self, value: usize) -> Self {
        self.group_size = Some(value);
        self
    }

    /// The defaults, with this maximum lease if there is one.
    pub(crate) const fn with_max_lease(max_lease: Option<Duration>) -> Self {
        Self {
            limits: Limits { max_lease, recovery_wait: None },
            format: None,
            new_servers: false,
            keep_limits: false,
            groups: None,
            group_size: None,
        }
    }

    /// The options with the limits of a URL's `init`. Fails if they have others, or a format without reclaims.
    pub(crate) fn with_url(self, init: Option<Init>) -> Result<Self, ConfigError> {
        let Some(init) = init else { return Ok(self) };
        let (max_lease, wait) = init.limits();
        for (option, differs) in [
            ("maximum lease", self.limits.max_lease.is_some_and(|own| own != max_lease)),
            ("recovery wait", self.limits.recovery_wait.is_some_and(|own| own != wait)),
            ("format", self.format.is_some_and(|own| own < 4)),
        ] {
            if differs {
                let problem =
                    format!("the URL's {init} sets another {option}: remove one of the two");
                return Err(ConfigError::BadUrl { index: 1, problem });
            }
        }
        let options = self.new_servers(self.new_servers || init == Init::Test);
        Ok(options.limits(Limits::new().max_lease(max_lease).recovery_wait(wait)))
    }

    /// Whether they ask for a recovery wait of zero.
    pub(crate) fn has_no_wait(&self) -> bool {
        self.limits.recovery_wait.is_some_and(|wait| wait.is_zero())
    }

    const fn shape(&self) -> Shape {
        Shape { groups: self.groups, size: self.group_size }
    }

    /// The options for one group.
    pub(crate) const fn without_shape(self) -> Self {
        Self { groups: None, group_size: None, ..self }
    }

    /// Fails unless a new cluster can have these limits.
    fn check_limits(&self) -> Result<(), ConfigError> {
        self.limits.resolve((DEFAULT_MAX_LEASE, DEFAULT_MAX_LEASE)).map(drop)
    }

    /// The maximum lease that an existing cluster must have.
    pub(crate) const fn max_lease(&self) -> Option<Duration> {
        if self.keep_limits { None } else { self.limits.max_lease }
    }

    /// Fails if the options are for a Redis Cluster.
    fn check_shape(&self) -> Result<(), ConfigError> {
        let shape = [("groups", self.groups), ("group size", self.group_size)];
        if let Some((field, Some(value))) = shape.into_iter().find(|(_, value)| value.is_some()) {
            return Err(ConfigError::out_of_bounds(
                field,
                &value,
                "a value only with redis+cluster://",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_follows_the_maximum_lease_unless_it_was_shortened() {
        let seconds = Duration::from_secs;
        let to = |lease, (old_lease, old_wait)| {
            let limits = Limits::new().max_lease(seconds(lease));
            limits.resolve((seconds(old_lease), seconds(old_wait))).unwrap().1.as_secs()
        };
        assert_eq!([to(900, (300, 300)), to(900, (300, 30)), to(10, (300, 30))], [900, 30, 10]);
        let too_long =
            Limits::new().recovery_wait(seconds(301)).resolve((seconds(300), seconds(300)));
        assert!(too_long.unwrap_err().to_string().contains("0 to 300000 ms"));
    }
}
