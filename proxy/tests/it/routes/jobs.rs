//! Minimum holds, and places in the queue that outlast a request.

use std::time::Duration;

use everlock_testkit::{RedisCluster, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::{Client, Proxy, SOON};

const DAY: u64 = 86_400_000;

async fn status(client: &Client) -> Value {
    client.post("/lock/status", json!({"key": "k"}).to_string()).await.json
}

#[tokio::test]
async fn a_daily_job_of_fifty_clients_runs_once_while_a_node_is_down() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let client = proxy.client();
    nodes.kill(2);
    let request = json!({"key": "k", "wait": 0, "lease": 20_000, "minHold": DAY});
    let answers = join_all((0..50).map(|_| client.acquire(request.clone()))).await;
    let (won, lost): (Vec<_>, Vec<_>) = answers.iter().partition(|answer| answer.status == 200);
    assert_eq!(won.len(), 1, "{answers:?}");
    assert!(lost.iter().all(|answer| answer.code() == "contended"), "{lost:?}");
    let config = &won[0].json["config"];
    assert_eq!((&config["minHold"], &config["lease"]), (&json!(DAY), &json!(20_000)));
    let extended = client.post("/lock/extend", config.to_string()).await;
    for answer in [won[0], &extended] {
        assert!((1..=20_000).contains(&answer.json["validity"].as_u64().unwrap()), "{answer:?}");
    }
    for _ in 0..2 {
        let released = client.post("/lock/release", config.to_string()).await;
        assert_eq!(released.json, json!({"released": true, "message": null}));
    }
    assert_eq!(status(&client).await["finished"], true);
    let late = client.acquire(request).await;
    assert!(late.json["retryAfter"].as_u64() > Some(DAY - 60_000), "{late:?}");
    assert_eq!(client.release("k", config["uuid"].as_str().unwrap()).await.status, 200);
    assert_eq!(status(&client).await["locked"], false);
}

#[tokio::test]
async fn a_waiter_keeps_its_place_from_one_proxy_to_the_next() {
    let nodes = RedisCluster::start(3);
    let (one, other) = tokio::join!(Proxy::over(&nodes, &[]), Proxy::dev("", &[]));
    let (one, dev) = (one.ready().await, other.client());
    let other = Proxy::over_urls(&nodes.urls(), &[]).await.ready().await;
    let (one, other) = (one.client(), other.client());
    assert_eq!(
        one.acquire(json!({"key": "k", "uuid": "holder", "lease": 60_000})).await.status,
        200
    );
    let mut first =
        json!({"key": "k", "fifo": true, "keepPlace": true, "wait": 200, "uuid": "first"});
    let refused = one.acquire(first.clone()).await;
    assert_eq!(refused.code(), "contended");
    first["place"] = refused.json["place"].clone();
    let second = one.acquire(json!({"key": "k", "fifo": true, "wait": 30_000}));
    let continued = async {
        assert!(eventually(SOON, || async { status(&other).await["queueLength"] == 2 }).await);
        assert_eq!(other.acquire(first.clone()).await.json["position"], 0);
        // The lock is free between two requests of the first waiter.
        assert_eq!(other.release("k", "holder").await.status, 200);
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(other.acquire(first.clone()).await.status, 200);
        assert_eq!(other.release("k", "first").await.status, 200);
    };
    assert_eq!(tokio::join!(second, continued).0.status, 200);
    assert!(eventually(SOON, || async { status(&other).await["queueLength"] == 0 }).await);

    for (request, text) in [
        (json!({"key": "k", "keepPlace": true}), "need fifo"),
        (json!({"key": "k", "fifo": true, "place": "f".repeat(32)}), "place is not valid"),
        (json!({"key": "k", "fifo": true, "place": "ä".repeat(16)}), "place is not valid"),
        (json!({"key": "k", "minHold": 31 * DAY + 1}), "minHold"),
    ] {
        let answer = dev.acquire(request).await;
        assert!(answer.status == 400 && answer.message().contains(text), "{answer:?}");
    }
}

#[tokio::test]
async fn a_revocation_of_one_key_ends_the_minimum_of_all() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let client = proxy.client();
    for revoked in ["k", "b"] {
        let job = client
            .acquire(json!({"key": "k", "also": ["b"], "minHold": DAY, "lease": 60_000}))
            .await;
        assert_eq!(job.status, 200, "after a revocation, both keys are free: {job:?}");
        assert_eq!(
            client.post("/lock/revoke", json!({"key": revoked}).to_string()).await.status,
            200
        );
        assert_eq!(client.post("/lock/release", job.json["config"].to_string()).await.status, 200);
    }
    assert_eq!(client.acquire(json!({"key": "k", "also": ["b"]})).await.status, 200);
}

#[tokio::test]
async fn a_setting_forbids_clients_to_revoke() {
    let proxy = Proxy::dev("--forbid-revoke", &[]).await;
    let client = proxy.client();
    assert_eq!(client.acquire(json!({"key": "k", "uuid": "u", "lease": 60_000})).await.status, 200);
    let refused = client.post("/lock/revoke", json!({"key": "k"}).to_string()).await;
    assert_eq!((refused.status, refused.code()), (403, "forbidden"));
    assert_eq!(client.extend("k", "u", 1).await.status, 200);
}
