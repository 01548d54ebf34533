//! Each node of a group has its tombstones under its own hash tag.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_survives_a_rebuild_beside_the_lock_that_was_released_before() {
    let redis = ClusterMode::start(3, 0);
    let client = at(&redis.url()).initialise_with(new_servers().groups(1)).connect().await;
    let (client, servers) = (client.unwrap(), redis.servers());
    let key_on = |server: &RedisServer| server.keys().into_iter().find(|key| key.ends_with("job"));
    let renewed = async || {
        let grant = client.acquire("job", once().retries(20)).await.unwrap();
        let is_extended = async || {
            client.extend(&grant, MAX_LEASE).await.unwrap();
            servers.iter().all(|it| key_on(it).is_some_and(|key| it.ttl_ms(&key) > 100_000))
        };
        assert!(eventually(SETTLED, is_extended).await);
        grant
    };
    let released = renewed().await;
    let key = key_on(&servers[0]).unwrap();
    let value = servers[0].get(&key).unwrap();
    client.release(&released).await.unwrap();
    let grant = renewed().await;
    // The holder repeats a copy for a second, if that is gone.
    sleep(ms(1_500)).await;
    servers[0].command(&["SET", &key, &value, "PX", "100000"]);

    servers[1].command(&["FLUSHALL"]);
    let repaired = async || operator([redis.url()]).repair(RECOVERED).await.unwrap().is_complete();
    assert!(eventually(RECOVERED, repaired).await && all_vote(&client, RECOVERED).await);
    client.extend(&grant, MINUTE).await.unwrap();
}
