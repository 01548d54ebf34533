//! Clients find the slots that `cluster init` has chosen, also after a loss of data.

use super::*;

fn layouts(redis: &ClusterMode) -> usize {
    let keys = redis.primaries().into_iter().flat_map(|primary| redis.server(primary).keys());
    keys.filter(|key| key.ends_with("everlock~layout")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_shard_and_a_server_that_hides_its_shards_are_one_node() {
    let (redis, hidden) = (ClusterMode::start(1, 0), RedisCluster::start(2));
    for url in [redis.url(), hidden.urls()[0].replace("redis://", "redis+cluster://")] {
        let (client, rival) = (initialised(&url).await, initialised(&url).await);
        assert_eq!((client.group_readiness().await.len(), client.node_count()), (1, 1));
        are_held(&client, &rival, &hold_many(&client).await).await;
    }
    let keys = hidden.servers()[0].keys();
    let locks = keys.iter().filter(|key| !key.ends_with("~layout"));
    let tags: std::collections::HashSet<_> =
        locks.map(|key| key.split_once('}').unwrap().0).collect();
    assert_eq!(tags.len(), 1, "{keys:?}");

    let three = new_servers().group_size(3);
    let mut other = redis.url();
    other.push_str("?prefix=other:");
    let error = operator([other]).init_with(three).await.unwrap_err().to_string();
    assert!(error.contains("at most the number of primaries with slots, 1"), "{error}");
}

#[tokio::test]
async fn urls_that_are_no_redis_cluster_get_the_remedy() {
    let servers = RedisCluster::start(2);
    let ports: Vec<_> = servers.servers().iter().map(RedisServer::port).collect();
    let both = format!("redis+cluster://127.0.0.1:{},127.0.0.1:{}", ports[0], ports[1]);
    let error = refusal([&both]).await.to_string();
    assert!(
        error.contains("CLUSTER SLOTS") && error.contains("a redis:// URL of its own"),
        "{error}"
    );
    let error = refusal([&both, &servers.urls()[0]]).await.to_string();
    assert!(error.contains("must be the only node"), "{error}");
    let groups = operator(servers.urls()).init_with(new_servers().groups(4)).await;
    assert!(groups.unwrap_err().to_string().contains("only with redis+cluster://"));
    servers.kill(0);
    servers.kill(1);
    assert!(matches!(refusal([&both]).await, ConfigError::Unreachable { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_restores_its_layout_and_stops_if_another_one_is_stored() {
    let redis = ClusterMode::start(3, 0);
    // The discovery time is a quarter of the recovery wait, and at least 5 s.
    let options = new_servers().limits(Limits::new().max_lease(2 * SECOND)).groups(2);
    let old = at(&redis.url()).patience(Duration::ZERO).initialise_with(options).connect().await;
    let old = old.unwrap();
    redis.server(0).command(&["FLUSHALL"]);
    let restored = async || old.readiness().await.is_ready() && layouts(&redis) == 6;
    assert!(eventually(RECOVERED, restored).await, "{}", layouts(&redis));

    // As if `cluster init` had been faster than this client after a loss of all data.
    for primary in redis.primaries() {
        let server = redis.server(primary);
        for key in server.keys().iter().filter(|key| key.ends_with("~layout")) {
            server.command(&["SET", key, "1 1,2,3"]);
        }
    }
    let refusal =
        async || old.acquire("r", AcquireOptions::new().lease(SECOND / 10).retries(0)).await;
    let has_stopped = async || refusal().await.is_err_and(|it| it.to_string().contains("restart"));
    assert!(eventually(RECOVERED, has_stopped).await, "{:?}", refusal().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_group_beside_others_is_not_taken_for_a_new_one() {
    let redis = ClusterMode::start(2, 0);
    let options = new_servers();
    assert_eq!(operator([redis.url()]).init_with(options).await.unwrap().guarded, []);
    redis.server(1).command(&["FLUSHALL"]);
    let again = operator([redis.url()]).init_with(options).await.unwrap();
    assert_eq!(again.guarded.len(), 1, "{again:?}");
}
