//! Hazard: other libraries and plain Redis commands use the same keys. The application brings its own pools.

use deadpool_redis::{Config, Pool, PoolConfig, Runtime};
use rslock::LockManager;
use uuid::Uuid;

use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(30);

fn attempt() -> AcquireOptions {
    once().lease(LEASE)
}

/// Another Redlock client that tries once.
fn other_client(cluster: &RedisCluster) -> LockManager {
    let mut other = LockManager::new(cluster.urls());
    other.set_retry(1, ms(50));
    other
}

/// Checks that this is the rest of a lease that has just begun.
#[track_caller]
fn is_new(left: Duration) {
    assert!(left <= LEASE && left + 5 * SECOND > LEASE, "{left:?}");
}

#[tokio::test]
async fn another_redlock_clients_lock_excludes_ours_until_it_is_released() {
    let (cluster, ours) = real(5).await;
    let other = other_client(&cluster);
    let before = ours.acquire("r", attempt()).await.unwrap();
    ours.release(&before).await.unwrap();
    nothing_left(&cluster).await;
    let lock = other.lock("r", LEASE).await.unwrap();
    let error = ours.acquire("r", attempt()).await.unwrap_err();
    let Error::Contended { retry_after: Some(left), .. } = error else { panic!("{error}") };
    is_new(left);
    // Our client does not change it, neither by a release nor by an extension or an undo.
    let (resource, owner) = (Resource::new("r").unwrap(), OwnerId::new("us").unwrap());
    for error in [
        ours.release((&resource, &owner)).await.unwrap_err(),
        ours.release(&before).await.unwrap_err(),
        ours.extend((&resource, &owner), SECOND).await.unwrap_err(),
    ] {
        assert!(matches!(error, Error::HeldByAnother { .. }), "{error}");
    }
    assert!(ours.drained(SECOND).await);
    for server in cluster.servers() {
        assert!(server.ttl_ms("r") > 0, "it is still held");
    }
    for (_, vote) in ours.inspect(&resource).await.unwrap() {
        assert!(matches!(vote, Vote::Holder { since: None, .. }), "{vote:?}");
    }
    other.unlock(&lock).await;
    let after = ours.acquire("r", attempt()).await.unwrap();
    assert!(after.token() > before.token());
}

#[tokio::test]
async fn a_plain_set_nx_px_and_our_lock_exclude_each_other() {
    let (cluster, ours) = real(3).await;
    let on_all = |command: &[&str]| {
        let servers = cluster.servers().iter();
        let replies: Vec<_> = servers.map(|server| server.command(command)).collect();
        replies.join(" ")
    };
    let set = ["SET", "r", "theirs", "NX", "PX", "30000"];
    assert_eq!(on_all(&set), "OK OK OK");
    assert_contended(&ours.acquire("r", attempt()).await);
    assert_eq!(cluster.count("r", "theirs"), 3);
    on_all(&["DEL", "r"]);
    let grant = ours.acquire("r", attempt()).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    assert_eq!(on_all(&set), "(nil) (nil) (nil)");
}

/// Values that are not locks: other types.
const FOREIGN: [&[&str]; 4] = [
    &["RPUSH", "r", "a", "b"],
    &["HSET", "r", "field", "value"],
    &["SADD", "r", "member"],
    &["ZADD", "r", "1", "member"],
];

