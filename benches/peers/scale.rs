//! Free locks beside many held ones.

use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_benches::{Locker, Way, connect, memory_of, runtime};
use everlock_testkit::RedisCluster;
use tokio::task::JoinSet;

use crate::table::{Row, Table, whole};
use crate::{Plan, own_keys};

const TASKS: usize = 64;
const HELD: [u64; 3] = [0, 10_000, 100_000];
const LONG: Duration = Duration::from_mins(4);

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    vec![Table {
        title: "Many held locks",
        about: "64 tasks acquire and release their own keys while other locks are held.",
        rows: runtime(1).block_on(held(plan)),
    }]
}

async fn held(plan: Plan) -> Vec<Row> {
    let nodes = RedisCluster::start(5);
    let redlock = connect(nodes.urls()).await;
    let locker = Locker::Everlock(redlock.clone(), Way::Grants);
    let (mut rows, mut present) = (Vec::new(), 0);
    for wanted in HELD {
        hold(&redlock, present..wanted).await;
        present = wanted;
        let mut row = Row::of(&format!("{} held", whole(wanted)), "everlock");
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

/// A field of the memory of this process, in bytes.
pub(crate) fn memory(field: &str) -> u64 {
    memory_of("self", field)
}
