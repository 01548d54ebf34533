//! Hazard: a clock jump that lets in a second holder, or a guard without a jump.

use everlock::cluster::InitOptions;

use crate::support::prelude::*;

const MAX_LEASE: Duration = Duration::from_secs(8);
/// In milliseconds.
const FAR: i64 = 60_000;

/// A client, and a count of the guards that it has set or seen.
async fn observed(cluster: &RedisCluster, options: InitOptions) -> (Redlock, Arc<Counter>) {
    let guards = Counter::of(|event| matches!(event, Event::NodeGuarded { .. }));
    let builder = builder(cluster).initialise_with(options);
    let client = builder.observer(guards.clone()).connect().await;
    (client.unwrap(), guards)
}

/// The holder has the lock on the first three of five nodes. The clocks of two of them jump, so without a
/// guard four nodes would grant the lock again. No other client may get it while the grant is valid.
/// Meanwhile, other locks keep working.
async fn a_jump_of_a_minority_makes_no_second_holder(by: i64, fresh: bool) {
    let cluster = RedisCluster::start_with_clocks(5);
    let first = client(&cluster, MAX_LEASE).await;
    let mut second = client(&cluster, MAX_LEASE).await;
    let options = once().lease(MAX_LEASE);
    let other = first.acquire("other", options.clone()).await.unwrap();
    let grant = first.acquire("r", options).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    for node in [3, 4] {
        cluster[node].command(&["DEL", "r"]);
    }
    for node in [0, 1] {
        cluster.set_clock_offset(node, by);
    }
    let jumped = Instant::now();
    if fresh {
        second = client(&cluster, MAX_LEASE).await;
    }
    let options = once().lease(SECOND).retries(2_000).delay(ms(10));
    let next = acquiring(&second, options);
    // Other locks still have a quorum.
    let took = Instant::now();
    first.extend(&other, SECOND).await.unwrap();
    for round in 0..20 {
        let acquire = second.acquire(format!("new-{round}"), once().lease(SECOND));
        let grant = acquire.await.unwrap();
        second.extend(&grant, SECOND).await.unwrap();
        second.release(&grant).await.unwrap();
    }
    assert!(took.elapsed() < 3 * SECOND, "{:?}", took.elapsed());
    let next = next.await.unwrap().unwrap();
    assert!(!grant.is_valid(), "the lock has two holders");
    assert!(next.token() > grant.token());
    assert!(jumped.elapsed() < 3 * MAX_LEASE, "{:?}", jumped.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forward_jump_of_a_minority_makes_no_second_holder() {
    a_jump_of_a_minority_makes_no_second_holder(FAR, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forward_jump_of_a_minority_makes_no_second_holder_for_new_clients() {
    a_jump_of_a_minority_makes_no_second_holder(FAR, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backward_jump_of_a_minority_makes_no_second_holder() {
    a_jump_of_a_minority_makes_no_second_holder(-FAR, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_clock_has_jumped_is_rebuilt_and_counts_again() {
    for by in [10 * FAR, -10 * FAR] {
        let cluster = RedisCluster::start_with_clocks(3);
        let (client, guards) = observed(&cluster, with_format(3, 5 * MINUTE)).await;
        let grant = client.acquire("r", once()).await.unwrap();
        held_everywhere(&cluster, &grant).await;
        cluster.set_clock_offset(2, by);
        assert!(eventually(SLOW_STEP, async || guards.count() > 0).await);
        let is_complete = async || operator(cluster.urls()).overview().await.unwrap().is_complete();
        assert!(eventually(SLOW_STEP, is_complete).await);
        cluster.kill(0);
        let _grant = client.acquire("other", once().retries(20)).await.unwrap();
        client.extend((grant.resource(), grant.owner()), MINUTE).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_with_clocks_hours_ahead_work_from_the_first_acquire() {
    let cluster = RedisCluster::start_with_clocks(5);
    for (node, apart) in (0..5).enumerate() {
        cluster.set_clock_offset(node, 5 * 3_600_000 + apart * 1_000);
    }
    let (client, guards) = observed(&cluster, with_format(3, MAX_LEASE)).await;
    for _ in 0..5 {
        let grant = client.acquire("r", once().lease(SECOND)).await.unwrap();
        assert_eq!(grant.attempts(), 1);
        client.extend(&grant, SECOND).await.unwrap();
        client.release(&grant).await.unwrap();
        sleep(SECOND + SECOND / 2).await;
    }
    assert_eq!(missing_votes(&client).await, 0);
    assert_eq!(guards.count(), 0);
    for status in operator(cluster.urls()).status().await {
        let (_, sample) = status.answer.unwrap();
        let clock = sample.state.marker.unwrap().clock;
        assert!(clock.baseline.is_some(), "{}", status.id);
    }
}

/// If the marker's highest time is 12 s ahead, the node's clock seems to have been set back.
#[tokio::test]
async fn a_slow_client_does_not_make_a_clock_seem_set_back() {
    let cluster = RedisCluster::start(1);
    drop(client(&cluster, MAX_LEASE).await);
    let link = FaultProxy::in_front_of(&cluster[0]).await;
    let slow = bare().node_urls([link.url()]).node_timeout(SECOND).connect().await.unwrap();
    link.both(Flow::Delay(ms(480)));
    let marker = || cluster[0].command(&["GET", "everlock~marker"]);
    let before = marker();
    let raised = async || {
        // An idle client leaves the marker as it is.
        drop(slow.acquire("r", once().lease(MAX_LEASE)).await);
        marker() != before
    };
    assert!(eventually(SLOW_STEP, raised).await);
    let highest: u64 = marker().split(' ').nth(1).unwrap().parse().unwrap();
    let ahead = WallTime::from_micros(highest).saturating_since(SystemClock.wall());
    assert!(ahead < 12 * SECOND, "{ahead:?}");
    drop(slow);
}
