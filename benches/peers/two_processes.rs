//! Two processes compete for one key. This measures the time from a release until the next acquire.
//!
//! The workers run this program again. They print the times of their sections by a clock that all
//! processes share. The sections are checked before they are counted.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_benches::{Connection, Locker, ProxyLock, Server, Way, connect, histogram, runtime};
use everlock_testkit::RedisCluster;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::Plan;
use crate::table::{Figures, Table, count};

const WORKER: &str = "EVERLOCK_BENCH_WORKER";
const KEY: &str = "bench:two";
const HOLD: Duration = Duration::from_millis(5);
/// The retry delay of everlock, which wakes its waiters earlier.
const LONG_DELAY: Duration = Duration::from_millis(500);
/// The retry delay of rslock, which polls.
const SHORT_DELAY: Duration = Duration::from_millis(5);

/// One section, in microseconds since boot.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
struct Section {
    process: usize,
    asked: u64,
    acquired: u64,
    released: u64,
    token: u64,
}

/// How a worker locks.
#[derive(Clone, Copy, Deserialize, Serialize)]
enum Kind {
    Everlock(Way),
    Rslock,
    Proxy,
}

/// The settings of a worker.
#[derive(Deserialize, Serialize)]
struct Order {
    process: usize,
    nodes: Vec<String>,
    kind: Kind,
    /// The address of its proxy.
    proxy: SocketAddr,
    tasks: usize,
    time: Duration,
}

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(5);
    let rows = runtime(1).block_on(async {
        // Initialises the nodes for the workers.
        connect(nodes.urls()).await;
        let one = Server::everlock(&nodes, &[], &[]).await;
        let other = Server::everlock(&nodes, &[], &[]).await;
        let proxies = [one.addr, other.addr];
        let grants = Kind::Everlock(Way::Grants);
        let clients = [
            ("everlock", [grants; 2]),
            ("everlock, with_lock", [Kind::Everlock(Way::Sections); 2]),
            ("everlock, FIFO", [Kind::Everlock(Way::InTurn); 2]),
            ("everlock, two proxies", [Kind::Proxy; 2]),
            ("everlock, library and proxy", [grants, Kind::Proxy]),
            ("rslock, tuned", [Kind::Rslock; 2]),
        ];
        let mut rows = Vec::new();
        for tasks in [1, 8] {
            let load = format!("2 × {}", count(tasks, "task"));
            let measure = async |kinds: &[Kind; 2]| {
                let orders = [0, 1].map(|process| Order {
                    process,
                    nodes: nodes.urls(),
                    kind: kinds[process],
                    proxy: proxies[process],
                    tasks,
                    time: plan.time,
                });
                measure(orders).await
            };
            rows.extend(plan.compare(&nodes, &load, &clients, measure).await);
        }
        rows
    });
    vec![Table {
        title: "One key, two processes",
        about: "Two processes lock the same key and hold it for 5 ms. The hand-over is the time \
                from a release until another task has the lock. everlock wakes waiters after a \
                release, and rslock retries every 5 ms. With *two proxies*, each process uses its \
                own proxy. With *library and proxy*, only one process uses a proxy. *fewer / \
                more* is the ratio between the locks of the two processes.",
        rows,
    }]
}

async fn measure(orders: [Order; 2]) -> Figures {
    let program = std::env::current_exe().expect("this program has a path");
    let workers = orders.map(|order| {
        let order = serde_json::to_string(&order).expect("settings are JSON");
        let mut worker = Command::new(&program);
        let worker = worker.env(WORKER, order).stdout(Stdio::piped());
        let worker = worker.kill_on_drop(true).spawn();
        worker.expect("this program can be started")
    });
    let mut sections = Vec::new();
    for worker in workers {
        let output = worker.wait_with_output().await;
        let output = output.expect("a worker ends");
        assert!(output.status.success(), "a worker failed");
        let done: Vec<Section> = serde_json::from_slice(&output.stdout).expect("sections");
        sections.extend(done);
    }
    evaluate(sections)
}

