//! Requests arrive at random times, and the servers are a short network away.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_benches::{
    Connection, Locker, Meter, ProxyLock, Relay, Server, Way, connect, histogram, runtime,
};
use everlock_testkit::RedisCluster;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::is_chosen;
use crate::table::{Figures, Row, Table, count};
use crate::{Plan, RSLOCK_DELAY, http_peers};

pub(super) const TITLE: &str = "Random arrivals";

/// The mean time between two arrivals.
const MEAN_GAP: Duration = Duration::from_millis(1);
/// The relay's own work makes it a round trip of about 0.4 ms.
const DELAY: Duration = Duration::from_micros(200);
const MEDIAN: &str = "lock and release p50, ms";

#[derive(Clone)]
enum Client {
    Library(Locker),
    /// A server, and the connections to it that no request uses.
    Http(SocketAddr, Arc<Mutex<Vec<ProxyLock>>>),
}

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let on = |servers| runtime(1).block_on(compare_on(servers, plan.in_fifths()));
    vec![Table {
        title: TITLE,
        about: "1,000 requests a second arrive at random times, whether or not earlier ones have ended. Each locks a \
                free name, and releases it. A relay in front of each server adds the round trip. Over HTTP, rslock is \
                behind hyper. Each round is divided into five turns, and the ratio is computed for each turn.",
        rows: [1, 3].into_iter().flat_map(on).collect(),
    }]
}

async fn compare_on(servers: usize, plan: Plan) -> Vec<Row> {
    let nodes = RedisCluster::start(servers);
    let relays: Vec<_> = nodes.servers().iter().map(|it| Relay::start(it.addr(), DELAY)).collect();
    let urls: Vec<_> = relays.iter().map(Relay::url).collect();
    let everlock = Locker::Everlock(connect(urls.clone()).await, Way::Handles);
    let libraries = [everlock, Locker::rslock(urls.clone(), RSLOCK_DELAY)].map(Client::Library);
    let proxies = [Server::everlock_at(&urls, &[], &[]).await, http_peers::own(Some(urls)).await];
    let over_http = proxies.each_ref().map(|proxy| Client::Http(proxy.addr, Arc::default()));
    let mut rows = Vec::new();
    for (route, [everlock, rslock]) in [("library", libraries), ("HTTP", over_http)] {
        let load = format!("{}, {route}", count(servers, "server"));
        if is_chosen(&load) {
            let measure = async |it: &Client| measure(it, &nodes, &relays[0], plan.time).await;
            let clients = [("everlock", everlock), ("rslock", rslock)];
            let mut pair = plan.compare(&nodes, &load, &clients, measure).await;
            let of_rslock = pair[1].values(MEDIAN);
            pair[0].add_ratios("p50 ÷ rslock", MEDIAN, &of_rslock);
            rows.extend(pair);
        }
    }
    rows
}

async fn measure(client: &Client, nodes: &RedisCluster, relay: &Relay, time: Duration) -> Figures {
    let (meter, mut arrivals, mut running) = (Meter::start(nodes), arrivals(time), JoinSet::new());
    while arrivals.recv().await.is_some() {
        running.spawn(cycle(client.clone(), format!("bench:{}", uuid::Uuid::new_v4())));
    }
    let mut times = histogram();
    for took in running.join_all().await {
        times += u64::try_from(took.as_micros()).expect("a short time");
    }
    vec![
        (MEDIAN, times.value_at_quantile(0.5) as f64 / 1e3),
        ("p99, ms", times.value_at_quantile(0.99) as f64 / 1e3),
        ("Redis CPU per lock, µs", meter.nodes_micros(nodes) as f64 / times.len() as f64),
        ("round trip, ms", relay.round_trip().as_secs_f64() * 1e3),
    ]
}

/// The same Poisson arrivals for each client. They come from a thread, since tokio's timers have steps of a millisecond.
fn arrivals(time: Duration) -> mpsc::UnboundedReceiver<()> {
    let (sender, receiver) = mpsc::unbounded_channel();
    thread::spawn(move || {
        let (mut random, mut due) = (StdRng::seed_from_u64(1), SystemClock.now());
        let end = due + time;
        while due < end && sender.send(()).is_ok() {
            due = due + MEAN_GAP.mul_f64(-(1.0 - random.random::<f64>()).ln());
            thread::sleep(due.saturating_since(SystemClock.now()));
        }
    });
    receiver
}

/// The time for one lock and its release.
async fn cycle(client: Client, key: String) -> Duration {
    let began = Instant::now();
    match client {
        Client::Library(locker) => _ = locker.cycle(&key, RSLOCK_DELAY, async |_| ()).await,
        Client::Http(addr, unused) => {
            let kept = unused.lock().expect("no task panics").pop();
            let mut lock = match kept {
                Some(lock) => lock,
                None => ProxyLock::new(Connection::open(addr).await, &key, RSLOCK_DELAY),
            };
            lock.acquire().await;
            lock.release().await;
            unused.lock().expect("no task panics").push(lock);
        }
    }
    began.elapsed()
}
