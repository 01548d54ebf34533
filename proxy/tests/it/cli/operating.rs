//! Hazard: an operator's command reports success, and locks are lost or granted twice after it.

use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_testkit::{HaProxy, RedisCluster, RedisServer, eventually};
use futures_util::future::join_all;

use crate::support::{Client, Proxy, SOON, cluster, init, run, words};

async fn on_nodes(line: &str, nodes: &RedisCluster) -> (Option<i32>, String) {
    let (status, output) = run(&words(line), &[("EVERLOCK_NODES", &nodes.urls().join(","))]).await;
    (status.code(), output)
}

async fn succeeds(line: &str, nodes: &RedisCluster) -> String {
    let (code, output) = on_nodes(line, nodes).await;
    assert_eq!(code, Some(0), "{line}: {output}");
    output
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_gives_a_node_the_locks_that_it_has_missed_while_it_was_down() {
    let nodes = RedisCluster::start_durable(3);
    init(&nodes.urls()).await;
    nodes.kill(2);
    let connect = || Redlock::builder().node_urls(nodes.urls()).node_timeout(SOON).connect();
    let (client, lease) = (connect().await.unwrap(), Duration::from_mins(4));
    let acquire = async |number: u32| {
        let options = AcquireOptions::new().lease(lease);
        let options = if number.is_multiple_of(2) { options } else { options.shared() };
        client.acquire(format!("k{number}"), options).await.unwrap()
    };
    let grants = join_all((0..50).map(acquire)).await;
    drop(client);
    nodes.restart(2);
    let output = succeeds("cluster repair --wait 15s", &nodes).await;
    assert_eq!(output.matches("is rebuilt: 50 locks").count(), 1, "{output}");
    assert!(!succeeds("cluster repair", &nodes).await.contains("is rebuilt"));
    nodes.kill(0);
    let client = connect().await.unwrap();
    for grant in &grants {
        client.extend(grant, lease).await.unwrap();
    }
}

#[tokio::test]
async fn short_jobs_rebuild_nodes_that_restart_in_turn() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    succeeds("acquire daily --lease 4m", &nodes).await;
    for node in 0..3 {
        nodes.restart(node);
        succeeds("lock job --node-timeout 3s -- true", &nodes).await;
    }
    assert_eq!(on_nodes("acquire daily --wait 0s", &nodes).await.0, Some(75));
}

#[tokio::test]
async fn init_states_the_pause_of_one_node_and_refuses_one_that_could_not_extend() {
    let declared = "~everlock~marker ~everlock~tokens ~everlock~ping ~Evermind* +@all";
    let server = RedisServer::builder().acl_user("u", "p", declared).start();
    let (status, output) = cluster("init", &[server.url_as("u", "p")], &[]).await;
    assert!(!status.success() && output.contains("keys that they don't declare"), "{output}");
    let (status, output) = cluster("init", &[server.url()], &[]).await;
    for part in ["pauses: for 5m 2s", "failover", "eviction", "restart", "--max-lease"] {
        assert!(status.success() && output.contains(part), "{output}");
    }
    assert!(!succeeds("cluster init", &RedisCluster::start(3)).await.contains("one server"));
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_behind_the_load_balancer_learn_why_no_proxy_is_ready() {
    let nodes = RedisCluster::start(1);
    succeeds("cluster init --unattended", &nodes).await;
    let proxy = Proxy::over_urls(&nodes.urls(), &[]).await;
    let balancer = HaProxy::start(&[proxy.addr]);
    let is_out = || async { balancer.log().contains("'proxies' has no server available") };
    assert!(eventually(SOON, is_out).await, "{}", balancer.log());
    let client = Client::new(balancer.addr());
    let answer = client.try_acquire("k", "u").await;
    assert_eq!(answer.status, 503, "{answer:?}");
    for part in ["lost data", "new locks are paused for"] {
        assert!(answer.message().contains(part), "{answer:?}");
    }
}
