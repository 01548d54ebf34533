//! Locks with several keys, several owners, or readers and writers.

use everlock_testkit::{RedisCluster, eventually};
use serde_json::{Value, json};

use crate::support::{Client, Proxy, SOON};

/// Acquires a lock without waiting. Returns the status and the response.
async fn acquire(client: &Client, uuid: &str, fields: Value) -> (u16, Value) {
    let mut body = json!({"key": "k", "uuid": uuid, "wait": 0, "lease": 60_000});
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let answer = client.post("/lock/acquire", body.to_string()).await;
    (answer.status, answer.json)
}

/// Extends or releases the lock with the `config` of its acquire.
async fn with_config(client: &Client, route: &str, config: &Value) -> u16 {
    let path = format!("/lock/{route}");
    client.post(&path, config.to_string()).await.status
}

#[tokio::test]
async fn all_kinds_work_with_two_of_five_nodes_down() {
    let nodes = RedisCluster::start(5);
    let proxies = [
        Proxy::over(&nodes, &[]).await.ready().await,
        Proxy::over(&nodes, &[]).await.ready().await,
    ];
    let [one, other] = [proxies[0].client(), proxies[1].client()];
    nodes.kill(0);
    nodes.kill(1);

    // Several keys.
    let (status, both) = acquire(&one, "u", json!({"also": ["b"]})).await;
    assert_eq!(status, 200, "{both}");
    assert_eq!(both["fencingToken"], both["fencingTokens"]["k"]);
    assert!(both["fencingTokens"]["b"].is_u64(), "{both}");
    let (status, refused) = acquire(&other, "v", json!({"key": "b"})).await;
    assert_eq!(status, 409, "{refused}");
    assert_eq!(with_config(&other, "extend", &both["config"]).await, 200);
    assert_eq!(with_config(&other, "release", &both["config"]).await, 200);
    assert_eq!(with_config(&other, "extend", &both["config"]).await, 404);

    let several = json!({"key": "k", "uuid": "u", "also": ["b"], "permits": 2});
    assert_eq!(with_config(&one, "release", &several).await, 400);

    // Several owners.
    let (status, first) = acquire(&one, "u", json!({"permits": 2})).await;
    assert_eq!(status, 200, "{first}");
    let (status, again) = acquire(&one, "u", json!({"permits": 2})).await;
    assert_eq!(status, 200, "{again}");
    let (status, second) = acquire(&other, "v", json!({"permits": 2})).await;
    assert_eq!(status, 200, "{second}");
    let permits = [&first["permit"], &second["permit"]];
    assert!([[1, 2], [2, 1]].iter().any(|both| permits == both.each_ref()), "{permits:?}");
    let state = other.post("/lock/status", json!({"key": "k"}).to_string());
    let state = state.await.json;
    assert_eq!(state["locked"], false, "{state}");
    assert_eq!(state["permitsHeld"], 2, "{state}");
    let (status, third) = acquire(&one, "w", json!({"permits": 2})).await;
    assert_eq!((status, &third["code"]), (409, &json!("contended")));
    assert_eq!(acquire(&one, "w", json!({"permits": 3})).await.0, 409);
    assert_eq!(acquire(&one, "w", json!({})).await.0, 409);
    assert_eq!(state["holders"].as_array().unwrap().len(), 2, "{state}");
    for config in [&first["config"], &second["config"]] {
        assert_eq!(with_config(&one, "extend", config).await, 200);
        assert_eq!(with_config(&one, "release", config).await, 200);
    }

    // Readers and a writer.
    let readers = [
        acquire(&one, "u", json!({"key": "rw", "shared": true})).await,
        acquire(&other, "v", json!({"key": "rw", "shared": true})).await,
    ];
    let writer = json!({"key": "rw", "exclusive": true});
    assert_eq!(acquire(&one, "w", writer.clone()).await.0, 409);
    for (uuid, (status, reader)) in ["u", "v"].into_iter().zip(&readers) {
        assert_eq!(*status, 200, "{reader}");
        let by_request = json!({"key": "rw", "uuid": uuid, "shared": true, "lease": 60_000});
        assert_eq!(with_config(&one, "extend", &by_request).await, 200);
        let released = if uuid == "u" { &by_request } else { &reader["config"] };
        assert_eq!(with_config(&one, "release", released).await, 200);
    }
    let (status, writer) = acquire(&one, "w", writer).await;
    assert_eq!(status, 200, "{writer}");
    let reader = json!({"key": "rw", "shared": true});
    assert_eq!(acquire(&other, "u", reader).await.0, 409);
    assert_eq!(with_config(&other, "release", &writer["config"]).await, 200);
}

