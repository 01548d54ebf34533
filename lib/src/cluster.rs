//! Initialises, repairs, moves and upgrades the nodes of a cluster, and reports their status.
//!
//! The methods of [`Cluster`] find its groups of nodes. The modules do the work, on one group at a time.

mod admissions;
mod gaps;
mod hidden;
mod initialising;
mod joining;
mod maintenance;
mod moving;
mod opening;
mod operations;
mod options;
mod overview;
pub(crate) mod placement;
mod slot_groups;
pub(crate) mod status;
pub(crate) mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

pub(crate) use admissions::Admissions;
pub use initialising::Initialised;
pub(crate) use initialising::{agree_on_lease, init_group};
pub(crate) use joining::rejoin;
pub(crate) use maintenance::Maintenance;
pub(crate) use maintenance::rebuild::rebuild_nodes;
pub(crate) use maintenance::rebuild::witness::Peers;
pub use moving::{Move, MovePlan, MoveStep, Moved};
pub(crate) use opening::{OpenedNodes, Opener};
pub use options::{InitOptions, Limits};
pub use overview::{LastWait, NodeOverview, Overview, PauseEvidence, Recovery};
pub(crate) use placement::Placement;
pub(crate) use slot_groups::SlotGroups;
pub(crate) use status::NodeStatus;
pub use upgrade::{NodeUpgrade, Upgrade};

use self::gaps::repair_with_gaps;
use self::operations::{restored_group, resume_group, set_group};
use self::overview::overview_group;
use self::upgrade::{FORMAT, NEWEST_FORMAT, preview_upgrade, upgrade_group};
use crate::clock::Clock;
use crate::entropy::Entropy;
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::node::Node;
use crate::node::within;
use crate::observer::Observer;
use crate::protocol::members::init::{Init, PrefixMistake};
use crate::protocol::members::marker::stored::Marked;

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

    /// Brings all nodes to the current format, and a single server to format 5, with their settings, held locks, permits,
    /// tokens and guards. It is safe to call this while clients run, by several processes at once, and again after a crash. If
    /// the future is dropped, the next call continues.
    ///
    /// It fails without upgrading any node if no quorum can be upgraded, or if a node has a newer format.
    /// Otherwise a minority may be left: see [`Upgrade::is_complete`]. The nodes' user needs the permissions
    /// `SCAN` and `ZSCAN`.
    pub async fn upgrade(&self) -> Result<Upgrade, ConfigError> {
        self.upgrade_to(self.highest_format()).await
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
        self.upgrade_to_dry_run(self.highest_format()).await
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

    /// The format that a new cluster of these nodes gets, and that an upgrade leads to.
    const fn highest_format(&self) -> u32 {
        if self.is_single_server { NEWEST_FORMAT } else { FORMAT }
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
