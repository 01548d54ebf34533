//! Many held locks, and many waiters for one lock.

use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_benches::{Locker, Meter, Way, commands, connect, nothing_left, runtime};
use everlock_testkit::RedisCluster;
use tokio::task::JoinSet;

use crate::table::{Row, Table};
use crate::{Plan, own_keys};

const TASKS: usize = 64;
const HELD: [u64; 3] = [0, 10_000, 100_000];
const WAITING: usize = 10_000;
const LONG: Duration = Duration::from_mins(4);
const WATCHED: Duration = Duration::from_secs(5);

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let runtime = runtime(1);
    let held = runtime.block_on(held(plan));
    let waiting = runtime.block_on(waiting());
    vec![
        Table {
            title: "Many held locks",
            about: "64 tasks acquire and release their own keys while other locks are held.",
            rows: held,
        },
        Table {
            title: "Many waiters",
            about: "10,000 tasks of one process wait for one lock, with a retry delay of 500 ms. \
                    Commands are counted on all five nodes together.",
            rows: vec![waiting],
        },
    ]
}

async fn held(plan: Plan) -> Vec<Row> {
    let nodes = RedisCluster::start(5);
    let redlock = connect(nodes.urls()).await;
    let locker = Locker::Everlock(redlock.clone(), Way::Grants);
    let (mut rows, mut present) = (Vec::new(), 0);
    for wanted in HELD {
        hold(&redlock, present..wanted).await;
        present = wanted;
        let mut row = Row::of(&format!("{wanted} held"), "everlock");
        for _ in 0..plan.rounds {
            row.add(own_keys::measure(&locker, &nodes, TASKS, plan.time).await);
        }
        rows.push(row);
    }
    rows
}

/// Acquires these locks and keeps them, up to 256 at a time.
pub(crate) async fn hold(redlock: &Redlock, which: std::ops::Range<u64>) {
    let mut running = JoinSet::new();
    for number in which {
        if running.len() >= 256 {
            running.join_next().await;
        }
        let redlock = redlock.clone();
        running.spawn(async move {
            let options = AcquireOptions::new().lease(LONG).retries(10);
            let grant = redlock.acquire(format!("held:{number}"), options).await;
            assert!(grant.is_ok(), "the key is free");
        });
    }
    while let Some(done) = running.join_next().await {
        done.expect("the lock is acquired");
    }
}

async fn waiting() -> Row {
    let nodes = RedisCluster::start(5);
    let redlock = connect(nodes.urls()).await;
    let lease = AcquireOptions::new().lease(LONG);
    let grant = redlock.acquire("bench:one", lease).await;
    let grant = grant.expect("the key is free");
    let before = memory("VmRSS:");
    let mut waiting = JoinSet::new();
    for _ in 0..WAITING {
        let redlock = redlock.clone();
        waiting.spawn(async move {
            let options = AcquireOptions::new().lease(LONG).retries(400);
            redlock.acquire("bench:one", options).await.map(drop)
        });
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let grown = memory("VmRSS:").saturating_sub(before);
    let (meter, before) = (Meter::start(&nodes), commands(&nodes));
    tokio::time::sleep(WATCHED).await;
    let commands = (commands(&nodes) - before) as f64 / WATCHED.as_secs_f64();
    let cpu = meter.own_micros() as f64 / WATCHED.as_micros() as f64;
    waiting.shutdown().await;
    redlock.release(&grant).await.expect("it is held");
    nothing_left(&nodes).await;
    let mut row = Row::of("10,000 waiting", "everlock");
    row.add(vec![
        ("memory per waiter, KiB", grown as f64 / 1_024.0 / WAITING as f64),
        ("commands/s", commands),
        ("client CPU, % of a core", cpu * 100.0),
    ]);
    row
}

/// A field of the memory of this process, in bytes.
pub(crate) fn memory(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1_024
}
