//! Hazard: releases in a Redis Cluster wake no waiter, or are sent to all of its servers.

use super::*;

/// The servers on which clients subscribe to the releases of locks. Redis before 7 has only plain channels.
fn listening(redis: &ClusterMode) -> Vec<(usize, String)> {
    let channels = |(index, server): (usize, &Arc<RedisServer>)| {
        let both = ["SHARDCHANNELS", "CHANNELS"].map(|kind| server.command(&["PUBSUB", kind]));
        let both = both.join("\n");
        let keys = both.lines().filter_map(|line| line.strip_prefix("everlock~free:"));
        // The other channels are for the calls of waiting lists.
        keys.filter(|key| !key.contains('~')).map(|key| (index, key.to_owned())).collect::<Vec<_>>()
    };
    redis.servers().iter().enumerate().flat_map(channels).collect()
}

/// Checks that releases wake the waiters for locks of all groups, with one more connection to each primary.
async fn all_are_woken(redis: &ClusterMode, waiter: Redlock) {
    let holder = initialised(&redis.url()).await;
    let grants = hold_many(&holder).await;
    let wait = |grant: &Grant| {
        let (waiter, name) = (waiter.clone(), grant.resource().clone());
        tokio::spawn(async move { waiter.acquire(name, patient()).await })
    };
    let waiting: Vec<_> = grants.iter().map(wait).collect();
    assert!(eventually(SLOW_STEP, async || listening(redis).len() == 150).await);
    for server in redis.servers() {
        assert_eq!(server.command(&["CLIENT", "LIST", "TYPE", "pubsub"]).trim().lines().count(), 1);
    }
    // Each new subscription causes one more attempt.
    sleep(SECOND / 2).await;
    for grant in &grants {
        holder.release(grant).await.unwrap();
    }
    for grant in join_all(waiting.into_iter().map(woken)).await {
        waiter.release(&grant).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_stay_in_their_shard_and_subscriptions_follow_a_slot() {
    let redis = ClusterMode::start(3, 0);
    let holder = initialised(&redis.url()).await;
    let waiter = initialised(&(redis.url() + "?protocol=resp2")).await;
    let held = holder.acquire("r", long()).await.unwrap();
    let waiting = acquiring(&waiter, patient());
    assert!(eventually(SLOW_STEP, async || listening(&redis).len() == 3).await);
    // A quorum must publish the release, so two of the three slots move.
    for (from, key) in listening(&redis).into_iter().take(2) {
        let to = (from + 1) % 3;
        tokio::task::block_in_place(|| redis.move_slot(redis.slot_of(&key), to));
        let follows = async || listening(&redis).contains(&(to, key.clone()));
        assert!(eventually(RECOVERED, follows).await, "{:?}", listening(&redis));
        assert!(all_vote(&holder, RECOVERED).await && all_vote(&waiter, RECOVERED).await);
    }
    sleep(SECOND / 2).await;
    holder.release(&held).await.unwrap();
    waiter.release(&woken(waiting).await).await.unwrap();
    let has_shards = !redis.server(0).command(&["PUBSUB", "SHARDNUMSUB"]).contains("ERR");
    let is_broadcast = redis.server(0).command(&["CLUSTER", "INFO"]).contains("_publish_");
    assert_ne!(has_shards, is_broadcast);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_are_woken_with_and_without_sharded_channels() {
    let redis = ClusterMode::start(3, 0);
    drop(initialised(&redis.url()).await);
    #[cfg(feature = "cluster")]
    let builder = {
        let config = deadpool_redis::cluster::Config::from_urls([redis.server(1).url()]);
        bare().node_cluster_config(&config).node_timeout(2 * SECOND)
    };
    #[cfg(not(feature = "cluster"))]
    let builder = at(&redis.url());
    all_are_woken(&redis, builder.connect().await.unwrap()).await;
    for server in redis.servers() {
        server.command(&["ACL", "SETUSER", "default", "-spublish", "-ssubscribe"]);
    }
    // The connections of the first clients end with them.
    let is_open = |it: &Arc<RedisServer>| it.command(&["CLIENT", "LIST"]).contains("subscribe");
    assert!(eventually(SLOW_STEP, async || !redis.servers().iter().any(is_open)).await);
    all_are_woken(&redis, initialised(&redis.url()).await).await;
}
