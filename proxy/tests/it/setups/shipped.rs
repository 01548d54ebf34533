//! Hazard: the commands in the files for Compose, HAProxy and systemd don't do what those promise.

use everlock_testkit::{ProcessUnderTest, RedisCluster, ReservedPort, TempDir};
use serde_json::Value;

use super::operate;
use crate::support::{Client, Proxy, SOON, cluster, run, words};

const COMPOSE: &str = include_str!("../../../../docker-compose.yml");
const HAPROXY: &str = include_str!("../../../../deploy/haproxy.cfg");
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

#[tokio::test]
async fn the_balancer_keeps_proxies_whose_names_are_not_in_dns() {
    let (proxy, port, dir) = (Proxy::dev("", &[]).await, ReservedPort::take(), TempDir::new("dns"));
    // HAProxy gives up on this name server after one second instead of 30.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let resolver =
        format!("nameserver silent {}\n    hold timeout 1s", silent.local_addr().unwrap());
    assert!(HAPROXY.contains("parse-resolv-conf"));
    let text =
        HAPROXY.replace("parse-resolv-conf", &resolver).replace("maxconn 9000", "maxconn 50");
    let file = dir.path().join("haproxy.cfg");
    std::fs::write(&file, text).unwrap();
    let (bind, name) = (port.addr().to_string(), format!("ipv4@localhost:{}", proxy.addr.port()));
    let env = [("EVERLOCK_BIND", &*bind), ("EVERLOCK_PROXY_1", &name), ("EVERLOCK_PROXY_2", &name)];
    let mut balancer =
        ProcessUnderTest::spawn("haproxy", &["-db", "-f", file.to_str().unwrap()], &env);
    let has_given_up = |line: &str| line.contains("unchecked") && line.contains("has no server");
    balancer.wait_for_line(has_given_up, SOON).await;
    let client = Client::new(port.addr());
    client.until_ready(200).await;
    assert_eq!(client.try_acquire("k", "a").await.status, 200);
    assert_eq!(client.release("k", "a").await.status, 200);
}
