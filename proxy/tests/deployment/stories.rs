//! Directed runs. Each tells one order of events, such as that of a bug.

use std::time::Duration;

use everlock::internal::MAX_PERMITS;
use everlock::testing::prelude::*;
use everlock::{AcquireOptions, Error, LockRef};
use tokio::time::{Instant, sleep};

use crate::plan::{Link, Plan};
use crate::servers::Successor;
use crate::time::{SECOND, simulate};
use crate::wire::Trouble;
use crate::world::World;
use crate::zones::{EAST, WEST};

const MILLISECOND: Duration = Duration::from_millis(1);

fn once() -> AcquireOptions {
    AcquireOptions::new().lease(10 * SECOND).retries(0)
}

#[test]
fn a_cut_between_two_zones_gives_no_second_holder() {
    simulate(async {
        // Three servers are in the west, and each zone has a client.
        let world = World::open(&Plan::quiet(&[WEST; 3], &[WEST, EAST])).await;
        let (west, east) = (world.client(0), world.client(1));
        let first = west.lock("job", once()).await.unwrap();

        // The east promotes its replicas. The west keeps its connections to the old servers.
        world.zones.cut_off(WEST, 120 * SECOND);
        for node in 0..3 {
            world.servers.replace(node, EAST, Successor::Replica);
        }
        world.servers.announce(|_| true);

        // The replicas grant the lock after their pause. By then, the west must have stopped.
        sleep(50 * SECOND).await;
        let second = east.lock("job", once()).await.unwrap();
        assert!(!first.is_valid(), "both zones hold the lock");
        assert!(second.token() > first.token());
        assert!(matches!(west.lock("other", once()).await, Err(Error::Unavailable { .. })));

        // After the cut, both zones use the new servers.
        sleep(80 * SECOND).await;
        assert!(matches!(west.lock("job", once()).await, Err(Error::Contended { .. })));
        second.release().await.unwrap();
        assert!(west.lock("job", once()).await.is_ok());
    });
}

#[test]
fn contributing_shows_the_first_story() {
    let shown = include_str!("../../../CONTRIBUTING.md").split("```rust\n").nth(1).unwrap();
    assert!(include_str!("stories.rs").contains(shown.split("```").next().unwrap()));
}

/// Random events excuse a holder as soon as its look-ups fail, since their recovery wait is short.
#[test]
fn a_quorum_with_the_default_wait_keeps_and_grants_locks_through_a_minute_without_dns() {
    simulate(async {
        let world =
            World::open(&Plan { max_lease: 150_000, ..Plan::quiet(&[WEST; 3], &[WEST]) }).await;
        let client = world.client(0);
        let guard = client.lock("job", once()).await.unwrap();
        world.servers.fail_look_ups(|_| true, 60 * SECOND);
        for second in 0..60 {
            sleep(SECOND).await;
            _ = client.acquire(format!("lock-{second}"), once()).await.unwrap();
        }
        assert!(world.notes.faults.lock()["failed look-up"] > 10);
        guard.release().await.unwrap();
    });
}

#[test]
fn checks_of_the_nodes_do_not_delay_requests() {
    simulate(async {
        let plan = Plan { distances: [49_000; 3], ..Plan::quiet(&[WEST; 3], &[EAST]) };
        let client = World::open(&plan).await.client(0);
        // The client checks its nodes and looks up their addresses every five seconds.
        let end = Instant::now() + 14 * SECOND;
        while Instant::now() < end {
            let asked = Instant::now();
            let grant = client.acquire("lock", once()).await.unwrap();
            let took = asked.elapsed().as_millis();
            assert!((100..150).contains(&took), "a round trip takes 100 ms, and this took {took}");
            client.release(&grant).await.unwrap();
        }
    });
}

#[test]
fn a_release_wakes_a_waiter_in_another_process() {
    simulate(async {
        let world = World::open(&Plan::quiet(&[WEST; 3], &[WEST, EAST])).await;
        let guard = world.client(0).lock("job", once()).await.unwrap();
        let (waiter, asked) = (world.client(1), Instant::now());
        let releasing = async {
            sleep(SECOND).await;
            guard.release().await.unwrap();
        };
        let waiting = waiter.acquire("job", once().retries(9).delay(5 * SECOND));
        _ = tokio::join!(waiting, releasing).0.unwrap();
        assert!(asked.elapsed() < SECOND + 20 * MILLISECOND, "{:?}", asked.elapsed());
    });
}

/// A second outage comes during the release. After `NotHeld`, its caller would not repeat that.
#[test]
fn a_client_that_has_started_in_an_outage_does_not_deny_a_reader() {
    let release_with_cut_after = async |millis: u32| {
        let world = World::open(&Plan::quiet(&[WEST], &[WEST, EAST])).await;
        let grant = world.client(0).acquire("lock", once().shared()).await.unwrap();
        let wire = world.wire(Link::Node { proxy: 1, node: 0 });
        wire.suffer(Trouble::Cut, world.notes.now() + 20_000);
        world.start(1).await;
        let (client, reader) = (
            world.client(1),
            LockRef::from((grant.resource(), grant.owner())).permits(MAX_PERMITS),
        );
        let cutting = async {
            sleep(millis * MILLISECOND).await;
            wire.suffer(Trouble::Cut, world.notes.now() + 100_000);
        };
        let releasing = async {
            while matches!(client.release(reader.clone()).await, Err(Error::Unavailable { .. })) {
                sleep(MILLISECOND).await;
            }
        };
        tokio::join!(cutting, releasing);
        world.client(0).acquire("lock", once()).await.is_ok()
    };
    for millis in 20..70 {
        assert!(
            simulate(release_with_cut_after(millis)),
            "the reader stays, with a cut at {millis} ms"
        );
    }
}

