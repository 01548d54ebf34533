//! Hazard: holders lose their locks when a single server restarts or fails over, or keep them beside a second holder.

use everlock::cluster::NodeUpgrade;
use everlock::lease::{Lease, LeaseOptions};

use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(8);

fn held() -> AcquireOptions {
    once().lease(LEASE)
}

async fn connect(url: String, format: u32) -> Redlock {
    let builder = bare().node_urls([url]).node_timeout(SLOW_STEP);
    builder.initialise_with(with_format(format, LEASE)).connect().await.unwrap()
}

pub(super) async fn reclaim(client: &Redlock, grant: &Grant) {
    while let Err(error) = client.extend(grant, LEASE).await {
        assert!(matches!(error, Error::Unavailable { .. }), "{grant:?}: {error}");
        sleep(ms(50)).await;
    }
}

/// Begins a pause in which all locks still have their keys. The policy must be `volatile-ttl`.
pub(super) fn evict_another_key(server: &RedisServer) {
    let fill =
        "redis.call('SETRANGE', KEYS[1], 30000000, '.') redis.call('PEXPIRE', KEYS[1], 1000)";
    server.command(&["CONFIG", "SET", "maxmemory-samples", "64"]);
    server.command(&["CONFIG", "SET", "maxmemory", "20000000"]);
    while server.info("evicted_keys").unwrap() == "0" {
        server.command(&["EVAL", fill, "1", "another application's"]);
    }
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
}

/// Waits until the node grants new locks, while this one is renewed.
async fn renew_until_it_votes(client: &Redlock, grant: &Grant) {
    let votes = async || {
        reclaim(client, grant).await;
        missing_votes(client).await == 0
    };
    assert!(eventually(MINUTE, votes).await);
}

/// Holds each kind of lock through a failure, against a rival.
async fn each_kind_outlives(server: &RedisServer, fail: impl FnOnce()) {
    let (client, rival) = (connect(server.url(), 4).await, connect(server.url(), 4).await);
    let kinds = [
        ("whole", held()),
        ("minimum", held().min_hold(MINUTE)),
        ("readers", held().shared()),
        ("readers", held().shared()),
        ("permits", held().permits(3).take(2)),
        ("permits", held().permits(3)),
    ];
    let mut guards = Vec::new();
    for (name, options) in kinds {
        guards.push(client.lock(name, options).await.unwrap());
    }
    guards.push(client.lock_all(["one", "other"], held()).await.unwrap());
    let reader = client.lock("upgraded", held().upgradable()).await.unwrap();
    guards.push(reader.upgrade().await.unwrap());
    guards.push(client.lock("downgraded", held()).await.unwrap().downgrade().await.unwrap());
    let lease =
        client.lease(LeaseOptions::builder("lease", "a").ttl(LEASE).build().unwrap()).unwrap();
    assert!(lease.acquire().await.unwrap());

    fail();
    let names = ["whole", "minimum", "readers", "one", "other", "upgraded", "downgraded", "lease"];
    let asked: Vec<_> = names
        .map(|name| (name, held()))
        .into_iter()
        .chain([("permits", held().permits(3))])
        .collect();
    let mut has_waited = false;
    let deadline = Instant::now() + MINUTE;
    loop {
        let votes = missing_votes(&rival).await == 0;
        has_waited |= !votes;
        for (name, options) in &asked {
            let error = rival.acquire(*name, options.clone()).await.expect_err(name);
            assert!(!(votes && has_waited) || matches!(error, Error::Contended { .. }), "{error}");
        }
        if votes && has_waited {
            break;
        }
        assert!(Instant::now() < deadline, "the node does not wait, or does for ever");
        sleep(ms(200)).await;
    }
    assert!(lease.check_alive());
    for guard in guards {
        assert!(guard.is_valid(), "{guard:?}");
        guard.release().await.unwrap();
    }
    lease.release().await.unwrap();
    for (name, options) in asked {
        assert_eq!(rival.acquire(name, options).await.is_ok(), name != "minimum", "{name}");
    }
}

