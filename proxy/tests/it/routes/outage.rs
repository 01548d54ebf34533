//! Hazard: failed nodes delay requests or leave locks behind.

use std::time::Duration;

use everlock_testkit::{RedisCluster, RedisServer, eventually};
use futures_util::future::join_all;
use serde_json::json;

use crate::admin::admin_of;
use crate::support::{Client, Proxy, SOON, timed};

/// The maximum durations, for a busy machine with two cores.
const MINORITY: Duration = Duration::from_secs(1);
const MAJORITY: Duration = Duration::from_secs(5);
const NOT_READY: Duration = Duration::from_secs(2);
/// Nodes are used again within a second, and `/readyz` checks them five times per second.
const RECOVERY: Duration = Duration::from_secs(2);

async fn a_cycle(client: &Client, key: &str) {
    let (acquired, took) = timed(client.try_acquire(key, "u")).await;
    assert_eq!(acquired.status, 200, "{acquired:?}");
    assert!(took < MINORITY, "acquire: {took:?}");
    let (extended, took) = timed(client.extend(key, "u", 1_000)).await;
    assert_eq!(extended.status, 200, "{extended:?}");
    assert!(took < MINORITY, "extend: {took:?}");
    let (released, took) = timed(client.release(key, "u")).await;
    assert_eq!(released.status, 200, "{released:?}");
    assert!(took < MINORITY, "release: {took:?}");
}

#[tokio::test]
async fn two_hung_nodes_of_five_change_nothing_and_three_are_an_outage() {
    let nodes = RedisCluster::start(5);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let client = proxy.client();
    (0..2).for_each(|node| nodes.pause(node));
    for round in 0..10 {
        a_cycle(&client, &format!("minority{round}")).await;
    }
    nodes.pause(2);
    outage(&client).await;
    (0..3).for_each(|node| nodes.resume(node));
    let ((), took) = timed(client.until_ready(200)).await;
    assert!(took < RECOVERY, "{took:?}");
    let key = "Evermind:anonymous:k";
    let clean = eventually(RECOVERY, || async { nodes.count(key, "u") == 0 });
    assert!(clean.await, "{:?}", nodes.get(key));
    a_cycle(&client, "k").await;
}

#[tokio::test]
async fn a_lost_and_a_restored_quorum_are_logged_once() {
    const LOST: &str = "no quorum of nodes votes";
    const BACK: &str = "a quorum of nodes votes again";
    let nodes = RedisCluster::start(3);
    let mut proxy = Proxy::over(&nodes, &[]).await.ready().await;
    nodes.pause(0);
    let down = |line: &str| line.contains("node is down");
    proxy.process.wait_for_line(down, SOON).await;
    assert!(!proxy.process.output().contains(LOST), "a majority is left");
    nodes.pause(1);
    let lost = |line: &str| line.contains(LOST);
    let line = proxy.process.wait_for_line(lost, SOON).await;
    assert!(line.contains("WARN") && line.contains("down=2"), "{line}");
    nodes.resume(1);
    let back = |line: &str| line.contains(BACK);
    proxy.process.wait_for_line(back, SOON).await;
    nodes.resume(0);
    proxy.client().until_ready(200).await;
    let output = proxy.process.output();
    assert_eq!(output.matches(LOST).count(), 1, "{output}");
    assert_eq!(output.matches(BACK).count(), 1, "{output}");
}

#[tokio::test]
async fn two_dead_nodes_of_five_change_nothing_and_three_are_an_outage() {
    let nodes = RedisCluster::start_durable(5);
    let flags = ["--admin-listen", "127.0.0.1:0"];
    let mut proxy = Proxy::over(&nodes, &flags).await.ready().await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let client = proxy.client();
    let kept = json!({"key": "kept", "uuid": "u", "lease": 60_000});
    assert_eq!(client.acquire(kept).await.status, 200);
    (0..2).for_each(|node| nodes.kill(node));
    for round in 0..10 {
        a_cycle(&client, &format!("minority{round}")).await;
    }
    let shown = eventually(SOON, || async {
        let nodes = &admin.get("/readyz").await.json["nodes"];
        let states: Vec<_> = (0..5).map(|node| nodes[node]["state"].as_str()).collect();
        states == ["down", "down", "up", "up", "up"].map(Some)
    });
    assert!(shown.await, "two nodes are down");
    let answer = admin.get("/readyz").await;
    assert_eq!(answer.status, 200);
    let why = answer.json["nodes"][0]["why"].as_str().unwrap();
    assert!(why.contains("refused"), "{answer:?}");

    nodes.kill(2);
    outage(&client).await;
    (0..3).for_each(|node| nodes.restart(node));
    let ((), took) = timed(client.until_ready(200)).await;
    assert!(took < RECOVERY, "{took:?}");
    a_cycle(&client, "k").await;
    let other = client.try_acquire("kept", "other").await;
    assert_eq!(other.status, 409, "the lock was kept");
}