#[tokio::test]
async fn a_key_that_is_not_a_lock_is_refused_and_not_changed() {
    let (cluster, ours) = real(3).await;
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("us").unwrap());
    for command in FOREIGN {
        cluster[0].command(command);
        cluster[1].command(command);
        let before = cluster[0].command(&["DUMP", "r"]);
        let started = Instant::now();
        let patient = AcquireOptions::new().wait(MINUTE);
        for error in [
            ours.acquire("r", patient.clone()).await.unwrap_err(),
            ours.acquire("r", patient.fifo(true)).await.unwrap_err(),
            ours.extend((&name, &owner), SECOND).await.unwrap_err(),
            ours.release((&name, &owner)).await.unwrap_err(),
        ] {
            assert_eq!(error.code(), "not_a_lock", "{error:?}");
        }
        assert!(started.elapsed() < 10 * SECOND, "there are more attempts");
        let votes = ours.inspect(&name).await.unwrap();
        assert_eq!((&votes[0].1, &votes[2].1), (&Vote::NotALock, &Vote::Absent));
        assert!(ours.drained(SECOND).await);
        for server in &cluster.servers()[..2] {
            assert_eq!(server.command(&["DUMP", "r"]), before, "{command:?}");
            assert_eq!(server.ttl_ms("r"), -1);
        }
        // On a minority, it does not block the lock.
        cluster[1].command(&["DEL", "r"]);
        turn(&ours, 0).await;
        assert_eq!(ours.status(&name).await.unwrap().holder, None);
        assert_not_held(&ours.release((&name, &owner)).await);
        assert_eq!(cluster[0].command(&["DEL", "r"]), "1");
        nothing_left(&cluster).await;
    }
}

#[tokio::test]
async fn a_plain_lock_can_be_extended_and_released_by_its_value() {
    let (cluster, ours) = real(3).await;
    for server in cluster.servers() {
        server.command(&["SET", "r", "theirs", "PX", "5000"]);
    }
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("theirs").unwrap());
    let extended = ours.extend((&name, &owner), 20 * SECOND).await.unwrap();
    assert!(extended.remaining() > 10 * SECOND);
    ours.release((&name, &owner)).await.unwrap();
    // Sooner than the lease ends.
    let cleared = async || locks_left(&cluster).is_empty();
    assert!(eventually(SETTLED, cleared).await);
}

#[tokio::test]
async fn the_key_is_a_string_that_expires_with_the_lease() {
    let (cluster, ours) = real(5).await;
    let grant = ours.acquire("tenant:r", attempt()).await.unwrap();
    let uuid = Uuid::try_parse(grant.owner().as_str()).unwrap();
    assert_eq!(uuid.get_version_num(), 7);
    assert_eq!(uuid.to_string(), grant.owner().as_str());
    held_everywhere(&cluster, &grant).await;
    for server in cluster.servers() {
        assert_eq!(server.command(&["TYPE", "tenant:r"]), "string");
        is_new(ms(server.ttl_ms("tenant:r").try_into().unwrap()));
    }
    assert!(grant.remaining() <= LEASE.mul_f64(0.99));
    let custom = OwnerId::new("my own id: 7 {x}").unwrap();
    let options = attempt().owner(custom.clone());
    let grant = ours.acquire("r", options).await.unwrap();
    assert_eq!(grant.owner(), &custom);
    held_everywhere(&cluster, &grant).await;
}

/// A client with the application's pools, of one connection each.
async fn with_pools(cluster: &RedisCluster) -> (Redlock, Vec<Pool>) {
    // A server that syncs every write waits for a busy disk.
    let mut builder = Redlock::builder().node_timeout(5 * SECOND);
    let mut pools = Vec::new();
    for url in cluster.urls() {
        let mut config = Config::from_url(&url);
        config.pool = Some(PoolConfig::new(1));
        let pool = config.create_pool(Some(Runtime::Tokio1)).unwrap();
        builder = builder.node_pool_with_url(url, pool.clone());
        pools.push(pool);
    }
    let client = builder.initialise_new(Some(MAX_LEASE)).connect().await;
    (client.unwrap(), pools)
}

async fn turn(client: &Redlock, retries: u32) {
    let options = attempt().retries(retries);
    let grant = client.acquire("r", options).await.unwrap();
    client.extend(&grant, SECOND).await.unwrap();
    client.release(&grant).await.unwrap();
}

#[tokio::test]
async fn the_application_can_use_its_pools_at_the_same_time() {
    let cluster = RedisCluster::start(3);
    let (client, pools) = with_pools(&cluster).await;
    turn(&client, 0).await;
    // The application can take the only connection while the client works.
    for pool in &pools {
        let mut own = pool.get().await.unwrap();
        let pong: String = redis::cmd("PING").query_async(&mut own).await.unwrap();
        assert_eq!(pong, "PONG");
        turn(&client, 0).await;
    }
    let names = client.readiness().await.nodes;
    let names: Vec<_> = names.iter().map(|(node, _)| node.to_string()).collect();
    let addresses: Vec<_> = cluster.servers().iter().map(|it| it.addr().to_string()).collect();
    assert_eq!(names, addresses);
}

