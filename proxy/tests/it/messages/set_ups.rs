//! Servers that are empty, unsuitable, or in their pause.

use everlock::Redlock;
use everlock_testkit::{ClusterMode, RedisCluster, RedisServer, Sentinels};

use super::{Job, Message, everlock, lock_says, says, succeeds};
use crate::support::{Proxy, init, words};

/// The lines of `cluster status` below its table.
pub(super) async fn assessment(title: &str, url: &str) -> Message {
    let (_, output) = everlock(&format!("cluster status --node {url}"), &[]).await;
    Message::check(title, &output[output.find("set-up:").unwrap()..])
}

#[tokio::test]
async fn the_first_advice_for_an_empty_server_is_safe_after_a_loss_of_data() {
    let server = RedisServer::start();
    let url = server.url();
    succeeds(&format!("cluster init --new --max-lease 30s --node {url}")).await;
    let asked = tokio::time::Instant::now();
    succeeds(&format!("acquire job --lease 30s --node {url}")).await;
    server.restart();
    assessment("Empty: one server, in cluster status", &url).await;
    let error = Redlock::builder().node_urls([&url]).connect().await.unwrap_err();
    let in_rust = Message::check("Empty: in Rust", &error.to_string());
    let said = lock_says("Empty: one server", &url).await;
    assert_eq!(in_rust.advice(0), said.advice(0));

    assert!(said.0.contains("give init its earlier maximum lease"), "{}", said.0);
    let url = url + said.advice(0);
    lock_says("Pause: the first lock", &url).await;
    says("Pause: status", &format!("status job --node {url}")).await;
    says("Pause: list", &format!("list --node {url}")).await;
    let proxy = Proxy::over_urls(std::slice::from_ref(&url), &["--node-timeout", "2s"]).await;
    Message::check("Pause: over HTTP", proxy.client().try_acquire("job", "u").await.message());
    let status = async || proxy.client().post("/lock/status", r#"{"key":"job"}"#).await.json;
    let paused = status().await;
    assert!(paused["locked"] == false && paused["pausedFor"].as_u64() > Some(0), "{paused}");

    let job = Job::on(&url).await;
    assert!(asked.elapsed().as_secs() >= 30, "the forgotten lock has a second holder");
    assert_eq!(status().await.get("pausedFor"), None);
    server.restart();
    job.excludes_on(&url).await;
}

#[tokio::test]
async fn the_second_advice_for_an_empty_server_needs_no_pause() {
    let server = RedisServer::start();
    for (title, url) in
        [("one server", server.url()), ("a URL with a prefix", server.url() + "?prefix=app:")]
    {
        let said = lock_says(&format!("Empty: {title}"), &url).await;
        succeeds(&said.advice(1).replace('\'', "")).await;
        let url = url + said.advice(0);
        Job::on(&format!("{url} --wait 5s")).await.excludes_on(&url).await;
    }
}

#[tokio::test]
async fn the_first_advice_for_several_empty_servers_is_safe_after_a_loss_of_data() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls().join(",");
    let said = lock_says("Empty: three servers", &urls).await;
    succeeds(&format!("{} --max-lease 10s --node {urls}", said.advice(1))).await;
    let asked = tokio::time::Instant::now();
    succeeds(&format!("acquire job --lease 10s --node {urls}")).await;
    nodes.servers().iter().for_each(RedisServer::restart);
    succeeds(&format!("{} --max-lease 10s --node {urls}", said.advice(0))).await;
    let job = Job::on(&urls).await;
    assert!(asked.elapsed().as_secs() >= 10, "the forgotten lock has a second holder");
    job.excludes_on(&urls).await;
}

