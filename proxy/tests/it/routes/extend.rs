//! `POST /lock/extend`

use everlock_testkit::RedisCluster;
use serde_json::json;

use crate::support::{Client, Local, Proxy, cluster};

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
async fn extend_by_gives_its_whole_time_or_leaves_the_lock_as_it_was() {
    for (count, has_dead_node) in [(1, false), (3, false), (3, true)] {
        let nodes = RedisCluster::start(count);
        let (status, output) = cluster("init", &nodes.urls(), &["--max-lease", "60s"]).await;
        assert!(status.success(), "{output}");
        let start =
            async || Proxy::over_urls(&nodes.urls(), &["--node-timeout", "2s"]).await.ready().await;
        let (one, other) = (start().await, start().await);
        let (one, other) = (one.client(), other.client());
        if has_dead_node {
            nodes.kill(0);
        }
        for lock in [
            json!({"key": "plain", "uuid": "a"}),
            json!({"key": "permit", "uuid": "a", "permits": 2}),
            json!({"key": "first", "uuid": "a", "also": ["second"]}),
        ] {
            let post = async |client: &Client, verb: &str, (field, time): (&str, u64), step| {
                let mut body = lock.clone();
                (body[field], body["step"]) = (time.into(), step);
                client.post(&format!("/lock/{verb}"), body.to_string()).await
            };
            let acquired = post(&one, "acquire", ("lease", 40_000), json!(null)).await;
            assert_eq!(acquired.status, 200, "{acquired:?}");
            let step = || acquired.json["step"].clone();

            let refused = post(&other, "extend", ("extendBy", 50_000), step()).await;
            assert_eq!((refused.status, refused.code()), (400, "invalid_request"), "{refused:?}");
            assert_eq!(refused.json["extended"], false);
            let message = refused.message();
            assert!(message.contains("still held") && message.contains("`lease`"), "{message}");

            let added = post(&one, "extend", ("extendBy", 15_000), step()).await;
            let validity = added.json["validity"].as_u64().unwrap_or_default();
            assert!((40_000..55_000).contains(&validity), "{added:?}");
            let renewed = post(&other, "extend", ("lease", 60_000), json!(null)).await;
            assert!(renewed.json["validity"].as_u64() > Some(55_000), "{renewed:?}");
        }
    }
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
