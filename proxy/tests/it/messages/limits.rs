//! A lease or an `init` that does not fit the server's limits.

use everlock_testkit::RedisServer;

use super::set_ups::assessment;
use super::{Job, everlock, lock_says, says, succeeds};

/// A server with this maximum lease, which grants locks at once.
async fn server(max_lease: &str) -> RedisServer {
    let server = RedisServer::start();
    succeeds(&format!("cluster init --new --max-lease {max_lease} --node {}", server.url())).await;
    server
}

#[tokio::test]
async fn a_short_lease_covers_long_work() {
    let server = server("5s").await;
    let url = server.url() + "?init=5s";
    lock_says("Limits: a long lease", &format!("{url} --lease 60s")).await;
    lock_says(
        "Limits: a long minimum hold of a permit",
        &format!("{url} --permits 2 --min-hold 1h"),
    )
    .await;
    let job = Job::on(&format!("{url} --lease 5s --min-hold 1h")).await;
    succeeds(&format!("lock long --lease 5s --node {url} -- sleep 7")).await;
    job.excludes_on(&url).await;
}

#[tokio::test]
async fn a_url_with_another_init_is_led_to_that_of_the_server() {
    let server = server("20s").await;
    let url = |query: &str| format!("{}?{query}", server.url());
    let job = Job::on(&url("init=20s")).await;
    let mut advised = Vec::new();
    for query in ["init=60s", "init=test", "init=20s&pause=15s"] {
        advised
            .push(lock_says(&format!("Limits: {query} for a server with 20s"), &url(query)).await);
    }
    advised.push(assessment("Limits: another init, in cluster status", &url("init=60s")).await);
    for _ in 0..2 {
        for said in &advised {
            job.excludes_on(&url(said.to_write())).await;
        }
        server.restart();
    }
}

#[tokio::test]
async fn a_server_for_tests_becomes_one_for_production() {
    let server = RedisServer::start();
    let (test, url) = (server.url() + "?init=test", server.url() + "?init=30s");
    lock_says("Empty: init=test", &test).await;
    let job = Job::on(&(server.url() + "?pause=0s")).await;
    let said = lock_says("Limits: init=30s after init=test", &url).await;
    succeeds(&format!("{} --node {url}", said.advice(0))).await;
    job.excludes_on(&url).await;
    assert_eq!(everlock(&format!("lock other --node {test} -- true"), &[]).await.0, 1);
    // Running clients learn new limits within five seconds.
    succeeds(&format!("lock other --node {url} -- sleep 12")).await;
    server.restart();
    job.excludes_on(&url).await;
}

#[tokio::test]
async fn the_advised_changes_of_the_recovery_wait_end_no_holder() {
    let server = RedisServer::start();
    let (url, job) = (server.url(), Job::on(&(server.url() + "?init=test")).await);
    let said = lock_says("Limits: a plain URL after init=test", &url).await;
    succeeds(&format!("{} --node {url}", said.advice(0))).await;
    assert!(!succeeds(&format!("lock other --node {url} -- true")).await.contains("warning"));
    let init = format!("cluster init --new --recovery-wait 30s --node {url}");
    let said = says("Limits: cluster init with another wait", &init).await;
    succeeds(&format!("{} --node {url}", said.advice(0))).await;
    succeeds(&init).await;
    job.excludes_on(&url).await;
}

#[tokio::test]
async fn the_advice_for_a_shorter_pause_ends_no_holder() {
    let server = server("300s").await;
    let old = server.url() + "?init=300s";
    let job = Job::on(&old).await;
    let all = assessment("Limits: a long pause, in cluster status", &old).await;
    let fenced = all.0.split('\'').find(|part| part.starts_with("redis://")).unwrap();
    job.excludes_on(fenced).await;
    let said = super::Message(all.0.lines().last().unwrap().to_owned());
    succeeds(&format!("{} --node {old}", said.advice(0))).await;
    let new = format!("{}?{}", server.url(), said.to_write());
    succeeds(&format!("lock other --node {new} -- sleep 31")).await;
    job.excludes_on(&new).await;
}

#[tokio::test]
async fn a_url_without_the_pause_is_led_to_one_that_shuts_out_no_client() {
    let server = RedisServer::start();
    let url = |query: &str| format!("{}?{query}", server.url());
    let right = url("init=30s&pause=5s");
    succeeds(&format!("cluster init --new --node {right}")).await;
    let said =
        lock_says("Limits: init=30s for a server with a short pause", &url("init=30s")).await;
    server.restart();
    let job = Job::on(&url(said.to_write())).await;
    succeeds(&format!("lock long --lease 30s --node {right} -- true")).await;
    job.excludes_on(&right).await;
}

#[tokio::test]
async fn limits_that_no_url_can_state_get_no_init() {
    let server = RedisServer::start();
    let url = server.url();
    succeeds(&format!("cluster init --new --max-lease 30s --recovery-wait 1s --node {url}")).await;
    let job = Job::on(&url).await;
    let said = lock_says("Limits: no init fits", &format!("{url}?init=30s")).await;
    assert!(!said.0.contains("write init="), "{}", said.0);
    job.excludes_on(&url).await;
}

#[tokio::test]
async fn a_url_with_a_pause_is_not_led_to_init_for_tests() {
    let server = RedisServer::start();
    let job = Job::on(&(server.url() + "?init=test")).await;
    let url = server.url() + "?init=30s&pause=5s";
    let said =
        says("Limits: a pause after init=test", &format!("lock job --node {url} -- true")).await;
    succeeds(&format!("{} --node {url}", said.advice(0))).await;
    job.excludes_on(&url).await;
}
