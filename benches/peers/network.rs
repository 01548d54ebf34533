//! A round trip of 1 ms between the client and the nodes.

use std::time::Duration;

use everlock_benches::{Contention, Locker, Relay, Way, apart, connect, contended, runtime};
use everlock_testkit::RedisCluster;

use crate::Plan;
use crate::table::Table;

const ROUND_TRIP: Duration = Duration::from_millis(1);

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(5);
    let relays = nodes.servers().iter().map(|node| Relay::start(node.addr(), ROUND_TRIP));
    let relays: Vec<_> = relays.collect();
    let urls: Vec<_> = relays.iter().map(Relay::url).collect();
    let rows = runtime(1).block_on(async {
        let lockers = [
            ("everlock", Locker::Everlock(connect(urls.clone()).await, Way::Handles)),
            ("rslock", Locker::rslock(urls, crate::RSLOCK_DELAY)),
        ];
        let mut rows = Vec::new();
        for (load, tasks, share_a_key) in
            [("1 task", 1, false), ("64 tasks", 64, false), ("16 tasks, one key", 16, true)]
        {
            let plan = if share_a_key { plan } else { plan.in_short_turns() };
            let measure = async |locker: &Locker| {
                apart(locker, Contention::lasting(tasks, plan.time / 20)).await;
                let terms = Contention::lasting(tasks, plan.time);
                let seen = if share_a_key {
                    contended(locker, terms).await
                } else {
                    apart(locker, terms).await
                };
                let wait = |quantile| seen.waits.value_at_quantile(quantile) as f64 / 1e3;
                let round_trip = relays.iter().map(Relay::round_trip).min().unwrap_or_default();
                assert!(round_trip >= ROUND_TRIP, "a relay took only {round_trip:?}");
                vec![
                    ("locks/s", seen.waits.len() as f64 / seen.took.as_secs_f64()),
                    ("acquire p50, ms", wait(0.5)),
                    ("p99, ms", wait(0.99)),
                    ("round trip, ms", round_trip.as_secs_f64() * 1e3),
                ]
            };
            rows.extend(plan.compare(&nodes, load, &lockers, measure).await);
        }
        rows
    });
    vec![Table {
        title: "A round trip of 1 ms",
        about: "A relay in front of each of the five nodes delays the requests by 1 ms. It \
                shares the cores with them. The round trip is the median time of a `PING` to the \
                nearest node, after each run. \
                Each task has its own key, except in the last rows.",
        rows,
    }]
}
