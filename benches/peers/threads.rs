//! What the library's thread costs, beside a client in the application's runtime.

use std::time::Duration;

use everlock::Redlock;
use everlock_benches::{Contention, Locker, Meter, Relay, Way, apart, contended, runtime};
use everlock_testkit::InitialiseNew;
use everlock_testkit::RedisCluster;

use crate::Plan;
use crate::own_keys::figures;
use crate::table::{Row, Table, count};

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let mut rows = Vec::new();
    for (servers, workers) in [(1, 2), (3, 2), (1, 1), (3, 1)] {
        let setup = format!("{}, {}", count(servers, "server"), count(workers, "worker"));
        let nodes = RedisCluster::start(servers);
        rows.extend(runtime(workers).block_on(compare(plan.in_short_turns(), &nodes, &setup)));
    }
    vec![Table {
        title: "The library's thread",
        about: "*thread* is the default, and *runtime* has `in_current_runtime`. One worker is a \
                current-thread runtime. Each task has its own key, unless the row says otherwise.",
        rows,
    }]
}

async fn compare(plan: Plan, nodes: &RedisCluster, setup: &str) -> Vec<Row> {
    let relays = nodes.servers().iter().map(|it| Relay::start(it.addr(), Duration::from_millis(1)));
    let relays: Vec<_> = relays.collect();
    let mut rows = Vec::new();
    for (load, tasks, share_a_key, urls) in [
        ("1 task", 1, false, nodes.urls()),
        ("64 tasks", 64, false, nodes.urls()),
        ("16 tasks, one key", 16, true, nodes.urls()),
        ("1 task, 1 ms away", 1, false, relays.iter().map(Relay::url).collect()),
    ] {
        let mut lockers = Vec::new();
        for (name, builder) in
            [("thread", Redlock::builder()), ("runtime", Redlock::builder().in_current_runtime())]
        {
            // With one identity, each client would take the other for a rival, and leave turns to it.
            let client =
                builder.node_urls(&urls).identity(name).initialise_new(None).connect().await;
            lockers.push((name, Locker::Everlock(client.expect("the nodes are up"), Way::Handles)));
        }
        let measure = async |locker: &Locker| {
            let (terms, meter) = (Contention::lasting(tasks, plan.time), Meter::start(nodes));
            let seen = if share_a_key {
                contended(locker, terms).await
            } else {
                apart(locker, terms).await
            };
            figures(&seen, &meter, nodes)
        };
        rows.extend(plan.compare(nodes, &format!("{setup}: {load}"), &lockers, measure).await);
    }
    rows
}
