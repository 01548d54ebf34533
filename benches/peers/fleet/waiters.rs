//! Separate clients wait for one lock.

use std::time::Duration;

use everlock_benches::{
    Contention, Etcd, Locker, Relay, Seen, Way, connect, contended_among, nothing_left, runtime,
};
use everlock_testkit::RedisCluster;

use self::Client::{Everlock, Fifo, Permits, Rslock};
use super::{COMMANDS, counter, is_chosen};
use crate::table::{Figures, Row, Table, count};
use crate::{Plan, RSLOCK_DELAY, etcd};

pub(super) const TITLE: &str = "Separate clients wait for one lock";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Everlock,
    Fifo,
    Permits,
    Rslock,
    Etcd,
}

impl Client {
    const fn name(self) -> &'static str {
        match self {
            Everlock => "everlock",
            Fifo => "everlock, FIFO",
            Permits => "everlock, 10 permits",
            Rslock => "rslock",
            Self::Etcd => "etcd",
        }
    }
}

#[derive(Clone, Copy)]
struct Load {
    servers: usize,
    dead: usize,
    clients: usize,
    /// In milliseconds.
    hold: u64,
    /// By how many milliseconds the first client is farther away.
    distance: u64,
    /// The duration, in rounds of the plan.
    rounds: u32,
}

const PAIR: Load = Load { servers: 1, dead: 0, clients: 2, hold: 5, distance: 0, rounds: 3 };
const GROUP: Load = Load { clients: 20, rounds: 5, ..PAIR };
const CROWD: Load = Load { clients: 200, rounds: 10, ..PAIR };
const LOADS: [(Load, &[Client]); 13] = [
    (PAIR, &[Everlock, Rslock]),
    (Load { hold: 50, distance: 2, rounds: 5, ..PAIR }, &[Everlock, Rslock]),
    (Load { hold: 1_000, distance: 2, rounds: 10, ..PAIR }, &[Everlock]),
    (GROUP, &[Everlock, Permits, Rslock]),
    (Load { distance: 20, ..GROUP }, &[Everlock, Fifo]),
    (Load { distance: 150, ..GROUP }, &[Everlock]),
    (Load { rounds: 60, ..CROWD }, &[Everlock]),
    (CROWD, &[Fifo, Permits, Client::Etcd, Rslock]),
    (Load { servers: 3, ..PAIR }, &[Everlock, Rslock]),
    (Load { servers: 3, dead: 1, ..GROUP }, &[Everlock, Rslock]),
    (Load { servers: 3, rounds: 60, ..CROWD }, &[Everlock]),
    (Load { servers: 3, ..CROWD }, &[Fifo, Client::Etcd, Rslock]),
    (Load { servers: 3, hold: 50, rounds: 20, ..CROWD }, &[Everlock]),
];

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let (mut rows, has_etcd) = (Vec::new(), etcd::is_installed());
    for (load, clients) in LOADS {
        let terms = Contention::lasting(load.clients, plan.time * load.rounds);
        let terms =
            Contention { hold: Duration::from_millis(load.hold), delay: RSLOCK_DELAY, ..terms };
        for &client in clients.iter().filter(|it| has_etcd || **it != Client::Etcd) {
            if is_chosen(&format!("{}: {}", load.name(), client.name())) {
                let mut row = Row::of(&load.name(), client.name());
                row.add(match client {
                    Client::Etcd => runtime(1).block_on(load.on_etcd(terms)),
                    _ => runtime(1).block_on(load.on_redis(client, terms)),
                });
                rows.push(row);
            }
        }
    }
    vec![Table {
        title: TITLE,
        about: "Each client has its own connections, and one task that takes the same lock again and again, for 5 ms unless \
                the row names another hold. All tasks share one thread. A run lasts 3 to 20 s, and a minute for \
                everlock's plain lock with 200 clients and 5 ms. Waits that are unfinished by then run to their end, and count in the \
                times, but not in the locks of a client. Commands and socket writes are those of one server, with the commands in \
                scripts. etcd has its data in memory, and its clients use the leader's lock service over HTTP.",
        rows,
    }]
}

impl Load {
    fn name(self) -> String {
        let parts = [
            Some(count(self.servers, "server")),
            (self.dead > 0).then(|| "one dead".to_owned()),
            Some(count(self.clients, "client")),
            (self.distance > 0).then(|| format!("one {} ms away", self.distance)),
            (self.hold != PAIR.hold).then(|| format!("holds of {} ms", self.hold)),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    async fn on_etcd(self, terms: Contention) -> Figures {
        let (_data, members) = etcd::start(self.servers).await;
        let mut lockers = Vec::new();
        for _ in 0..self.clients {
            lockers.push(Locker::Etcd(Etcd::connect(members[self.servers - 1].addr).await));
        }
        figures(&contended_among(&lockers, terms).await)
    }

    async fn on_redis(self, client: Client, terms: Contention) -> Figures {
        let (nodes, distance) =
            (RedisCluster::start(self.servers), Duration::from_millis(self.distance));
        let relays: Vec<_> =
            nodes.servers().iter().map(|it| Relay::start(it.addr(), distance)).collect();
        let mut lockers = Vec::new();
        // A near client initialises the servers.
        for index in (0..self.clients).rev() {
            let is_far = index == 0 && !distance.is_zero();
            let urls = if is_far { relays.iter().map(Relay::url).collect() } else { nodes.urls() };
            lockers.push(match client {
                Rslock => Locker::rslock(urls, RSLOCK_DELAY),
                Fifo => Locker::Everlock(connect(urls).await, Way::InTurn),
                Permits => Locker::Everlock(connect(urls).await, Way::Permits(10)),
                _ => Locker::Everlock(connect(urls).await, Way::Handles),
            });
        }
        (1..=self.dead).for_each(|node| nodes.kill(node));
        let counters = || [COMMANDS, "total_writes_processed"].map(|it| counter(&nodes[0], it));
        let before = counters();
        let seen = contended_among(&lockers, terms).await;
        let after = counters();
        (1..=self.dead).for_each(|node| nodes.restart(node));
        nothing_left(&nodes).await;
        let per_lock = |index: usize| (after[index] - before[index]) / seen.waits.len() as f64;
        [figures(&seen), vec![("commands per lock", per_lock(0)), ("socket writes", per_lock(1))]]
            .concat()
    }
}

fn figures(seen: &Seen) -> Figures {
    // Each client's last lock ends after the time of the run.
    let shares = seen.shares.iter().map(|locks| locks.saturating_sub(1));
    vec![
        ("locks/s", seen.waits.len() as f64 / seen.took.as_secs_f64()),
        ("held, %", 100.0 * seen.held.div_duration_f64(seen.took)),
        ("fewest locks of a client", shares.clone().min().unwrap_or_default() as f64),
        ("most", shares.max().unwrap_or_default() as f64),
        ("longest wait, s", seen.waits.max() as f64 / 1e6),
    ]
}
