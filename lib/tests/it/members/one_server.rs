//! Hazard: a single server loses its data. It must wait, unless its operator has given up the recovery wait.

use everlock::cluster::Limits;

use crate::support::prelude::*;

async fn without_a_wait(cluster: &RedisCluster) -> Redlock {
    let options = new_servers().limits(Limits::new().recovery_wait(Duration::ZERO));
    builder(cluster).initialise_with(options).connect().await.unwrap()
}

#[tokio::test]
async fn a_test_suite_can_empty_its_server_between_tests() {
    let cluster = RedisCluster::start(1);
    let clients = [without_a_wait(&cluster).await, without_a_wait(&cluster).await];
    let mut last = FencingToken::ZERO;
    for (round, flush) in ["FLUSHALL", "FLUSHDB"].repeat(4).into_iter().enumerate() {
        let grant = clients[round / 2 % 2].acquire("r", once()).await.unwrap();
        assert!(grant.token() > last, "round {round}");
        last = grant.token();
        let _held = clients[0].acquire("fair", once().fifo(true)).await.unwrap();
        for client in &clients {
            assert!(matches!(client.acquire("r", once()).await, Err(Error::Contended { .. })));
        }
        cluster[0].command(&[flush]);
    }
}

#[tokio::test]
async fn an_emptied_server_waits_by_default() {
    let (cluster, client) = real(1).await;
    let _held = client.acquire("r", once()).await.unwrap();
    cluster[0].command(&["FLUSHALL"]);
    let error = client.acquire("r", once()).await.unwrap_err();
    assert!(error.to_string().contains("may have lost data"), "{error}");
}

#[tokio::test]
async fn without_a_wait_one_of_three_nodes_is_still_rebuilt() {
    let cluster = RedisCluster::start(3);
    let client = without_a_wait(&cluster).await;
    let grant = client.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    cluster[0].command(&["FLUSHALL"]);
    assert!(all_vote(&client, SLOW_STEP).await);
    assert_eq!(cluster.count("r", grant.owner().as_str()), 3);
}
