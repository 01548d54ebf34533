//! Locks that are held for so long that every node gets every request.

use std::time::Duration;

use everlock_benches::{
    Contention, Locker, Meter, Way, apart, commands, connect_patiently, runtime,
};
use everlock_testkit::RedisCluster;

use crate::Plan;
use crate::table::{Table, count};

const HOLD: Duration = Duration::from_millis(50);

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(5);
    let rows = runtime(1).block_on(async {
        let lockers = [
            ("everlock", Locker::Everlock(connect_patiently(nodes.urls()).await, Way::Handles)),
            ("rslock", Locker::rslock(nodes.urls(), crate::RSLOCK_DELAY)),
        ];
        let mut rows = Vec::new();
        for tasks in [64, 1_024] {
            let measure = async |locker: &Locker| {
                apart(locker, Contention::lasting(1, plan.time / 20)).await;
                let (before, meter) = (commands(&nodes), Meter::start(&nodes));
                let terms = Contention { hold: HOLD, ..Contention::lasting(tasks, plan.time) };
                let seen = apart(locker, terms).await;
                let mut figures = crate::own_keys::figures(&seen, &meter, &nodes);
                let each = (commands(&nodes) - before) as f64 / seen.waits.len() as f64;
                figures.push(("Redis commands per lock", each));
                figures
            };
            rows.extend(plan.compare(&nodes, &count(tasks, "task"), &lockers, measure).await);
        }
        rows
    });
    vec![Table {
        title: "Locks held for 50 ms",
        about: "Each task has its own key, and holds it for so long that deferred requests save \
                nothing. A task can't take more than 20 locks a second, so the clients differ \
                mostly in their latency and CPU. everlock's node timeout is 5 s, since replies \
                may wait long for a busy client.",
        rows,
    }]
}