/// The three servers wait at the same time.
#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_lock_outlives_restarts_and_an_eviction() {
    let (empty, saved) = (RedisServer::start(), RedisServer::start());
    let full = RedisServer::builder().config("maxmemory-policy", "volatile-lru").start();
    let evict = || {
        full.command(&["SET", "another application's", "", "EX", "100"]);
        full.command(&["CONFIG", "SET", "maxmemory", "1"]);
        full.command(&["CONFIG", "SET", "maxmemory", "0"]);
        assert_ne!(full.info("evicted_keys").unwrap(), "0");
    };
    tokio::join!(
        each_kind_outlives(&empty, || empty.restart()),
        each_kind_outlives(&saved, || {
            assert_eq!(saved.command(&["SAVE"]), "OK");
            saved.restart();
        }),
        each_kind_outlives(&full, evict),
    );
}

#[tokio::test]
async fn holders_reclaim_their_locks_on_a_server_that_stays_full() {
    let server = RedisServer::start();
    let (client, rival) = (connect(server.url(), 4).await, connect(server.url(), 4).await);
    // Only the second permit and the second reader find nothing to delete before they write.
    let kinds = [("whole", held()), ("permits", held().permits(2)), ("readers", held().shared())];
    let mut grants = Vec::new();
    for (name, options) in kinds.iter().chain(&kinds[1..]) {
        grants.push(client.acquire(*name, options.clone()).await.unwrap());
    }
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    server.command(&["FLUSHALL"]);
    let renew_all = async || join_all(grants.iter().map(|grant| reclaim(&client, grant))).await;
    renew_all().await;

    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    while missing_votes(&rival).await > 0 {
        renew_all().await;
        sleep(ms(200)).await;
    }
    for (name, options) in [("whole", held()), ("permits", held().permits(2)), ("readers", held())]
    {
        assert_contended(&rival.acquire(name, options).await);
    }
}

#[tokio::test]
async fn a_new_client_reclaims_after_an_eviction_only_if_the_last_failover_was_over() {
    let evict_after_promotion = async |has_voted: bool| {
        let server = RedisServer::builder().config("maxmemory-policy", "volatile-lru").start();
        let (client, other) = (connect(server.url() + "?stale=1s", 4).await, RedisServer::start());
        let mut grant = client.acquire("before", held()).await.unwrap();
        // The server gets no data, but counts as promoted.
        other.pause();
        server.command(&["REPLICAOF", "127.0.0.1", &other.port().to_string()]);
        server.command(&["REPLICAOF", "NO", "ONE"]);
        let waits = async || client.acquire("probe", held().shared()).await.is_err();
        assert!(eventually(MINUTE, waits).await);
        if has_voted {
            assert!(eventually(MINUTE, async || !waits().await).await);
            grant = client.acquire("after", held()).await.unwrap();
        }
        server.command(&["CONFIG", "SET", "maxmemory", "1"]);
        server.command(&["CONFIG", "SET", "maxmemory", "0"]);
        assert_ne!(server.info("evicted_keys").unwrap(), "0");
        let new = connect(server.url(), 4).await;
        let lock = LockRef::from((grant.resource(), grant.owner())).valid_until(new.now() + LEASE);
        new.extend(lock.with_receipt(&grant.receipt().unwrap()), LEASE).await
    };
    let (later, during) = tokio::join!(evict_after_promotion(true), evict_after_promotion(false));
    later.unwrap();
    let error = during.unwrap_err();
    assert!(error.to_string().contains("failover=fenced"), "{error}");
}

