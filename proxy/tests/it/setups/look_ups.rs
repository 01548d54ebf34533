//! Hazard: slow or failing look-ups end locks on healthy servers, or the error does not name them.

use std::time::Duration;

use everlock_testkit::{Door, RedisCluster, Sentinels, eventually};
use futures_util::future::join_all;
use serde_json::json;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use super::{PATIENT, names_of, operate, urls_of};
use crate::admin::{ADMIN, admin_of};
use crate::support::{Answer, Client, Proxy, SOON, cluster, timed};

const SECOND: Duration = Duration::from_secs(1);

async fn post(client: &Client, action: &str, key: &str, uuid: &str) -> Answer {
    let mut body = json!({"key": key, "uuid": uuid, "lease": 10_000});
    if action == "acquire" {
        body["wait"] = 0.into();
    }
    client.post(&format!("/lock/{action}"), body.to_string()).await
}

/// Sends a request for each of 50 locks at once, and asserts its status.
async fn fifty(client: &Client, action: &str, uuid: &str, status: u16) {
    let one = async |number: u32| post(client, action, &number.to_string(), uuid).await;
    for answer in join_all((0..50).map(one)).await {
        assert_eq!(answer.status, status, "{action}: {answer:?}");
    }
}

/// Holds 50 locks through alternating proxies against a rival, while the look-ups of so many nodes get no answer.
async fn locks_outlive(failing: usize, outage: Duration, limits: &[&str]) {
    let servers = RedisCluster::start(3);
    let names = names_of(servers.servers()).await;
    operate("init", &urls_of(&names), limits).await;
    let flags = [ADMIN, ["--node-timeout", "1s"]].concat();
    let start = async || Proxy::over_urls(&urls_of(&names), &flags).await.ready().await;
    let (mut first, second, idle) = tokio::join!(start(), start(), start());
    let (admin, mut clients) =
        (Client::new(admin_of(&mut first).await), [first.client(), second.client()]);
    let alerts = async || {
        let is_set =
            |line: &&str| line.starts_with("everlock_node_lookups_failing") && line.ends_with(" 1");
        admin.get("/metrics").await.text.lines().filter(is_set).count()
    };
    fifty(&clients[0], "acquire", "holder", 200).await;
    join_all(names[..failing].iter().map(|name| name.door(Door::Hang))).await;
    let began = Instant::now();
    while began.elapsed() < outage {
        sleep(2 * SECOND).await;
        clients.reverse();
        fifty(&clients[0], "extend", "holder", 200).await;
        assert_eq!(post(&clients[1], "acquire", "0", "rival").await.status, 409);
        assert_eq!(post(&clients[1], "acquire", "new", "rival").await.status, 200);
        assert_eq!(clients[0].release("new", "rival").await.status, 200);
        assert_eq!(clients[0].get("/readyz").await.status, 200);
    }
    assert_eq!(post(&idle.client(), "acquire", "new", "idle").await.status, 200);
    assert_eq!(alerts().await, failing);
    join_all(names.iter().map(|name| name.door(Door::Open))).await;
    assert!(eventually(SOON, async || alerts().await == 0).await);
}

#[tokio::test]
async fn three_servers_keep_and_grant_locks_through_a_minute_without_dns() {
    locks_outlive(3, 60 * SECOND, &[]).await;
}

#[tokio::test]
async fn a_node_whose_look_ups_alone_fail_ends_no_holder() {
    // With these limits, the node stops counting after 10 s.
    locks_outlive(1, 16 * SECOND, &["--max-lease", "10s"]).await;
}

#[tokio::test]
async fn the_error_names_the_look_ups_and_nat_but_no_address() {
    let check = async |nodes| {
        let servers = RedisCluster::start(nodes);
        let names = names_of(servers.servers()).await;
        operate("init", &urls_of(&names), &["--max-lease", "10s"]).await;
        let proxy = Proxy::over_urls(&urls_of(&names), &[]).await.ready().await;
        // A NAT gateway without a free port drops new connections.
        join_all(names.iter().map(|name| name.door(Door::Hang))).await;
        proxy.client().until_ready(503).await;
        let ask = async || post(&proxy.client(), "acquire", "k", "u").await;
        assert!(eventually(SOON, async || ask().await.message().contains("NAT")).await);
        let text = ask().await.text;
        assert!(text.contains("look-ups") && !text.contains("127.0.0.1"), "{text}");
        // It advises a proxy beside Redis.
        let beside = Proxy::over_urls(&servers.urls(), &PATIENT).await.ready().await;
        fifty(&beside.client(), "acquire", "u", 200).await;
    };
    tokio::join!(check(1), check(3));
}

