//! A server that may hide its failovers, and a setting for failovers that has no effect.

use everlock_testkit::hosted::{Fields, Hosted};
use everlock_testkit::{ClusterMode, RedisServer, eventually};
use serde_json::Value;

use super::{Job, Message, everlock, succeeds};
use crate::support::{Proxy, SOON};

const NO_ID: &str = "has no replication id";
const HIDDEN: Fields = &[("master_replid", ""), ("master_replid2", ""), ("second_repl_offset", "")];
const FIXED: Fields =
    &[("master_replid", "master_replid:0000000000000000000000000000000000000000")];

/// The lines with this text in the output of a command on these nodes.
async fn lines_with(text: &str, command: &str, url: &str) -> Vec<String> {
    let work = if command.starts_with("lock") { "--node-timeout 2s -- true" } else { "" };
    let output = succeeds(&format!("{command} --node {url} {work}")).await;
    output.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
}

/// The number of such lines for `cluster init`, `cluster status` and `lock`.
async fn counts(text: &str, url: &str) -> [usize; 3] {
    let count = async |command| lines_with(text, command, url).await.len();
    [count("cluster init --new").await, count("cluster status").await, count("lock other").await]
}

/// `cluster status` fails on servers that are not initialised, but it warns already.
async fn warns_before_init(url: &str) {
    let (code, output) = everlock(&format!("cluster status --node {url}"), &[]).await;
    assert_eq!((code, output.matches(NO_ID).count()), (1, 1), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_are_warned_of_a_missing_replication_id_and_clients_if_there_is_a_replica() {
    let (server, replica) = (RedisServer::start(), RedisServer::start());
    let hidden = Hosted::start(server.addr(), HIDDEN).await;
    warns_before_init(&hidden.url()).await;
    let said = lines_with(NO_ID, "cluster init --new", &hidden.url()).await;
    Message::check("Failover: no replication id", &said.join("\n"));
    assert_eq!(counts(NO_ID, &hidden.url()).await, [1, 1, 0]);
    let rows = succeeds(&format!("cluster status --json --node {}", hidden.url())).await;
    let rows: Value = serde_json::from_str(&rows).unwrap();
    assert!(rows[0]["warnings"].to_string().contains(NO_ID), "{rows}");

    let unchecked = |hosted: &Hosted| hosted.url() + "?replica=unchecked";
    let proxy = Proxy::over_urls(&[unchecked(&hidden)], &[]).await.ready().await;
    server.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.command(&["REPLICAOF", "127.0.0.1", &server.port().to_string()]);
    let warnings = || proxy.process.output().matches(NO_ID).count();
    assert!(eventually(SOON, async || warnings() > 0).await, "{}", proxy.process.output());
    assert_eq!(counts(NO_ID, &unchecked(&hidden)).await, [1, 1, 1]);
    super::lock_says("Failover: a replica and no replication id", &hidden.url()).await;

    // A new connection is checked again, and gives no second warning.
    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    let locks = async || proxy.client().try_acquire("job", "u").await.status == 200;
    assert!(eventually(SOON, locks).await);
    assert_eq!(warnings(), 1, "{}", proxy.process.output());

    let fixed = Hosted::start(server.addr(), FIXED).await;
    assert_eq!(counts(NO_ID, &unchecked(&fixed)).await, [1, 1, 1]);
    assert_eq!(counts(NO_ID, &server.url()).await, [0, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_groups_of_a_redis_cluster_share_the_warning_of_a_missing_replication_id() {
    let servers = ClusterMode::start(1, 1);
    let primary = servers.server(servers.primaries()[0]);
    let hidden = Hosted::start(primary.addr(), HIDDEN).await;
    primary.command(&["CONFIG", "SET", "cluster-announce-port", &hidden.addr.port().to_string()]);
    let is_announced = async || {
        primary.command(&["CLUSTER", "NODES"]).contains(&format!(":{}@", hidden.addr.port()))
    };
    assert!(eventually(SOON, is_announced).await);
    let url = format!("redis+cluster://{}?replica=unchecked", hidden.addr);
    warns_before_init(&url).await;
    succeeds(&format!("cluster init --new --groups 4 --node {url}")).await;
    assert_eq!(counts(NO_ID, &url).await, [1, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_in_the_url_of_a_redis_cluster_gets_a_warning() {
    const IGNORED: &str = "has no effect";
    let servers = ClusterMode::start(1, 0);
    let fenced = servers.url() + "?failover=fenced";
    assert_eq!(counts(IGNORED, &fenced).await, [1, 1, 1]);
    let said = lines_with(IGNORED, "lock other", &fenced).await;
    Message::check("Failover: a fence in a Redis Cluster", &said.join("\n"));
    assert_eq!(counts(IGNORED, &servers.url()).await, [0, 0, 0]);
    Job::on(&fenced).await.excludes_on(&servers.url()).await;

    let server = RedisServer::start();
    assert_eq!(counts(IGNORED, &(server.url() + "?failover=fenced")).await, [0, 0, 0]);
}
