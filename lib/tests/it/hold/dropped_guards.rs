//! Hazard: the release of a dropped guard has only one round. It must free the lock, and must not spoil the next one.

use crate::support::prelude::*;

const LOCKS: usize = 20;

#[tokio::test(start_paused = true)]
async fn the_next_lock_of_the_name_needs_one_round() {
    for (nodes, kind) in [1, 3].into_iter().flat_map(|nodes| (0..5).map(move |kind| (nodes, kind)))
    {
        let rounds = Counter::of(|event| matches!(event, Event::Attempted { .. }));
        let (world, ..) = pair_of_format(3, nodes).await;
        let client = world.builder().observer(rounds.clone()).connect().await.unwrap();
        let (mutex, shared) = (client.mutex("r"), client.rw_lock("r"));
        let (in_turn, permits) = (client.mutex("r").fifo(true), client.semaphore("r", 1));
        for _ in 0..LOCKS {
            let _guard: Box<dyn std::any::Any> = match kind {
                0 => Box::new(mutex.lock().await.unwrap()),
                1 => Box::new(in_turn.lock().await.unwrap()),
                2 => Box::new(shared.write().await.unwrap()),
                3 => Box::new(shared.read().await.unwrap()),
                _ => Box::new(permits.acquire().await.unwrap()),
            };
            sleep(ms(1)).await;
        }
        assert_eq!(rounds.count(), LOCKS, "kind {kind} on {nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_another_client_has_just_extended_is_freed_and_tokens_rise() {
    let (world, one, other) = simulated_pair(3).await;
    let mut last = FencingToken::ZERO;
    for turn in 0..LOCKS {
        // Each client also follows its own dropped guard.
        let (holder, helper) = if turn % 4 < 2 { (&one, &other) } else { (&other, &one) };
        let guard = holder.mutex("r").try_lock().await.unwrap().expect("the lock is free");
        assert!(guard.token() > last);
        last = guard.token();
        sleep(ms(1)).await;
        let named = (guard.resource(), guard.owner());
        helper.extend(named, MINUTE).await.unwrap();
    }
    // An extension copies the lock to the third node, where it may be left for a moment.
    sleep(2 * SECOND).await;
    world.is_clean(&one).await;
}

#[tokio::test(start_paused = true)]
async fn many_dropped_guards_do_not_push_the_tokens_ahead_of_the_clock() {
    const NAMES: u64 = 1_000;
    let (_world, client, _) = pair_of_format(4, 1).await;
    let lock = async |name: u64| {
        drop(client.rw_lock(format!("shared {name}")).read().await.unwrap());
        client.mutex(name.to_string()).lock().await.unwrap().token()
    };
    let first = lock(0).await;
    for name in 1..NAMES {
        lock(name).await;
    }
    // The clock stands still. Each request and each release takes a number or two, but tokens are 64 numbers apart.
    let ahead = lock(NAMES).await.as_u64() - first.as_u64();
    assert!(ahead < 8 * NAMES, "{ahead}");
}

#[tokio::test]
async fn on_real_servers_each_lock_costs_one_script() {
    const LOCKS: u64 = 1_000;
    let (cluster, client) = real(1).await;
    let (mutex, before) = (client.mutex("r"), calls(&cluster[0], "evalsha"));
    for _ in 0..LOCKS {
        let _guard = mutex.lock().await.unwrap();
    }
    nothing_left(&cluster).await;
    let scripts = calls(&cluster[0], "evalsha") - before;
    assert!(scripts <= LOCKS + LOCKS / 20, "{scripts}");
}
