//! Hazard: rebuilds spread a lock whose release one node has missed, or they ignore a lock that is held.

use everlock::testing::NodeState;

use crate::support::prelude::*;

const SUFFIXES: [&str; 3] = ["", "~holders", "~slots"];

/// The names of locks, each with the options of a holder and of the next one.
fn conflicts() -> [(&'static str, AcquireOptions, AcquireOptions); 5] {
    [
        ("writer-writer", once(), once()),
        ("reader-writer", once().shared(), once()),
        ("writer-reader", once(), once().shared()),
        ("permit-permit", once().permits(1), once().permits(1)),
        ("upgradable-upgradable", once().upgradable(), once().upgradable()),
    ]
}

fn tombstones(server: &RedisServer) -> Vec<String> {
    server.keys().into_iter().filter(|key| key.contains("everlock~tombstone:")).collect()
}

fn copy_keys(server: &RedisServer, from: &str, to: &str) {
    for suffix in SUFFIXES {
        let (from, to) = (&format!("{from}{suffix}"), &format!("{to}{suffix}"));
        server.command(&["DEL", to]);
        server.command(&["COPY", from, to]);
    }
}

/// Acquires a lock, and extends it on all of these servers.
async fn renewed(
    client: &Redlock,
    (servers, prefix): (&[RedisServer], &str),
    name: &str,
    kind: AcquireOptions,
) -> Grant {
    let grant = client.acquire(name, kind.retries(20)).await.unwrap();
    let is_extended = async || {
        client.extend(&grant, MAX_LEASE).await.unwrap();
        servers.iter().all(|server| server.ttl_ms(&format!("{prefix}{name}")) > 100_000)
    };
    assert!(eventually(SLOW_STEP, is_extended).await);
    grant
}

/// Lets the first server miss the release of one holder and the lock of the next, which is returned.
async fn after_missed_release(
    client: &Redlock,
    on: (&[RedisServer], &str),
    (name, first, next): (&str, AcquireOptions, AcquireOptions),
) -> Grant {
    let (key, saved) = (&format!("{}{name}", on.1), &format!("saved~{name}"));
    let released = renewed(client, on, name, first).await;
    copy_keys(&on.0[0], key, saved);
    client.release(&released).await.unwrap();
    let grant = renewed(client, on, name, next).await;
    // The holder repeats a copy for a second, if that is gone.
    sleep(ms(1_500)).await;
    copy_keys(&on.0[0], saved, key);
    grant
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_survives_a_rebuild_beside_the_lock_that_was_released_before() {
    for prefix in ["", "app:"] {
        let cluster = RedisCluster::start(3);
        let query = if prefix.is_empty() { "" } else { "?prefix=app:" };
        let urls: Vec<_> = cluster.urls().iter().map(|url| format!("{url}{query}")).collect();
        let client = bare().node_urls(urls.clone()).initialise_new(Some(MAX_LEASE));
        let client = client.connect().await.unwrap();
        let on = (cluster.servers(), prefix);
        let grants =
            join_all(conflicts().map(|lock| after_missed_release(&client, on, lock))).await;
        cluster[1].command(&["FLUSHALL"]);
        assert!(operator(urls).repair(SETTLED).await.unwrap().is_complete());
        assert!(all_vote(&client, SLOW_STEP).await);
        for grant in &grants {
            client.extend(grant, MINUTE).await.unwrap();
            assert_contended(&client.acquire(grant.resource(), once()).await);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_survives_a_dead_node_beside_the_lock_that_was_released_before() {
    let (cluster, client) = real(3).await;
    let on = (cluster.servers(), "");
    let grants = join_all(conflicts().map(|lock| after_missed_release(&client, on, lock))).await;
    cluster.kill(1);
    for grant in &grants {
        let is_extended = async || client.extend(grant, MINUTE).await.is_ok();
        assert!(eventually(SLOW_STEP, is_extended).await, "{}", grant.resource().as_str());
        assert_contended(&client.acquire(grant.resource(), once()).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_does_not_adopt_the_lock_that_its_owner_has_released() {
    for kind in [once(), once().permits(1)] {
        let (cluster, client) = real(3).await;
        let kind = kind.owner(OwnerId::new("again").unwrap());
        let released = renewed(&client, (cluster.servers(), ""), "r", kind.clone()).await;
        copy_keys(&cluster[0], "r", "saved");
        client.release(&released).await.unwrap();
        assert!(eventually(SLOW_STEP, async || cluster[0].get("r").is_none()).await);
        cluster.kill(1);
        copy_keys(&cluster[0], "saved", "r");
        let _grant = client.acquire("r", kind.lease(MINUTE).retries(20)).await.unwrap();
        // An adoption would keep the longer lease.
        assert!(cluster[0].ttl_ms("r") <= 61_000);
    }
}

#[tokio::test(start_paused = true)]
async fn memory_nodes_leave_tombstones_too() {
    for (name, first, next) in conflicts() {
        let (world, client, _) = pair_of_format(3, 3).await;
        let (holder, links) = world.client_with_links(3).await;
        let released = holder.acquire(name, first).await.unwrap();
        sleep(ms(100)).await;
        holder.extend(&released, MAX_LEASE).await.unwrap();
        sleep(ms(100)).await;
        links[0].always(Mishap::Refused(FaultKind::Refused));
        holder.release(&released).await.unwrap();
        let grant = holder.acquire(name, next).await.unwrap();
        world.memory[1].restart(Some(NodeState::default()));
        // This guards the node, as a connection to a real server does.
        world.builder().cluster().unwrap().overview().await.unwrap();
        client.check_nodes_soon();
        assert!(all_vote(&client, SLOW_STEP).await);
        assert!(client.extend(&grant, MINUTE).await.is_ok(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_lock_of_the_same_owner_is_copied() {
    let (cluster, client) = real(3).await;
    let (on, owner) = ((cluster.servers(), ""), OwnerId::new("again").unwrap());
    for (name, kind) in [("writer", once()), ("permit", once().permits(1))] {
        let kind = kind.owner(owner.clone());
        let _grant = after_missed_release(&client, on, (name, kind.clone(), kind.clone())).await;
        // On the first server, this continues the entry that was released.
        let _grant = renewed(&client, on, name, kind).await;
        assert!(client.drained(SLOW_STEP).await);
    }
    sleep(ms(1_500)).await;
    for name in ["writer", "permit"] {
        copy_keys(&cluster[2], "none", name);
    }
    assert_eq!(tombstones(&cluster[2]).len(), 2);
    cluster[1].command(&["FLUSHALL"]);
    assert!(operator(cluster.urls()).repair(SETTLED).await.unwrap().is_complete());
    assert_eq!(cluster[1].command(&["EXISTS", "writer", "permit"]), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_extended_locks_leave_a_tombstone_and_it_expires() {
    for format in [3, 4] {
        let cluster = RedisCluster::start(1);
        let client = builder(&cluster).initialise_with(with_format(format, MAX_LEASE));
        let client = client.connect().await.unwrap();
        for kind in [once(), once().shared()] {
            let grant = client.acquire("short", kind).await.unwrap();
            client.release(&grant).await.unwrap();
        }
        let grant = renewed(&client, (cluster.servers(), ""), "r", once()).await;
        client.release(&grant).await.unwrap();
        let left = tombstones(&cluster[0]);
        assert_eq!(left.len(), 1);
        assert!(left.iter().all(|key| (1..=30_000).contains(&cluster[0].ttl_ms(key))));
    }
}

#[tokio::test]
async fn an_upgrade_does_not_take_a_tombstone_for_a_lock() {
    let cluster = RedisCluster::start(1);
    operator(cluster.urls()).init_new(None).await.unwrap();
    give_format_2(&cluster[0], "");
    // A client may release a lock between the change of the marker and the search for locks.
    let (key, value) = ("everlock~tombstone:0", "1797546850123456+1797546840123456 ");
    cluster[0].command(&["SET", key, value, "PX", "30000"]);
    cluster[0].command(&["SET", "r", &format!("{value}owner"), "PX", "30000"]);
    // The step to format 4 would raise the token of each held lock.
    operator(cluster.urls()).upgrade_to(3).await.unwrap();
    let score = |key| cluster[0].command(&["ZSCORE", "everlock~tokens", key]).parse::<u64>().ok();
    assert_eq!([key, "r"].map(score), [None, Some(1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stray_copy_is_deleted_without_a_tombstone() {
    let (cluster, client) = real(3).await;
    for (name, kind) in [("writer", once()), ("reader", once().shared())] {
        cluster[0].command(&["SET", name, "another Redlock client", "PX", "110000"]);
        let grant = client.acquire(name, kind).await.unwrap();
        client.extend(&grant, MINUTE).await.unwrap();
        let is_there = |node: usize| cluster[node].command(&["EXISTS", name]) == "1";
        sleep(ms(50)).await;
        cluster[0].command(&["DEL", name]);
        assert!(eventually(SLOW_STEP, async || is_there(0)).await);
        for node in [1, 2] {
            copy_keys(&cluster[node], "none", name);
        }
        assert!(eventually(SLOW_STEP, async || !is_there(0)).await);
        assert_eq!(tombstones(&cluster[0]), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_holders_survive_a_rebuild_beside_released_locks_a_rival_and_a_dead_node() {
    let (cluster, rival) = real(5).await;
    let clients = join_all((0..50).map(|_| builder(&cluster).node_timeout(SLOW_STEP).connect()));
    let clients: Vec<_> = clients.await.into_iter().map(Result::unwrap).collect();
    let hold = async |(number, client): (usize, &Redlock)| {
        let (_, first, next) = conflicts().into_iter().nth(number % 5).unwrap();
        let lock = (&*format!("r{number}"), first, next);
        after_missed_release(client, (cluster.servers(), ""), lock).await
    };
    let grants = join_all(clients.iter().enumerate().map(hold)).await;
    cluster.kill(4);
    cluster[1].command(&["FLUSHALL"]);
    let has_locks = || grants.iter().all(|it| cluster[1].get(it.resource().as_str()).is_some());
    assert!(eventually(SETTLED, async || has_locks() && missing_votes(&rival).await == 1).await);
    let extend = async |(client, grant): (&Redlock, &Grant)| {
        client.extend(grant, MINUTE).await.unwrap();
        rival.acquire(grant.resource(), once()).await.unwrap_err();
    };
    join_all(clients.iter().zip(&grants).map(extend)).await;
}