async fn outage(client: &Client) {
    let ((), took) = timed(client.until_ready(503)).await;
    assert!(took < NOT_READY, "not ready: {took:?}");
    assert_eq!(client.get("/healthz").await.status, 200);
    let ask = json!({"key": "k", "uuid": "u", "retryAttempts": 100, "retryDelay": 1_000});
    let (answer, took) = timed(client.acquire(ask)).await;
    assert!(took < MAJORITY, "acquire: {took:?}");
    assert_eq!((answer.status, answer.header("retry-after")), (503, Some("1")));
    assert_eq!(answer.json["acquired"], false);
    assert!(answer.json["lockAcquisitionAttempts"].as_u64().unwrap() >= 1);
    let message = answer.message();
    assert!(message.starts_with("a Redis node") && !message.contains("127."), "{message}");
    let soft = json!({"key": "k", "uuid": "u", "retryAttempts": 0, "softFail": true});
    let answer = client.acquire(soft).await;
    assert_eq!((answer.status, &answer.json["acquired"]), (200, &json!(false)));
    for answer in [client.extend("held", "u", 1_000).await, client.release("held", "u").await] {
        assert_eq!((answer.status, answer.header("retry-after")), (503, Some("1")));
    }
}

#[tokio::test]
async fn attempts_that_time_out_leave_no_key() {
    let nodes = RedisCluster::start(5);
    let flags = ["--node-timeout", "100ms"];
    let proxy = Proxy::over(&nodes, &flags).await.ready().await;
    let client = proxy.client();
    (2..5).for_each(|node| nodes.pause(node));
    let attempts = (0..1_000).map(|number| {
        let client = client.clone();
        tokio::spawn(async move {
            let body = json!({"key": format!("k{number}"), "uuid": "never", "lease": 60_000, "retryAttempts": 0});
            client.acquire(body).await.status
        })
    });
    let attempts: Vec<_> = attempts.collect();
    for attempt in attempts {
        assert_eq!(attempt.await.unwrap(), 503);
    }
    let traffic = tokio::spawn({
        let client = client.clone();
        async move {
            for round in 0..u32::MAX {
                let key = format!("other{}", round % 10);
                client.acquire(json!({"key": key, "uuid": "u", "lease": 1_000})).await;
                client.release(&key, "u").await;
            }
        }
    });
    (2..5).for_each(|node| nodes.resume(node));
    let left = || {
        let keys = nodes.servers().iter().flat_map(RedisServer::keys);
        let locks = keys.filter(|key| key.starts_with("Evermind:anonymous:k"));
        locks.count()
    };
    // This is much shorter than the leases.
    tokio::time::sleep(Duration::from_secs(1)).await;
    eventually(RECOVERY, || async { left() == 0 }).await;
    traffic.abort();
    assert_eq!(left(), 0);
}

/// Only the first window of attempts fails while the others wait, since its passes end only after their wait.
#[tokio::test]
async fn requests_that_wait_behind_attempts_on_hung_nodes_get_the_outage_and_no_overload() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &["--node-timeout", "200ms"]).await.ready().await;
    let client = proxy.client();
    (1..3).for_each(|node| nodes.pause(node));
    let attempt = async |number| client.try_acquire(&format!("k{number}"), "u").await.status;
    let statuses = join_all((0..200).map(attempt)).await;
    assert!(statuses.iter().all(|status| *status == 503), "{statuses:?}");
}

#[tokio::test]
async fn an_extension_that_outlasts_its_stated_validity_does_not_deny_the_lock() {
    let nodes = RedisCluster::start(3);
    let flags = ["--node-timeout", "10s"];
    let first = Proxy::over(&nodes, &flags).await.ready().await;
    let second = Proxy::over(&nodes, &flags).await.ready().await;
    let (first, second) = (first.client(), second.client());
    let mut bodies = Vec::new();
    for index in 0..50 {
        let mut body = json!({"key": format!("k{index}"), "uuid": "u", "lease": 60_000});
        match index % 4 {
            1 => body["shared"] = true.into(),
            2 => body["permits"] = 3.into(),
            3 => body["also"] = json!([format!("other{index}")]),
            _ => {}
        }
        body["step"] = first.acquire(body.clone()).await.json["step"].clone();
        bodies.push(body);
    }
    let extend_all = async |client: &Client, left: u64| {
        let bodies = bodies.iter().cloned().map(|mut body| {
            body["validFor"] = left.into();
            body.to_string()
        });
        join_all(bodies.map(|body| client.post("/lock/extend", body))).await
    };

    nodes.kill(0);
    nodes.pause(1);
    let resume = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        nodes.resume(1);
    };
    for late in tokio::join!(extend_all(&second, 20), resume).0 {
        assert_eq!((late.status, &late.json["code"]), (503, &json!("unavailable")), "{late:?}");
        assert!(late.json["message"].as_str().unwrap().contains("validFor"), "{late:?}");
    }
    assert_eq!(second.try_acquire("k0", "rival").await.status, 409);
    for answer in extend_all(&first, 30_000).await {
        assert_eq!(answer.status, 200, "{answer:?}");
    }
}
