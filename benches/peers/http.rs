//! Compares the proxy with other servers over HTTP.
//!
//! The client is minimal, so that the results show the servers. It checks each response.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use everlock_benches::{Connection, Meter, ProxyLock, connect, cpu_nanos, histogram, runtime};
use everlock_testkit::RedisCluster;
use hdrhistogram::Histogram;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Plan;
use crate::http_peers::{self, Dialect, Peer};
use crate::table::{Figures, Table, count};

pub(crate) const FAIR: &str = "64 for one key, FIFO";

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(5);
    let rows = runtime(1).block_on(async {
        // Initialises the nodes for the proxy.
        connect(nodes.urls()).await;
        let mut peers = http_peers::all(&nodes).await;
        let mut rows = Vec::new();
        for connections in [1, 64] {
            let load = count(connections, "connection");
            let plan = plan.in_short_turns();
            let measure =
                async |peer: &Peer| measure(peer, &nodes, (connections, false), plan.time).await;
            rows.extend(plan.compare(&nodes, &load, &peers, measure).await);
        }
        peers.retain(|(name, _)| ["everlock serve", "etcd"].contains(name));
        let measure = async |peer: &Peer| measure(peer, &nodes, (64, true), plan.time).await;
        rows.extend(plan.compare(&nodes, FAIR, &peers, measure).await);
        rows
    });
    vec![Table {
        title: "Over HTTP",
        about: "Each connection acquires and releases its own key, except with FIFO. Requests have the \
                fields that the clients send, and releases name their step. The servers use the same \
                five nodes. With *two proxies*, one gets the acquires and the other the releases. \
                With *keys, metrics*, everlock checks an API key in each request, and \
                its metrics are read each second. *rslock behind hyper* is a minimal server with \
                rslock, and one thread like the proxy. *hyper alone* responds without a lock. etcd has one member that stores its \
                data in memory, and is called through its JSON gateway.",
        rows,
    }]
}

pub(crate) async fn measure(
    peer: &Peer,
    nodes: &RedisCluster,
    connections: (usize, bool),
    time: Duration,
) -> Figures {
    let (_, locks) = load(open(peer, connections).await, time / 8).await;
    let servers = || std::iter::once(&peer.server).chain(&peer.other);
    let used = || servers().map(|server| cpu_nanos(&server.pid().to_string())).sum::<u64>();
    let (meter, before) = (Meter::start(nodes), used());
    let started = Instant::now();
    let (waits, _locks) = load(locks, time).await;
    let took = started.elapsed().as_secs_f64();
    let cycles = waits.len().max(1) as f64;
    let cpu = (used() - before) as f64 / 1_000.0;
    vec![
        ("locks/s", cycles / took),
        ("acquire p50, µs", waits.value_at_quantile(0.5) as f64),
        ("p99, µs", waits.value_at_quantile(0.99) as f64),
        ("server's CPU, µs", cpu / cycles),
        ("nodes' CPU, µs", meter.nodes_micros(nodes) as f64 / cycles),
    ]
}

/// Opens the connections, each with its lock.
async fn open(peer: &Peer, (connections, is_fair): (usize, bool)) -> Vec<Lock> {
    let mut locks = Vec::new();
    for number in 0..connections {
        let other = match &peer.other {
            Some(server) => Some(Connection::open(server.addr).await),
            None => None,
        };
        let connection = Connection::open(peer.server.addr).await.with_key(peer.key.as_deref());
        let key = format!("bench:{}", if is_fair { 0 } else { number });
        locks.push(Lock::new(peer.dialect, (connection, other), &key, is_fair).await);
    }
    locks
}

/// Acquires and releases each lock for this time. Returns the times of the acquires, and the locks for another run.
async fn load(locks: Vec<Lock>, time: Duration) -> (Histogram<u64>, Vec<Lock>) {
    let until = Instant::now() + time;
    let mut running = JoinSet::new();
    for mut lock in locks {
        running.spawn(async move {
            let mut waits = Vec::new();
            while Instant::now() < until {
                let asked = Instant::now();
                lock.acquire().await;
                waits.push(u64::try_from(asked.elapsed().as_micros()).unwrap_or(u64::MAX));
                lock.release().await;
            }
            (waits, lock)
        });
    }
    let (mut all, mut locks) = (histogram(), Vec::new());
    while let Some(done) = running.join_next().await {
        let (waits, lock) = done.expect("a connection does not fail");
        for wait in waits {
            all += wait;
        }
        locks.push(lock);
    }
    (all, locks)
}

/// The lock of one connection.
enum Lock {
    Evermind(ProxyLock),
    Etcd {
        connection: Connection,
        acquire: String,
        /// Contains the key from the last response.
        release: String,
    },
}

impl Lock {
    async fn new(
        dialect: Dialect,
        (mut connection, other): (Connection, Option<Connection>),
        key: &str,
        is_fair: bool,
    ) -> Self {
        match dialect {
            Dialect::Evermind => {
                let delay = Duration::from_millis(500);
                Self::Evermind(
                    ProxyLock::new(connection, key, delay).in_turn(is_fair).releasing_over(other),
                )
            }
            Dialect::Etcd => {
                let granted = connection.post("/v3/lease/grant", r#"{"TTL":60}"#).await;
                let lease = granted["ID"].as_str().expect("a lease has an id");
                Self::Etcd {
                    connection,
                    acquire: json!({"name": STANDARD.encode(key), "lease": lease}).to_string(),
                    release: String::new(),
                }
            }
        }
    }

    async fn acquire(&mut self) {
        match self {
            Self::Evermind(lock) => {
                lock.acquire().await;
            }
            Self::Etcd { connection, acquire, release } => {
                let response = connection.post("/v3/lock/lock", acquire).await;
                *release = json!({"key": response["key"]}).to_string();
            }
        }
    }

    async fn release(&mut self) {
        match self {
            Self::Evermind(lock) => lock.release().await,
            Self::Etcd { connection, release, .. } => {
                connection.post("/v3/lock/unlock", release).await;
            }
        }
    }
}
