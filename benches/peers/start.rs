//! Runs a short command under a lock, far from its node.

use std::process::{Command, Stdio};
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_benches::{Relay, Server, connect, runtime};
use everlock_testkit::{RedisCluster, RedisServer};

use crate::Plan;
use crate::table::Table;

pub(crate) const TITLE: &str = "A short command";
pub(crate) const LOAD: &str = "one node";
const ROUND_TRIP: Duration = Duration::from_millis(150);
const PYTHON: &str = "import redis, subprocess, sys
with redis.Redis.from_url(sys.argv[1]).lock('bench', timeout=10): subprocess.run(['true'], check=True)";

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(1);
    let relay = Relay::start(nodes[0].addr(), ROUND_TRIP);
    let mut everlock = Server::everlock_command();
    everlock.args(["lock", "--node", &relay.url(), "bench", "--", "true"]);
    let mut clients = vec![("everlock lock", everlock)];
    if let Some(mut python) = python_with_redis() {
        python.args(["-c", PYTHON, &relay.url()]);
        clients.push(("redis-py", python));
    }
    let run = |command: &Command| {
        let status = Command::new(command.get_program()).args(command.get_args()).status();
        assert!(status.is_ok_and(|status| status.success()), "{command:?} succeeds");
    };
    let rows = runtime(1).block_on(async {
        drop(connect(nodes.urls()).await);
        // The first run loads the scripts.
        for (_, command) in &clients {
            run(command);
        }
        let measure = async |command: &Command| {
            let (before, started) = (received(&nodes[0]), SystemClock.now());
            run(command);
            let took = SystemClock.now().saturating_since(started);
            vec![
                ("time, ms", took.as_secs_f64() * 1e3),
                ("sent, bytes", received(&nodes[0]) - before),
            ]
        };
        plan.compare(&nodes, LOAD, &clients, measure).await
    });
    vec![Table {
        title: TITLE,
        about: "A new process takes a lock, runs `true` and releases the lock. A relay delays its \
                requests by 150 ms, but not the handshake of TCP. The node has the scripts already.",
        rows,
    }]
}

fn python_with_redis() -> Option<Command> {
    let has_redis = |python: &&str| {
        let imported =
            Command::new(python).args(["-c", "import redis"]).stderr(Stdio::null()).status();
        imported.is_ok_and(|status| status.success())
    };
    ["python3", "/usr/bin/python3"].into_iter().find(has_redis).map(Command::new)
}

/// The bytes that the server has received so far.
fn received(node: &RedisServer) -> f64 {
    let stats = node.command(&["INFO", "stats"]);
    let bytes = stats.lines().find_map(|line| line.strip_prefix("total_net_input_bytes:"));
    bytes.and_then(|bytes| bytes.trim().parse().ok()).expect("INFO has this number")
}
