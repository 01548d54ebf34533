//! Hazard: a client disconnects while it waits, but its request or its lock remains.

use std::time::Duration;

use everlock::AcquireOptions;
use everlock_testkit::{RedisCluster, RedisServer, eventually};
use serde_json::json;

use crate::support::{Client, Local, Proxy, SOON, Wire};

const WAIT: &str =
    r#"{"key":"k","uuid":"gone","lease":60000,"retryAttempts":1000,"retryDelay":20}"#;

#[tokio::test]
async fn a_wait_ends_when_the_client_disconnects() {
    let nodes = RedisCluster::start(3);
    let mut proxy = Proxy::over(&nodes, &["--log-level", "debug"]).await.ready().await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "holder", "lease": 60_000})).await;
    let mut wire = Wire::open(proxy.addr).await;
    wire.post("/lock/acquire", WAIT).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    drop(wire);
    let ended = |line: &str| line.contains("status=499") && line.contains("attempts=");
    proxy.process.wait_for_line(ended, SOON).await;

    assert_eq!(client.release("k", "holder").await.status, 200);
    // A remaining waiter would acquire the lock now.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(nodes.count("Evermind:anonymous:k", "gone"), 0);
    assert_eq!(client.try_acquire("k", "next").await.status, 200);
}

#[tokio::test]
async fn a_lock_acquired_after_a_disconnect_is_released() {
    let nodes = RedisCluster::start(5);
    let proxy = Proxy::over(&nodes, &["--node-timeout", "5s"]).await.ready().await;
    // Two nodes grant and three don't respond, so the attempt stays undecided.
    (2..5).for_each(|node| nodes.pause(node));
    let mut wire = Wire::open(proxy.addr).await;
    wire.post("/lock/acquire", WAIT).await;
    let key = "Evermind:anonymous:k";
    let granted =
        eventually(SOON, || async { nodes[0].get(key).is_some() && nodes[1].get(key).is_some() });
    assert!(granted.await, "two nodes granted it");
    drop(wire);
    let undone =
        eventually(SOON, || async { nodes[0].get(key).is_none() && nodes[1].get(key).is_none() });
    assert!(undone.await, "both grants are undone");
    (2..5).for_each(|node| nodes.resume(node));
    let clean = eventually(Duration::from_secs(5), || async { nodes.count(key, "gone") == 0 });
    assert!(clean.await, "{:?}", nodes.get(key));
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(nodes.count(key, "gone"), 0, "the key stays deleted");
}

#[tokio::test]
async fn a_disconnect_at_any_moment_leaves_no_lock() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    for round in 0..60_u64 {
        let mut wire = Wire::open(proxy.addr).await;
        let body = json!({"key": format!("k{round}"), "uuid": "gone", "lease": 300});
        wire.post("/lock/acquire", &body.to_string()).await;
        tokio::time::sleep(Duration::from_micros(round * 50)).await;
        drop(wire);
    }
    // Locks that were acquired before the disconnect expire. None is renewed.
    let locks = || nodes.servers().iter().flat_map(RedisServer::keys);
    let clean =
        eventually(SOON, || async { !locks().any(|key| key.starts_with("Evermind:anonymous:")) });
    assert!(clean.await, "{:?}", locks().collect::<Vec<_>>());
}

#[tokio::test]
async fn a_stream_reset_ends_the_wait_but_not_the_connection() {
    let proxy = Local::start(&[("max-waiters", "1")]).await;
    let client = Client::h2(proxy.addr);
    let direct = proxy.redlock.clone();
    let grant = direct.acquire("Evermind:anonymous:k", AcquireOptions::new());
    let grant = grant.await.unwrap();
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.post("/lock/acquire", WAIT).await }
    });
    let taken = eventually(SOON, || async { client.try_acquire("x", "u").await.status == 429 });
    assert!(taken.await, "the only slot is taken");
    waiting.abort();
    let free = eventually(SOON, || async { client.try_acquire("x", "u").await.status == 200 });
    assert!(free.await, "the slot is free again");
    direct.release(&grant).await.unwrap();
    assert_eq!(client.try_acquire("k", "next").await.status, 200);
}
