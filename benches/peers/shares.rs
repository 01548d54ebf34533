//! A reader and a permit against a plain lock, beside other holders.

use everlock::{AcquireOptions, FencingToken};
use everlock_benches::{LEASE, Meter, connect_patiently, nothing_left, runtime};
use everlock_testkit::RedisCluster;
use tokio::time::Instant;

use crate::Plan;
use crate::table::{Row, Table, count};

/// The semaphore has this many permits besides those of the other holders.
const FREE_PERMITS: u32 = 10;

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(5);
    let rows = runtime(1).block_on(async {
        let mut rows = Vec::new();
        for others in [1, 1_000] {
            rows.extend(beside(others, &nodes, plan).await);
            nothing_left(&nodes).await;
        }
        rows
    });
    vec![Table {
        title: "Readers and permits",
        about: "One task acquires and releases on five nodes, while others hold the same lock and \
                renew it. The other holders of a plain lock have other names. A round takes half \
                the time.",
        rows,
    }]
}

async fn beside(others: u32, nodes: &RedisCluster, plan: Plan) -> Vec<Row> {
    let redlock = connect_patiently(nodes.urls()).await;
    let base = AcquireOptions::new().lease(LEASE);
    let kinds = [
        ("plain lock", base.clone()),
        ("reader", base.clone().shared()),
        ("permit", base.permits(others + FREE_PERMITS)),
    ];
    let mut held = Vec::new();
    for (index, (kind, options)) in kinds.iter().enumerate() {
        for other in 0..others {
            let name = if index == 0 { format!("other:{other}") } else { (*kind).to_owned() };
            held.push(redlock.lock(name, options.clone()).await.expect("there is room"));
        }
    }
    let load = count(others as usize, "other");
    let mut rows: Vec<_> = kinds.iter().map(|(kind, _)| Row::of(&load, kind)).collect();
    for _ in 0..plan.rounds {
        for ((kind, options), row) in kinds.iter().zip(&mut rows) {
            let (meter, started) = (Meter::start(nodes), Instant::now());
            let (mut cycles, mut last) = (0.0, FencingToken::ZERO);
            while started.elapsed() < plan.time / 2 {
                let grant = redlock.acquire(*kind, options.clone().retries(0)).await;
                let grant = grant.expect("there is room");
                assert!(grant.token() > last, "tokens rise");
                last = grant.token();
                redlock.release(&grant).await.expect("the lock is held");
                cycles += 1.0;
            }
            row.add(vec![
                ("locks/s", cycles / started.elapsed().as_secs_f64()),
                ("client CPU, µs", meter.own_micros() as f64 / cycles),
                ("nodes' CPU, µs", meter.nodes_micros(nodes) as f64 / cycles),
            ]);
        }
    }
    for guard in held {
        guard.release().await.expect("the others have kept their locks");
    }
    rows
}
