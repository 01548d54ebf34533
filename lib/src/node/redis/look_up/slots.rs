//! Nodes in a Redis Cluster: each is one hash slot, on the primary that has it at present.
//!
//! Redis does failover and resharding. A slot on another server has the marker of another run, so it gets a new
//! generation and is rebuilt. Redirections are never followed within a write.
//!
//! [`HashSlots`] gives access to the cluster, a [`HashSlot`] is one node, and the [`Directory`] stores the layout.
//!
//! Invariant: a look-up confirms a slot's server only if the layout is still the one that the client uses.

mod recent;
mod topology;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, join_all, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::Value;

use self::recent::Recent;
pub(crate) use self::topology::SlotMap;
use self::topology::{GRACE, SharedPrimary, Topology};
use super::endpoint::Endpoint;
use crate::clock::Clock;
use crate::names::NodeId;
use crate::node::redis::access::{Address, Addressing};
use crate::node::redis::codec;
use crate::node::redis::connect::connection::{Connection, FoundServer};
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::{LOOK_UP_AGE, SharedRoute};
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::layout::{Layout, Tag};
use crate::protocol::members::statements::Statements;
use crate::protocol::vote::{Fault, FaultKind};

const KEY: &str = "everlock~layout";
/// The tags of the slots in the middle of each sixth of all slots.
const TAGS: [Tag; 6] = [Tag(9918), Tag(4129), Tag(9725), Tag(7903), Tag(356), Tag(49497)];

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

/// The description of a primary.
pub(crate) struct PrimaryFacts {
    pub(crate) facts: Result<ServerFacts, Fault>,
    /// `None` if the setting can't be read.
    pub(crate) requires_full_coverage: Option<bool>,
    pub(crate) failover_warning: Option<&'static str>,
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

/// Stores the layout in a Redis Cluster, where clients find it without knowing it.
///
/// Six fixed slots have a copy each, so one is left if some primaries are down or have lost data. Clients restore
/// missing copies.
///
/// Invariant: a copy is never replaced. Clients with different layouts would not exclude each other, so they stop when
/// they see a copy of another one.
struct Directory<'a> {
    topology: &'a Topology,
    prefix: &'a str,
}

impl Directory<'_> {
    /// The stored layout; `None` if the slots that answer have none.
    async fn find(&self) -> Result<Option<Layout>, Fault> {
        let SlotAnswers { found, .. } = self.read().await?;
        if found.is_empty() { Ok(None) } else { common(&found).map(Some) }
    }

    /// Stores the layout in all slots, which must answer. The first slot decides between clients that do it at once.
    async fn store(&self, proposal: &Layout) -> Result<Layout, Fault> {
        let SlotAnswers { found, .. } = self.read().await?;
        let proposal = found.into_iter().next().unwrap_or_else(|| proposal.to_string());
        let chosen = self.copy(TAGS[0], Some(&proposal)).await?;
        let copies = try_join_all(TAGS.map(|tag| self.copy(tag, chosen.as_deref()))).await?;
        common(&copies.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>())
    }

    /// Whether no slot has another layout than this one. Then it restores the missing copies.
    async fn confirm(&self, layout: &Layout) -> Result<bool, Fault> {
        let (SlotAnswers { found, missing }, own) = (self.read().await?, layout.to_string());
        if found.iter().any(|copy| *copy != own) {
            return Ok(false);
        }
        for tag in missing {
            // A slot that fails gets its copy with a later look-up.
            if self.copy(tag, Some(&own)).await.is_ok_and(|copy| copy.is_some_and(|it| it != own)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the copies. Once it has one, it does not wait long for others. Fails if no slot answers.
    async fn read(&self) -> Result<SlotAnswers, Fault> {
        let read = async |tag| (tag, self.copy(tag, None).await);
        let mut reads: FuturesUnordered<_> = TAGS.map(read).into_iter().collect();
        let (mut copies, mut failure) = (SlotAnswers::default(), None);
        loop {
            let answer = tokio::select! {
                biased;
                answer = reads.next() => answer,
                () = tokio::time::sleep(GRACE), if !copies.found.is_empty() => None,
            };
            match answer {
                Some((_, Ok(Some(copy)))) => copies.found.push(copy),
                Some((tag, Ok(None))) => copies.missing.push(tag),
                Some((_, Err(fault))) => failure = Some(fault),
                None => break,
            }
        }
        let is_silent = copies.found.is_empty() && copies.missing.is_empty();
        failure.filter(|_| is_silent).map_or(Ok(copies), Err)
    }

    /// The copy in one slot. If there is none, the `new` one is stored first.
    async fn copy(&self, tag: Tag, new: Option<&str>) -> Result<Option<String>, Fault> {
        let (key, mut commands) = (format!("{}{tag}{KEY}", self.prefix), redis::pipe());
        if let Some(new) = new {
            commands.cmd("SET").arg(&key).arg(new).arg("NX");
        }
        commands.cmd("GET").arg(&key);
        let mut connection = self.topology.primary(tag.slot())?.connection().await?;
        let answer = Value::Array(connection.send(&commands).await?).extract_error()?;
        let copy = answer.as_sequence().and_then(<[Value]>::last).and_then(codec::bytes);
        Ok(copy.map(|copy| String::from_utf8_lossy(copy).into_owned()))
    }
}

/// The answers of the slots.
#[derive(Default)]
struct SlotAnswers {
    found: Vec<String>,
    missing: Vec<Tag>,
}

/// The layout of these copies, if all are the same.
fn common(copies: &[String]) -> Result<Layout, Fault> {
    let problem = if copies.iter().any(|copy| *copy != copies[0]) {
        format!(
            "its keys {{…}}{KEY} differ: stop all clients, delete everlock's keys, and run \
             `everlock cluster init --unattended` with the same limits and groups as before"
        )
    } else if let Some(layout) = Layout::parse(&copies[0]) {
        return Ok(layout);
    } else {
        format!("this version of everlock can't read its keys {{…}}{KEY}: install a newer one")
    };
    Err(Fault::unsent(FaultKind::Unsuitable, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copies_are_spread_evenly() {
        assert_eq!(TAGS.map(Tag::slot), [1365, 4096, 6826, 9557, 12288, 15018]);
    }
}
