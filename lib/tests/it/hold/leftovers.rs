//! Hazard: a released lock stays on a minority of nodes, and the next rebuild puts it on a quorum.

use everlock_testkit::Flow;

use crate::rebuild::late_ends::rebuild;
use crate::support::prelude::*;

/// A client with a link of its own to each server.
async fn linked(cluster: &RedisCluster, timeout: Duration) -> (Redlock, Vec<FaultProxy>) {
    let links = join_all(cluster.servers().iter().map(FaultProxy::in_front_of)).await;
    let urls = links.iter().map(FaultProxy::url);
    let client = bare().node_urls(urls).node_timeout(timeout).connect().await.unwrap();
    assert!(all_vote(&client, SLOW_STEP).await);
    (client, links)
}

/// A client that reaches only the last of three servers.
async fn with_one_node(cluster: &RedisCluster) -> (Redlock, Vec<FaultProxy>) {
    let (client, links) = linked(cluster, SLOW_STEP).await;
    for link in &links[..2] {
        link.door(Door::Closed).await;
        link.reset_connections();
    }
    (client, links)
}

async fn acquire_everywhere(
    cluster: &RedisCluster,
    client: &Redlock,
    name: &str,
    options: AcquireOptions,
) -> Grant {
    let grant = client.acquire(name, options.lease(MAX_LEASE).retries(20)).await.unwrap();
    let has_it = |server: &RedisServer| server.get(name).is_some();
    assert!(eventually(SLOW_STEP, async || cluster.servers().iter().all(has_it)).await, "{name}");
    grant
}

fn by_name(grant: &Grant) -> LockRef {
    let named = LockRef::from((grant.resource(), grant.owner()));
    if grant.permit().is_some() { named.permits(1) } else { named }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_locks_are_gone_although_failed_extensions_have_raised_their_numbers() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let (far, _links) = with_one_node(&cluster).await;
    let turn = async |number: usize| {
        let options = if number.is_multiple_of(2) { once() } else { once().permits(1) };
        let grant = acquire_everywhere(&cluster, &near, &format!("r{number}"), options).await;
        // The other client's clock must pass the number of the grant.
        sleep(Duration::from_millis(100)).await;
        assert_unavailable(&far.extend(by_name(&grant), MINUTE).await);
        far.drained(SLOW_STEP).await;
        near.release(by_name(&grant).after(&grant.step())).await.unwrap();
    };
    join_all((0..50).map(turn)).await;
    nothing_left(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_release_leaves_the_next_lock_of_its_owner_that_only_one_node_shows() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let options = || once().owner(OwnerId::new("same").unwrap());
    let first = acquire_everywhere(&cluster, &near, "r", options()).await;
    near.release(&first).await.unwrap();
    let next = acquire_everywhere(&cluster, &near, "r", options()).await;
    near.drained(SLOW_STEP).await;
    cluster[0].command(&["DEL", "r"]);
    let (far, links) = linked(&cluster, SLOW_STEP).await;
    links[1].door(Door::Closed).await;
    links[1].reset_connections();

    assert!(far.release(by_name(&first).after(&first.step())).await.is_err());
    let records = || cluster[0].command(&["ZRANGE", "everlock~tokens", "0", "-1"]);
    assert!(eventually(SLOW_STEP, async || records().contains("everlock~cutoff:r")).await);
    far.drained(SLOW_STEP).await;
    assert_eq!(cluster.count("r", "same"), 2);
    near.extend(&next, MINUTE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_a_slow_node_has_not_answered_gets_a_tombstone() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let (far, links) = linked(&cluster, SECOND / 2).await;
    let grant = acquire_everywhere(&cluster, &near, "r", once()).await;
    links[2].requests(Flow::Delay(SECOND));
    // On a busy machine, the other nodes may be late, too.
    drop(far.release(&grant).await);
    let has_tombstone =
        async || cluster[0].keys().iter().any(|key| key.contains("everlock~tombstone:"));
    assert!(eventually(SLOW_STEP, has_tombstone).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_succeeds_although_the_next_holder_has_deleted_the_lock_on_a_slow_node() {
    let (cluster, near) = real_for_a_crowd(3).await;
    let (far, links) = linked(&cluster, 5 * SECOND).await;
    let grant = acquire_everywhere(&cluster, &near, "r", once()).await;
    near.drained(SLOW_STEP).await;
    cluster[0].command(&["DEL", "r"]);
    links[2].requests(Flow::Delay(SECOND));
    let rival = async {
        let next = near.acquire("r", once().retries(2_000).delay(ms(10))).await.unwrap();
        assert!(
            eventually(SLOW_STEP, async || cluster.count("r", next.owner().as_str()) == 3).await
        );
    };
    let (released, ()) = tokio::join!(far.release(&grant), rival);
    released.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_release_that_is_repeated_together_with_others_finds_its_leftover() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    rebuild(&world, 2, &other).await;
    let (partial, of_partial) = world.client_with_links(4).await;
    let cut = Mishap::Refused(FaultKind::Refused);
    of_partial[..2].iter().for_each(|link| link.always(cut));
    links[2].always(cut);
    for name in ["a", "b", "c", "d"] {
        let options = once().owner(OwnerId::new("owner").unwrap()).lease(5 * MINUTE);
        let grant = other.acquire(name, options).await.unwrap();
        sleep(SECOND).await;
        let by_name = LockRef::from((grant.resource(), grant.owner()));
        assert_unavailable(&partial.extend(by_name.clone(), MINUTE).await);
        client.release(by_name.after(&grant.step())).await.unwrap();
    }
    assert_eq!(world.left(), 4);
    // The extension that follows an upgrade is repeated with them. Only its reply has generations.
    let reader = client.acquire("e", once().upgradable()).await.unwrap();
    let writer = client.acquire("e", once().owner(reader.owner().clone()).upgrade()).await.unwrap();
    client.release(&writer).await.unwrap();
    links[2].heal();
    sleep(10 * SECOND).await;
    assert_eq!(world.left(), 0);
}
