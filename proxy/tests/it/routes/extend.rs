//! `POST /lock/extend`

use serde_json::json;

use crate::support::Local;

#[tokio::test]
async fn extend_by_is_added_to_the_remaining_lease() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "a", "lease": 60_000})).await;
    let answer = client.extend("k", "a", 60_000).await;
    assert_eq!(answer.json["extended"], true, "{answer:?}");
    let validity = answer.json["validity"].as_u64().unwrap();
    assert!((90_000..120_000).contains(&validity), "{validity}");
}

#[tokio::test]
async fn an_extension_to_a_lease_is_idempotent() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "a", "lease": 10_000})).await;
    for lease in [60_000, 60_000, 1_000] {
        let body = json!({"key": "k", "uuid": "a", "lease": lease});
        let answer = client.post("/lock/extend", body.to_string()).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        let validity = answer.json["validity"].as_u64().unwrap();
        assert!((50_000..60_000).contains(&validity), "{validity}");
    }
}

#[tokio::test]
async fn an_expired_lock_is_not_extended() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "a", "lease": 20})).await;
    tokio::time::sleep(std::time::Duration::from_millis(60)).await;
    assert_eq!(client.extend("k", "a", 5_000).await.status, 404);
    assert_eq!(client.try_acquire("k", "b").await.status, 200);
}

#[tokio::test]
async fn an_extension_fails_after_the_validity_that_it_states() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "a", "lease": 60_000})).await;
    for (left, status) in [(0, 404), (50_000, 200)] {
        let body = json!({"key": "k", "uuid": "a", "lease": 60_000, "validFor": left});
        let answer = client.post("/lock/extend", body.to_string()).await;
        assert_eq!(answer.status, status, "{answer:?}");
        assert!(answer.json["warnings"].is_null(), "{answer:?}");
    }
}
