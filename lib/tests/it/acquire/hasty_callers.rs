//! Hazard: callers that cancel their acquires fill the nodes' queues, so that nobody gets a lock or keeps one.

use super::overload::{crowd, slow_down, waiting};
use crate::support::prelude::*;

const PATIENCE: Duration = Duration::from_millis(200);
/// Callers come at this interval, for six seconds.
const EVERY: Duration = Duration::from_millis(2);
const CALLERS: u32 = 3_000;

/// Callers that each want a lock of their own with these `names`, and cancel after [`PATIENCE`]. Returns their grants.
async fn hasty_callers(client: Redlock, options: AcquireOptions, names: u32) -> u32 {
    let mut callers = JoinSet::new();
    for number in 0..CALLERS / names {
        let (client, options) = (client.clone(), options.clone());
        callers.spawn(timeout(PATIENCE, async move {
            if names == 1 {
                return client.acquire(format!("r{number}"), options).await;
            }
            client.acquire_all((0..names).map(|part| format!("r{number}:{part}")), options).await
        }));
        sleep(EVERY * names).await;
    }
    callers.join_all().await.into_iter().flatten().flatten().map(|_| names).sum()
}

/// The nodes can serve 90 % of the callers. With a `mishap`, there are three, and one of them has it.
async fn assert_served(options: AcquireOptions, names: u32, mishap: Option<Mishap>) {
    let (world, client, _) = pair_of_format(3, if mishap.is_some() { 3 } else { 1 }).await;
    let holder = client.lock("held", once().lease(3 * SECOND)).await.unwrap();
    slow_down(&world, EVERY * 10 / 9);
    if let Some(mishap) = mishap {
        world.faulty[0].always(mishap);
    }
    let granted = hasty_callers(client.clone(), options, names).await;
    assert!(holder.is_valid(), "the holder is lost, with {granted} grants");
    assert!(granted > CALLERS / 2, "{granted} grants");
}

#[tokio::test(start_paused = true)]
async fn hasty_callers_get_locks_and_end_none() {
    assert_served(waiting(), 1, None).await;
}

#[tokio::test(start_paused = true)]
async fn hasty_callers_get_locks_beside_a_dead_node() {
    assert_served(waiting(), 1, Some(Mishap::Refused(FaultKind::Refused))).await;
}

#[tokio::test(start_paused = true)]
async fn hasty_callers_get_locks_beside_a_hung_node() {
    assert_served(waiting(), 1, Some(Mishap::RequestLost)).await;
}

#[tokio::test(start_paused = true)]
async fn hasty_callers_get_permits() {
    assert_served(waiting().permits(2), 1, None).await;
}

#[tokio::test(start_paused = true)]
async fn hasty_callers_get_several_locks() {
    assert_served(waiting(), 2, None).await;
}

#[tokio::test(start_paused = true)]
async fn hasty_callers_leave_turns_to_patient_ones_and_keep_the_order_of_fifo() {
    let (world, client, _) = pair_of_format(3, 1).await;
    slow_down(&world, EVERY * 10 / 9);
    let hasty = tokio::spawn(hasty_callers(client.clone(), waiting(), 1));
    sleep(3 * SECOND).await;
    let (mut patient, mut in_order) = (JoinSet::new(), JoinSet::new());
    for number in 0..40 {
        let (one, other) = (client.clone(), client.clone());
        patient.spawn(async move { one.acquire(format!("p{number}"), once()).await });
        in_order.spawn(async move {
            let _guard = other.lock("fifo", waiting().fifo(true)).await.unwrap();
            number
        });
        sleep(ms(1)).await;
    }
    assert!(patient.join_all().await.iter().all(Result::is_ok));
    assert!(!hasty.is_finished());
    assert_eq!(in_order.join_all().await, (0..40).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn hasty_callers_hide_no_outage() {
    let (world, client) = simulated(1).await;
    world.always(Mishap::RequestLost);
    let _hasty = tokio::spawn(hasty_callers(client.clone(), waiting(), 1));
    sleep(2 * SECOND).await;
    for result in crowd(&client, 20, &once()).join_all().await {
        assert!(result.unwrap_err().to_string().starts_with("Redis at"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_attempt_keeps_its_turn_until_a_quorum_has_undone_it() {
    for mishap in [Mishap::Refused(FaultKind::Refused), Mishap::RequestLost] {
        let (world, client) = simulated(3).await;
        world.faulty[0].always(mishap);
        world.faulty[1].always(Mishap::RequestDelayed(ms(8)));
        let cancelled = crowd(&client, 400, &waiting());
        sleep(ms(1)).await;
        drop(cancelled);
        let next = acquiring(&client, once());
        sleep(ms(4)).await;
        assert_eq!(client.queued_attempts(), 1);
        drop(timeout(ms(20), next).await.unwrap().unwrap().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn hasty_waiters_end_no_lock_and_leave_turns_for_free_ones() {
    for fifo in [false, true] {
        let (world, client, rival) = pair_of_format(3, 1).await;
        for number in (0..CALLERS).step_by(3) {
            drop(rival.acquire(format!("r{number}"), waiting()).await.unwrap());
        }
        let holder = client.lock("held", once().lease(3 * SECOND)).await.unwrap();
        slow_down(&world, EVERY * 2 / 3);
        let granted = hasty_callers(client, waiting().fifo(fifo), 1).await;
        assert!(holder.is_valid() && granted > CALLERS / 4, "{fifo}: {granted} grants");
    }
}