fn evaluate(mut sections: Vec<Section>) -> Figures {
    sections.sort_by_key(|section| section.acquired);
    // Counts only while both processes run.
    let of = |process: usize| sections.iter().filter(move |of| of.process == process);
    let both_from = (0..2).filter_map(|process| of(process).map(|of| of.asked).min());
    let both_from = both_from.max().unwrap_or_default();
    let both_until = (0..2).filter_map(|process| of(process).map(|of| of.released).max());
    let both_until = both_until.min().unwrap_or_default();
    let (mut hand_overs, mut across) = (histogram(), histogram());
    let mut waits = histogram();
    let (mut counts, mut held) = ([0u64; 2], 0);
    for pair in sections.windows(2) {
        let [before, after] = [pair[0], pair[1]];
        assert!(after.acquired >= before.released, "two holders at once");
        assert!(after.token == 0 || after.token > before.token, "tokens rise");
        if after.acquired < both_from || after.acquired > both_until {
            continue;
        }
        counts[after.process] += 1;
        held += after.released - after.acquired;
        waits += after.acquired - after.asked;
        if after.asked <= before.released {
            hand_overs += after.acquired - before.released;
            if after.process != before.process {
                across += after.acquired - before.released;
            }
        }
    }
    let [fewer, more] = [counts[0].min(counts[1]), counts[0].max(counts[1])];
    let seconds = both_until.saturating_sub(both_from).max(1) as f64 / 1e6;
    let ms = |of: &Histogram<u64>, quantile| of.value_at_quantile(quantile) as f64 / 1_000.0;
    vec![
        ("locks/s", (fewer + more) as f64 / seconds),
        ("held, %", held as f64 / seconds / 1e4),
        ("hand-over p50, ms", ms(&hand_overs, 0.5)),
        ("p99, ms", ms(&hand_overs, 0.99)),
        ("to the other process p50, ms", ms(&across, 0.5)),
        ("wait p99, ms", ms(&waits, 0.99)),
        ("longest, ms", ms(&waits, 1.0)),
        ("fewer / more", fewer as f64 / more.max(1) as f64),
    ]
}

/// Runs the worker if this process was started as one. Returns whether it was.
pub(crate) fn work_if_asked() -> bool {
    let Ok(order) = std::env::var(WORKER) else {
        return false;
    };
    let order = serde_json::from_str(&order).expect("valid settings");
    let sections = runtime(1).block_on(work(order));
    let sections = serde_json::to_string(&sections).expect("sections are JSON");
    println!("{sections}");
    true
}

/// The lock client of a task.
enum Client {
    Own(Locker),
    Proxy(ProxyLock),
}

async fn work(order: Order) -> Vec<Section> {
    // All tasks share it.
    let locker = match order.kind {
        Kind::Everlock(way) => Some(Locker::Everlock(connect(order.nodes).await, way)),
        Kind::Rslock => Some(Locker::rslock(order.nodes, SHORT_DELAY)),
        Kind::Proxy => None,
    };
    let until = now() + u64::try_from(order.time.as_micros()).expect("a short time");
    let mut running = JoinSet::new();
    for _ in 0..order.tasks {
        let client = if let Some(locker) = &locker {
            Client::Own(locker.clone())
        } else {
            let connection = Connection::open(order.proxy).await;
            Client::Proxy(ProxyLock::new(connection, KEY, LONG_DELAY))
        };
        running.spawn(sections(client, order.process, until));
    }
    running.join_all().await.concat()
}

/// Runs sections until this time.
async fn sections(mut client: Client, process: usize, until: u64) -> Vec<Section> {
    let mut sections = Vec::new();
    while now() < until {
        let mut done = Section { process, asked: now(), ..Section::default() };
        let mut section = async |token: Option<u64>| {
            done.token = token.unwrap_or_default();
            done.acquired = now();
            tokio::time::sleep(HOLD).await;
            done.released = now();
        };
        match &mut client {
            Client::Own(locker) => {
                locker.cycle(KEY, LONG_DELAY, section).await;
            }
            Client::Proxy(lock) => {
                let token = lock.acquire().await;
                section(token).await;
                lock.release().await;
            }
        }
        sections.push(done);
    }
    sections
}

/// Microseconds since the machine started.
fn now() -> u64 {
    u64::try_from(SystemClock.now().since_origin().as_micros()).expect("the time fits")
}
