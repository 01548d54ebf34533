//! What many clients cost a server, if each of them needs little.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use everlock::cluster::{InitOptions, Limits};
use everlock::{AcquireOptions, Redlock};
use everlock_benches::{LEASE, cpu_nanos, runtime};
use everlock_testkit::{RedisCluster, RedisServer, TlsFiles};
use rslock::LockManager;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{COMMANDS, counter, is_chosen};
use crate::Plan;
use crate::table::{Figures, Row, Table, count};

pub(super) const TITLE: &str = "Many clients";

const SECOND: Duration = Duration::from_secs(1);
/// As with `?init=30s`.
const MAX_LEASE: Duration = Duration::from_secs(30);
/// The clients start one after the other within this time.
const START: Duration = Duration::from_secs(4);
const STALL: Duration = Duration::from_secs(3);
/// The time from the last start, or from the end of the stall, to the measurement.
const SETTLING: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
struct Load {
    servers: usize,
    clients: usize,
    /// Whether each client renews one lock. Otherwise it takes and releases a lock each second.
    holds: bool,
    has_tls: bool,
    /// Whether a second measurement follows a stall of the server.
    stalls: bool,
}

const USUAL: Load = Load { servers: 1, clients: 200, holds: false, has_tls: false, stalls: false };
const LOADS: [Load; 8] = [
    USUAL,
    Load { holds: true, ..USUAL },
    Load { servers: 3, ..USUAL },
    Load { clients: 2_000, stalls: true, ..USUAL },
    Load { clients: 4_000, ..USUAL },
    Load { clients: 500, has_tls: true, stalls: true, ..USUAL },
    Load { clients: 1_000, has_tls: true, stalls: true, ..USUAL },
    Load { clients: 2_000, has_tls: true, stalls: true, ..USUAL },
];

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let (files, mut rows) = (TlsFiles::make(), Vec::new());
    for load in LOADS {
        for locker in ["everlock", "rslock"] {
            // The other sizes only look for the limit of everlock.
            let is_needed = locker == "everlock"
                || load.clients == 200
                || load.clients == 2_000 && load.has_tls;
            if is_needed && is_chosen(&format!("{}: {locker}", load.name())) {
                let nodes = load.start_servers(&files);
                rows.extend(runtime(2).block_on(load.run(locker, &nodes, plan.time * 12)));
            }
        }
    }
    vec![Table {
        title: TITLE,
        about: "Each client has its own connections and its own name. It *locks* and releases that name once a second, \
                with its default retries, or *holds* it with a lease of 10 s. One server is set up as by `?init=30s`. The clients start \
                within 4 s, and share the cores with the servers. A measurement of 12 s begins 5 s later, or 5 s after a \
                *stall*, for which the server is stopped for 3 s. A client is *served* if it got a lock, or kept it. \
                Connections, commands and CPU are those of one server. TLS uses a certificate with a P-256 key.",
        rows,
    }]
}

impl Load {
    fn name(self) -> String {
        let work = if self.holds { "hold" } else { "lock" };
        let tls = if self.has_tls { " with TLS" } else { "" };
        format!("{}{tls}, {} {work}", count(self.servers, "server"), count(self.clients, "client"))
    }

    fn start_servers(self, files: &TlsFiles) -> RedisCluster {
        RedisCluster::start_with(self.servers, |_, server| {
            if self.has_tls {
                server.tls(&files.certificate(), &files.key(), &files.ca())
            } else {
                server
            }
        })
    }

