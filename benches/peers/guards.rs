//! Holds many guards, which renew their locks themselves.

use std::time::Duration;

use everlock_benches::{LEASE, Meter, calls, connect, runtime};
use everlock_testkit::RedisCluster;
use tokio::time::sleep;

use crate::Plan;
use crate::table::{Row, Table, count};

pub(crate) const TITLE: &str = "Guards that renew themselves";
const GUARDS: usize = 5_000;
const MOST_ROUNDS: usize = 3;

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    vec![Table {
        title: TITLE,
        about: "One client holds 5,000 guards with a lease of 10 s, and does nothing else. In a round, each is renewed \
                about once. CPU is all that the client and the nodes use in that time, for each renewal. There are \
                three rounds.",
        rows: [1, 3].into_iter().map(|nodes| runtime(1).block_on(measure(plan, nodes))).collect(),
    }]
}

async fn measure(plan: Plan, nodes: usize) -> Row {
    let (mut row, nodes) = (Row::of(&count(nodes, "node"), "everlock"), RedisCluster::start(nodes));
    let (redlock, mut guards) = (connect(nodes.urls()).await, Vec::new());
    for number in 0..GUARDS {
        let mutex = redlock.mutex(format!("guard:{number}")).lease(LEASE);
        guards.push(mutex.lock().await.expect("the lock is free"));
    }
    // The first renewal of a lock costs more than the later ones.
    let period = LEASE / 3;
    sleep(period + Duration::from_millis(100)).await;
    for _ in 0..plan.rounds.min(MOST_ROUNDS) {
        let (before, meter) = (calls(&nodes[0], &["set"]), Meter::start(&nodes));
        sleep(period).await;
        let (own, of_nodes) = (meter.own_micros() as f64, meter.nodes_micros(&nodes) as f64);
        let renewals = (calls(&nodes[0], &["set"]) - before) as f64;
        row.add(vec![
            ("CPU, µs", (own + of_nodes) / renewals),
            ("client CPU, µs", own / renewals),
            ("nodes' CPU, µs", of_nodes / renewals),
            ("cores in use", (own + of_nodes) / 1e6 / period.as_secs_f64()),
        ]);
    }
    for guard in guards {
        guard.release().await.expect("the lock was held until now");
    }
    row
}