#[tokio::test]
async fn a_reader_upgrades_and_downgrades_through_any_proxy() {
    let nodes = RedisCluster::start(3);
    let proxies = [
        Proxy::over(&nodes, &[]).await.ready().await,
        Proxy::over(&nodes, &[]).await.ready().await,
    ];
    let [one, other] = [proxies[0].client(), proxies[1].client()];
    assert_eq!(acquire(&one, "u", json!({"upgrade": true})).await.0, 404);
    assert_eq!(acquire(&one, "u", json!({"upgradable": true})).await.0, 200);
    let (_, reader) = acquire(&other, "v", json!({"shared": true})).await;
    assert_eq!(acquire(&other, "u", json!({"upgrade": true})).await.0, 409);
    assert_eq!(with_config(&one, "release", &reader["config"]).await, 200);
    let (status, writer) = acquire(&other, "u", json!({"upgrade": true, "wait": 5_000})).await;
    assert_eq!((status, writer.get("permit")), (200, None), "{writer}");
    assert_eq!(with_config(&one, "extend", &writer["config"]).await, 200);
    assert_eq!(acquire(&one, "v", json!({"shared": true})).await.0, 409);
    let (status, reader) = acquire(&one, "u", json!({"downgrade": true})).await;
    assert_eq!(status, 200, "{reader}");
    assert_eq!(with_config(&other, "release", &reader["config"]).await, 200);

    let (status, three) = acquire(&one, "u", json!({"permits": 4, "take": 3, "wait": 5_000})).await;
    assert_eq!(
        (status, three["permitNumbers"].as_array().map(Vec::len)),
        (200, Some(3)),
        "{three}"
    );
    for wrong in [json!({"permits": 4, "take": 5}), json!({"upgrade": true, "downgrade": true})] {
        assert_eq!(acquire(&one, "w", wrong).await.0, 400);
    }
}

#[tokio::test]
async fn the_limit_of_waiters_counts_keys() {
    let proxy = Proxy::dev("--max-waiters 4", &[]).await.ready().await;
    let client = proxy.client();
    // One request alone always fits.
    assert_eq!(acquire(&client, "u", json!({"also": ["b", "c", "d", "e"]})).await.0, 200);
    let waiter = proxy.client();
    let waiting = tokio::spawn(async move {
        while acquire(&waiter, "v", json!({"also": ["b", "c"], "wait": 60_000})).await.0 == 429 {}
    });
    let is_full = async || acquire(&client, "w", json!({"key": "x", "also": ["y"]})).await.0 == 429;
    assert!(eventually(everlock_testkit::SETTLED, is_full).await);
    assert_eq!(acquire(&client, "w", json!({"key": "z"})).await.0, 200);
    waiting.abort();
}

#[tokio::test]
async fn the_permit_of_another_owner_is_held_by_another() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let client = proxy.client();
    let stranger = json!({"key": "k", "uuid": "stranger", "permits": 2, "lease": 60_000});
    let (_, holder) = acquire(&client, "u", json!({"permits": 2})).await;
    for route in ["extend", "release"] {
        assert_eq!(with_config(&client, route, &stranger).await, 409, "{route}");
    }
    assert_eq!(with_config(&client, "release", &holder["config"]).await, 200);
    assert!(
        eventually(SOON, async || with_config(&client, "release", &stranger).await == 404).await
    );
}
