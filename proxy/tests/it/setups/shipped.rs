//! Hazard: the commands in the files for Compose and systemd don't do what those promise.

use everlock_testkit::RedisCluster;
use serde_json::Value;

use super::operate;
use crate::support::{cluster, run, words};

const COMPOSE: &str = include_str!("../../../../docker-compose.yml");
const UNIT: &str = include_str!("../../../../deploy/systemd/everlock-lock.service");

/// Runs the service `init` of Compose for these nodes.
async fn compose_init(urls: &[String]) -> Value {
    let items = COMPOSE.lines().filter_map(|line| line.trim().strip_prefix("- "));
    let flags = items.skip_while(|it| *it != "init").skip(1).take_while(|it| *it != "--node");
    let output = operate("init", urls, &flags.chain(["--json"]).collect::<Vec<_>>()).await;
    serde_json::from_str(&output).expect(&output)
}

#[tokio::test]
async fn compose_starts_new_nodes_within_a_minute_and_leaves_others_their_limits() {
    let (new, used) = (RedisCluster::start(5), RedisCluster::start(3));
    let done = compose_init(&new.urls()).await;
    assert!(done["guarded"][0]["votesIn"].as_u64().unwrap() < 50_000, "{done}");
    operate("init", &used.urls(), &[]).await;
    let done = compose_init(&used.urls()).await;
    assert!(done["maxLease"] == 300_000 && done["recoveryWait"] == 300_000, "{done}");
}

#[tokio::test]
async fn deployment_files_start_on_nodes_that_await_a_move() {
    let (old, new) = (RedisCluster::start(1), RedisCluster::start(3));
    let to = new.urls().join(",");
    operate("init", &old.urls(), &[]).await;
    operate("move", &old.urls(), &["--to", &to, "--prepare"]).await;
    assert_eq!(compose_init(&new.urls()).await["awaitsMove"], true);
    assert!(!cluster("init", &new.urls(), &[]).await.0.success());
    operate("move", &old.urls(), &["--to", &to]).await;
    assert_eq!(compose_init(&new.urls()).await["maxLease"], 300_000);
}

#[tokio::test]
async fn the_timers_of_three_machines_run_the_job_once() {
    let nodes = RedisCluster::start(1);
    operate("init", &nodes.urls(), &["--max-lease", "30s"]).await;
    let line = UNIT.lines().find_map(|it| it.strip_prefix("ExecStart=/usr/local/bin/everlock "));
    let line = line.unwrap().replace("/usr/local/bin/nightly-report", "echo working");
    for machine in 0..3 {
        let (status, output) = run(&words(&line), &[("EVERLOCK_NODES", &nodes.urls()[0])]).await;
        assert!(status.success() && output.contains("working") == (machine == 0), "{output}");
    }
}
