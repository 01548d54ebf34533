//! Hazard: a flood of connections uses all file descriptors.

use everlock_testkit::{ProcessUnderTest, RedisCluster};

use super::{peak_kib, serves};
use crate::support::{BINARY, Client, SOON, Wire, init};

/// Slightly more than the proxy reserves for itself.
const DESCRIPTORS: &str = "200";

#[tokio::test]
async fn a_flood_leaves_descriptors_for_the_nodes() {
    let nodes = RedisCluster::start_durable(3);
    init(&nodes.urls()).await;
    let urls = nodes.urls().join(",");
    // This also sets the hard limit, so the proxy can't raise it.
    let limited = "ulimit -n $0 && exec \"$@\"";
    let args = [
        "-c",
        limited,
        DESCRIPTORS,
        BINARY,
        "serve",
        "--listen",
        "127.0.0.1:0",
        "--idle-timeout",
        "2s",
    ];
    let env = [("EVERLOCK_NODES", urls.as_str())];
    let mut process = ProcessUnderTest::spawn("sh", &args, &env);
    let says = |line: &str| line.contains("fewer file descriptors than --max-connections needs");
    process.wait_for_line(says, SOON).await;
    let line = process.wait_for_line(|line| line.contains("listening"), SOON).await;
    let addr = line.split_once("listen=").unwrap().1;
    let addr = addr.split(' ').next().unwrap().parse().unwrap();
    let client = Client::new(addr);
    client.until_ready(200).await;
    let before = peak_kib(process.pid());

    let mut flood = Vec::new();
    for _ in 0..300 {
        flood.push(Wire::open(addr).await);
    }
    serves(&client, "an old client").await;
    // The proxy can still connect to nodes.
    nodes.restart(0);
    nodes.restart(1);
    client.until_ready(200).await;
    serves(&Client::new(addr), "a new client, after the idle ones have timed out").await;
    drop(flood);
    let log = process.output();
    assert!(!log.contains("can't be accepted"), "{log}");
    assert!(peak_kib(process.pid()).saturating_sub(before) < 32 * 1_024);
}
