//! Hazard: a lock stays on a bare quorum, so the first node that fails ends it.

use everlock::cluster::Cluster;
use everlock::internal::SystemEntropy;
use everlock::testing::NodeState;
use everlock_testkit::nodes::conformance::release;

use crate::support::prelude::*;

const AWAY: Mishap = Mishap::Refused(FaultKind::Refused);
/// A lock is on all free nodes within this time.
const SOON: Duration = ms(100);

/// Makes the client defer its next requests to two nodes.
async fn warm_up(client: &Redlock) {
    let grant = client.acquire("warm", once()).await.unwrap();
    client.release(&grant).await.unwrap();
}

/// Acquires a lock that the other client tries at once, before the deferred requests are sent.
async fn acquire_with_rival(client: &Redlock, rival: &Redlock, name: &str) -> Grant {
    warm_up(client).await;
    let grant = client.acquire(name, once()).await.unwrap();
    sleep(ms(1)).await;
    assert_contended(&rival.acquire(name, once()).await);
    grant
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_a_rival_has_tried_survives_any_two_nodes() {
    for (one, other) in (0..5).flat_map(|one| (0..one).map(move |other| (one, other))) {
        let (world, client, rival) = simulated_pair(5).await;
        let grant = acquire_with_rival(&client, &rival, "r").await;
        sleep(SOON).await;
        assert_eq!(world.held_by("r", grant.owner()), 5);
        world.faulty[one].always(AWAY);
        world.faulty[other].always(AWAY);
        // As through another proxy.
        rival.extend((grant.resource(), grant.owner()), MINUTE).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_fail_before_the_copies_are_made_do_not_end_the_lock() {
    for fault in [AWAY, Mishap::Stopped] {
        let (world, client, rival) = simulated_pair(5).await;
        let grant = acquire_with_rival(&client, &rival, "r").await;
        let holders = world.holders("r");
        let holding = (0..5).filter(|node| holders[*node].is_some());
        assert_eq!(holding.clone().count(), 3);
        holding.take(2).for_each(|node| world.faulty[node].always(fault));
        sleep(SOON).await;
        rival.extend((grant.resource(), grant.owner()), MINUTE).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_of_a_grant_fills_free_nodes_if_others_are_down() {
    let (world, client) = simulated(5).await;
    let grant = client.acquire("r", once()).await.unwrap();
    sleep(SOON).await;
    world.lose(&grant, 3..5);
    world.faulty[0].always(AWAY);
    // Without a grant, the lock may have expired on the node that is down.
    assert_unavailable(&client.extend((grant.resource(), grant.owner()), MINUTE).await);
    let extension = client.extend_by(&grant, SECOND).await.unwrap();
    assert!(extension.remaining() < MINUTE + SECOND, "the time is added once");
    assert_eq!(world.held_by("r", grant.owner()), 5);
}

#[tokio::test(start_paused = true)]
async fn the_first_extension_of_a_distant_holder_restores_copies_although_a_rival_polls() {
    let world = World::of(5).await;
    let (client, links) = world.client_with_links(1).await;
    let rival = world.client(2).await;
    for link in &links {
        link.always(Mishap::RequestDelayed(ms(20)));
    }
    let grant = client.acquire("r", once()).await.unwrap();
    sleep(SOON).await;
    world.lose(&grant, 0..2);
    let polling = async {
        loop {
            assert_contended(&rival.acquire("r", once()).await);
            sleep(ms(10)).await;
        }
    };
    let extending = async {
        client.extend(&grant, MINUTE).await.unwrap();
        sleep(ms(25)).await;
    };
    tokio::select! { () = extending => {}, _ = polling => {} }
    assert_eq!(world.held_by("r", grant.owner()), 5);
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_its_copy_within_the_validity_if_a_stale_key_expires_late() {
    for seconds in 40..59 {
        let (world, client, earlier) = simulated_pair(3).await;
        let stale = earlier.acquire("r", once().lease(seconds * SECOND)).await.unwrap();
        sleep(SOON).await;
        world.lose(&stale, 0..2);
        let grant = client.acquire("r", once()).await.unwrap();
        sleep(grant.remaining().saturating_sub(SOON)).await;
        assert_eq!(world.held_by("r", grant.owner()), 3, "{seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_back_gets_the_locks_that_are_still_held() {
    let (world, client, other) = simulated_pair(3).await;
    world.faulty[2].always(AWAY);
    let held = client.acquire("held", once()).await.unwrap();
    let released = client.acquire("released", once()).await.unwrap();
    sleep(SECOND).await;
    // Its client does not know of this release, and the node never gets it.
    world.lose(&released, 0..2);
    drop(other);
    world.heal();
    sleep(SOON).await;
    assert_eq!(world.held_by("held", held.owner()), 3);
    assert_eq!(world.held_by("released", released.owner()), 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_by_another_process_leaves_no_copy() {
    for after in 0..30 {
        let (world, client, rival) = simulated_pair(5).await;
        let grant = acquire_with_rival(&client, &rival, "r").await;
        sleep(ms(after)).await;
        rival.release((grant.resource(), grant.owner())).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(world.left(), 0, "released after {after} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn drained_waits_for_deferred_requests_and_copies() {
    let (world, client, rival) = simulated_pair(5).await;
    warm_up(&client).await;
    let grant = client.acquire("alone", once()).await.unwrap();
    assert!(client.drained(SECOND).await);
    assert_eq!(world.held_by("alone", grant.owner()), 5);
    let grant = acquire_with_rival(&client, &rival, "r").await;
    assert!(client.drained(SECOND).await);
    assert_eq!(world.held_by("r", grant.owner()), 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_locks_with_rivals_survive_two_dead_servers() {
    let (cluster, holder) = real(5).await;
    let rival = client(&cluster, MAX_LEASE).await;
    let acquire = async |number| {
        let name = format!("r{number}");
        let grant = holder.acquire(&*name, once().retries(5)).await.unwrap();
        rival.acquire(&*name, once()).await.unwrap_err();
        grant
    };
    warm_up(&holder).await;
    let grants = join_all((0..50).map(acquire)).await;
    for grant in &grants {
        held_everywhere(&cluster, grant).await;
    }
    cluster.kill(0);
    cluster.kill(3);
    for grant in &grants {
        rival.extend((grant.resource(), grant.owner()), MINUTE).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_release_of_an_earlier_owner_whose_clock_is_ahead_only_delays_a_copy() {
    let (world, client) = simulated(3).await;
    let (resource, earlier) = (Resource::new("r").unwrap(), OwnerId::new("earlier").unwrap());
    let ahead = world.clock().wall().plus(ms(30)).as_micros();
    world.memory[2].apply(&release(resource, earlier, ahead, false));
    let grant = client.acquire("r", once()).await.unwrap();
    sleep(SOON).await;
    assert_eq!(world.held_by("r", grant.owner()), 3);
}

#[tokio::test(start_paused = true)]
async fn no_copy_follows_a_slow_release_by_another_process() {
    let world = World::of(3).await;
    let (client, (other, links)) = (world.client(1).await, world.client_with_links(2).await);
    world.faulty[2].refuse_once();
    let grant = client.acquire("r", once()).await.unwrap();
    for link in &links[..2] {
        link.plan(only(is_release, Mishap::RequestDelayed(ms(100))));
    }
    other.release((grant.resource(), grant.owner())).await.unwrap();
    assert_eq!(world.held_by("r", grant.owner()), 0);
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stray_copy_is_deleted_although_nodes_miss_its_first_checks() {
    let (world, client) = simulated(3).await;
    world.faulty[2].refuse_once();
    let grant = client.acquire("r", once()).await.unwrap();
    sleep(SOON).await;
    // A release has passed the third node before the copy.
    world.lose(&grant, 0..2);
    world.faulty[0].always(AWAY);
    sleep(3 * SECOND).await;
    assert_eq!(world.held_by("r", grant.owner()), 1);
    world.heal();
    sleep(2 * SECOND).await;
    assert_eq!(world.left(), 0);
}

/// A node whose clock was set back stores no tombstone until clients have noticed that.
#[tokio::test(start_paused = true)]
async fn a_copy_that_follows_its_release_is_deleted_if_the_clock_of_the_node_was_set_back() {
    for (seconds_behind, late_copies) in [(0, 0), (60, 1)] {
        let (world, clocks) = World::with_node_clocks(3);
        let cluster = Cluster::of(world.nodes(), Arc::new(world.clock()), Arc::new(SystemEntropy));
        cluster.init_with(with_format(3, 10 * SECOND)).await.unwrap();
        let ((client, links), other) = (world.client_with_links(1).await, world.client(2).await);

        world.faulty[2].refuse_once();
        let grant = client.acquire("r", once().lease(10 * SECOND)).await.unwrap();
        links[2].plan(only(is_copy, Mishap::RequestDelayed(ms(50))));
        sleep(ms(30)).await;
        clocks[2].skew(-seconds_behind);
        other.release((grant.resource(), grant.owner())).await.unwrap();
        sleep(ms(40)).await;
        assert_eq!(world.held_by("r", grant.owner()), late_copies);

        sleep(2 * SECOND).await;
        assert_eq!(world.left(), 0);
        other.lock("r", once().lease(SECOND)).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_emptied_before_the_copies_are_made_does_not_end_the_lock() {
    let (world, client, rival) = simulated_pair(3).await;
    let grant = acquire_with_rival(&client, &rival, "r").await;
    let holding = world.holders("r").iter().position(Option::is_some).unwrap();
    assert_eq!(world.held_by("r", grant.owner()), 2);
    world.memory[holding].restart(Some(NodeState::default()));
    sleep(SOON).await;
    rival.extend((grant.resource(), grant.owner()), MINUTE).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn no_copy_follows_a_release_that_reaches_the_other_nodes_a_little_later() {
    let world = World::of(3).await;
    let (client, (other, links)) = (world.client(1).await, world.client_with_links(2).await);
    world.faulty[2].refuse_once();
    let grant = client.acquire("r", once()).await.unwrap();
    for link in &links[..2] {
        link.plan(only(is_release, Mishap::RequestDelayed(ms(30))));
    }
    sleep(ms(1)).await;
    other.release((grant.resource(), grant.owner())).await.unwrap();
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_repeated_if_its_check_finds_a_stale_key_or_no_answer() {
    for is_away in [false, true] {
        let (world, client) = simulated(3).await;
        let before = world.memory[2].read(|data, _| data.clone());
        world.faulty[2].refuse_once();
        let grant = client.acquire("r", once()).await.unwrap();
        sleep(SOON).await;
        // A failback returns the data from before the copy.
        world.memory[2].load(before, None);
        if is_away {
            world.faulty[2].always(AWAY);
        } else {
            let (resource, owner) = (grant.resource().clone(), OwnerId::new("earlier").unwrap());
            let stale = Op::Copy {
                lock: resource,
                owner,
                number: 1,
                acquired_at: 1,
                lease: SOON,
                min_hold: Duration::ZERO,
            };
            assert_eq!(world.memory[2].apply(&stale).vote, Vote::Granted);
        }
        sleep(SOON).await;
        world.heal();
        sleep(SOON).await;
        assert_eq!(world.held_by("r", grant.owner()), 3, "away: {is_away}");
    }
}

/// Three nodes, a lock on the first two whose granting client is gone, and another client. The first node is down.
async fn left_on_a_bare_quorum(names: &[&str], options: AcquireOptions) -> (World, Redlock, Grant) {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (granting, links) = world.client_with_links(3).await;
    links[2].always(AWAY);
    let grant = match names {
        [name] => granting.acquire(*name, options).await,
        _ => granting.acquire_all(names.iter().copied(), options).await,
    };
    drop(granting);
    sleep(SECOND).await;
    world.faulty[0].always(AWAY);
    (world, other, grant.unwrap())
}

#[tokio::test(start_paused = true)]
async fn an_extension_by_name_fills_free_nodes_within_the_stated_validity() {
    let (lock, second) = (Resource::new("r").unwrap(), Resource::new("s").unwrap());
    for (names, permits) in [(&["r"][..], None), (&["r", "s"], None), (&["r"], Some(1))] {
        let options = permits.map_or_else(once, |count| once().permits(count));
        let (world, other, grant) = left_on_a_bare_quorum(names, options.clone()).await;
        let mut held = LockRef::from((&lock, grant.owner()));
        if let Some(count) = permits {
            held = held.permits(count);
        }
        let held = held.also(names.contains(&"s").then(|| second.clone()));
        assert_unavailable(&other.extend(held.clone(), MINUTE).await);
        assert_lost(&other.extend(held.clone().valid_until(world.clock().now()), MINUTE).await);
        assert_eq!(world.holders("r")[2], None);
        other.extend(held.clone().valid_until(grant.valid_until()), 2 * MINUTE).await.unwrap();
        // The lease ends on the first node, so the copy must keep rivals out when the second one fails.
        sleep(MINUTE + SECOND).await;
        world.heal();
        world.faulty[1].always(AWAY);
        for name in names {
            assert!(other.acquire(*name, options.clone()).await.is_err(), "{name}");
        }
        world.heal();
        other.release(held).await.unwrap();
        world.is_clean(&other).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stated_validity_restores_no_released_lock() {
    let (world, other, grant) = left_on_a_bare_quorum(&["r"], once()).await;
    let held = LockRef::from((&Resource::new("r").unwrap(), grant.owner()));
    other.release(held.clone()).await.unwrap();
    assert_not_held(&other.extend(held.valid_until(grant.valid_until()), MINUTE).await);
    assert_eq!(world.holders("r")[1..], [None, None]);
}

/// A copy in the background or within the extension keeps the lock.
#[tokio::test(start_paused = true)]
async fn a_holder_outlives_the_failures_of_two_of_three_nodes_in_turn() {
    for options in [once(), once().shared(), once().permits(1)] {
        let (world, client, rival) = pair_of_format(3, 3).await;
        world.faulty[2].always(AWAY);
        let grant = client.acquire("r", options).await.unwrap();
        sleep(SECOND).await;
        world.heal();
        sleep(5 * SECOND).await;
        world.faulty[0].always(AWAY);
        client.extend(&grant, MINUTE).await.unwrap();
        assert_contended(&rival.acquire("r", once()).await);
    }
}
