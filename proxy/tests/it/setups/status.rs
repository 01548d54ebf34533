//! What `cluster status` says about one server, Sentinel and independent nodes.

use everlock_testkit::{RedisCluster, Sentinels};
use serde_json::Value;

use super::operate;
use crate::support::cluster;

fn assert_says(output: &str, texts: &[&str]) {
    for text in texts {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[tokio::test]
async fn one_server_pauses_for_as_long_as_its_limits_say() {
    let urls = RedisCluster::start(1);
    let (_, output) = cluster("status", &urls.urls(), &[]).await;
    let before = ["set-up: one server", "for 5m 2s after a restart", "add `?init=30s` to the URL"];
    assert_says(&output, &before);
    operate("init", &urls.urls(), &["--max-lease", "20s"]).await;
    let output = operate("status", &urls.urls(), &[]).await;
    assert_says(
        &output,
        &[
            "pauses: for 22s after a restart",
            "running holders keep their locks",
            "keep this server and add two tiny ones",
        ],
    );
    assert!(!output.contains("cluster init") && !output.contains("with all locks"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_is_one_node_alone_or_among_others() {
    let (sentinels, others) = (Sentinels::start(), RedisCluster::start(2));
    let (_, output) = cluster("status", &[sentinels.url()], &[]).await;
    assert_says(&output, &["whose primary Sentinel chooses", "after each failover"]);

    let list = [[others.urls()[0].clone(), sentinels.url(), others.urls()[1].clone()].join(",")];
    operate("init", &list, &[]).await;
    let rows: Value = serde_json::from_str(&operate("status", &list, &["--json"]).await).unwrap();
    assert_eq!((&rows[1]["replicas"], &rows[1]["votes"]), (&1.into(), &true.into()));
    assert_eq!(rows[0]["deployment"]["summary"], "3 independent nodes");
    others.kill(0);
    let output = operate("status", &list, &[]).await;
    let degraded =
        ["the failure of any 1 node", "one more failure stops locks", "2 servers are at 127.0.0.1"];
    assert_says(&output, &degraded);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_sentinels_get_a_warning() {
    let sentinels = Sentinels::builder().sentinels(2).start();
    operate("init", &[sentinels.url()], &[]).await;
    assert_says(
        &operate("status", &[sentinels.url()], &[]).await,
        &["only two Sentinels", "run a third"],
    );
}

#[tokio::test]
async fn a_server_that_evicts_does_not_count_until_it_has_more_memory() {
    const SURVIVES: &str = "survives: the failure of any 1 node";
    let servers =
        RedisCluster::start_with(3, |_, it| it.config("maxmemory-policy", "volatile-lru"));
    let status = async || {
        operate("repair", &servers.urls(), &["--wait", "15s"]).await;
        operate("status", &servers.urls(), &[]).await
    };
    operate("init", &servers.urls(), &[]).await;
    assert_says(&status().await, &[SURVIVES]);
    crate::recipes::evict(&servers[0]);
    let output = status().await;
    assert_says(
        &output,
        &["pauses: while 1 node is down", &format!("replace {},", servers[0].addr())],
    );
    assert!(!output.contains(SURVIVES), "{output}");
    servers[0].command(&["CONFIG", "RESETSTAT"]);
    assert_says(&status().await, &[SURVIVES]);
}
