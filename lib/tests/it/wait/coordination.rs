//! Hazard: what one request of a client does makes another one wrong.

use std::pin::pin;

use everlock::internal::AttemptCounter;

use crate::support::prelude::*;

#[tokio::test(start_paused = true)]
async fn a_cancelled_fifo_waiter_leaves_no_ticket_while_others_use_the_lock() {
    for millis in 0..60 {
        let world = World::of(3).await;
        let (client, links) = world.client_with_links(1).await;
        for link in &links {
            link.always(Mishap::RequestDelayed(ms(4)));
        }
        let other = world.client(2).await;
        let others = async {
            for _ in 0..20 {
                if let Ok(grant) = other.acquire("r", once()).await {
                    sleep(ms(1)).await;
                    other.release(&grant).await.unwrap();
                }
                // The client's attempts arrive while the lock is free, and after other tokens.
                sleep(ms(2)).await;
            }
        };
        let options = AcquireOptions::new().fifo(true).wait(MINUTE);
        let cancelled = async {
            let waiting = client.acquire("r", options);
            if let Ok(acquired) = timeout(ms(millis), waiting).await {
                client.release(&acquired.unwrap()).await.unwrap();
            }
        };
        tokio::join!(others, cancelled);
        sleep(ms(100)).await;
        assert_eq!(client.queue_length("r").await.unwrap(), 0, "{millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_request_gets_a_free_lock_behind_a_patient_waiter() {
    let (world, client, other) = simulated_pair(3).await;
    let holder = other.acquire("r", once()).await.unwrap();
    let patient = AcquireOptions::new().delay(MINUTE).wait(10 * MINUTE);
    let first = acquiring(&client, patient);
    sleep(SECOND).await;
    world.lose(&holder, 0..3);
    let mut second = pin!(client.acquire("r", AcquireOptions::new()));
    until_it_waits(second.as_mut()).await;
    let grant = first.await.unwrap().unwrap();
    client.release(&grant).await.unwrap();
    client.release(&second.await.unwrap()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn requests_for_several_locks_report_no_more_attempts_than_they_may_make() {
    let (_world, client, other) = simulated_pair(3).await;
    let _holder = other.acquire("r", once()).await.unwrap();
    for retries in [0, 3] {
        let counter = AttemptCounter::default();
        let options = once().retries(retries).delay(ms(1)).wait(SECOND);
        let request = Typed::counted(options.permits(3), counter.clone());
        let refused = request.acquire(&client, "r").await.unwrap_err();
        assert!(matches!(refused, Error::Contended { .. }), "{refused}");
        assert!((1..=retries + 1).contains(&refused.attempts()), "{refused}");
        assert_eq!(refused.attempts(), counter.made());
    }
}

#[tokio::test(start_paused = true)]
async fn several_locks_are_not_waited_for_longer_than_asked() {
    for seed in 1..20 {
        let world = World::of(3).await;
        let (client, links) = world.client_with_links(seed).await;
        let other = world.client(100).await;
        let holder = other.acquire("b", once()).await.unwrap();
        for link in &links {
            link.always(Mishap::RequestDelayed(ms(100)));
        }
        let started = Instant::now();
        let options = AcquireOptions::new().wait(SECOND);
        let waiting = client.acquire_all(["a", "b"], options);
        // While the client waits for one lock, the other one is taken.
        let taking = async {
            sleep(ms(500)).await;
            let _grant = other.acquire("a", once()).await.unwrap();
            other.release(&holder).await.unwrap();
        };
        let (refused, ()) = tokio::join!(waiting, taking);
        assert_contended(&refused);
        let took = started.elapsed();
        assert!(took < SECOND * 3 / 2, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_notices_an_extension_by_the_caller() {
    let world = World::of(3).await;
    let (client, links) = world.client_with_links(1).await;
    let options = AcquireOptions::new().lease(SECOND);
    let guard = client.lock("r", options).await.unwrap();
    sleep(ms(1)).await;
    client.extend(&**guard, MINUTE).await.unwrap();
    for link in &links {
        link.always(Mishap::RequestLost);
    }
    assert!(timeout(MINUTE / 2, guard.lost()).await.is_err());
    assert!(guard.is_valid());
    assert!(timeout(MINUTE, guard.lost()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_extension_that_is_confirmed_too_late_does_not_restore_the_lock() {
    let world = World::of(3).await;
    let (client, links) = world.client_with_links(1).await;
    let grant = client.acquire("r", once().lease(SECOND)).await.unwrap();
    for link in &links {
        link.plan(only(is_extension, Mishap::ReplyDelayed(ms(50))));
    }
    sleep(grant.remaining().saturating_sub(ms(10))).await;
    assert_lost(&client.extend(&grant, MINUTE).await);
    assert!(!grant.is_valid());
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_lock_with_a_very_long_name_is_known() {
    let (_world, client) = simulated(3).await;
    let name = "x".repeat(everlock::testing::MAX_RESOURCE_BYTES);
    let guard = client.lock(&*name, AcquireOptions::new()).await.unwrap();
    assert!(client.status(&*name).await.unwrap().holder.is_some());
    guard.release().await.unwrap();
}
