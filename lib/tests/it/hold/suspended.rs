//! Hazard: a client is suspended, and its leases end while its timers do not run.

use everlock::cluster::Cluster;
use everlock::testing::NodeState;

use crate::support::prelude::*;

/// Suspends the client for this long while the first such command is executed.
fn suspend_at(world: &World, clock: &Arc<TokioClock>, time: Duration, at: fn(&Op) -> bool) {
    let clock = Arc::clone(clock);
    let mut is_over = false;
    world.faulty[0].plan(move |command| {
        if at(command) && !std::mem::replace(&mut is_over, true) {
            clock.miss(time);
        }
        None
    });
}

#[tokio::test(start_paused = true)]
async fn the_validity_is_the_lease_minus_one_percent_and_two_milliseconds() {
    let world = World::of(3).await;
    let (client, clock) = world.client_with_clock(1, 0).await;
    let grant = client.acquire("r", once()).await.unwrap();
    assert_eq!(grant.remaining(), ms(60_000 - 600 - 2));
    let extended = client.extend(&grant, 2 * MINUTE).await.unwrap();
    assert_eq!(extended.remaining(), ms(120_000 - 1_200 - 2));
    // A suspension counts, too.
    clock.miss(MINUTE);
    assert!(grant.is_valid() && grant.remaining() < MINUTE);
    clock.miss(MINUTE);
    assert!(!grant.is_valid());
}

#[tokio::test(start_paused = true)]
async fn an_acquire_fails_if_too_little_of_the_lease_is_left_after_a_suspension() {
    for (missed, succeeds) in
        [(60_000 - 603, true), (60_000 - 602, false), (60_000, false), (1_200_000, false)]
    {
        let world = World::of(3).await;
        let (client, clock) = world.client_with_clock(1, 0).await;
        suspend_at(&world, &clock, ms(missed), is_acquire);
        match client.acquire("r", once()).await {
            Ok(grant) => assert!(succeeds && grant.is_valid(), "{missed} ms"),
            Err(Error::Unavailable { .. }) => assert!(!succeeds, "{missed} ms"),
            Err(error) => panic!("{missed} ms: {error}"),
        }
        sleep(SECOND).await;
        assert_eq!(world.left() > 0, succeeds, "{missed} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_fails_if_the_lock_is_lost_during_a_suspension() {
    let world = World::of(3).await;
    let (client, clock) = world.client_with_clock(1, 0).await;
    let grant = client.acquire("r", once()).await.unwrap();
    suspend_at(&world, &clock, 3 * MINUTE, is_extension);
    assert_lost(&client.extend(&grant, SECOND).await);
    assert!(!grant.is_valid());
}

#[tokio::test(start_paused = true)]
async fn votes_do_not_count_after_a_suspension_that_may_outlast_a_cutoff() {
    let lease = 600 * MINUTE;
    for (missed, succeeds) in [(14 * MINUTE, true), (16 * MINUTE, false)] {
        let world = World::with_max_lease(3, lease).await;
        let (client, clock) = world.client_with_clock(1, 0).await;
        suspend_at(&world, &clock, missed, is_acquire);
        let acquired = client.acquire("r", once().lease(lease)).await;
        assert_eq!(acquired.is_ok(), succeeds, "{acquired:?}");
        sleep(SECOND).await;
        assert_eq!(world.left() > 0, succeeds, "{missed:?}");

        // The nodes' clocks have not leapt, so the tokens of the first client are too high for them.
        let (client, clock) = world.client_with_clock(2, 0).await;
        let grant = client.acquire("other", once().lease(lease)).await.unwrap();
        suspend_at(&world, &clock, missed, is_extension);
        let extended = client.extend(&grant, lease).await;
        assert_eq!(extended.is_ok(), succeeds, "{extended:?}");
        client.extend(&grant, lease).await.unwrap();
    }
}

/// A repeated release would otherwise delete the owner's next lock.
#[tokio::test(start_paused = true)]
async fn replies_that_are_read_late_do_not_set_the_numbers_back() {
    let world = World::of(3).await;
    let client = world.client(1).await;
    let mut blocked = Box::pin(client.acquire("blocked", once()));
    world.faulty.iter().for_each(|node| node.always(Mishap::ReplyDelayed(ms(20))));
    assert!(timeout(ms(10), &mut blocked).await.is_err());
    sleep(3 * SECOND).await;
    world.faulty.iter().for_each(FaultyNode::heal);

    let earlier = client.acquire("earlier", once()).await.unwrap();
    let _blocked = blocked.await.unwrap();
    sleep(SECOND).await;
    let later = client.acquire("later", once()).await.unwrap();
    let passed = later.token().as_u64().saturating_sub(earlier.token().as_u64());
    assert!((990_000..1_010_000).contains(&passed), "{passed} µs");
}

#[tokio::test]
async fn a_connection_from_before_a_suspension_does_not_confirm_the_address() {
    let (cluster, successor) = (RedisCluster::start(1), RedisServer::start());
    let name = FaultProxy::in_front_of(&cluster[0]).await;
    let clock = Arc::new(TokioClock::new(Instant::now()));
    let builder = bare().node_urls([name.url()]).node_timeout(SLOW_STEP).clock(clock.clone());
    let client = builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap();
    let before = name.connections();
    name.replies(Flow::Stall);
    name.reset_connections();
    assert!(eventually(SLOW_STEP, async || name.connections() > before).await);
    sleep(ms(100)).await;
    name.move_to(&successor);
    clock.miss(10 * MINUTE);
    name.replies(Flow::Pass);
    let has_moved = async || {
        assert_unavailable(&client.acquire("r", once()).await);
        !successor.keys().is_empty()
    };
    assert!(eventually(SETTLED, has_moved).await);
}

/// Slow answers would agree with a peer whose clock has jumped, and whose leases are too short.
#[tokio::test(start_paused = true)]
async fn a_rebuild_does_not_rely_on_clocks_that_were_read_across_a_suspension() {
    let world = World::uninitialised(3);
    let clock = Arc::new(world.clock());
    let operator = Cluster::of(world.nodes(), clock.clone(), Arc::new(Dice::new(1)));
    operator.init_with(with_format(3, MAX_LEASE)).await.unwrap();
    world.memory[0].restart(Some(NodeState::default()));
    // Each reply of this peer takes longer than any timeout, once the rebuild has begun.
    let (suspended, target) = (Arc::clone(&clock), Arc::clone(&world.memory[0]));
    world.faulty[1].plan_marks(move || {
        if target.read(|data, _| data.marker().is_some()) {
            suspended.miss(5 * SECOND);
        }
        Mishap::ReplyDelayed(Duration::ZERO)
    });
    assert!(!operator.repair(MINUTE).await.unwrap().is_complete());
    world.faulty[1].heal();
    assert!(operator.repair(MINUTE).await.unwrap().is_complete());
}
