//! Separate clients wait for one lock.

use std::time::Duration;

use everlock_benches::{Contention, Locker, Way, connect, contended_among, nothing_left, runtime};
use everlock_testkit::RedisCluster;

use super::{COMMANDS, counter, is_chosen};
use crate::table::{Figures, Row, Table, count};
use crate::{Plan, RSLOCK_DELAY};

pub(super) const TITLE: &str = "Separate clients wait for one lock";

const HOLD: Duration = Duration::from_millis(5);
/// The servers, how many of them are dead, the clients, and the duration in rounds of the plan.
const LOADS: [(usize, usize, usize, u32); 7] = [
    (1, 0, 2, 3),
    (1, 0, 20, 5),
    (1, 0, 200, 60),
    (3, 0, 2, 3),
    (3, 0, 20, 5),
    (3, 0, 200, 20),
    (3, 1, 20, 5),
];

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let mut rows = Vec::new();
    for (servers, dead, clients, rounds) in LOADS {
        let fault = if dead > 0 { ", one dead" } else { "" };
        let load = format!("{}{fault}, {}", count(servers, "server"), count(clients, "client"));
        for name in ["everlock", "rslock"] {
            if is_chosen(&format!("{load}: {name}")) {
                let nodes = RedisCluster::start(servers);
                let terms = Contention::lasting(clients, plan.time * rounds);
                let mut row = Row::of(&load, name);
                let terms = Contention { hold: HOLD, ..terms };
                row.add(runtime(1).block_on(measure(name, &nodes, dead, terms)));
                rows.push(row);
            }
        }
    }
    vec![Table {
        title: TITLE,
        about: "Each client has its own connections, and one task that takes the same lock again and again, for 5 ms. \
                All clients share one thread, and have their default retry delays. A run lasts 3 s with 2 clients, 5 s \
                with 20, and with 200 a minute on one server and 20 s on three. Waits that are unfinished by then run to their end, and count in the \
                times, but not in the locks of a client. Commands are those of one server, with those in scripts.",
        rows,
    }]
}

async fn measure(name: &str, nodes: &RedisCluster, dead: usize, terms: Contention) -> Figures {
    let mut lockers = Vec::new();
    for _ in 0..terms.tasks {
        lockers.push(match name {
            "everlock" => Locker::Everlock(connect(nodes.urls()).await, Way::Handles),
            _ => Locker::rslock(nodes.urls(), RSLOCK_DELAY),
        });
    }
    (1..=dead).for_each(|node| nodes.kill(node));
    let before = counter(&nodes[0], COMMANDS);
    let seen = contended_among(&lockers, terms).await;
    let (commands, locks) = (counter(&nodes[0], COMMANDS) - before, seen.waits.len() as f64);
    (1..=dead).for_each(|node| nodes.restart(node));
    nothing_left(nodes).await;
    // Each client's last lock ends after the time of the run.
    let shares = seen.shares.iter().map(|locks| locks.saturating_sub(1));
    vec![
        ("locks/s", locks / seen.took.as_secs_f64()),
        ("commands per lock", commands / locks),
        ("wait p99, s", seen.waits.value_at_quantile(0.99) as f64 / 1e6),
        ("longest, s", seen.waits.max() as f64 / 1e6),
        ("fewest locks of a client", shares.clone().min().unwrap_or_default() as f64),
        ("most", shares.max().unwrap_or_default() as f64),
    ]
}
