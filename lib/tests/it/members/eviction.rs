//! Hazard: a server evicts a lock, and grants it again.

use everlock::cluster::Recovery;

use crate::support::prelude::*;

fn volatile(nodes: usize) -> RedisCluster {
    RedisCluster::start_with(nodes, |_, server| server.config("maxmemory-policy", "volatile-lru"))
}

#[track_caller]
fn set(server: &RedisServer, name: &str, value: &str) {
    assert_eq!(server.command(&["CONFIG", "SET", name, value]), "OK");
}

fn evicted(server: &RedisServer) -> u64 {
    let info = server.command(&["INFO", "stats"]);
    info.lines().find_map(|line| line.strip_prefix("evicted_keys:")?.trim().parse().ok()).unwrap()
}

/// Makes the server evict all keys with an expiry. There is at least one.
fn evict(server: &RedisServer) {
    let before = evicted(server);
    server.command(&["SET", "cached", "", "EX", "600"]);
    set(server, "maxmemory", "1");
    while !locks_on(server).is_empty() {}
    set(server, "maxmemory", "0");
    assert!(evicted(server) > before);
}

async fn hold(client: &Redlock, cluster: &RedisCluster) -> Grant {
    let grant = client.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    held_everywhere(cluster, &grant).await;
    grant
}

/// The lock is not granted, and the error has the cause and the remedy.
async fn is_refused(client: &Redlock, name: &str) {
    let error = client.acquire(name, once()).await.unwrap_err().to_string();
    assert!(error.contains("evicted keys") && error.contains("more memory"), "{error}");
}

/// Only the third node votes, and it has the lock `r`. If its reply is not the last one, a request for `r` ends as
/// contended. So only a request for another name is certain to show that there is no quorum.
async fn grants_nothing(client: &Redlock) {
    let again = client.acquire("r", once()).await;
    assert!(matches!(again, Err(Error::Unavailable { .. } | Error::Contended { .. })), "{again:?}");
    assert_unavailable(&client.acquire("free", once()).await);
}

/// A client that gives up at once if no quorum votes.
async fn impatient(cluster: &RedisCluster) -> Redlock {
    // With a short timeout, a slow reply to a release would count as a deletion.
    let builder = builder(cluster).patience(Duration::ZERO).node_timeout(SLOW_STEP);
    builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap()
}

#[tokio::test]
async fn a_lock_survives_its_eviction_from_each_node_in_turn() {
    let cluster = volatile(3);
    let (holder, rival) = (client(&cluster, MAX_LEASE).await, client(&cluster, MAX_LEASE).await);
    let grant = hold(&holder, &cluster).await;
    for server in cluster.servers() {
        evict(server);
        let error = rival.acquire("r", once()).await.unwrap_err();
        assert!(matches!(error, Error::Contended { .. }), "{error}");
        rival.release(&rival.acquire("other", once()).await.unwrap()).await.unwrap();
        assert!(all_vote(&rival, SLOW_STEP).await);
        assert_eq!(cluster.count("r", grant.owner().as_str()), 3);
    }
    holder.extend(&grant, SECOND).await.unwrap();
    holder.release(&grant).await.unwrap();
    assert!(rival.acquire("r", once()).await.unwrap().token() > grant.token());
}

#[tokio::test]
async fn a_majority_that_has_evicted_a_lock_waits_until_the_operator_resumes_it() {
    let cluster = volatile(3);
    let client = impatient(&cluster).await;
    let grant = hold(&client, &cluster).await;
    cluster.servers()[..2].iter().for_each(evict);
    grants_nothing(&client).await;
    is_refused(&impatient(&cluster).await, "other").await;
    let operator = operator(cluster.urls());
    let recovery = operator.overview().await.unwrap().nodes.remove(0).recovery;
    let is_named =
        matches!(&recovery, Recovery::Waiting { reason, .. } if reason.contains("evicted"));
    assert!(is_named, "{recovery:?}");
    // Only the third node still has the lock.
    assert!(client.release(&grant).await.is_err());
    assert!(operator.resume().await.unwrap().is_complete());
    let next = client.acquire("r", once().retries(20).delay(ms(100))).await.unwrap();
    assert!(next.token() > grant.token());
}