#[tokio::test]
async fn a_holder_replaces_a_released_lock_and_keeps_its_own_through_a_second_loss() {
    let server = RedisServer::start();
    let client = connect(server.url(), 4).await;
    let former = client.acquire("r", held()).await.unwrap();
    client.extend(&former, LEASE).await.unwrap();
    server.command(&["SAVE"]);
    client.release(&former).await.unwrap();
    let holder = client.acquire("r", held()).await.unwrap();
    server.restart();
    reclaim(&client, &holder).await;

    // A request of the former holder was under way.
    let late = LockRef::from((former.resource(), former.owner())).valid_until(client.now() + LEASE);
    let error = client.extend(late.with_receipt(&former.receipt().unwrap()), LEASE).await;
    assert!(matches!(error, Err(Error::HeldByAnother { .. })), "{error:?}");
    let by_name = client.extend((holder.resource(), holder.owner()), LEASE).await;
    assert!(matches!(by_name, Err(Error::Unavailable { .. })), "{by_name:?}");

    // Now only the wait protects the lock, and a rival gets it after that.
    reclaim(&client, &holder).await;
    server.command(&["FLUSHALL"]);
    let is_granted = async || {
        let Ok(next) = client.acquire("r", held()).await else { return false };
        assert!(!holder.is_valid() && next.token() > holder.token());
        true
    };
    assert!(eventually(MINUTE, is_granted).await);
}

#[tokio::test]
async fn a_reclaim_that_follows_the_release_stores_nothing() {
    for keys_survive in [true, false] {
        let server = RedisServer::builder().config("maxmemory-policy", "volatile-ttl").start();
        let (client, other) = (connect(server.url(), 4).await, connect(server.url(), 4).await);
        let by_name = |grant: &Grant| LockRef::from((grant.resource(), grant.owner()));
        let stays = client.acquire("permit", held().permits(2)).await.unwrap();
        let job = client.acquire("job", held()).await.unwrap();
        let permit = client.acquire("permit", held().permits(2)).await.unwrap();
        let reader = client.acquire("writer", held().upgradable()).await.unwrap();
        let writer =
            client.acquire("writer", held().owner(reader.owner().clone()).upgrade()).await.unwrap();
        if keys_survive {
            evict_another_key(&server);
        } else {
            server.command(&["FLUSHALL"]);
        }
        reclaim(&client, &stays).await;

        let locks = [
            (&job, by_name(&job)),
            (&permit, by_name(&permit).permits(2)),
            (&writer, by_name(&writer)),
        ];
        for (grant, lock) in locks {
            other.release(lock.clone()).await.unwrap();
            let late =
                lock.valid_until(client.now() + LEASE).with_receipt(&grant.receipt().unwrap());
            let result = client.extend(late, LEASE).await;
            let is_denied =
                matches!(result, Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }));
            assert!(is_denied, "{grant:?}: {result:?}");
        }
        assert_eq!(server.command(&["EXISTS", "job", "writer"]), "0");
        assert_eq!(server.command(&["HLEN", "permit~holders"]), "1");
    }
}

#[tokio::test]
async fn an_earlier_release_of_the_owner_does_not_stop_its_reclaim() {
    let server = RedisServer::builder().config("maxmemory-policy", "volatile-ttl").start();
    let client = connect(server.url(), 4).await;
    let former = client.acquire("r", held()).await.unwrap();
    client.extend(&former, LEASE).await.unwrap();
    client.release(&former).await.unwrap();
    let again = client.acquire("r", held().owner(former.owner().clone())).await.unwrap();
    evict_another_key(&server);
    server.command(&["DEL", "r"]);
    // A repetition of the first release arrives in the pause.
    _ = client.release(&former).await;
    reclaim(&client, &again).await;
    assert!(server.get("r").is_some());
}

