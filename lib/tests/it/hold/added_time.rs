//! Hazard: an extension adds less than its time, and reports success.

use crate::support::prelude::*;

#[track_caller]
fn assert_too_long<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.unwrap_err();
    assert_eq!(error.code(), "invalid_request", "{error:?}");
    assert!(error.to_string().contains("still held"), "{error}");
}

/// A lock for 100 s on three nodes. One is dead, and another has missed the last extension.
async fn beside_a_lagging_node() -> (RedisCluster, Redlock, Grant) {
    let (cluster, client) = real_for_a_crowd(3).await;
    let grant = client.acquire("r", once().lease(100 * SECOND)).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    cluster.kill(0);
    cluster[1].command(&["PEXPIRE", "r", "30000"]);
    (cluster, client, grant)
}

#[tokio::test]
async fn a_node_with_a_shorter_lease_does_not_cut_the_added_time() {
    let (cluster, client, grant) = beside_a_lagging_node().await;
    let before = grant.valid_until();
    let extension = client.extend_by(&grant, 15 * SECOND).await.unwrap();
    assert!(extension.valid_until() > before + 10 * SECOND, "{:?}", extension.remaining());
    assert!(cluster[2].ttl_ms("r") <= 115_000, "the time is added once");
}

#[tokio::test]
async fn a_node_with_a_shorter_lease_does_not_hide_that_the_time_is_too_long() {
    let (cluster, client, grant) = beside_a_lagging_node().await;
    assert_too_long(client.extend_by(&grant, MINUTE).await);
    assert!(grant.is_valid() && cluster[2].ttl_ms("r") <= 100_000);
    client.extend(&grant, MAX_LEASE).await.unwrap();
}

#[tokio::test]
async fn a_refused_extension_stores_the_lock_again_after_a_restart() {
    let server = RedisServer::start();
    let url = format!("{}?init=60s", server.url());
    let builder = || bare().node_urls([&url]).node_timeout(SLOW_STEP);
    builder().cluster().unwrap().init_new(Some(MINUTE)).await.unwrap();
    let client = builder().connect().await.unwrap();
    let grant = client.acquire("r", once().lease(50 * SECOND)).await.unwrap();
    server.restart();
    let answer = async {
        loop {
            match client.extend_by(&grant, 50 * SECOND).await {
                Err(Error::Unavailable { .. }) => sleep(ms(50)).await,
                answer => return answer,
            }
        }
    };
    assert_too_long(timeout(SLOW_STEP, answer).await.unwrap());
    assert!(grant.is_valid() && (1..=50_000).contains(&server.ttl_ms("r")));
    assert!(client.extend_by(&grant, SECOND).await.is_ok());
}

#[tokio::test]
async fn while_look_ups_fail_added_time_is_whole_or_not_confirmed() {
    let server = RedisServer::start();
    let name = FaultProxy::in_front_of(&server).await;
    let url = format!("{}?init=60s", name.url());
    let builder = || bare().node_urls([&url]).node_timeout(SLOW_STEP);
    builder().cluster().unwrap().init_new(Some(MINUTE)).await.unwrap();
    let client = builder().connect().await.unwrap();
    let grant = client.acquire("r", once().lease(50 * SECOND)).await.unwrap();
    name.door(Door::Closed).await;
    // A successor could grant the lock about 62 s after the last look-up.
    sleep(9 * SECOND).await;
    let before = grant.valid_until();
    let extension = client.extend_by(&grant, 5 * SECOND).await.unwrap();
    assert!(extension.valid_until() > before + 3 * SECOND);
    let refused = client.extend_by(&grant, 12 * SECOND).await;
    assert_unavailable(&refused);
    assert!(refused.unwrap_err().to_string().contains("look-ups") && grant.is_valid());

    name.door(Door::Open).await;
    assert!(all_vote(&client, SLOW_STEP).await);
    client.extend_by(&grant, SECOND).await.unwrap();
    assert!(grant.valid_until() > before + 10 * SECOND);
}
