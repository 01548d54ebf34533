//! Deprecated names of locks, events, leases and renewals.

use everlock::Holding;
use everlock::lease::memory::{MemoryBackend, MemoryHold, MemoryLeases};
use everlock::lease::{Answer, Backend, Keeper, Lease, LeaseOptions};
use everlock::observer::{GuardEnd, NoObserver};
use everlock::protocol::{ExtendOutcome, ReleaseOutcome, Renewal, RenewalPlan, Renewed};
use everlock::renewing::until_lost;

use crate::support::prelude::*;

#[tokio::test(start_paused = true)]
async fn a_deadline_and_the_retries_both_end_a_request() {
    let (_world, one, other) = simulated_pair(3).await;
    let _grant = one.acquire("r", once()).await.unwrap();
    let options = || AcquireOptions::new().delay(ms(100)).jitter(Duration::ZERO);
    for (options, millis) in [
        (options().deadline(ms(350)), 350),
        (options().deadline(MINUTE), 1_000),
        (options().deadline(MINUTE).retries(20), 2_000),
        (options().retries(20).deadline(MINUTE), 2_000),
    ] {
        let started = Instant::now();
        assert_contended(&other.acquire("r", options).await);
        assert!(started.elapsed().abs_diff(ms(millis)) < ms(50), "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn old_methods_and_events_work() {
    let world = World::of(3).await;
    let old = Counter::of(|event| {
        matches!(
            event,
            Event::InLine { .. }
                | Event::Extended { outcome: ExtendOutcome::Extended, .. }
                | Event::Released { outcome: Some(ReleaseOutcome::Released), .. }
        )
    });
    let client = world.builder().observer(old.clone()).connect().await.unwrap();
    let grant = client.acquire("r", once()).await.unwrap();
    let waiter = acquiring(&client, patient().fifo(true));
    sleep(SECOND).await;
    assert_eq!((client.queue("r").await.unwrap(), old.count()), (1, 1));
    client.extend(Holding::from(&grant), MINUTE).await.unwrap();
    let released = client.release_timed(&grant).await.unwrap();
    assert!(released.held_for.unwrap() >= SECOND);
    assert_eq!(old.count(), 3);
    let _grant = woken(waiter).await;

    let unobserved = world.builder().observer(Arc::new(NoObserver)).connect().await.unwrap();
    let _grant = unobserved.acquire("other", once()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_guard_ends_once() {
    #[derive(Default)]
    struct Ends(Mutex<Vec<GuardEnd>>);

    impl Observer for Ends {
        fn event(&self, event: &Event<'_>) {
            if let Event::GuardEnded { end, .. } = event {
                self.0.lock().unwrap().push(*end);
            }
        }
    }

    let (world, ends) = (World::of(3).await, Arc::new(Ends::default()));
    let client = world.builder().observer(ends.clone()).connect().await.unwrap();
    client.lock("a", once()).await.unwrap().release().await.unwrap();
    drop(client.lock("b", once()).await.unwrap());
    let guard = client.lock("c", once()).await.unwrap();
    world.lose(&guard, 0..3);
    guard.lost().await;
    assert_lost(&guard.release().await);
    let expected = [GuardEnd::Released, GuardEnd::Released, GuardEnd::Lost(LossReason::Gone)];
    assert_eq!(*ends.0.lock().unwrap(), expected);
}

#[tokio::test]
async fn a_keeper_holds_a_lease_on_a_backend() {
    let leases = MemoryLeases::new();
    let options = |owner| LeaseOptions::builder("name", owner).build().unwrap();
    let keeper: Keeper<MemoryBackend> = Keeper::new(leases.backend(&options("a")), options("a"));
    assert!(keeper.acquire().await.unwrap());
    assert_eq!(leases.holder("name").as_deref(), Some("a"));
    let rival: Answer<MemoryHold> = leases.backend(&options("b")).acquire().await;
    assert!(matches!(rival, Answer::Held));
    assert!(keeper.backend().supports_tokens());
    keeper.release().await.unwrap();
    assert_eq!(leases.holder("name"), None);
}

#[tokio::test(start_paused = true)]
async fn the_old_loop_renews_a_lock_until_it_is_lost() {
    for (is_silent, reason) in [(false, LossReason::HeldTooLong), (true, LossReason::Expired)] {
        let (world, client) = simulated(3).await;
        let (clock, lease) = (world.clock(), 3 * SECOND);
        let grant = client.acquire("r", once().lease(lease)).await.unwrap();
        let (valid_until, not_after) = (grant.valid_until(), Some(clock.now() + MINUTE));
        let plan =
            RenewalPlan { lease, interval: None, valid_until, expires: valid_until, not_after };
        let renewal = Mutex::new(Renewal::new(plan, clock.now()));
        let extend = async |by| {
            if is_silent {
                std::future::pending::<()>().await;
            }
            let valid_until = client.extend_by(&grant, by).await.unwrap().valid_until();
            Renewed::Until { valid_until, expires: valid_until }
        };
        let started = Instant::now();
        assert_eq!(until_lost(&clock, &renewal, extend).await, reason);
        let expected = if is_silent { lease / 2..lease } else { MINUTE..MINUTE + lease };
        assert!(expected.contains(&started.elapsed()), "{:?}", started.elapsed());
        assert!(!grant.is_valid() && !renewal.lock().unwrap().is_valid(clock.now()));
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_has_the_token_and_an_outage_is_an_event() {
    let world = World::of(3).await;
    let outages = Counter::of(|event| {
        matches!(event, Event::Unavailable { operation: "extend" | "release", .. })
    });
    let client = world.builder().observer(outages.clone()).connect().await.unwrap();
    let grant = client.acquire("r", once()).await.unwrap();
    assert_eq!(client.extend(&grant, MINUTE).await.unwrap().token(), Some(grant.token()));
    let by_name = client.extend((grant.resource(), grant.owner()), MINUTE).await;
    assert_eq!(by_name.unwrap().token(), None);
    world.always(Mishap::RequestLost);
    assert_unavailable(&client.extend(&grant, MINUTE).await);
    assert_unavailable(&client.release(&grant).await);
    assert_eq!(outages.count(), 2);
}
