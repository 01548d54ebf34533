//! Renews many held locks, which is most of the work of a real deployment.

use everlock_benches::{HeldLocks, Locker, Meter, Way, connect, runtime};
use everlock_testkit::RedisCluster;

use crate::table::{Row, Table, count};
use crate::{Plan, RSLOCK_DELAY};

pub(crate) const TITLE: &str = "Renewals";
const LOCKS: usize = 10_000;

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    vec![Table {
        title: TITLE,
        about: "Each client holds 10,000 locks. In a round, 64 tasks renew each of them once. Both clients ask all nodes. \
                There are five times as many rounds as elsewhere.",
        rows: [1, 3, 5]
            .into_iter()
            .flat_map(|nodes| runtime(1).block_on(compare(plan, nodes)))
            .collect(),
    }]
}

async fn compare(plan: Plan, nodes: usize) -> Vec<Row> {
    let (load, nodes) = (count(nodes, "node"), RedisCluster::start(nodes));
    let mut all = Vec::new();
    for (name, locker) in [
        ("everlock", Locker::Everlock(connect(nodes.urls()).await, Way::Grants)),
        ("rslock", Locker::rslock(nodes.urls(), RSLOCK_DELAY)),
    ] {
        all.push((Row::of(&load, name), HeldLocks::acquire(&locker, name, LOCKS).await));
    }
    for _ in 0..plan.in_fifths().rounds {
        for (row, locks) in &mut all {
            let meter = Meter::start(&nodes);
            let took = locks.renew().await;
            let (own, of_nodes) = (meter.own_micros() as f64, meter.nodes_micros(&nodes) as f64);
            row.add(vec![
                ("renewals/s", LOCKS as f64 / took.as_secs_f64()),
                ("client CPU, µs", own / LOCKS as f64),
                ("nodes' CPU, µs", of_nodes / LOCKS as f64),
                ("cores in use", (own + of_nodes) / 1e6 / took.as_secs_f64()),
            ]);
        }
    }
    all.into_iter().map(|(row, _)| row).collect()
}