#[tokio::test]
async fn two_more_servers_are_added_by_a_move() {
    let nodes = RedisCluster::start(3);
    let (old, all) = (nodes[0].url(), nodes.urls().join(","));
    init(&nodes.urls()[..1]).await;
    succeeds(&format!("acquire job --lease 5m --node {old}")).await;
    let said = says(
        "Set-up: cluster init with a server that is in use",
        &format!("cluster init --new --node {all}"),
    )
    .await;
    let new = all.replacen(',', "?prefix=new:,", 1);
    succeeds(&said.advice(0).replace("OLD", &old).replace("NEW", &new)).await;
    succeeds(&format!("lock other --node {new} -- true")).await;
    assert_eq!(everlock(&format!("lock job --wait 0s --node {new} -- true"), &[]).await.0, 75);
    lock_says("Set-up: one of three nodes", &nodes[1].url()).await;
}

#[tokio::test]
async fn an_unsuitable_server_names_what_to_change() {
    let nodes = RedisCluster::start(2);
    let (url, primary) = (nodes[0].url(), nodes[0].addr());
    succeeds(&format!("cluster init --new --max-lease 30s --node {url}")).await;
    nodes[0].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let said = lock_says("Set-up: a cache", &url).await;
    let query = said.0.split("redis://HOST").nth(1).unwrap().lines().next().unwrap();
    let url = url + query;
    let job = Job::on(&url).await;
    nodes[1].command(&["REPLICAOF", &primary.ip().to_string(), &primary.port().to_string()]);
    lock_says("Set-up: a replica", &nodes[1].url()).await;
    job.excludes_on(&url).await;
}

#[tokio::test]
async fn a_server_of_a_redis_cluster_leads_to_its_scheme() {
    let cluster = ClusterMode::start(1, 0);
    let address = cluster.server(0).addr();
    lock_says("Set-up: redis:// for a Redis Cluster", &format!("redis://{address}")).await;
    let url = format!("redis+cluster://{address}");
    succeeds(&format!(
        "{} --node {url}",
        lock_says("Empty: a Redis Cluster", &url).await.advice(1)
    ))
    .await;
    Job::on(&url).await.excludes_on(&url).await;
}

#[tokio::test]
async fn mistakes_with_sentinels_lead_to_the_whole_url() {
    let node =
        Sentinels::builder().sentinels(3).replicas(0).down_after(super::AFTER_THE_PAUSE).start();
    let one = format!("redis+sentinel://{}/locks", node.sentinels()[0].addr());
    lock_says("Empty: Sentinel", &node.url()).await;
    let limits = "--max-lease 30s --recovery-wait 20s";
    succeeds(&format!("cluster init --new {limits} --node {}", node.url())).await;
    let job = Job::on(&node.url()).await;
    lock_says("Set-up: an unknown name for the Sentinels", &one.replace("locks", "other")).await;
    lock_says("Set-up: one of three Sentinels", &one).await;
    job.excludes_on(&node.url()).await;
}

#[tokio::test]
async fn a_cache_that_has_evicted_its_marker_says_so() {
    let server = RedisServer::builder().config("maxmemory-policy", "allkeys-lru").start();
    let url = server.url();
    let nodes = format!("{url} --allow-eviction");
    lock_says("Empty: one server", &nodes).await;
    succeeds(&format!("cluster init --new --max-lease 5s --node {nodes}")).await;
    crate::recipes::evict(&server);
    let said = lock_says("Empty: a cache that has evicted keys", &nodes).await;
    assert!(said.0.contains("evicted") && !said.0.contains("init="), "{}", said.0);
    let cause = said.0.lines().next().unwrap().trim_start_matches("everlock: ");
    for command in ["cluster status", "serve --listen 127.0.0.1:0"] {
        let (_, output) = everlock(&format!("{command} --node {nodes}"), &[]).await;
        assert!(output.contains(cause), "{output}");
    }

    server.command(&[vec!["CONFIG", "SET"], words(said.advice(0))].concat());
    succeeds(&format!("{} --max-lease 5s --node {url}", said.advice(1))).await;
    let job = Job::on(&nodes).await;
    job.excludes_on(&nodes).await;
    drop(job);
    crate::recipes::evict(&server);
    succeeds(&format!("lock later --node {nodes} -- true")).await;
}
