//! Each task has its own key: the cost of a lock without contention.

use std::time::Duration;

use everlock_benches::{Contention, Locker, Meter, Naive, Raw, Seen, Way, apart, connect, runtime};
use everlock_testkit::RedisCluster;

use crate::Plan;
use crate::table::{Figures, Row, Table, count};

const TASKS: [usize; 3] = [1, 8, 64];

/// Compares the clients on nodes without persistence, and on nodes that sync every write.
pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let plan = plan.in_short_turns();
    let volatile = Table {
        title: "One key per task",
        about: "Each task acquires and releases its own key. There are five nodes without \
                persistence and one application thread. *no renewal* uses `acquire` and `release`, \
                in place of a mutex. *connection pool* takes a connection from a \
                pool for each command. *minimal client* shows the limit: it only sends the \
                commands, without timeouts and undos. With *tokens*, a script also increments a \
                token. CPU is the time per lock: of the client, and of all five nodes together.",
        rows: compare(plan, &RedisCluster::start(5), &TASKS),
    };
    let durable = Table {
        title: "Every write synced",
        about: "The same with `appendonly yes` and `appendfsync always` on all nodes, which \
                share one disk.",
        rows: compare(plan, &RedisCluster::start_durable(5), &[64]),
    };
    vec![volatile, durable]
}

fn compare(plan: Plan, nodes: &RedisCluster, tasks: &[usize]) -> Vec<Row> {
    runtime(1).block_on(async {
        let redlock = connect(nodes.urls()).await;
        let rslock = Locker::rslock(nodes.urls(), crate::RSLOCK_DELAY);
        let lockers = [
            ("everlock", Locker::Everlock(redlock.clone(), Way::Handles)),
            ("everlock, no renewal", Locker::Everlock(redlock, Way::Grants)),
            ("rslock", rslock),
            ("connection pool", Locker::Naive(Naive::over(nodes, 64))),
            ("minimal client", Locker::Raw(Raw::connect(nodes, false).await)),
            ("minimal client, tokens", Locker::Raw(Raw::connect(nodes, true).await)),
        ];
        let mut rows = Vec::new();
        for tasks in tasks {
            let load = count(*tasks, "task");
            let measure = async |locker: &Locker| measure(locker, nodes, *tasks, plan.time).await;
            rows.extend(plan.compare(nodes, &load, &lockers, measure).await);
        }
        rows
    })
}

/// Measures for `time`, after a short warm-up.
pub(crate) async fn measure(
    locker: &Locker,
    nodes: &RedisCluster,
    tasks: usize,
    time: Duration,
) -> Figures {
    apart(locker, Contention::lasting(tasks, time / 20)).await;
    let meter = Meter::start(nodes);
    figures(&apart(locker, Contention::lasting(tasks, time)).await, &meter, nodes)
}

/// The figures of a run that began with the meter.
pub(crate) fn figures(seen: &Seen, meter: &Meter, nodes: &RedisCluster) -> Figures {
    let cycles = seen.waits.len() as f64;
    let (own, of_nodes) = (meter.own_micros() as f64, meter.nodes_micros(nodes) as f64);
    vec![
        ("locks/s", cycles / seen.took.as_secs_f64()),
        ("acquire p50, µs", seen.waits.value_at_quantile(0.5) as f64),
        ("p99, µs", seen.waits.value_at_quantile(0.99) as f64),
        ("client CPU, µs", own / cycles),
        ("nodes' CPU, µs", of_nodes / cycles),
        ("cores in use", (own + of_nodes) / 1e6 / seen.took.as_secs_f64()),
    ]
}
