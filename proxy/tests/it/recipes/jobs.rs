//! Jobs that start or end at the worst moment.

use std::time::Duration;

use everlock_testkit::{Door, FaultProxy, Flow, RedisServer, Signal, eventually};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;

use super::{
    Holder, JOB, assert_says, fail_over, finished, initialised, lock, replica_of, succeeds,
};
use crate::support::{Proxy, SOON};

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_whose_look_ups_are_stale_and_then_fail_ends_before_its_rival_begins() {
    let old = RedisServer::start();
    let address = FaultProxy::in_front_of(&old).await;
    let (url, new) = (initialised(&address.url(), "20s").await, replica_of(&old).await);
    let holder = Holder::start(&format!("k --node {url} --lease 5s --kill-after 100ms")).await;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    let rival = holder.rival(&format!("k --node {}?init=20s&stale=0s", new.url()));
    sleep(Duration::from_secs(9)).await;
    holder.assert_running();
    address.door(Door::Reset).await;
    finished(rival).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_of_both_recipes_outlive_twelve_seconds_at_maxclients() {
    let check = async |time, has_replica| {
        let server = RedisServer::start();
        let _replica = if has_replica { Some(replica_of(&server).await) } else { None };
        let url = initialised(&server.url(), time).await;
        let holder = Holder::start(&format!("k --node {url} {JOB}")).await;
        let mut operator = tokio::net::TcpStream::connect(server.addr()).await.unwrap();
        for (clients, seconds) in [(1, 12), (100, 6)] {
            let (command, mut reply) = (format!("CONFIG SET maxclients {clients}\r\n"), [0; 5]);
            operator.write_all(command.as_bytes()).await.unwrap();
            operator.read_exact(&mut reply).await.unwrap();
            sleep(Duration::from_secs(seconds)).await;
        }
        assert_ne!(server.info("rejected_connections").unwrap(), "0");
        holder.assert_running();
    };
    tokio::join!(check("30s", false), check("300s", true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_with_a_wrong_clock_that_starts_in_an_outage_runs_once() {
    for (nodes, offset) in [(1, 60_000), (1, -60_000), (3, 60_000), (3, -60_000)] {
        let (servers, mut links) =
            (everlock_testkit::RedisCluster::start_with_clocks(nodes), Vec::new());
        for server in servers.servers() {
            server.set_clock_offset(offset);
            links.push(FaultProxy::in_front_of(server).await);
        }
        let urls = links.iter().map(FaultProxy::url).collect::<Vec<_>>().join(",");
        succeeds(&format!("cluster init --new --node {urls}")).await;
        let job = || {
            lock(
                &format!("k --node {urls} --if-held skip --min-hold 50s --patience 2m"),
                "echo ran",
            )
        };
        for link in &links {
            link.door(Door::Reset).await;
        }
        let first = job();
        sleep(Duration::from_secs(1)).await;
        for link in &links {
            link.heal().await;
        }
        assert_eq!(
            finished(first).await + &finished(job()).await,
            "ran\n",
            "{nodes} nodes, {offset} ms"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_continues_if_a_new_one_finds_the_server_empty_first() {
    let server = RedisServer::start();
    let address = FaultProxy::in_front_of(&server).await;
    let url = initialised(&address.url(), "30s").await;
    let holder = Holder::start(&format!("k --node {url} {JOB}")).await;
    address.door(Door::Reset).await;
    sleep(Duration::from_secs(1)).await;
    server.restart();
    let mut new = holder.rival(&format!("k --node {}?init=30s {JOB}", server.url()));
    new.wait_for_line(|line| line.contains("has initialised it"), SOON).await;
    address.heal().await;
    sleep(Duration::from_secs(12)).await;
    holder.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn patience_covers_an_address_that_leads_to_a_replica_or_an_empty_server() {
    let old = RedisServer::start();
    let address = FaultProxy::in_front_of(&old).await;
    let job = |key| lock(&format!("{key} --node {}?stale=2s {JOB}", address.url()), "echo ran");
    let mut early = job("early");
    early.wait_for_line(|line| line.contains("not initialised"), SOON).await;
    initialised(&address.url(), "5s").await;
    assert_eq!(finished(early).await, "ran\n");
    let new = replica_of(&old).await;
    fail_over(&old, &new).await;
    let late = job("late");
    sleep(Duration::from_secs(3)).await;
    address.move_to(&new);
    assert_eq!(finished(late).await, "ran\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_says_that_a_flush_has_ended_its_minimum_hold() {
    for (has_proxy, kind, said) in
        [(false, "", "is lost"), (true, "", "is lost"), (false, "--permits 2", "may be lost")]
    {
        let server = RedisServer::start();
        let url = initialised(&server.url(), "300s").await;
        let proxy = Proxy::over_urls(std::slice::from_ref(&url), &[]).await.ready().await;
        let way = if has_proxy {
            format!("--base-url http://{}", proxy.addr)
        } else {
            format!("--node {url}")
        };
        let flags = format!("{way} {kind} --lease 2m --min-hold 1m");
        assert_eq!(succeeds(&format!("lock calm {flags} -- true")).await, "");
        let output =
            succeeds(&format!("lock k {flags} -- redis-cli -u {} flushall", server.url())).await;
        assert_says(&output, &format!("the minimum hold {said}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn holders_of_an_identity_that_is_over_its_limit_reclaim_their_locks() {
    let server = RedisServer::start();
    let urls = [initialised(&server.url(), "300s").await];
    let free = Proxy::over_urls(&urls, &[]).await.ready().await;
    let limited = Proxy::over_urls(&urls, &["--identity-rate", "1"]).await.ready().await;
    let mut bodies = Vec::new();
    for key in 0..50 {
        let mut body = json!({"key": key.to_string(), "uuid": "u", "lease": 120_000});
        body["receipt"] = free.client().acquire(body.clone()).await.json["receipt"].take();
        body["validFor"] = 60_000.into();
        bodies.push(body.to_string());
    }
    server.restart();
    let client = limited.client();
    let extend = async |body: &String| client.post("/lock/extend", body.clone()).await.status;
    let reclaim = async |body| eventually(SOON, async || extend(body).await == 200).await;
    assert!(reclaim(&bodies[0]).await);
    assert_eq!(futures_util::future::join_all(bodies.iter().map(reclaim)).await, [true; 50]);
    assert!(
        eventually(SOON, async || client.extend("unknown", "u", 1_000).await.status == 429).await
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_over_a_limit_take_effect_although_their_clients_disconnect() {
    let server = RedisServer::start();
    let link = FaultProxy::in_front_of(&server).await;
    let urls = [initialised(&link.url(), "300s").await];
    let limited = Proxy::over_urls(&urls, &["--identity-rate", "1", "--node-timeout", "20s"])
        .await
        .ready()
        .await;
    let free = Proxy::over_urls(&urls, &[]).await.ready().await;
    let (keys, client) = (["a", "b", "c", "d", "e"], limited.client());
    for key in keys {
        let body = json!({"key": key, "uuid": "u", "lease": 300_000});
        assert_eq!(free.client().acquire(body).await.status, 200);
    }
    link.replies(Flow::Stall);
    let releases = futures_util::future::join_all(keys.map(|key| client.release(key, "u")));
    assert!(tokio::time::timeout(Duration::from_secs(1), releases).await.is_err());
    sleep(Duration::from_millis(300)).await;
    link.replies(Flow::Pass);
    let is_free = |key| server.command(&["EXISTS", &format!("Evermind:anonymous:{key}")]) == "0";
    assert!(eventually(SOON, async || keys.into_iter().all(is_free)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_manual_run_a_job_again_after_its_machine_has_died() {
    let server = RedisServer::start();
    let url = initialised(&server.url(), "5s").await;
    let mut holder = Holder::start(&format!("nightly-report --node {url} {JOB}")).await;
    holder.process.signal(Signal::KILL);
    holder.process.wait_exit(SOON).await;

    let page = include_str!("../../../../docs/guides/recipes.md");
    let section = page.split_once("### Running the job again").unwrap().1;
    let block = section.split("```").nth(1).unwrap();
    let mut output = String::new();
    for line in block.lines().filter_map(|line| line.strip_prefix("everlock ")) {
        output =
            succeeds(&line.replacen("nightly-report", &format!("nightly-report --node {url}"), 1))
                .await;
    }
    assert_says(&output, "your job");
}
