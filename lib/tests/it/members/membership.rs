//! Hazard: a change of the set of nodes leads to two holders.
//!
//! The tests follow the procedures of docs/guides/maintenance.md, step by step.

use crate::support::prelude::*;

const MAX_LEASE: Duration = Duration::from_secs(3);
const DELETE_MARKER: [&str; 2] = ["DEL", "everlock~marker"];

/// Connects a client to these nodes.
async fn connect_to(urls: &[String]) -> Redlock {
    let client = bare().node_urls(urls).connect().await;
    client.unwrap()
}

/// Waits until all of the client's nodes vote, except for `missing` of them.
async fn voting_but(client: &Redlock, missing: usize) {
    let reached = async || missing_votes(client).await == missing;
    let reached = eventually(SETTLED + 2 * MAX_LEASE, reached).await;
    assert!(reached, "{:?}", client.readiness().await);
}

/// Acquires a lock and deletes it from these nodes, as if they had never got the request.
async fn held_except_on(cluster: &RedisCluster, client: &Redlock, nodes: [usize; 2]) -> Grant {
    let grant = client.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    held_everywhere(cluster, &grant).await;
    for node in nodes.into_iter().filter(|node| *node < cluster.len()) {
        cluster[node].command(&["DEL", "r"]);
    }
    grant
}

/// The set of nodes with the last one replaced.
fn with_last_replaced(cluster: &RedisCluster, by: &RedisServer) -> Vec<String> {
    let mut urls = cluster.urls();
    *urls.last_mut().unwrap() = by.url();
    urls
}

/// Each client holds the lock once, which excludes the other. The tokens must be higher than `last`.
async fn exclude_each_other(clients: [&Redlock; 2], last: &mut FencingToken) {
    for (holder, rival) in [(0, 1), (1, 0)] {
        let options = once().lease(MAX_LEASE);
        let patient = options.clone().retries(50).delay(ms(50));
        let grant = clients[holder].acquire("r", patient).await.unwrap();
        assert!(grant.token() > *last, "{grant:?} after {last}");
        *last = grant.token();
        assert_contended(&clients[rival].acquire("r", options).await);
        clients[holder].release(&grant).await.unwrap();
    }
}

#[tokio::test]
async fn clients_with_the_old_and_the_new_nodes_exclude_each_other() {
    let cluster = RedisCluster::start(5);
    let old = client(&cluster, MAX_LEASE).await;
    // The old node must be gone for good before any client uses the new one.
    cluster.kill(4);
    let spare = RedisServer::start();
    let urls = with_last_replaced(&cluster, &spare);
    operator(urls.clone()).init_new(None).await.unwrap();
    let (new, mut last) = (connect_to(&urls).await, FencingToken::ZERO);
    exclude_each_other([&old, &new], &mut last).await;
    voting_but(&new, 0).await;
    exclude_each_other([&old, &new], &mut last).await;
    // The new node is a full member: one more node may fail, for clients with either list.
    cluster.kill(0);
    exclude_each_other([&old, &new], &mut last).await;
    cluster.kill(1);
    let other = connect_to(&urls).await;
    exclude_each_other([&other, &new], &mut last).await;
}

#[tokio::test]
async fn three_nodes_become_five_without_a_second_holder() {
    let cluster = RedisCluster::start(3);
    let first = client(&cluster, MAX_LEASE).await;
    // Three of the five nodes don't have this lock.
    let grant = held_except_on(&cluster, &first, [2, 3]).await;
    let more = RedisCluster::start(2);
    let urls = [cluster.urls(), more.urls()].concat();
    // Without the steps below, `init` fails and changes nothing.
    let operator = operator(urls.clone());
    let error = operator.init_new(None).await.unwrap_err();
    assert!(error.to_string().contains("has 3 nodes"), "{error}");
    let error = refusal(urls.clone()).await;
    assert!(matches!(error, ConfigError::UnfitNodes { .. }), "{error}");

    // Stop all clients, wait for the maximum lease, then delete only the markers.
    drop(first);
    sleep(MAX_LEASE).await;
    for server in cluster.servers() {
        server.command(&DELETE_MARKER);
    }
    let done = operator.init_new(Some(MAX_LEASE)).await.unwrap();
    assert!(done.is_new && done.guarded.is_empty(), "{done:?}");
    assert_eq!(done.cluster.nodes, 5);
    let second = connect_to(&urls).await;
    voting_but(&second, 0).await;
    let next = second.acquire("r", once().lease(SECOND)).await.unwrap();
    assert!(!grant.is_valid(), "two holders at once");
    assert!(next.token() > grant.token(), "the new token is higher");
    // A client with the old list is refused.
    let error = refusal(cluster.urls()).await;
    assert!(error.to_string().contains("has 5 nodes"), "{error}");
}

#[tokio::test]
async fn a_running_client_prevents_the_init_of_another_set() {
    let (cluster, _running) = real(3).await;
    let more = RedisCluster::start(2);
    for server in cluster.servers() {
        server.command(&DELETE_MARKER);
    }
    // The running client notices that the markers are gone, and writes those of its own set again.
    let marked = async || {
        let mut servers = cluster.servers().iter();
        servers.all(|server| server.command(&["EXISTS", "everlock~marker"]) == "1")
    };
    assert!(eventually(SETTLED, marked).await);
    let operator = operator([cluster.urls(), more.urls()].concat());
    let error = operator.init_new(Some(MAX_LEASE)).await.unwrap_err();
    assert!(error.to_string().contains("has 3 nodes"), "{error}");
}
