//! The server of each node, and the addresses that lead the processes to them.

use std::sync::Arc;
use std::time::Duration;

use everlock::cluster::Cluster;
use everlock::testing::prelude::*;
use everlock::{Redlock, RedlockBuilder};
use everlock_testkit::simulated::{Data, Server, Setup};
use everlock_testkit::workload::single::STALE_TIME_OF_NAME;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::address::Address;
use crate::notes::Notes;
use crate::plan::Place;
use crate::process::Process;
use crate::time::micros;
use crate::wire::Wire;
use crate::zones::Zones;

pub(crate) const MARKER: &str = "everlock~marker";
/// The number of the operator's process, which is that of no other one.
const OPERATOR: usize = 99;
/// A node must vote again within this time after its fault.
const RECOVERY: Duration = Duration::from_millis(60_000 + STALE_TIME_OF_NAME);

pub(crate) struct Servers {
    pub(crate) notes: Arc<Notes>,
    zones: Arc<Zones>,
    /// The parameters of the URLs.
    query: String,
    /// Whether the URLs have host names. Otherwise each has the IP address of a load balancer.
    has_names: bool,
    /// The newest server of each node. An address may still lead to an earlier one.
    newest: Mutex<Vec<Arc<Server>>>,
    pub(crate) addresses: Mutex<Vec<Arc<Address>>>,
}

impl Servers {
    /// Starts empty servers.
    pub(crate) fn start(
        setups: Vec<Setup>,
        (query, has_names): (&str, bool),
        zones: &Arc<Zones>,
        notes: &Arc<Notes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            notes: Arc::clone(notes),
            zones: Arc::clone(zones),
            query: query.to_owned(),
            has_names,
            newest: Mutex::new(setups.into_iter().map(Server::start).collect()),
            addresses: Mutex::default(),
        })
    }

    pub(crate) fn all(&self) -> Vec<Arc<Server>> {
        self.newest.lock().clone()
    }

    pub(crate) fn of(&self, node: usize) -> Arc<Server> {
        Arc::clone(&self.newest.lock()[node])
    }

    /// Makes this the newest server of a node. No address leads to it before [`Self::announce`].
    pub(crate) fn set(&self, node: usize, server: Arc<Server>) {
        self.newest.lock()[node] = server;
    }

    /// Starts a successor in this zone: a promoted replica with the present data, or an empty server. The old server
    /// keeps running.
    pub(crate) fn replace(&self, node: usize, zone: usize, successor: Successor) {
        let (old, is_promoted) = (self.of(node), successor == Successor::Replica);
        let data = if is_promoted { old.snapshot() } else { Data::default() };
        self.notes.say(format_args!("node {node} gets a successor in zone {zone}: {successor:?}"));
        let change = |it: &mut Setup| {
            (it.zone, it.is_promoted, it.machine) = (zone, is_promoted, it.machine + 1);
        };
        self.set(node, old.successor(data, change));
    }

    /// Lets the names lead the `chosen` processes to the newest servers.
    pub(crate) fn announce(&self, chosen: impl Fn(&Process) -> bool) {
        for address in self.addresses.lock().iter().filter(|it| chosen(&it.process)) {
            *address.server.lock() = self.of(address.node);
        }
    }

    /// The `chosen` processes can't resolve any name for this time.
    pub(crate) fn fail_look_ups(&self, chosen: impl Fn(&Process) -> bool, length: Duration) {
        for address in self.addresses.lock().iter().filter(|it| chosen(&it.process)) {
            *address.fails_until.lock() = self.notes.now() + micros(length);
        }
    }

    /// The round trip from a process to its farthest node, in microseconds.
    pub(crate) fn round_trip(&self, process: usize) -> u64 {
        let addresses = self.addresses.lock();
        let own = addresses.iter().filter(|it| it.process.number == process);
        own.map(|it| it.round_trip()).max().unwrap_or(0)
    }

    /// A new client in this process. `wire` gives its link to each node.
    pub(crate) fn client(
        &self,
        process: &Arc<Process>,
        wire: impl Fn(usize) -> Arc<Wire>,
    ) -> RedlockBuilder {
        let addresses = self.resolve(process, self.all(), wire);
        self.addresses.lock().extend(addresses.clone());
        self.builder(process, addresses)
    }

    /// The operator's commands for these servers. No fault of a link or a name hits them.
    pub(crate) fn operator(&self, servers: Vec<Arc<Server>>) -> Cluster {
        let process = Process::new(OPERATOR, Place::default(), &self.notes);
        let addresses = self.resolve(&process, servers, |_| Wire::new(1_000, &self.notes));
        self.builder(&process, addresses).cluster().unwrap()
    }

    fn resolve(
        &self,
        process: &Arc<Process>,
        servers: Vec<Arc<Server>>,
        wire: impl Fn(usize) -> Arc<Wire>,
    ) -> Vec<Arc<Address>> {
        let address = |(node, server)| Address {
            process: Arc::clone(process),
            node,
            wire: wire(node),
            zones: Arc::clone(&self.zones),
            server: Mutex::new(server),
            fails_until: 0.into(),
        };
        servers.into_iter().enumerate().map(address).map(Arc::new).collect()
    }

    fn builder(&self, process: &Arc<Process>, addresses: Vec<Arc<Address>>) -> RedlockBuilder {
        let host = |address: &Arc<Address>| {
            let name = address.server.lock().setup.name.clone();
            // A move appends a word to the name.
            let balancer = format!("192.0.{}.{}", name.len(), address.node + 1);
            if self.has_names { format!("{name}.invalid") } else { balancer }
        };
        let hosts: Vec<_> = addresses.iter().map(host).collect();
        Redlock::builder()
            .clock(process.clone())
            .entropy(process.clone())
            .node_urls(hosts.iter().map(|host| format!("redis://{host}/?{}", self.query)))
            .simulated_network(move |id| {
                let node = hosts.iter().position(|host| id.as_str().contains(host)).unwrap();
                Arc::clone(&addresses[node]).connect()
            })
    }

    pub(crate) async fn until_all_vote(&self) {
        let recovering = async {
            while !self.all().iter().all(|server| votes(server)) {
                sleep(Duration::from_millis(50)).await;
            }
        };
        if timeout(RECOVERY, recovering).await.is_err() {
            let markers: Vec<_> = self.all().iter().map(|server| server.get(MARKER)).collect();
            panic!("a node does not vote again at {}: {markers:#?}", self.notes.now());
        }
    }
}

/// The server that takes the place of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Successor {
    Replica,
    Empty,
}

/// Whether a server's marker lets it vote. `protocol/members/marker.rs` of the library has the order of the words.
fn votes(server: &Server) -> bool {
    server.get(MARKER).is_some_and(|marker| {
        let words: Vec<_> = marker.split(' ').collect();
        let (votes_from, run_id, clock_baseline) = (words[4].parse().unwrap(), words[6], words[11]);
        let has_no_wait_yet = marker.contains(" lost:") || marker.contains(" numbered:");
        run_id == server.run_id
            && clock_baseline != "-"
            && !has_no_wait_yet
            && server.setup.clock.wall().as_micros() >= votes_from
    })
}