#[tokio::test]
async fn the_old_server_grants_nothing_beside_a_reclaimed_lock() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let (near, far) = (FaultProxy::in_front_of(&old).await, FaultProxy::in_front_of(&old).await);
    // Without that statement, a holder reclaims nothing once it has noticed the move.
    let [near_url, far_url] = [&near, &far].map(|it| it.url() + "?failover=fenced");
    let (holder, rival) = (connect(near_url, 4).await, connect(far_url, 4).await);
    let grant = holder.acquire("r", held()).await.unwrap();
    assert_contended(&rival.acquire("r", held()).await);

    // The rival keeps its connection to the old server, and its request reaches that late.
    far.requests(Flow::Stall);
    let late = acquiring(&rival, held());
    sleep(ms(100)).await;
    for address in [&near, &far] {
        address.move_to(&new);
    }
    near.reset_connections();
    reclaim(&holder, &grant).await;
    // This stands for the end of the lease there.
    old.command(&["DEL", "r"]);
    far.requests(Flow::Pass);
    assert_unavailable(&late.await.unwrap());

    renew_until_it_votes(&holder, &grant).await;
    assert!(all_vote(&rival, SLOW_STEP).await);
    assert!(matches!(rival.acquire("r", held()).await, Err(Error::Contended { .. })));
}

#[tokio::test]
async fn a_slow_reply_counts_if_the_address_has_not_moved() {
    let server = RedisServer::start();
    let link = FaultProxy::in_front_of(&server).await;
    let client = connect(link.url(), 4).await;
    let _first = client.acquire("first", held()).await.unwrap();
    link.replies(Flow::Stall);
    let slow = acquiring(&client, held());
    sleep(ms(2_500)).await;
    link.replies(Flow::Pass);
    assert_eq!(slow.await.unwrap().unwrap().attempts(), 1);
}

#[tokio::test]
async fn an_upgrade_keeps_the_old_discovery_time_until_that_is_over() {
    let server = RedisServer::start();
    let client = connect(server.url(), 3).await;
    let grant = client.acquire("r", held()).await.unwrap();
    let cluster = operator([server.url()]);
    assert_eq!(cluster.upgrade_to(3).await.unwrap().format, 3);
    let (before, upgrade) = (Instant::now(), cluster.upgrade().await.unwrap());
    assert!(matches!(upgrade.nodes[0].1, NodeUpgrade::Upgraded { from: 3, .. }), "{upgrade:?}");
    assert_eq!(cluster.upgrade().await.unwrap().nodes[0].1, NodeUpgrade::Current);
    assert!(server.get("everlock~marker").unwrap().starts_with("5 "));
    let follows = async || client.extend(&grant, LEASE).await.is_ok() && client.has_reclaims();
    assert!(eventually(SLOW_STEP, follows).await);

    sleep(2 * SECOND).await;
    client.extend(&grant, LEASE).await.unwrap();
    server.restart();
    reclaim(&client, &grant).await;
    assert!(before.elapsed() > 5 * SECOND, "a client of format 3 may count the old server");
    assert!(server.get("everlock~marker").unwrap().starts_with("5 "));
}

#[tokio::test]
async fn a_move_keeps_format_4_only_for_a_single_server() {
    let (first, second, three) =
        (RedisServer::start(), RedisServer::start(), RedisCluster::start(3));
    let grant = connect(first.url(), 4).await.acquire("r", held()).await.unwrap();
    let moved = operator([first.url()]).move_to(&operator([second.url()])).finish().await.unwrap();
    assert_eq!(moved.overview.nodes[0].format, Some(4));
    let client = connect(second.url(), 4).await;
    second.restart();
    reclaim(&client, &grant).await;
    drop(client);

    let moving = operator([second.url()]).move_to(&operator(three.urls()));
    let moved = moving.end_holders(true).finish().await.unwrap();
    assert!(moved.overview.nodes.iter().all(|node| node.format == Some(3)), "{moved:?}");
    assert_eq!(three.count("r", grant.owner().as_str()), 3);
}

#[tokio::test]
async fn several_nodes_have_no_format_4() {
    let cluster = bare().memory_nodes(3).cluster().unwrap();
    let error = cluster.init_with(with_format(4, LEASE)).await.unwrap_err();
    assert!(error.to_string().contains("5 for a single server"), "{error}");
    let error = cluster.upgrade_to(4).await.unwrap_err();
    assert!(error.to_string().contains("5 for a single server"), "{error}");
}