    async fn run(self, locker: &'static str, nodes: &RedisCluster, time: Duration) -> Vec<Row> {
        // rslock takes no certificate of an authority with a URL. Its check would cost the server nothing.
        let with_tls = |server: &RedisServer| format!("rediss://{}/#insecure", server.addr());
        let urls = if self.has_tls {
            nodes.servers().iter().map(with_tls).collect()
        } else {
            nodes.urls()
        };
        // A single server gets the format that `?init=` gives it.
        let options =
            InitOptions::new().new_servers(true).limits(Limits::new().max_lease(MAX_LEASE));
        let options = options.format(if self.servers == 1 { 4 } else { 3 });
        let first = Redlock::builder().node_urls(urls.clone()).initialise_with(options);
        first.connect().await.expect("the nodes can be opened");
        let successes: Arc<[_]> = (0..self.clients).map(|_| AtomicU32::new(0)).collect();
        for client in 0..self.clients {
            let (urls, successes) = (urls.clone(), Arc::clone(&successes));
            tokio::spawn(async move {
                sleep(START.mul_f64(client as f64 / self.clients as f64)).await;
                let (key, successes) = (format!("bench:{client}"), &successes[client]);
                match locker {
                    "everlock" => self.use_everlock(urls, &key, successes).await,
                    _ => self.use_rslock(urls, &key, successes).await,
                }
            });
        }
        sleep(START + SETTLING).await;
        let mut rows = vec![Row::of(&self.name(), locker)];
        rows[0].add(self.measure(&nodes[0], &successes, time).await);
        if self.stalls {
            nodes.pause(0);
            sleep(STALL).await;
            nodes.resume(0);
            sleep(SETTLING).await;
            rows.push(Row::of("the same after a stall", locker));
            rows[1].add(self.measure(&nodes[0], &successes, time).await);
        }
        rows
    }

    async fn use_everlock(self, urls: Vec<String>, key: &str, successes: &AtomicU32) {
        let client = Redlock::builder().node_urls(urls).connect().await;
        let (client, options) = (client.expect("the nodes can be opened"), AcquireOptions::new());
        let (mut turns, mut held) = (interval(SECOND), None);
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            turns.tick().await;
            if held.is_none() {
                held = client.lock(key, options.clone().lease(LEASE)).await.ok();
            }
            if held.as_ref().is_some_and(|guard| guard.is_valid()) {
                successes.fetch_add(1, Ordering::Relaxed);
            }
            if let Some(guard) = held.take_if(|_| !self.holds) {
                // The client repeats a release that fails.
                _ = guard.release().await;
            }
        }
    }

    async fn use_rslock(self, urls: Vec<String>, key: &str, successes: &AtomicU32) {
        let (client, mut held) = (LockManager::new(urls), None);
        let mut turns = interval(if self.holds { LEASE / 3 } else { SECOND });
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            turns.tick().await;
            held = match &held {
                Some(lock) => client.extend(lock, LEASE).await.ok(),
                None => client.lock(key.as_bytes(), LEASE).await.ok(),
            };
            successes.fetch_add(held.is_some().into(), Ordering::Relaxed);
            if let Some(lock) = held.take_if(|_| !self.holds) {
                client.unlock(&lock).await;
            }
        }
    }

    async fn measure(
        self,
        server: &RedisServer,
        successes: &[AtomicU32],
        time: Duration,
    ) -> Figures {
        let pid = server.pid().expect("the server runs").to_string();
        let read = || {
            let connections = counter(server, "total_connections_received");
            [connections, counter(server, COMMANDS), cpu_nanos(&pid) as f64 / 1e7]
        };
        let take = || successes.iter().map(|it| it.swap(0, Ordering::Relaxed)).collect::<Vec<_>>();
        let (before, _, began) = (read(), take(), Instant::now());
        sleep(time).await;
        let (after, counts, seconds) = (read(), take(), began.elapsed().as_secs_f64());
        let [connections, commands, cpu] = [0, 1, 2].map(|it| (after[it] - before[it]) / seconds);
        let locks = if self.holds { f64::NAN } else { counts.iter().sum::<u32>().into() };
        vec![
            ("clients served", counts.iter().filter(|count| **count > 0).count() as f64),
            ("locks/s", locks / seconds),
            ("new connections/s", connections),
            ("commands/s per client", commands / self.clients as f64),
            ("Redis CPU, % of a core", cpu),
        ]
    }
}
