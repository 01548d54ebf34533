//! Hazard: a node misses a release or a downgrade for good, and a rebuild brings back what has ended.

use crate::support::prelude::*;
use crate::support::programs;

/// A client that has lost its link to one server.
struct CutOff {
    client: Redlock,
    link: FaultProxy,
}

impl CutOff {
    async fn of(cluster: &RedisCluster, node: usize) -> Self {
        let link = FaultProxy::in_front_of(&cluster[node]).await;
        let mut urls = cluster.urls();
        urls[node] = link.url();
        let client = bare().node_urls(urls).node_timeout(SLOW_STEP).connect().await.unwrap();
        assert!(all_vote(&client, SLOW_STEP).await);
        link.door(Door::Closed).await;
        link.reset_connections();
        Self { client, link }
    }
}

/// The names of locks, each with the options of its holder.
fn kinds() -> [(&'static str, AcquireOptions); 3] {
    let long = || once().lease(MAX_LEASE);
    [("writer", long()), ("reader", long().shared()), ("permit", long().permits(1))]
}

async fn on_all_servers(cluster: &RedisCluster, name: &str) {
    let has_it = |server: &RedisServer| server.get(name).is_some();
    assert!(eventually(SLOW_STEP, async || cluster.servers().iter().all(has_it)).await, "{name}");
}

/// Waits until the server has this many tombstones that last longer than those of extended locks.
async fn until_tombstones(server: &RedisServer, count: usize) {
    let lasts = |key: &&String| key.contains("everlock~tombstone:") && server.ttl_ms(key) > 30_000;
    let are_there = async || server.keys().iter().filter(lasts).count() >= count;
    assert!(eventually(SLOW_STEP, are_there).await, "{:?}", server.keys());
}

pub(crate) async fn lose_data(cluster: &RedisCluster, node: usize, client: &Redlock) {
    cluster[node].command(&["FLUSHALL"]);
    let is_marked = async || {
        client.readiness().await;
        cluster[node].get("everlock~marker").is_some()
    };
    assert!(eventually(SLOW_STEP, is_marked).await);
    assert!(all_vote(client, SLOW_STEP).await);
}

async fn assert_free(client: &Redlock, name: &str) {
    let grant = client.acquire(name, once().retries(20)).await.expect(name);
    client.release(&grant).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_released_locks_are_gone_after_a_rebuild_and_stay_free_with_a_dead_node() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let far = CutOff::of(&cluster, 2).await;
    let names: Vec<_> = (0..50).map(|number| format!("r{number}")).collect();
    let turn = async |(name, (_, kind)): (&String, (&str, AcquireOptions))| {
        let grant = near.acquire(name.as_str(), kind.retries(20)).await.unwrap();
        on_all_servers(&cluster, name).await;
        far.client.release(&grant).await.unwrap();
    };
    join_all(names.iter().zip(kinds().into_iter().cycle()).map(turn)).await;
    until_tombstones(&cluster[1], names.len()).await;
    lose_data(&cluster, 0, &near).await;
    nothing_left(&cluster).await;
    cluster.kill(1);
    join_all(names.iter().map(|name| assert_free(&near, name))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_holder_gets_no_placeholder_and_frees_the_name() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let far = CutOff::of(&cluster, 2).await;
    let first = near.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    on_all_servers(&cluster, "r").await;
    far.client.release(&first).await.unwrap();
    let next = far.client.acquire("r", once().lease(MAX_LEASE).retries(20)).await.unwrap();
    until_tombstones(&cluster[1], 1).await;
    lose_data(&cluster, 0, &near).await;
    assert_eq!(cluster.count("r", next.owner().as_str()), 2, "{:?}", cluster.get("r"));
    assert!(eventually(SLOW_STEP, async || far.client.extend(&next, MINUTE).await.is_ok()).await);
    far.client.release(&next).await.unwrap();
    lose_data(&cluster, 1, &near).await;
    assert_free(&near, "r").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_does_not_copy_its_lock_after_another_one_has_released_it() {
    for (name, kind) in kinds() {
        let (cluster, near) = real_for_a_crowd(3).await;
        let (holder, releaser) = (CutOff::of(&cluster, 2).await, CutOff::of(&cluster, 0).await);
        let grant = holder.client.acquire(name, kind).await.unwrap();
        let named = LockRef::from((grant.resource(), grant.owner()));
        let named = if name == "writer" { named } else { named.permits(1) };
        // One node has deleted it, and the silent one may have.
        releaser.client.release(named).await.unwrap();
        until_tombstones(&cluster[2], 1).await;
        // Without a second vote against it, the lock may still be held.
        cluster.kill(1);
        holder.link.door(Door::Open).await;
        nothing_left(&cluster).await;
        assert_free(&near, name).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_minimum_hold_stays_cancelled_for_all_of_its_time() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let owner = OwnerId::new("monthly").unwrap();
    let monthly = once().owner(owner.clone()).min_hold(30 * 24 * 60 * MINUTE);
    let job = near.lock("job", monthly).await.unwrap();
    on_all_servers(&cluster, "job").await;
    job.release().await.unwrap();
    assert!(near.drained(SLOW_STEP).await);
    let far = CutOff::of(&cluster, 2).await;
    far.client.release((&Resource::new("job").unwrap(), &owner)).await.unwrap();
    until_tombstones(&cluster[1], 1).await;
    let keys = cluster[1].keys();
    let mut tombstones = keys.iter().filter(|key| key.contains("everlock~tombstone:"));
    assert!(tombstones.any(|key| cluster[1].ttl_ms(key) > 29 * 24 * 3_600_000), "{keys:?}");
    lose_data(&cluster, 0, &near).await;
    nothing_left(&cluster).await;
    assert_free(&near, "job").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_deletes_its_write_lock_on_a_node_that_has_missed_the_downgrade() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let far = CutOff::of(&cluster, 2).await;
    let owner = OwnerId::new("converts").unwrap();
    let own = || once().lease(MAX_LEASE).owner(owner.clone()).retries(20);
    let _ = near.acquire("plain", own()).await.unwrap();
    let _ = near.acquire("upgraded", own().upgradable()).await.unwrap();
    let _ = near.acquire("upgraded", own().upgrade()).await.unwrap();
    assert!(near.drained(SLOW_STEP).await);
    let mut readers = Vec::new();
    for name in ["plain", "upgraded"] {
        on_all_servers(&cluster, name).await;
        let reader = far.client.acquire(name, own().downgrade()).await.unwrap();
        let reads_there = async || {
            near.extend(&reader, MINUTE).await.unwrap();
            sleep(ms(100)).await;
            let fields = cluster[2].command(&["HKEYS", &format!("{name}~holders")]);
            fields.contains("sconverts") && !fields.contains("xconverts")
        };
        assert!(eventually(SLOW_STEP, reads_there).await, "{name}");
        readers.push(reader);
    }
    cluster.kill(0);
    for reader in &readers {
        near.extend(reader, MINUTE).await.unwrap();
        near.acquire(reader.resource(), once()).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_does_not_pass_to_the_next_lock_through_a_node_that_has_missed_the_release() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let far = CutOff::of(&cluster, 2).await;
    let mut grants = Vec::new();
    for (name, kind) in kinds() {
        let kind = kind.owner(OwnerId::new("again").unwrap()).retries(20);
        let revoked = near.acquire(name, kind.clone()).await.unwrap();
        on_all_servers(&cluster, name).await;
        near.revoke(name, None).await.unwrap();
        far.client.release(&revoked).await.unwrap();
        grants.push(near.acquire(name, kind).await.unwrap());
    }
    assert!(near.drained(SLOW_STEP).await);
    cluster.kill(0);
    for grant in &grants {
        let is_extended = async || near.extend(grant, MINUTE).await.is_ok();
        assert!(eventually(SLOW_STEP, is_extended).await, "{}", grant.resource().as_str());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_try_passes_a_missed_release_on_when_another_server_fails() {
    for fail in [RedisCluster::kill, RedisCluster::pause] {
        let (cluster, near) = real(3).await;
        let far = CutOff::of(&cluster, 2).await;
        for (name, kind) in kinds() {
            let grant = near.acquire(name, kind.retries(20)).await.unwrap();
            on_all_servers(&cluster, name).await;
            far.client.release(&grant).await.unwrap();
        }
        until_tombstones(&cluster[1], 3).await;
        fail(&cluster, 0);
        for (name, _) in kinds() {
            // A busy machine may not answer within the node timeout, but the lock must never look held.
            let is_granted = async || match near.acquire(name, once()).await {
                Err(Error::Unavailable { .. }) => false,
                other => other.map(|_| true).expect(name),
            };
            assert!(eventually(SLOW_STEP, is_granted).await, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rival_deletes_no_later_lock_of_the_owner_of_a_tombstone() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let (far, other) = (CutOff::of(&cluster, 2).await, CutOff::of(&cluster, 1).await);
    let options = once().lease(MAX_LEASE).owner(OwnerId::new("owner").unwrap()).retries(20);
    let first = near.acquire("r", options.clone()).await.unwrap();
    on_all_servers(&cluster, "r").await;
    far.client.release(&first).await.unwrap();
    until_tombstones(&cluster[1], 1).await;
    let _grant = other.client.acquire("r", options).await.unwrap();
    cluster.kill(0);
    assert_contended(&near.acquire("r", once().wait(2 * SECOND)).await);
    assert!(cluster[2].get("r").is_some_and(|value| value.ends_with("owner")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_exits_at_once_leaves_tombstones_for_a_server_that_it_never_reached() {
    const TEST: &str =
        "a_process_that_exits_at_once_leaves_tombstones_for_a_server_that_it_never_reached";
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("owner").unwrap());
    if let Some(urls) = programs::argument() {
        let client = bare().node_urls(urls.split(',')).node_timeout(SLOW_STEP).connect().await;
        client.unwrap().release((&name, &owner)).await.unwrap();
        std::process::exit(0);
    }
    let (cluster, near) = real_for_a_crowd(3).await;
    let _grant = near.acquire("r", once().lease(MAX_LEASE).owner(owner).retries(20)).await.unwrap();
    on_all_servers(&cluster, "r").await;
    cluster.pause(2);
    programs::output_of(module_path!(), TEST, &cluster.urls().join(","));
    until_tombstones(&cluster[0], 1).await;
    until_tombstones(&cluster[1], 1).await;
    cluster.resume(2);
    cluster.kill(0);
    assert_free(&near, "r").await;
}
