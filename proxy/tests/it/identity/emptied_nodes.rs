//! Hazard: nodes that are emptied in turn keep their locks, but lose deleted API keys or usage.

use everlock_testkit::{FakePolar, RedisCluster, eventually};

use super::licences::{LICENCE, delete, licence, licensed, made};
use super::setup::{Holder, SECRET, guarded, issue, revoke};
use crate::support::{SOON, cluster, init};

/// The usage of a licence that no client uses any more.
const IDLE: &str = "Evermind~usage:idle:2020-01";

fn add_idle_usage(nodes: &RedisCluster) {
    for node in nodes.servers() {
        node.command(&["HSET", IDLE, "c:1", "7", "reported", "7"]);
        node.command(&["EXPIRE", IDLE, "3600"]);
    }
}

fn has_idle_usage(nodes: &RedisCluster, node: usize) -> bool {
    nodes[node].command(&["HGET", IDLE, "c:1"]) == "7"
        && (1..=3_600_000).contains(&nodes[node].ttl_ms(IDLE))
}

#[tokio::test]
async fn repair_keeps_them_while_no_proxy_runs() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let (deleted, kept) = (issue("acme", SECRET).await, issue("acme", SECRET).await);
    assert_eq!(revoke(&nodes.urls(), &deleted).await.0, Some(0));
    add_idle_usage(&nodes);
    nodes[2].command(&["SADD", "Evermind~unreported", "idle:2020-01:acme"]);
    nodes[2].command(&["SET", "garden~revoked:permit", "of another application"]);
    for node in 0..3 {
        nodes.restart(node);
        let (status, output) = cluster("repair", &nodes.urls(), &["--wait", "15s"]).await;
        assert!(status.success(), "{output}");
    }
    assert!((0..3).all(|node| has_idle_usage(&nodes, node)));
    assert_eq!(nodes[2].command(&["SCARD", "Evermind~unreported"]), "1");
    let proxy = guarded(&nodes.urls(), SECRET, &[]).await.ready().await;
    assert_eq!(Holder::new(proxy.client(), &deleted).release("k", "u").await.status, 401);
    assert!(
        eventually(SOON, || async { Holder::new(proxy.client(), &kept).is_admitted().await }).await
    );

    nodes[0].command(&["ACL", "SETUSER", "default", "-scan"]);
    let (status, output) = cluster("repair", &nodes.urls(), &[]).await;
    assert!(status.code() == Some(1) && output.contains("allow SCAN"), "{output}");
}

#[tokio::test]
async fn a_running_proxy_keeps_them() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    let proxy = licensed(&nodes.urls(), &polar, &[]).await;
    let deleted = made(&proxy.client(), LICENCE).await;
    assert_eq!(delete(&proxy.client(), LICENCE, &deleted).await.status, 204);
    add_idle_usage(&nodes);
    for node in 0..3 {
        nodes.restart(node);
        let is_back = || async {
            let has_deletion = nodes[node].keys().iter().any(|key| key.contains("~revoked:"));
            has_deletion && has_idle_usage(&nodes, node)
        };
        assert!(eventually(SOON, is_back).await, "{:?}", nodes[node].keys());
        let votes = || async {
            let (_, rows) = cluster("status", &nodes.urls(), &["--json"]).await;
            rows.matches("\"votes\": true").count() == 3
        };
        assert!(eventually(SOON, votes).await);
    }
    drop(proxy);
    let fresh = licensed(&nodes.urls(), &polar, &[]).await;
    Holder::new(fresh.client(), &deleted).until_refused(401).await;
}