#[tokio::test]
async fn requests_after_a_rest_wait_for_a_slow_look_up_but_not_for_a_dead_server() {
    const REST: Duration = Duration::from_secs(9);
    let check = async |nodes, dead: usize| {
        let servers = RedisCluster::start(nodes);
        let names = names_of(servers.servers()).await;
        operate("init", &urls_of(&names), &["--max-lease", "1m", "--recovery-wait", "1s"]).await;
        let start = async || {
            Proxy::over_urls(&urls_of(&names), &["--node-timeout", "1s"]).await.ready().await
        };
        let (first, second, waiting, last) = tokio::join!(start(), start(), start(), start());
        let held = json!({"key": "held", "uuid": "u", "lease": 60_000});
        assert_eq!(waiting.client().acquire(held).await.status, 200);
        drop(waiting);
        let waiting = start().await;
        let body = json!({"key": "held", "retryAttempts": 1, "retryDelay": 55_000});
        let client = waiting.client();
        let waiter = tokio::spawn(async move { client.acquire(body).await });
        for name in &names {
            name.open_after(SECOND * 4 / 3);
        }
        (0..dead).for_each(|node| servers.kill(node));
        sleep(REST).await;
        fifty(&first.client(), "acquire", "u", 200).await;
        fifty(&second.client(), "extend", "u", 200).await;
        assert_eq!(second.client().release("held", "u").await.status, 200);
        let answer = tokio::time::timeout(SOON, waiter).await.unwrap().unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");

        (dead..nodes).for_each(|node| servers.pause(node));
        let (answer, took) = timed(post(&last.client(), "acquire", "k", "u")).await;
        // The look-up alone would take four node timeouts.
        assert!(answer.status == 503 && took < 4 * SECOND, "{took:?}: {answer:?}");
    };
    tokio::join!(check(1, 0), check(3, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_sentinels_were_replaced_the_advice_of_the_error_brings_locks_back() {
    let mut node = Sentinels::builder().sentinels(3).replicas(0).down_after(10 * SOON).start();
    let names = names_of(node.sentinels()).await;
    let addresses: Vec<_> = names.iter().map(|name| name.addr().to_string()).collect();
    let urls = [format!("redis+sentinel://{}/{}", addresses.join(","), Sentinels::NAME)];
    operate("init", &urls, &[]).await;
    let proxy = Proxy::over_urls(&urls, &PATIENT).await.ready().await;
    let client = proxy.client();
    let held = json!({"key": "held", "uuid": "u", "lease": 120_000});
    assert_eq!(client.acquire(held).await.status, 200);
    for index in [0, 1, 0] {
        block_in_place(|| node.replace_sentinel(index));
        names[index].move_to(&node.sentinels()[index]);
    }
    // The new Sentinels alone would be a majority of those that they know.
    names[1].open_after(SECOND / 2);
    client.until_ready(503).await;
    let answer = post(&client, "acquire", "k", "u").await;
    assert!(answer.message().contains("run SENTINEL RESET"), "{answer:?}");
    assert!(
        !answer.text.contains("maxclients") && !answer.text.contains("127.0.0.1"),
        "{answer:?}"
    );
    let (_, status) = cluster("status", &urls, &[]).await;
    assert!(status.contains("of 6 Sentinels") && status.contains("SENTINEL RESET"), "{status}");

    for sentinel in node.sentinels() {
        sentinel.command(&["SENTINEL", "RESET", Sentinels::NAME]);
    }
    assert!(
        eventually(SOON, async || post(&client, "acquire", "k", "u").await.status == 200).await
    );
    assert_eq!(post(&client, "acquire", "held", "rival").await.status, 409);
    assert_eq!(post(&client, "extend", "held", "u").await.status, 200);
}
