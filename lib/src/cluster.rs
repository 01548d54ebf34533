//! Initialises, repairs, moves and upgrades the nodes of a cluster, and reports their status.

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

pub(crate) use admissions::Admissions;
pub use initialising::Initialised;
pub(crate) use initialising::agree_on_lease;
pub(crate) use maintenance::Maintenance;
pub(crate) use maintenance::rebuild::witness::Peers;
pub use moving::{Move, MovePlan, MoveStep, Moved};
pub(crate) use opening::{OpenedNodes, Opener};
pub use options::{InitOptions, Limits};
pub use overview::{LastWait, NodeOverview, Overview, PauseEvidence, Recovery};
pub(crate) use placement::Placement;
pub(crate) use slot_groups::SlotGroups;
pub(crate) use status::NodeStatus;
pub use upgrade::{NodeUpgrade, Upgrade};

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

    /// The policy of the only server, if that may evict any key.
    async fn cache_policy(&self) -> Option<String> {
        let [node] = self.nodes() else { return None };
        within(STEP_TIMEOUT, node.facts()).await.ok()?.evicts_any_key().map(str::to_owned)
    }

    /// See [`Admissions::check`].
    pub(crate) async fn check(&self, extra: Duration) -> Admissions {
        Admissions::check(self.nodes(), self.clock(), self.connect_time, extra).await
    }

    /// Reads the markers of all nodes that can be used.
    async fn sample(&self, seen: &Admissions) -> Vec<Option<Marked>> {
        self.maintenance.sample(&[&seen.members[..], &seen.new].concat()).await.markers
    }
}
