//! Shows where the CPU time of a lock goes.
//!
//! With `EVERLOCK_BENCH_ROW='64 tasks, one key: everlock, FIFO'`, only that row runs, so that `perf record` can
//! show its functions.

use std::time::Duration;

use everlock_benches::{Contention, Locker, Meter, Raw, Way, apart, connect, contended, runtime};
use everlock_testkit::{RedisCluster, RedisServer};

use crate::Plan;
use crate::table::{Figures, Table};

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let (nodes, only) = (RedisCluster::start(5), std::env::var("EVERLOCK_BENCH_ROW").ok());
    let rows = runtime(1).block_on(async {
        let redlock = connect(nodes.urls()).await;
        let everlock = |name, way| (name, Locker::Everlock(redlock.clone(), way));
        let rslock = ("rslock", Locker::rslock(nodes.urls(), crate::RSLOCK_DELAY));
        let minimal = ("minimal client, tokens", Locker::Raw(Raw::connect(&nodes, true).await));
        let grants = everlock("everlock", Way::Grants);
        let own_keys = vec![grants.clone(), rslock.clone(), minimal];
        let one_key = vec![
            grants,
            everlock("everlock, with_lock", Way::Sections),
            everlock("everlock, FIFO", Way::InTurn),
            rslock,
        ];
        let mut rows = Vec::new();
        for (load, tasks, is_contended, mut lockers) in [
            ("1 task", 1, false, own_keys.clone()),
            ("64 tasks, a key each", 64, false, own_keys),
            ("64 tasks, one key", 64, true, one_key),
        ] {
            let is_chosen = |name| only.as_ref().is_none_or(|it| *it == format!("{load}: {name}"));
            lockers.retain(|(name, _)| is_chosen(*name));
            let delay = Duration::from_millis(5);
            let terms = Contention { delay, ..Contention::lasting(tasks, plan.time) };
            let measure =
                async |locker: &Locker| measure(locker, &nodes, terms, is_contended).await;
            rows.extend(plan.compare(&nodes, load, &lockers, measure).await);
        }
        rows
    });
    vec![Table {
        title: "Where the time goes",
        about: "Each number but the first two is for one lock, on five nodes. *cores* is the CPU \
                time of the client and the nodes for each second. *writes* are the client's \
                writes to its connections. *all commands* includes those that scripts call. The last \
                column is a part of the one before it, by `INFO commandstats`.",
        rows,
    }]
}

/// The sum of a number in `INFO` over all nodes. It follows `field` in the line that begins with `line`.
fn sum(infos: &[String], line: &str, field: &str) -> f64 {
    let of = |info: &String| {
        let rest = info.lines().find(|it| it.starts_with(line))?.split_once(field)?.1;
        rest.split(',').next()?.trim().parse::<f64>().ok()
    };
    infos.iter().filter_map(of).sum()
}

async fn measure(
    locker: &Locker,
    nodes: &RedisCluster,
    terms: Contention,
    is_contended: bool,
) -> Figures {
    let info = |node: &RedisServer| node.command(&["INFO", "stats", "commandstats"]);
    let infos = || nodes.servers().iter().map(info).collect::<Vec<_>>();
    let (before, meter) = (infos(), Meter::start(nodes));
    let seen =
        if is_contended { contended(locker, terms).await } else { apart(locker, terms).await };
    let (own, of_nodes) = (meter.own_micros() as f64, meter.nodes_micros(nodes) as f64);
    let (after, locks) = (infos(), seen.waits.len().max(1) as f64);
    let grown =
        |line: &str, field: &str| (sum(&after, line, field) - sum(&before, line, field)) / locks;
    let scripts = |field| grown("cmdstat_eval:", field) + grown("cmdstat_evalsha:", field);
    vec![
        ("locks/s", locks / seen.took.as_secs_f64()),
        ("cores", (own + of_nodes) / seen.took.as_secs_f64() / 1e6),
        ("writes", grown("total_reads_processed", ":")),
        ("scripts", scripts("calls=")),
        ("all commands", grown("total_commands_processed", ":")),
        ("client CPU, µs", own / locks),
        ("nodes' CPU, µs", of_nodes / locks),
        ("in scripts, µs", scripts("usec=")),
    ]
}
