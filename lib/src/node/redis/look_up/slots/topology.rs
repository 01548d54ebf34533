//! Keeps the [`SlotMap`] of a Redis Cluster, and a [`SharedPrimary`] for each server that has slots.
//!
//! An outdated map costs only time: a server refuses the slots that it does not have, and the votes of a replaced one
//! have an old generation.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use redis::Value;

use super::recent::Recent;
use crate::clock::Clock;
use crate::node::redis::access::Address;
use crate::node::redis::codec::{number, text};
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::{Connect, Connector, Link};
use crate::node::redis::look_up::{LookUp, Moves};
use crate::protocol::members::layout::SLOTS;
use crate::protocol::members::succession::Deployments;
use crate::protocol::vote::{Fault, FaultKind};

/// While nodes fail to connect, the map is read again after this time.
const MAP_AGE: Duration = Duration::from_millis(100);
/// The number of primaries that are asked, so that two outvote a replaced one.
const ASKED: usize = 3;
/// How long further answers are awaited after the first one that suffices.
pub(super) const GRACE: Duration = Duration::from_millis(50);
/// The next server is asked if the last one has not answered within this time.
const NEXT_AFTER: Duration = Duration::from_millis(150);

/// The nodes of a primary that is down share each attempt to connect for this long.
const ATTEMPT_AGE: Duration = Duration::from_millis(100);

pub(super) struct Topology {
    seeds: Vec<Address>,
    dialer: Dialer,
    clock: Arc<dyn Clock>,
    node_timeout: Duration,
    known: Mutex<KnownTopology>,
    refreshed: Recent<()>,
}

impl Topology {
    pub(super) fn new(
        seeds: Vec<Address>,
        dialer: Dialer,
        clock: &Arc<dyn Clock>,
        node_timeout: Duration,
    ) -> Self {
        let (refreshed, clock) = (Recent::new(clock), Arc::clone(clock));
        Self { seeds, dialer, clock, node_timeout, known: Mutex::default(), refreshed }
    }

    pub(super) fn map(&self) -> Arc<SlotMap> {
        Arc::clone(&self.known.lock().map)
    }

    /// The number of the Redis Cluster that has given the last map.
    pub(super) fn deployment(&self) -> u64 {
        self.known.lock().deployments.present()
    }

    /// Signals each change of the slot's primary.
    pub(super) fn watch(&self, slot: u16, moves: Moves) {
        self.known.lock().watchers.push((slot, moves));
    }

    /// The primary of a slot, by the last map.
    pub(super) fn primary(&self, slot: u16) -> Result<Arc<SharedPrimary>, Fault> {
        let problem = || format!("no primary has slot {slot}: run `redis-cli --cluster check`");
        let server = self.map().server(slot).cloned();
        let server = server.ok_or_else(|| Fault::unsent(FaultKind::Redirected, problem()))?;
        Ok(self.primary_at(&server))
    }

    pub(super) fn primary_at(&self, server: &ClusterServer) -> Arc<SharedPrimary> {
        let primaries = &mut self.known.lock().primaries;
        if let Some((_, primary)) = primaries.iter().find(|(known, _)| known == server) {
            return Arc::clone(primary);
        }
        let address = server.address.clone();
        let primary =
            Arc::new(SharedPrimary::new(address, &self.dialer, &self.clock, self.node_timeout));
        primaries.push((server.clone(), Arc::clone(&primary)));
        primary
    }

    /// Reads the map over the connections that exist, unless it is recent.
    pub(super) async fn refresh(&self) -> Result<(), Fault> {
        let refresh = async {
            let Some(map) = self.ask_primaries().await else { return self.discover().await };
            self.set(map);
            Ok(())
        };
        self.refreshed.get(MAP_AGE, refresh).await
    }

    /// The map that most of some primaries have.
    async fn ask_primaries(&self) -> Option<SlotMap> {
        let mut asked = FuturesUnordered::new();
        for (server, primary) in &self.known.lock().primaries {
            if let Some(connection) = primary.present().filter(|_| asked.len() < ASKED) {
                asked.push(read(connection, server.address.clone()));
            }
        }
        let mut maps = Vec::new();
        let time = |maps: &[SlotMap]| if maps.is_empty() { NEXT_AFTER } else { GRACE };
        while let Ok(Some(map)) = tokio::time::timeout(time(&maps), asked.next()).await {
            maps.extend(map.ok());
        }
        let votes = |index: &usize| maps.iter().filter(|it| it.agrees_with(&maps[*index])).count();
        let best = (0..maps.len()).max_by_key(votes)?;
        Some(maps.swap_remove(best))
    }

