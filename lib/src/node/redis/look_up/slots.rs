//! Nodes in a Redis Cluster: each is one hash slot, on the primary that has it at present.
//!
//! Redis does failover and resharding. A slot on another server has the marker of another run, so it gets a new
//! generation and is rebuilt. Redirections are never followed within a write.
//!
//! Invariant: a look-up confirms a slot's server only if the layout is still the one that the client uses.

mod directory;
mod map;
mod primary;
mod recent;
mod topology;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, join_all};

use self::directory::Directory;
pub(crate) use self::map::SlotMap;
use self::primary::SharedPrimary;
use self::recent::Recent;
use self::topology::Topology;
use super::endpoint::Endpoint;
use crate::clock::Clock;
use crate::names::NodeId;
use crate::node::redis::access::{Address, Addressing};
use crate::node::redis::connect::connection::{Connection, FoundServer};
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::{LOOK_UP_AGE, SharedRoute};
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::layout::{Layout, Tag};
use crate::protocol::members::statements::Statements;
use crate::protocol::vote::{Fault, FaultKind};

/// A client's access to one Redis Cluster.
pub(crate) struct HashSlots {
    id: NodeId,
    prefix: String,
    statements: Statements,
    addressing: Addressing,
    topology: Topology,
    /// The layout that the client's nodes were opened with.
    layout: OnceLock<Layout>,
    /// Whether the last look-up has found that layout.
    is_same_layout: Recent<bool>,
}

/// The description of a primary.
pub(crate) struct PrimaryFacts {
    pub(crate) facts: Result<ServerFacts, Fault>,
    /// `None` if the setting can't be read.
    pub(crate) requires_full_coverage: Option<bool>,
    pub(crate) failover_warning: Option<&'static str>,
}

impl HashSlots {
    /// Does not connect yet.
    pub(crate) fn new(
        seeds: Vec<Address>,
        dialer: Dialer,
        prefix: String,
        statements: Statements,
        clock: &Arc<dyn Clock>,
        node_timeout: Duration,
    ) -> Arc<Self> {
        let addresses: Vec<_> = seeds.iter().map(ToString::to_string).collect();
        Arc::new(Self {
            id: NodeId::new(addresses.join(",")),
            prefix,
            statements,
            addressing: Addressing::announced_by(seeds.iter()),
            topology: Topology::new(seeds, dialer, clock, node_timeout),
            layout: OnceLock::new(),
            is_same_layout: Recent::new(clock),
        })
    }

    /// The name of the whole Redis Cluster in reports.
    pub(crate) const fn id(&self) -> &NodeId {
        &self.id
    }

    fn directory(&self) -> Directory<'_> {
        Directory { topology: &self.topology, prefix: &self.prefix }
    }

    /// The slots of each primary, as they were read last.
    pub(crate) fn map(&self) -> Arc<SlotMap> {
        self.topology.map()
    }

    /// Finds the primaries, and reads the layout. `None` if none is stored.
    pub(crate) async fn find_layout(&self) -> Result<Option<Layout>, Fault> {
        self.topology.discover().await?;
        self.directory().find().await
    }

    /// Stores a layout, unless another client is faster. Returns the one that is stored.
    pub(crate) async fn store_layout(&self, proposal: &Layout) -> Result<Layout, Fault> {
        self.directory().store(proposal).await
    }

    /// The descriptions of the primaries of this map.
    pub(crate) async fn facts(&self, map: &SlotMap) -> Vec<PrimaryFacts> {
        let all = map.primaries().iter().map(async |server| {
            let primary = self.topology.primary_at(server);
            let mut connection = match primary.connection().await {
                Ok(connection) => connection,
                Err(fault) => {
                    return PrimaryFacts {
                        facts: Err(fault),
                        requires_full_coverage: None,
                        failover_warning: None,
                    };
                }
            };
            let requires_full_coverage = requires_full_coverage(&mut connection).await;
            let facts = connection.facts().await;
            PrimaryFacts {
                facts,
                requires_full_coverage,
                failover_warning: connection.failover_warning(),
            }
        });
        join_all(all).await
    }

    /// The nodes of each group. All calls must have the same layout.
    pub(crate) fn endpoints(self: &Arc<Self>, layout: &Layout) -> Vec<Vec<Endpoint>> {
        let groups = self.layout.get_or_init(|| layout.clone()).groups().iter();
        groups.map(|tags| tags.iter().map(|tag| self.endpoint(*tag)).collect()).collect()
    }

    fn endpoint(self: &Arc<Self>, tag: Tag) -> Endpoint {
        let slot = HashSlot { slots: Arc::clone(self), number: tag.slot() };
        let own = slot.clone();
        let connect = move || {
            let slot = own.clone();
            async move { slot.primary().await?.open().await }.boxed()
        };
        let endpoint =
            Endpoint::new(NodeId::new(format!("slot {}", slot.number)), Arc::new(connect));
        self.topology.watch(slot.number, endpoint.moves.clone());
        Endpoint {
            prefix: format!("{}{tag}", self.prefix),
            route: Some(Arc::new(slot)),
            statements: self.statements,
            addressing: self.addressing,
            ..endpoint
        }
    }

    /// Finds the primaries through the configured addresses. Returns whether the layout is still the same.
    async fn look_up(&self) -> Result<bool, Fault> {
        let look_up = async {
            self.topology.discover().await?;
            let Some(layout) = self.layout.get() else { return Ok(false) };
            self.directory().confirm(layout).await
        };
        self.is_same_layout.get(LOOK_UP_AGE, look_up).await
    }
}

async fn requires_full_coverage(connection: &mut Connection) -> Option<bool> {
    let mut read = redis::pipe();
    read.cmd("CONFIG").arg("GET").arg("cluster-require-full-coverage");
    let answer = connection.send(&read).await.ok()?.pop()?;
    let setting: HashMap<String, String> = redis::from_redis_value(answer).ok()?;
    setting.into_values().next().map(|value| value == "yes")
}

/// One node.
#[derive(Clone)]
struct HashSlot {
    slots: Arc<HashSlots>,
    number: u16,
}

impl HashSlot {
    async fn primary(&self) -> Result<Arc<SharedPrimary>, Fault> {
        if !self.slots.look_up().await? {
            let problem =
                "the Redis Cluster was initialised again with other slots: restart this client";
            return Err(Fault::unsent(FaultKind::Unsuitable, problem));
        }
        self.slots.topology.refresh().await?;
        self.slots.topology.primary(self.number)
    }
}

impl SharedRoute for HashSlot {
    fn connect(&self) -> BoxFuture<'static, Result<Connection, Fault>> {
        let slot = self.clone();
        let connected = async move {
            let (primary, deployment) = (slot.primary().await?, slot.slots.topology.deployment());
            let mut connection = primary.connection().await?;
            (connection.is_slot, connection.place.deployment) = (true, deployment);
            Ok(connection)
        };
        connected.boxed()
    }

    fn server(&self) -> BoxFuture<'static, Result<FoundServer, Fault>> {
        let Self { slots, number } = self.clone();
        let found = async move {
            let primary = slots.look_up().await?.then(|| slots.topology.primary(number).ok());
            let Some(primary) = primary.flatten() else { return Ok(FoundServer::default()) };
            let deployment = slots.topology.deployment();
            // No other server would report that the only primary was replaced.
            if slots.map().primaries().len() == 1 {
                primary.look_up().await?;
            }
            // A session without a connection to that primary ends.
            let mut found = primary.present().map_or_default(|connection| connection.server());
            found.place.deployment = deployment;
            Ok(found)
        };
        found.boxed()
    }
}