#[tokio::test]
async fn a_reset_of_the_statistics_hides_no_eviction() {
    for evicts_again in [false, true] {
        let cluster = volatile(1);
        let server = &cluster[0];
        if evicts_again {
            evict(server);
        }
        let (recorded, client) = (evicted(server), impatient(&cluster).await);
        let _held = hold(&client, &cluster).await;
        evict(server);
        server.command(&["CONFIG", "RESETSTAT"]);
        if evicts_again {
            evict(server);
        }
        assert_eq!(evicted(server), recorded);
        if evicts_again {
            is_refused(&client, "r").await;
        } else {
            assert_unavailable(&client.acquire("r", once()).await);
        }
    }
}

#[tokio::test]
async fn a_restart_of_a_server_that_syncs_every_write_hides_no_eviction() {
    let cluster = RedisCluster::start_with(1, |_, server| {
        server.durable().config("maxmemory-policy", "volatile-lru")
    });
    let _held = hold(&impatient(&cluster).await, &cluster).await;
    evict(&cluster[0]);
    cluster.restart(0);
    // The other counters pass the recorded ones.
    for _ in 0..300 {
        cluster[0].command(&["PING"]);
    }
    let error = impatient(&cluster).await.acquire("r", once()).await.unwrap_err();
    assert!(error.to_string().contains("may have lost data"), "{error}");
}

#[tokio::test]
async fn an_eviction_under_a_policy_that_was_changed_back_is_noticed() {
    let cluster = RedisCluster::start(1);
    let client = impatient(&cluster).await;
    let _held = hold(&client, &cluster).await;
    set(&cluster[0], "maxmemory-policy", "volatile-ttl");
    evict(&cluster[0]);
    set(&cluster[0], "maxmemory-policy", "noeviction");
    sleep(SECOND).await;
    is_refused(&client, "r").await;
}

#[tokio::test]
async fn a_server_without_eviction_is_not_asked_for_statistics_and_survives_their_reset() {
    let cluster = volatile(1);
    evict(&cluster[0]);
    set(&cluster[0], "maxmemory-policy", "noeviction");
    let client = impatient(&cluster).await;
    for _ in 0..2 {
        cluster[0].command(&["CONFIG", "RESETSTAT"]);
        assert!(operator(cluster.urls()).overview().await.unwrap().is_complete());
    }
    let started = Instant::now();
    for _ in 0..100 {
        client.release(&client.acquire("r", once()).await.unwrap()).await.unwrap();
    }
    let asked = calls(&cluster[0], "info");
    assert!(asked < 20 + 2 * started.elapsed().as_secs(), "{asked}");
}

#[tokio::test]
async fn a_server_that_keeps_evicting_is_no_peer_and_stops_no_lock() {
    let cluster = volatile(3);
    let client = client(&cluster, MAX_LEASE).await;
    let grant = hold(&client, &cluster).await;
    for round in 0..10 {
        evict(&cluster[0]);
        let own = client.acquire(format!("r{round}"), once()).await.unwrap();
        client.release(&own).await.unwrap();
    }
    evict(&cluster[0]);
    cluster[1].command(&["FLUSHALL"]);
    // A rebuild from the first node would lose the lock.
    let overview = operator(cluster.urls()).repair(SECOND).await.unwrap();
    assert!(!overview.has_quorum(), "{overview:?}");
    grants_nothing(&client).await;
    assert!(grant.is_valid());
}

#[tokio::test]
async fn clients_that_allow_eviction_are_not_stopped_by_one_that_does_not() {
    let cluster = volatile(1);
    let allowing = builder(&cluster).allow_eviction(true).initialise_new(Some(MAX_LEASE));
    let client = allowing.connect().await.unwrap();
    evict(&cluster[0]);
    let error = refusal(cluster.urls()).await.to_string();
    assert!(error.contains("other clients allow"), "{error}");
    let _held = client.acquire("r", once()).await.unwrap();
}
