//! Hazard: a client that asks some nodes later loses its locks when a minority fails, or leaves locks there.

use crate::support::prelude::*;

#[tokio::test(start_paused = true)]
async fn short_locks_need_few_requests_and_leave_no_lock() {
    const LOCKS: u64 = 100;
    let (world, client) = simulated(5).await;
    let before = world.commands();
    for number in 0..LOCKS {
        let grant = client.acquire(format!("r{number}"), once()).await.unwrap();
        client.release(&grant).await.unwrap();
    }
    // Three commands to acquire each lock, and three to release it.
    assert_eq!((world.commands() - before) / LOCKS, 6);
    sleep(ms(100)).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_delays_one_request() {
    let world = World::of(5).await;
    let (client, links) = world.client_with_links(1).await;
    let time_to_lock = async || {
        // Otherwise the token is too low, and the second round asks all nodes.
        sleep(ms(1)).await;
        let before = Instant::now();
        let grant = client.acquire("r", AcquireOptions::new()).await.unwrap();
        client.release(&grant).await.unwrap();
        before.elapsed()
    };
    time_to_lock().await;
    // Any three nodes in a row include one of these.
    for link in [&links[1], &links[3]] {
        link.always(Mishap::Stopped);
    }
    let slow = time_to_lock().await;
    assert!(slow > Duration::ZERO && slow < ms(20), "{slow:?}");
    for _ in 0..10 {
        assert_eq!(time_to_lock().await, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_without_a_rival_need_few_requests_and_keep_their_lock_on_all_nodes() {
    const LOCKS: u64 = 200;
    let (world, client) = simulated(5).await;
    let mut held = client.acquire("r", once()).await.unwrap();
    let mut waiting = JoinSet::new();
    for _ in 0..LOCKS {
        let client = client.clone();
        waiting.spawn(async move { client.acquire("r", patient()).await.unwrap() });
        sleep(ms(1)).await;
    }
    let before = world.commands();
    while !waiting.is_empty() {
        sleep(ms(1)).await;
        client.release(&held).await.unwrap();
        held = waiting.join_next().await.unwrap().unwrap();
    }
    let commands = world.commands() - before;
    assert!(commands < 8 * LOCKS, "{commands}, and ten for each lock on all nodes");
    sleep(ms(100)).await;
    assert_eq!(world.held_by("r", held.owner()), 5);
}