#[tokio::test]
async fn pools_work_after_their_connections_broke() {
    let cluster = RedisCluster::start_durable(3);
    let (client, _pools) = with_pools(&cluster).await;
    for _ in 0..3 {
        for server in cluster.servers() {
            server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        turn(&client, 5).await;
    }
    for node in 0..3 {
        cluster.restart(node);
        turn(&client, 5).await;
    }
    assert!(all_vote(&client, BACK).await);
}

#[tokio::test]
async fn the_client_does_not_need_the_connections_of_its_pools() {
    let cluster = RedisCluster::start(3);
    let (client, pools) = with_pools(&cluster).await;
    let _taken = pools[0].get().await.unwrap();
    pools[1].close();
    turn(&client, 0).await;
    for server in &cluster.servers()[..2] {
        server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    turn(&client, 5).await;
    assert!(all_vote(&client, SLOW_STEP).await);
    turn(&client, 5).await;
}

#[tokio::test]
async fn idle_connections_of_a_pool_do_not_hide_that_its_address_leads_to_another_server() {
    let cluster = RedisCluster::start(3);
    let name = FaultProxy::in_front_of(&cluster[2]).await;
    let mut config = Config::from_url(name.url());
    config.pool = Some(PoolConfig::new(4));
    let pool = config.create_pool(Some(Runtime::Tokio1)).unwrap();
    let builder = bare().node_urls(cluster.urls().into_iter().take(2));
    let builder =
        builder.node_pool_with_url(name.url(), pool.clone()).initialise_new(Some(MAX_LEASE));
    let client = builder.connect().await.unwrap();
    let _grant = client.acquire("r", once().lease(MINUTE)).await.unwrap();
    let used = join_all((0..4).map(|_| pool.get())).await;
    assert!(used.iter().all(Result::is_ok));
    drop(used);
    let moved = RedisServer::start();
    name.move_to(&moved);
    // Clients that hold a lock look up the names every ten seconds.
    let is_guarded = async || moved.command(&["EXISTS", "everlock~marker"]) == "1";
    assert!(eventually(15 * SECOND, is_guarded).await);
}

#[tokio::test]
async fn a_lock_without_an_expiry_is_held_until_it_is_deleted() {
    let (cluster, ours) = real(3).await;
    for server in cluster.servers() {
        server.command(&["SET", "r", "theirs"]);
    }
    assert_contended(&ours.acquire("r", once()).await);
    assert_eq!(ours.status("r").await.unwrap().holder.unwrap().remaining, None);
    let waiting = acquiring(&ours, once().retries(1_000).delay(ms(20)));
    for server in &cluster.servers()[1..] {
        server.command(&["DEL", "r"]);
    }
    let grant = woken(waiting).await;
    ours.extend(&grant, MINUTE).await.unwrap();
    ours.release(&grant).await.unwrap();
    assert!(ours.drained(SETTLED).await);
    assert_eq!((cluster[0].get("r").as_deref(), cluster[0].ttl_ms("r")), (Some("theirs"), -1));
}

#[tokio::test]
async fn an_owner_id_that_ends_a_foreign_value_does_not_own_it() {
    let (cluster, ours) = real(3).await;
    let theirs = "0197c2f4-5b4e-7c3a-9d52-8f5a1c0b2d42";
    for server in cluster.servers() {
        server.command(&["SET", "r", theirs, "PX", "60000"]);
    }
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("42").unwrap());
    assert_contended(&ours.acquire("r", once().owner(owner.clone())).await);
    let extended = ours.extend((&name, &owner), MINUTE).await.unwrap_err();
    let released = ours.release((&name, &owner)).await.unwrap_err();
    assert_eq!([extended.code(), released.code()], ["held_by_another"; 2]);
    assert_eq!(cluster.get("r"), vec![Some(theirs.to_owned()); 3]);
}
