//! Hazard: a program relies on a setting for a single server, which has no effect in a Redis Cluster.

use everlock_testkit::ClusterMode;

use super::{at, initialised};
use crate::support::prelude::*;

/// Asserts that the client works, and has one warning, which names this setting.
async fn warns_of(setting: &str, builder: RedlockBuilder) {
    let client = builder.connect().await.unwrap();
    let warnings = client.warnings();
    let is_named = |it: &String| it.contains(setting) && it.contains("no effect");
    assert!(matches!(&warnings[..], [warning] if is_named(warning)), "{setting}: {warnings:?}");
    full_turn(&client, "r").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_setting_for_a_single_server_gets_a_warning() {
    let redis = ClusterMode::start(1, 0);
    assert_eq!(initialised(&redis.url()).await.warnings(), [""; 0]);
    warns_of("failover=fenced", at(&(redis.url() + "?failover=fenced"))).await;
    warns_of("fenced_failover", at(&redis.url()).fenced_failover(true)).await;
    #[cfg(feature = "cluster")]
    for (setting, query) in [
        ("failover=fenced", "failover=fenced"),
        ("init", "init=30s"),
        ("pause", "init=30s&pause=5s"),
    ] {
        let url = format!("{}?{query}", redis.server(0).url());
        let config = deadpool_redis::cluster::Config::from_urls([url]);
        warns_of(setting, bare().node_cluster_config(&config).node_timeout(2 * SECOND)).await;
    }
}