/// A holder may send its release to any proxy, also to one that is idle or has no DNS.
#[test]
fn a_client_on_replaced_servers_does_not_deny_a_lock_of_their_successors() {
    for (nodes, outage) in [(1, 0), (1, 55), (3, 0), (3, 55)] {
        simulate(async {
            let world = World::open(&Plan::quiet(&vec![WEST; nodes], &[WEST, EAST])).await;
            (0..nodes).for_each(|node| world.servers.replace(node, EAST, Successor::Replica));
            world.servers.announce(|_| true);
            world.servers.fail_look_ups(|it| it.place.zone == WEST, outage * SECOND);
            world.start(1).await;
            let (west, east) = (world.client(0), world.client(1));
            sleep(50 * SECOND).await;
            let grant = east.acquire("job", once()).await.unwrap();
            let result = west.release((grant.resource(), grant.owner())).await;
            assert!(matches!(result, Ok(_) | Err(Error::Unavailable { .. })), "{result:?}");
            // The client repeats the release once it has found the successors.
            sleep(9 * SECOND).await;
            assert!(east.acquire("job", once()).await.is_ok(), "{nodes} nodes, {outage} s");
        });
    }
}

/// This is a limit of the protocol. The release needs 50 ms to the node in the east. An extension from a zone that is near
/// all nodes gets there first, so that node keeps its value. The rebuild copies it before a client can delete it.
#[test]
fn an_extension_that_crosses_its_release_in_a_rebuild_leaves_the_lock_for_one_lease() {
    simulate(async {
        let plan =
            Plan { distances: [49_000, 0, 0], ..Plan::quiet(&[WEST, WEST, EAST], &[WEST, 2]) };
        let world = World::open(&plan).await;
        let (west, near) = (world.client(0), world.client(1));
        let grant = near.acquire("job", once()).await.unwrap();
        let by_name = || (grant.resource(), grant.owner());
        sleep(2 * SECOND).await;
        let extending = async {
            sleep(40 * MILLISECOND).await;
            near.extend(by_name(), 10 * SECOND).await
        };
        let restarting = async {
            sleep(5 * MILLISECOND).await;
            world.restart(1, 10).await;
        };
        let (released, extended, ()) = tokio::join!(west.release(by_name()), extending, restarting);
        assert!(released.is_ok() && extended.is_err(), "{released:?}, {extended:?}");
        sleep(2 * SECOND).await;
        assert!(matches!(west.acquire("job", once()).await, Err(Error::Contended { .. })));
        sleep(9 * SECOND).await;
        assert!(west.acquire("job", once()).await.is_ok());
    });
}

/// This is a limit of the protocol: a release waits for no look-up. An ordinary lease would end within the pause.
#[test]
fn a_release_on_an_old_primary_leaves_the_minimum_hold_on_its_successor() {
    simulate(async {
        let world = World::open(&Plan::quiet(&[WEST], &[WEST])).await;
        let client = world.client(0);
        let grant = everlock_testkit::Typed::job(once(), 120 * SECOND)
            .acquire(&client, "job")
            .await
            .unwrap();
        world.servers.replace(0, WEST, Successor::Replica);
        world.servers.announce(|_| true);
        client.release((grant.resource(), grant.owner())).await.unwrap();
        world.start(0).await;
        let client = world.client(0);
        sleep(60 * SECOND).await;
        let result = client.acquire("job", once()).await;
        assert!(matches!(result, Err(Error::Contended { .. })), "{result:?}");
        sleep(65 * SECOND).await;
        assert!(client.acquire("job", once()).await.is_ok());
    });
}

/// The release needs 50 ms to the node in the east, where an extension raises the value first.
#[test]
fn a_value_that_the_release_of_a_job_has_missed_is_deleted_after_the_minimum_hold() {
    simulate(async {
        let plan =
            Plan { distances: [49_000, 0, 0], ..Plan::quiet(&[WEST, WEST, EAST], &[WEST, 2]) };
        let world = World::open(&plan).await;
        let (west, near) = (world.client(0), world.client(1));
        let grant =
            everlock_testkit::Typed::job(once(), 2 * SECOND).acquire(&west, "job").await.unwrap();
        sleep(SECOND / 2).await;
        let extending = async {
            sleep(40 * MILLISECOND).await;
            let extension = near.extend((grant.resource(), grant.owner()), 10 * SECOND);
            assert!(extension.await.is_err());
        };
        tokio::join!(
            west.release(LockRef::from((grant.resource(), grant.owner())).min_hold(2 * SECOND)),
            extending
        )
        .0
        .unwrap();
        sleep(SECOND).await;
        assert!(world.servers.of(2).get("job").is_some_and(|it| !it.contains("finished")));
        sleep(3 * SECOND).await;
        assert_eq!(world.servers.of(2).get("job"), None);
    });
}