    /// Reads the map over a new connection to a configured address, which may lead to another Redis Cluster now.
    /// If none answers, it asks the other servers of the last map.
    pub(super) async fn discover(&self) -> Result<(), Fault> {
        let first = self.known.lock().seed;
        let mut left = self.servers_to_ask(first);
        let (mut asked, mut failure) = (FuturesUnordered::new(), None::<Fault>);
        loop {
            if let Some((seed, address)) = left.pop_front() {
                asked.push(async move { (seed, self.ask(&address).await) });
            }
            let answer = tokio::select! {
                biased;
                answer = asked.next() => answer,
                () = tokio::time::sleep(NEXT_AFTER), if !left.is_empty() => continue,
            };
            match answer {
                Some((seed, Ok(map))) => {
                    self.known.lock().seed = seed.unwrap_or(first);
                    self.set(map);
                    return Ok(());
                }
                // A problem that the operator must solve is more helpful than a server that is down.
                Some((_, Err(fault))) if !failure.as_ref().is_some_and(Fault::needs_operator) => {
                    failure = Some(fault);
                }
                Some(_) => {}
                None => return Err(failure.unwrap_or(Fault::unsent(FaultKind::Unreachable, ""))),
            }
        }
    }

    /// The seeds from the `first` one on, each with its index, and then the other servers.
    fn servers_to_ask(&self, first: usize) -> VecDeque<(Option<usize>, Address)> {
        let seeds = self.seeds.iter().enumerate().cycle().skip(first).take(self.seeds.len());
        let seeds = seeds.map(|(index, address)| (Some(index), address.clone()));
        let last = self.map();
        let others = last.addresses().filter(|address| !self.seeds.contains(address));
        seeds.chain(others.map(|address| (None, address.clone()))).collect()
    }

    async fn ask(&self, address: &Address) -> Result<SlotMap, Fault> {
        let look_up = LookUp::new(self.dialer.connect_to(address), None, self.node_timeout);
        let connection = look_up.open().await.map_err(|fault| at(address, &fault))?;
        match read(connection, address.clone()).await {
            // The server does not have the command, or it is not in cluster mode.
            Err(fault) if fault.kind == FaultKind::Unexpected && fault.detail.contains(" ERR ") => {
                if self.seeds == std::slice::from_ref(address) {
                    return Ok(SlotMap::whole(address));
                }
                // Clients could choose different ones of these servers.
                let remedy = "give each independent server a redis:// URL of its own";
                Err(Fault::unsent(FaultKind::Unsuitable, format!("{}: {remedy}", fault.detail)))
            }
            map => map,
        }
    }

    fn set(&self, map: SlotMap) {
        let mut known = self.known.lock();
        known.primaries.retain(|(server, _)| map.primaries().contains(server));
        known.deployments.note(map.ids());
        let old = std::mem::replace(&mut known.map, Arc::new(map));
        for (slot, moves) in &known.watchers {
            if old.server(*slot) != known.map.server(*slot) {
                moves.signal();
            }
        }
    }
}

#[derive(Default)]
struct KnownTopology {
    map: Arc<SlotMap>,
    primaries: Vec<(ClusterServer, Arc<SharedPrimary>)>,
    /// The index of the seed that has answered last.
    seed: usize,
    /// The nodes to tell when their slots move.
    watchers: Vec<(u16, Moves)>,
    deployments: Deployments,
}

async fn read(mut connection: Connection, address: Address) -> Result<SlotMap, Fault> {
    let mut read = redis::pipe();
    read.cmd("CLUSTER").arg("SLOTS");
    let problem = |kind, detail| Fault::unsent(kind, detail);
    let map = match connection.send(&read).await.map(|mut answers| answers.pop()) {
        Err(error) => Err(error.into()),
        Ok(Some(Value::ServerError(error))) => Err(error.into()),
        Ok(answer) => match answer.and_then(|answer| SlotMap::parse(&answer, &address)) {
            None => Err(problem(FaultKind::Unexpected, "the answer can't be read")),
            Some(map) if map.primaries().is_empty() => {
                Err(problem(FaultKind::Redirected, "no slots: run `redis-cli --cluster create`"))
            }
            Some(map) => Ok(map),
        },
    };
    let named = |fault: Fault| format!("{address}: CLUSTER SLOTS: {}", fault.detail);
    map.map_err(|fault: Fault| Fault::unsent(fault.kind, named(fault)))
}

