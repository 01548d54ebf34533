//! The clocks, random numbers and faulty nodes that applications use in their tests.

use everlock::clock::ManualClock;
use everlock::entropy::{Entropy, SeededEntropy};
use everlock::lease::memory::MemoryLeases;
use everlock::lease::{Lease, LeaseOptions, ManagedLease};
use everlock::node::Ballot;
use everlock::node::faulty::{FaultyNode, Mishap, Odds};

use crate::support::prelude::*;

fn manual_clock() -> Arc<ManualClock> {
    Arc::new(ManualClock::at(WallTime::from_micros(1_800_000_000_000_000)))
}

#[tokio::test]
async fn a_manual_clock_ends_a_lock_and_a_seed_repeats_numbers() {
    let clock = manual_clock();
    let builder = bare().memory_nodes(3).clock(clock.clone());
    let client = builder.entropy(Arc::new(SeededEntropy::new(1))).connect().await.unwrap();
    let grant = client.acquire("r", once()).await.unwrap();
    assert_eq!(grant.remaining() + client.drift_of(MINUTE), MINUTE);
    clock.advance(MINUTE + SECOND);
    assert!(!grant.is_valid());
    let _grant = client.acquire("r", once()).await.unwrap();

    let now = clock.now();
    clock.step_wall(WallTime::default());
    assert_eq!((clock.now(), clock.wall()), (now, WallTime::default()));
    let bits = |seed| SeededEntropy::new(seed).bits();
    assert!(bits(1) == bits(1) && bits(1) != bits(2));
}

#[tokio::test]
async fn the_owner_of_a_lease_may_have_a_clock_of_its_own() {
    let (leases, own) = (MemoryLeases::with_clock(manual_clock()), manual_clock());
    own.advance(MINUTE);
    let options = LeaseOptions::builder("name", "a").build().unwrap();
    let lease = ManagedLease::new(leases.backend(&options).with_clock(own.clone()), options);
    assert!(lease.acquire().await.unwrap() && lease.check_alive());
    own.advance(MINUTE);
    assert!(!lease.check_alive());
    assert_eq!(leases.holder("name").as_deref(), Some("a"));
}

#[tokio::test(start_paused = true)]
async fn each_mishap_has_its_effect() {
    let kind = FaultKind::Loading;
    for (mishap, is_granted, locks, took) in [
        (Mishap::Refused(kind), false, 0, 0),
        (Mishap::Error(kind), false, 0, 0),
        (Mishap::Cut(kind), false, 1, 0),
        (Mishap::RequestLost, false, 0, 500),
        (Mishap::ReplyLost, false, 1, 500),
        (Mishap::RequestDelayed(ms(70)), true, 1, 70),
        (Mishap::ReplyDelayed(ms(70)), true, 1, 70),
        (Mishap::Stopped, false, 0, 500),
    ] {
        let world = World::of(1).await;
        let node = FaultyNode::new(world.memory[0].clone()).silence(ms(500));
        node.always(mishap);
        let (mut ballot, started) = (Ballot::open(), Instant::now());
        let command = acquire_command("r", "a", world.clock().wall().as_micros());
        node.submit(command, world.clock().now() + MINUTE, ballot.slot(0));
        let granted = ballot.next().await.1.vote == Vote::Granted;
        let seen = (granted, world.memory[0].locks(), started.elapsed().as_millis());
        assert_eq!(seen, (is_granted, locks, took), "{mishap:?}");
        node.heal();
        sleep(ms(1)).await;
        assert_eq!(world.left(), locks + usize::from(mishap == Mishap::Stopped), "{mishap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn commands_wait_for_a_delayed_one() {
    let world = World::of(1).await;
    let node = FaultyNode::new(world.memory[0].clone());
    node.script([Some(Mishap::RequestDelayed(ms(70))), Some(Mishap::RequestDelayed(ms(10)))]);
    let (mut ballot, number) = (Ballot::open(), world.clock().wall().as_micros());
    for (index, owner) in ["a", "b", "c"].into_iter().enumerate() {
        let not_after = world.clock().now() + MINUTE;
        node.submit(acquire_command("r", owner, number), not_after, ballot.slot(index));
    }
    for index in 0..3 {
        assert_eq!(ballot.next().await.0, index);
    }
    let holder = world.memory[0].holder(&Resource::new("r").unwrap());
    assert_eq!(holder.unwrap().as_str(), "a");
    assert_eq!((node.commands(), node.mishaps()), (3, 2));

    node.seeded(1, Odds { refused: 250, cut: 250, ..Odds::default() });
    for _ in 0..1_000 {
        node.submit(Command::Ping, world.clock().now() + MINUTE, ballot.slot(0));
    }
    assert!((400..600).contains(&node.mishaps()), "{}", node.mishaps());
}
