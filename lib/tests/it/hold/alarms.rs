//! Hazard: a guard is renewed too late, or learns of its loss too late, since all guards of a client share one timer.

use tokio::runtime::Handle;

use crate::support::prelude::*;

fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

#[tokio::test(start_paused = true)]
async fn guards_have_no_task_between_their_renewals() {
    let world = World::of(3).await;
    let client = world.client(1).await;
    let before = tasks();
    let lock = async |number| client.mutex(format!("r{number}")).lock().await.unwrap();
    let guards = join_all((0..100).map(lock)).await;
    for _ in 0..2 {
        sleep(11 * SECOND).await;
        assert!(guards.iter().all(|guard| guard.is_valid()));
        assert!(tasks() < before + 5, "{} after {before}", tasks());
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_lease_is_renewed_while_the_timer_waits_for_a_long_one() {
    let world = World::of(3).await;
    let client = world.client(1).await;
    let long = client.mutex("long").lock().await.unwrap();
    sleep(ms(10)).await;
    let short = client.mutex("short").lease(ms(100)).lock().await.unwrap();
    sleep(SECOND).await;
    short.release().await.unwrap();
    long.release().await.unwrap();
    // The timer has ended, and begins again.
    sleep(SECOND).await;
    let again = client.mutex("short").lease(ms(100)).lock().await.unwrap();
    sleep(SECOND).await;
    again.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_guard_reports_its_loss_soon_after_a_suspension() {
    for held in [Duration::ZERO, ms(10), 25 * SECOND] {
        let world = World::of(3).await;
        let (client, clock) = world.client_with_clock(1, 0).await;
        let guard = client.mutex("r").lease(MINUTE).lock().await.unwrap();
        sleep(held).await;
        clock.miss(2 * MINUTE);
        assert_eq!(timeout(ms(251), guard.lost()).await, Ok(LossReason::Expired));
    }
}

#[tokio::test(start_paused = true)]
async fn guards_that_began_apart_are_renewed_together() {
    let world = World::of(3).await;
    let (client, mut guards) = (world.client(1).await, Vec::new());
    for number in 0..20 {
        guards.push(client.mutex(format!("r{number}")).lock().await.unwrap());
        sleep(ms(4)).await;
    }
    let first = guards[19].valid_until();
    sleep(4 * SECOND).await;
    let mut ends: Vec<_> = guards.iter().map(|guard| guard.valid_until()).collect();
    ends.dedup();
    assert!(ends.len() <= 2 && ends[0] > first, "{ends:?}");
}
