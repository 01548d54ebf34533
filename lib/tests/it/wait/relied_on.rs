//! Hazard: a waiter relies on another waiter of its process, or on a notification, and neither comes.

use std::pin::pin;

use crate::support::prelude::*;

const MOMENT: Duration = ms(10);

/// The first waiter of a process is not polled any more when the lock is released.
#[tokio::test(start_paused = true)]
async fn a_first_waiter_that_is_not_polled_does_not_block_the_lock() {
    let (world, client, other) = simulated_pair(3).await;
    let holder = client.acquire("r", patient()).await.unwrap();
    let mut parked = pin!(client.acquire("r", patient()));
    until_it_waits(parked.as_mut()).await;
    let elsewhere = acquiring(&other, patient());
    sleep(MOMENT).await;
    client.release(&holder).await.unwrap();
    // The release acquires the lock for the parked waiter, which does not read the result.
    let grant = timeout(3 * SECOND, elsewhere).await;
    let grant = grant.expect("an unread grant must be released");
    other.release(&grant.unwrap().unwrap()).await.unwrap();
    // Other waiters of the same process do not wait for the parked one either.
    for _ in 0..3 {
        let grant = timeout(5 * SECOND, client.acquire("r", patient())).await;
        client.release(&grant.unwrap().unwrap()).await.unwrap();
    }
    let grant = timeout(5 * SECOND, parked).await.unwrap().unwrap();
    client.release(&grant).await.unwrap();
    assert!(other.drained(SECOND).await);
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_waiter_replaces_a_first_one_that_is_not_polled() {
    let (world, client, other) = simulated_pair(3).await;
    let holder = other.acquire("r", patient()).await.unwrap();
    let mut parked = pin!(client.acquire("r", patient().retries(1).delay(SECOND)));
    until_it_waits(parked.as_mut()).await;
    // Its own retries are frequent, once it is the first waiter.
    let behind = acquiring(&client, patient().retries(1_000).delay(SECOND / 5));
    sleep(MOMENT).await;
    world.lose(&holder, 0..3);
    let grant = timeout(6 * SECOND, behind).await;
    let grant = grant.expect("the next waiter must make its own attempts");
    client.release(&grant.unwrap().unwrap()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_first_waiter_tries_when_another_one_gives_up() {
    let (world, client, other) = simulated_pair(3).await;
    let holder = other.acquire("r", patient()).await.unwrap();
    let head = acquiring(&client, patient());
    sleep(MOMENT).await;
    world.lose(&holder, 0..3);
    let options = patient().retries(20).delay(SECOND / 20);
    let crowd = [(); 20].map(|()| acquiring(&client, options.clone()));
    for one in crowd {
        assert_contended(&one.await.unwrap());
    }
    let grant = timeout(MOMENT, head).await.unwrap().unwrap().unwrap();
    client.release(&grant).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_section_with_an_almost_expired_lock_acquires_it_again() {
    let (world, client) = simulated(3).await;
    let brief = patient().lease(SECOND / 2);
    let holder = client.acquire("r", brief.clone()).await.unwrap();
    let remaining = async |held: Held| held.remaining();
    let mut first = pin!(client.with_lock("r", brief.clone(), remaining));
    until_it_waits(first.as_mut()).await;
    let mut parked = pin!(client.with_lock("r", brief, remaining));
    until_it_waits(parked.as_mut()).await;
    client.release(&holder).await.unwrap();
    first.await.unwrap().release.unwrap();
    // Most of the lease has passed before the parked section is polled.
    sleep(SECOND * 2 / 5).await;
    let started = Instant::now();
    let outcome = timeout(SECOND, parked).await.unwrap().unwrap();
    assert!(outcome.value > SECOND / 4, "{:?}", outcome.value);
    assert!(outcome.valid_to_the_end && started.elapsed() < SECOND);
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_taken_back_is_acquired_again_after_the_wait() {
    let (_world, client, other) = simulated_pair(3).await;
    let holder = other.acquire("r", patient()).await.unwrap();
    let options = AcquireOptions::new().lease(MINUTE).wait(SECOND);
    let mut parked = pin!(client.acquire("r", options));
    until_it_waits(parked.as_mut()).await;
    sleep(SECOND * 9 / 10).await;
    other.release(&holder).await.unwrap();
    // The parked request gets the lock, and does not read the result.
    sleep(SECOND / 2).await;
    let grant = parked.await.expect("the lock is free");
    client.release(&grant).await.unwrap();
}
