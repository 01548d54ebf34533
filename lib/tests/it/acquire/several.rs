//! Hazard: two clients wait for each other's locks, or a lock stays held when another one is refused.

use crate::support::prelude::*;

fn waiting() -> AcquireOptions {
    AcquireOptions::new().lease(MINUTE).wait(MINUTE)
}

#[tokio::test]
async fn clients_with_overlapping_locks_all_get_their_turn() {
    let (cluster, one) = real(5).await;
    let clients = [one, client(&cluster, MAX_LEASE).await];
    cluster.kill(0);
    cluster.kill(1);
    let orders = ["abc", "cba", "bda", "dcb"];
    let tasks = orders.iter().enumerate().map(async |(task, order)| {
        let mut tokens = Vec::new();
        for _ in 0..5 {
            let names = order.chars().map(String::from);
            let guard = clients[task % 2].lock_all(names, waiting()).await.unwrap();
            sleep(ms(2)).await;
            assert!(guard.is_valid());
            tokens.extend(guard.tokens());
            guard.release().await.unwrap();
        }
        tokens
    });
    let mut tokens = join_all(tasks).await.concat();
    tokens.sort_unstable();
    let all = tokens.len();
    tokens.dedup();
    assert_eq!(tokens.len(), all, "each lock has a new token each time");
    nothing_left(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_holds_none_of_the_locks() {
    let (_world, one, other) = simulated_pair(5).await;
    let b = one.lock("b", waiting()).await.unwrap();
    let request = tokio::spawn(async move { other.lock_all(["a", "b", "c"], waiting()).await });
    sleep(5 * SECOND).await;
    // The request waits for `b`, and leaves the others free.
    let free = one.lock_all(["a", "c", "a"], once()).await.unwrap();
    assert_eq!(free.tokens().len(), 2, "a repeated name counts once");
    free.release().await.unwrap();
    b.release().await.unwrap();

    let guard = request.await.unwrap().unwrap();
    // All are renewed.
    sleep(10 * MINUTE).await;
    assert!(guard.is_valid());
    for name in ["a", "b", "c"] {
        assert_contended(&one.acquire(name, AcquireOptions::new().retries(0)).await);
    }
    drop(guard);
    sleep(SECOND).await;
    let all = one.lock_all(["c", "b", "a"], once()).await;
    all.unwrap().release().await.unwrap();

    let none: [&str; 0] = [];
    assert_refused(&one.lock_all(none, waiting()).await);
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_lock_is_the_loss_of_all() {
    let (_world, one, other) = simulated_pair(5).await;
    let guard = one.lock_all(["a", "b"], waiting()).await.unwrap();
    let (b, owner) = ("b".try_into().unwrap(), guard.owner());
    other.release((&b, owner)).await.unwrap();
    guard.lost().await;
    assert!(!guard.is_valid());
    sleep(SECOND).await;
    let _grant = other.acquire("a", once()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn locks_are_extended_and_released_by_their_names() {
    let (_world, one, other) = simulated_pair(3).await;
    let grant = one.acquire_all(["a", "b"], waiting()).await.unwrap();
    let name = |name: &str| Resource::new(name).unwrap();
    let both = || {
        let lock = LockRef::from((&name("a"), grant.owner()));
        lock.also([name("b"), name("a")])
    };
    for _ in 0..3 {
        sleep(MINUTE / 2).await;
        other.extend(both(), MINUTE).await.unwrap();
    }
    other.release(both()).await.unwrap();
    drop(other.lock_all(["a", "b"], once()).await.unwrap());
}
