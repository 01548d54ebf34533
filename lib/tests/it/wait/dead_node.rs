//! Hazard: a node without an answer counts for a holder, so that a waiter sleeps beside a free lock.

use crate::support::prelude::*;

/// The first node has the value of a rival's attempt, which is undone without a message.
async fn wakes_after_a_rival_beside(fail: fn(&RedisCluster)) {
    let cluster = RedisCluster::start(3);
    let builder = builder(&cluster).node_timeout(SECOND).initialise_new(Some(MAX_LEASE));
    let client = builder.connect().await.unwrap();
    cluster[0].command(&["SET", "r", "rival", "PX", "100000"]);
    fail(&cluster);
    let waiting = acquiring(&client, patient());
    assert!(eventually(SLOW_STEP, async || cluster.servers()[..2].iter().all(has_listener)).await);
    // A new subscription causes one more attempt.
    sleep(4 * SECOND).await;
    assert!(!waiting.is_finished());
    cluster[0].command(&["DEL", "r"]);
    client.release(&woken(waiting).await).await.unwrap();
}

#[tokio::test]
async fn a_waiter_tries_again_soon_if_only_a_dead_node_would_complete_a_holder() {
    wakes_after_a_rival_beside(|cluster| cluster.kill(2)).await;
}

#[tokio::test]
async fn a_waiter_tries_again_soon_if_only_a_hung_node_would_complete_a_holder() {
    wakes_after_a_rival_beside(|cluster| cluster.pause(2)).await;
}

#[tokio::test]
async fn only_a_holder_that_a_quorum_shows_gives_a_time_to_retry() {
    let (cluster, client) = real_for_a_crowd(3).await;
    cluster.kill(2);
    let retry_after = async || match client.acquire("r", once()).await {
        Err(Error::Contended { retry_after, .. }) => retry_after,
        other => panic!("{other:?}"),
    };
    cluster[0].command(&["SET", "r", "rival", "PX", "100000"]);
    assert_eq!(retry_after().await, None);
    cluster[1].command(&["SET", "r", "rival", "PX", "100000"]);
    assert!(eventually(SLOW_STEP, async || retry_after().await > Some(MINUTE)).await);
}

/// The dead node and the first refusal decide each round, long before the second refusal shows the holder.
#[tokio::test(start_paused = true)]
async fn a_waiter_rests_while_the_other_nodes_show_a_holder() {
    let (world, holder, waiter) = simulated_pair(3).await;
    world.faulty[2].always(Mishap::Refused(FaultKind::Refused));
    let held = holder.acquire("r", once()).await.unwrap();
    world.faulty[1].plan(|_| Some(Mishap::ReplyDelayed(ms(30))));
    let waiting = acquiring(&waiter, patient());
    sleep(SECOND).await;
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&attempts);
    world.faulty[0].plan(move |op| {
        counted.fetch_add(is_acquire(op).into(), Ordering::Relaxed);
        None
    });
    sleep(20 * SECOND).await;
    assert_eq!(attempts.load(Ordering::Relaxed), 0);
    holder.release(&held).await.unwrap();
    waiter.release(&woken(waiting).await).await.unwrap();
}

/// The holder has the first node and the dead one, so each attempt looks like a collision.
#[tokio::test(start_paused = true)]
async fn a_waiter_slows_down_while_only_one_node_shows_a_holder() {
    let (world, holder, waiter) = simulated_pair(3).await;
    world.faulty[1].always(Mishap::Refused(FaultKind::Refused));
    let held = holder.acquire("r", once()).await.unwrap();
    sleep(SECOND).await;
    // A copy would let a quorum show the holder.
    let refused = Mishap::Refused(FaultKind::Refused);
    world.faulty[1].plan(move |op| matches!(op, Op::Copy { .. }).then_some(refused));
    world.faulty[2].always(refused);
    let waiting = acquiring(&waiter, patient());
    sleep(2 * SECOND).await;
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&attempts);
    world.faulty[0].plan(move |op| {
        counted.fetch_add(is_acquire(op).into(), Ordering::Relaxed);
        None
    });
    sleep(20 * SECOND).await;
    let attempts = attempts.load(Ordering::Relaxed);
    assert!((9..50).contains(&attempts), "{attempts}");
    assert!(!waiting.is_finished());
    holder.release(&held).await.unwrap();
    waiter.release(&woken(waiting).await).await.unwrap();
}