/// A server of a Redis Cluster. Another one may get its address.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{address}")]
pub(crate) struct ClusterServer {
    pub(super) address: Address,
    id: String,
}

/// The primary of each hash slot, by a server's answer to `CLUSTER SLOTS`.
///
/// The redis crate keeps its own map private, and its cluster client follows redirections within a pipeline.
#[derive(Debug, Default)]
pub(crate) struct SlotMap {
    /// In the order of their lowest slots.
    primaries: Vec<ClusterServer>,
    /// The slots, each range with the index of its primary.
    ranges: Vec<(RangeInclusive<u16>, usize)>,
    replicas: Vec<ClusterServer>,
}

impl SlotMap {
    /// The map of a server that has all slots, or hides its shards.
    pub(super) fn whole(address: &Address) -> Self {
        let primary = ClusterServer { address: address.clone(), id: String::new() };
        Self { primaries: vec![primary], ranges: vec![(0..=SLOTS - 1, 0)], replicas: Vec::new() }
    }

    /// Reads the answer of the server at this address. `None` if it can't be read.
    pub(super) fn parse(answer: &Value, asked: &Address) -> Option<Self> {
        let mut rows = Vec::new();
        for row in answer.as_sequence()? {
            let [first, last, primary, replicas @ ..] = row.as_sequence()? else { return None };
            let slots = number::<u16>(first)?..=number(last).filter(|last| *last < SLOTS)?;
            // The address of a server may not be known yet.
            rows.extend(server(primary, asked).map(|primary| (slots, primary, replicas)));
        }
        rows.sort_by_key(|(slots, ..)| *slots.start());
        let mut map = Self::default();
        for (slots, primary, replicas) in rows {
            let known = map.primaries.iter().position(|known| *known == primary);
            map.ranges.push((slots, known.unwrap_or(map.primaries.len())));
            if known.is_none() {
                map.primaries.push(primary);
                let replicas = replicas.iter().filter_map(|replica| server(replica, asked));
                map.replicas.extend(replicas);
            }
        }
        Some(map)
    }

    pub(crate) fn primaries(&self) -> &[ClusterServer] {
        &self.primaries
    }

    /// The index of the slot's primary. `None` if it has none.
    pub(crate) fn owner(&self, slot: u16) -> Option<usize> {
        self.ranges.iter().find(|(slots, _)| slots.contains(&slot)).map(|(_, primary)| *primary)
    }

    pub(super) fn server(&self, slot: u16) -> Option<&ClusterServer> {
        self.owner(slot).map(|primary| &self.primaries[primary])
    }

    /// The slots of each primary, in ascending order.
    pub(crate) fn slots(&self) -> Vec<Vec<u16>> {
        let mut slots = vec![Vec::new(); self.primaries.len()];
        for (range, primary) in &self.ranges {
            slots[*primary].extend(range.clone());
        }
        slots
    }

    /// The addresses of all primaries and replicas.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.primaries.iter().chain(&self.replicas).map(|server| &server.address)
    }

    /// The ids of all primaries and replicas.
    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.primaries.iter().chain(&self.replicas).map(|server| server.id.as_str())
    }

    /// Whether both maps have the same primary for each slot.
    fn agrees_with(&self, other: &Self) -> bool {
        self.primaries == other.primaries && self.ranges == other.ranges
    }
}

/// A server without a host is on that of the server that was asked. `?` stands for an unknown one.
fn server(fields: &Value, asked: &Address) -> Option<ClusterServer> {
    let [host, port, rest @ ..] = fields.as_sequence()? else { return None };
    let host = match (text(host).unwrap_or_default(), asked) {
        ("", Address::Tcp(host, _)) => host,
        ("" | "?", _) => return None,
        (host, _) => host,
    };
    let id = rest.first().and_then(text).unwrap_or_default().to_owned();
    Some(ClusterServer { address: Address::Tcp(host.to_owned(), number(port)?), id })
}

