//! Takes each row of "What each set-up survives" in the manual, and the opt-outs, through the events under "What holders outlive".
//!
//! The URLs and the promises are read from that page. Their times are scaled down.
//! `testing/scenarios/setups.py` has the typical fault of each row at its full length.

use std::collections::BTreeSet;
use std::time::Duration;

use everlock_testkit::{FaultProxy, RedisCluster, RedisServer};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Holder, JOB, evict, fail_over, finished, lock, replica_of, succeeds};

const PAGE: &str = include_str!("../../../../docs/concepts/guarantees.md");
const LEASE: Duration = Duration::from_secs(12);
const OPT_OUTS: [&str; 2] =
    ["`redis://HOST?init=30s&pause=5s`", "`redis://HOST?init=test&prefix=test:`"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    RestartFromSnapshot,
    RestartFromLog,
    /// The same as the first, after `redis-cli --rdb`.
    RestartAfterBackup,
    Crash,
    Flush,
    Evictions,
    Failover,
    /// A replica takes over after a crash.
    Promotion,
}

/// Each event, whether the server has a replica, and the beginning of its row on the page.
const EVENTS: [(Event, bool, &str); 10] = [
    (Event::RestartFromSnapshot, false, "a restart of a server that has never"),
    (Event::RestartFromSnapshot, true, "a restart after which all"),
    (Event::RestartAfterBackup, false, "a restart after which a replica stays"),
    (Event::RestartFromLog, false, "a restart of a server that has never"),
    (Event::RestartFromLog, true, "a restart after which all"),
    (Event::Crash, false, "a restart of a server that has never"),
    (Event::Flush, false, "a flush"),
    (Event::Evictions, false, "a flush, or evictions"),
    (Event::Failover, true, "a failover in which"),
    (Event::Promotion, true, "any other failover"),
];

/// The cells of the first table under a heading.
fn table(heading: &str) -> Vec<Vec<&'static str>> {
    let lines = PAGE.split_once(heading).unwrap().1.lines().skip_while(|it| !it.starts_with('|'));
    let rows = lines.take_while(|line| line.starts_with('|')).skip(2);
    rows.map(|row| row.split('|').skip(1).map(str::trim).collect()).collect()
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Recipe {
    nodes: usize,
    query: String,
}

impl Recipe {
    fn all() -> BTreeSet<Self> {
        let of_cell = |cell: &str| {
            let url = cell.trim_matches('`').replace("init=30s", "init=12s&stale=10s");
            Self {
                nodes: url.split(',').count(),
                query: url[url.find('?').unwrap_or(url.len())..].to_owned(),
            }
        };
        // `shortening.rs` has the recipe for Sentinel.
        let cells = table("## What each set-up survives").into_iter().map(|row| row[1]);
        cells.chain(OPT_OUTS).filter(|cell| !cell.contains("+sentinel")).map(of_cell).collect()
    }

    /// Whether the page says that holders keep their locks. `None` if it promises nothing.
    fn keeps_holders(&self, row: &str) -> Option<bool> {
        let outlives_failover = self.query.contains("fenced") || self.query.contains("pause");
        let column = if self.nodes > 1 { 3 } else { 1 + usize::from(outlives_failover) };
        let row =
            table("# What holders outlive").into_iter().find(|it| it[0].starts_with(row)).unwrap();
        (!self.query.contains("init=test")).then(|| row[column] == "kept")
    }
}

/// The same by `cluster status`.
fn status_keeps_holders(status: &Value, event: Event) -> Option<bool> {
    let says = |part: &str, text| status[0]["deployment"][part].to_string().contains(text);
    if says("change", "second holder") && !says("survives", "outage") {
        return None;
    }
    let outlives_loss = says("survives", "a short restart or a flush");
    Some(
        says("survives", "any 1 node")
            || match event {
                Event::Failover if says("survives", "a failover in which") => true,
                Event::Failover | Event::Promotion => says("survives", "a short failover"),
                Event::RestartAfterBackup => outlives_loss && !says("ends", "--rdb"),
                _ => {
                    outlives_loss || says("survives", "a flush, or a short restart after which all")
                }
            },
    )
}

