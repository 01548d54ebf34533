//! Keeps the map of a Redis Cluster's slots, and a [`SharedPrimary`] for each server that has some.
//!
//! An outdated map costs only time: a server refuses the slots that it does not have, and the votes of a replaced
//! one have an old generation.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use redis::Value;

use super::map::{ClusterServer, SlotMap};
use super::primary::{SharedPrimary, at};
use super::recent::Recent;
use crate::clock::Clock;
use crate::node::redis::access::Address;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::look_up::LookUp;
use crate::node::redis::look_up::moves::Moves;
use crate::protocol::members::succession::deployment::Deployments;
use crate::protocol::vote::{Fault, FaultKind};

/// While nodes fail to connect, the map is read again after this time.
const MAP_AGE: Duration = Duration::from_millis(100);
/// The number of primaries that are asked, so that two outvote a replaced one.
const ASKED: usize = 3;
/// How long further answers are awaited after the first one that suffices.
pub(super) const GRACE: Duration = Duration::from_millis(50);
/// The next server is asked if the last one has not answered within this time.
const NEXT_AFTER: Duration = Duration::from_millis(150);

pub(super) struct Topology {
    seeds: Vec<Address>,
    dialer: Dialer,
    clock: Arc<dyn Clock>,
    node_timeout: Duration,
    known: Mutex<KnownTopology>,
    refreshed: Recent<()>,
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