/// One primary of a Redis Cluster. All of its nodes share one connection.
pub(super) struct SharedPrimary {
    address: Address,
    connect: Connect,
    look_up: LookUp,
    connector: tokio::sync::Mutex<Connector>,
    attempt: Recent<()>,
    connection: Mutex<Option<Connection>>,
}

impl SharedPrimary {
    pub(super) fn new(
        address: Address,
        dialer: &Dialer,
        clock: &Arc<dyn Clock>,
        node_timeout: Duration,
    ) -> Self {
        let connect = dialer.connect_to(&address);
        let connector = Connector::new(Arc::clone(&connect), node_timeout);
        Self {
            address,
            look_up: LookUp::new(Arc::clone(&connect), None, node_timeout),
            connect,
            connector: connector.into(),
            attempt: Recent::new(clock),
            connection: Mutex::default(),
        }
    }

    /// The shared connection, unless it has failed.
    pub(super) fn present(&self) -> Option<Connection> {
        self.connection.lock().clone().filter(|connection| !connection.has_failed())
    }

    /// The shared connection. After a failure it is a new one, and the server has closed the earlier one.
    pub(super) async fn connection(&self) -> Result<Connection, Fault> {
        loop {
            if let Some(connection) = self.present() {
                return Ok(connection);
            }
            let attempt = async {
                if self.present().is_none() {
                    let connection = self.connector.lock().await.connect().await?;
                    *self.connection.lock() = Some(connection);
                }
                Ok(())
            };
            self.attempt
                .get(ATTEMPT_AGE, attempt)
                .await
                .map_err(|fault| at(&self.address, &fault))?;
            if self.present().is_none() {
                // The connection has failed again at once.
                tokio::time::sleep(ATTEMPT_AGE).await;
            }
        }
    }

    /// Gives up the shared connection if the address leads to another server now.
    pub(super) async fn look_up(&self) -> Result<(), Fault> {
        let run_id = self.look_up.server().await?.run_id;
        self.connection.lock().take_if(|connection| connection.run_id != run_id);
        Ok(())
    }

    /// A new connection that is not shared.
    pub(super) async fn open(&self) -> Result<Link, Fault> {
        (self.connect)().await
    }
}

/// The fault with the address of its server, since the name of a node does not show that.
pub(super) fn at(address: &Address, fault: &Fault) -> Fault {
    Fault { detail: format!("{address}: {}", fault.detail).into(), ..*fault }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(first: i64, last: i64, servers: &[(Option<&str>, i64)]) -> Value {
        let server = |(host, port): &(Option<&str>, i64)| {
            let host = host.map_or(Value::Nil, |host| Value::BulkString(host.into()));
            Value::Array(vec![host, Value::Int(*port), Value::BulkString(port.to_string().into())])
        };
        let slots = [Value::Int(first), Value::Int(last)];
        Value::Array(slots.into_iter().chain(servers.iter().map(server)).collect())
    }

    #[test]
    fn ranges_are_joined_by_their_primaries() {
        let answer = Value::Array(vec![
            row(10, 11, &[(Some("b"), 2)]),
            row(0, 1, &[(Some(""), 1), (None, 4)]),
            row(20, 20, &[(None, 1)]),
            row(30, 31, &[(Some("?"), 3)]),
        ]);
        let map = SlotMap::parse(&answer, &Address::Tcp("a".into(), 1)).unwrap();
        assert_eq!(map.slots(), [vec![0, 1, 20], vec![10, 11]]);
        let addresses: Vec<_> = map.addresses().map(ToString::to_string).collect();
        assert_eq!(addresses, ["a:1", "b:2", "a:4"]);
        assert_eq!([11, 12, 30].map(|slot| map.owner(slot)), [Some(1), None, None]);
    }

    #[test]
    fn impossible_slots_are_refused() {
        let asked = Address::Tcp("a".into(), 1);
        for answer in [row(0, 16_384, &[(None, 1)]), row(-1, 5, &[(None, 1)]), row(0, 5, &[])] {
            assert!(SlotMap::parse(&Value::Array(vec![answer]), &asked).is_none());
        }
    }
}