impl Event {
    async fn begin(self, server: &RedisServer, replica: Option<&RedisServer>) {
        match self {
            Self::Crash => server.kill(),
            Self::Flush => drop(server.command(&["FLUSHALL"])),
            Self::Evictions => evict(server),
            Self::Failover => fail_over(server, replica.unwrap()).await,
            Self::Promotion => {
                server.kill();
                replica.unwrap().command(&["REPLICAOF", "NO", "ONE"]);
            }
            _ => drop(server.try_command(&[b"SHUTDOWN"])),
        }
    }

    const fn is_restart(self) -> bool {
        !matches!(self, Self::Flush | Self::Evictions | Self::Failover | Self::Promotion)
    }

    fn servers(self, count: usize) -> RedisCluster {
        RedisCluster::start_with(count, |_, server| match self {
            Self::RestartFromSnapshot | Self::RestartAfterBackup => {
                server.config("save", "3600 1").config("repl-diskless-sync-delay", "0")
            }
            Self::RestartFromLog => server.config("appendonly", "yes"),
            Self::Evictions => server.config("maxmemory-policy", "volatile-lru"),
            _ => server,
        })
    }
}

fn back_up(server: &RedisServer) {
    let mut command = std::process::Command::new("redis-cli");
    command.args(["-u", &server.url(), "--rdb"]).arg(server.dir().join("backup"));
    assert!(command.output().unwrap().status.success());
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn check(recipe: &Recipe, (event, has_replica, row): (Event, bool, &str)) {
    let servers = event.servers(recipe.nodes);
    let (first, address) = (&servers[0], FaultProxy::in_front_of(&servers[0]).await);
    let replica = if has_replica { Some(replica_of(first).await) } else { None };
    if event == Event::RestartAfterBackup {
        back_up(first);
    }
    let mut urls = servers.urls();
    urls[0] = address.url() + &recipe.query;
    let nodes = format!("--node {}", urls.join(","));
    // With `init` in the URL, this only skips the first pause.
    succeeds(&format!("cluster init --new {nodes}")).await;
    let status =
        serde_json::from_str(&succeeds(&format!("cluster status --json {nodes}")).await).unwrap();
    let keeps_holders = recipe.keeps_holders(row);
    assert_eq!(status_keeps_holders(&status, event), keeps_holders, "{status:#}");

    let flags = format!("{nodes} --lease {LEASE:?} --kill-after 1s");
    let holder = Holder::start(&format!("held {flags}")).await;
    let began = Instant::now();
    event.begin(first, replica.as_ref()).await;
    let rival = keeps_holders.map(|_| holder.rival(&format!("held {flags} {JOB}")));
    let jobs = [(); 2].map(|()| lock(&format!("nightly {flags} {JOB}"), "echo $EVERLOCK_TOKEN"));
    sleep(Duration::from_millis(500)).await;
    if matches!(event, Event::Failover | Event::Promotion) {
        address.move_to(replica.as_ref().unwrap());
    } else if event.is_restart() {
        first.restart();
    }
    let mut tokens = Vec::new();
    for job in jobs {
        tokens.extend(finished(job).await.lines().map(|line| line.parse::<u64>().unwrap()));
    }
    assert!(tokens.len() == 1 && tokens[0] > holder.token, "{tokens:?}");
    // The runbook for planned restarts of several nodes.
    for server in servers.servers().iter().skip(1).filter(|_| event.is_restart()) {
        succeeds(&format!("cluster repair --wait 15s {nodes}")).await;
        event.begin(server, None).await;
        succeeds(&format!("lock other --wait 5s {flags} -- true")).await;
        server.restart();
    }
    if let Some(rival) = rival {
        finished(rival).await;
        sleep_until(began + LEASE).await;
        if keeps_holders == Some(true) {
            holder.assert_running();
        }
    }
}

#[test]
fn each_recipe_keeps_its_promises_through_ordinary_events() {
    let recipes = Recipe::all();
    assert_eq!(recipes.len(), 5, "{recipes:?}");
    std::thread::scope(|scope| {
        for (recipe, event) in recipes.iter().flat_map(|recipe| EVENTS.map(|it| (recipe, it))) {
            let thread = std::thread::Builder::new().name(format!("{recipe:?} {event:?}"));
            thread.spawn_scoped(scope, move || check(recipe, event)).unwrap();
            // Each case mostly waits, after a busy start.
            std::thread::sleep(Duration::from_secs(1));
        }
    });
}
