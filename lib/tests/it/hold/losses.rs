//! Hazard: a holder that continues after it has lost its lock.
//!
//! Guards renew their lock, report a loss once and before the lease ends, and release the lock at the end.

use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(6);

fn options() -> AcquireOptions {
    once().lease(LEASE)
}

#[tokio::test(start_paused = true)]
async fn a_guard_renews_its_lock_for_as_long_as_it_is_held() {
    let (_world, holder, rival) = simulated_pair(5).await;
    let guard = holder.lock("r", options()).await.unwrap();
    for _ in 0..50 {
        sleep(LEASE / 5).await;
        assert!(guard.is_valid());
        assert_contended(&rival.acquire("r", options()).await);
    }
    let token = guard.token();
    guard.release().await.unwrap();
    assert!(rival.acquire("r", options()).await.unwrap().token() > token);
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_holder_is_notified_once_and_by_its_deadline() {
    let (world, client) = simulated(5).await;
    let guard = client.lock("r", options()).await.unwrap();
    world.always(Mishap::RequestLost);
    assert!(!guard.lost_token().is_cancelled());
    let reason = timeout(guard.remaining() + ms(10), guard.lost()).await;
    assert_eq!(reason, Ok(LossReason::Expired), "by the deadline");
    assert!(!guard.is_valid());
    world.heal();
    assert_lost(&guard.release().await);
    sleep(MINUTE).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_next_renewal_reports_a_lock_that_was_released() {
    for by_name in [false, true] {
        let (_world, holder, operator) = simulated_pair(5).await;
        let guard = holder.lock("r", options()).await.unwrap();
        sleep(LEASE / 10).await;
        if by_name {
            let held = (guard.resource(), guard.owner());
            operator.release(held).await.unwrap();
        } else {
            holder.release(&**guard).await.unwrap();
            assert!(!guard.is_valid());
        }
        let lost = timeout(LEASE / 2, guard.lost()).await;
        assert_eq!(lost, Ok(LossReason::Gone));
        assert!(!guard.is_valid(), "the granted lease has not ended");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_loses_no_lock() {
    let (world, client) = simulated(5).await;
    let guard = client.lock("r", options()).await.unwrap();
    for _ in 0..5 {
        world.always(Mishap::RequestLost);
        sleep(LEASE / 3).await;
        world.heal();
        sleep(LEASE / 2).await;
        assert!(guard.is_valid() && !guard.lost_token().is_cancelled());
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_or_dropped_guard_reports_no_loss_and_is_not_renewed() {
    for is_dropped in [false, true] {
        let (world, client) = simulated(5).await;
        let guard = client.lock("r", options()).await.unwrap();
        let held = guard.held();
        sleep(LEASE).await;
        if is_dropped {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }
        assert!(!held.is_valid());
        sleep(ms(100)).await;
        assert_eq!(world.left(), 0);
        assert!(client.drained(SECOND).await);
        let before = world.commands();
        sleep(LEASE * 10).await;
        assert_eq!((world.commands(), world.left()), (before, 0));
        assert!(!held.lost_token().is_cancelled());
    }
}

#[tokio::test(start_paused = true)]
async fn all_clones_of_a_released_grant_are_invalid() {
    let (_world, client) = simulated(5).await;
    let grant = client.acquire("r", options()).await.unwrap();
    let known = grant.clone();
    drop(client.release(&grant));
    assert!(known.is_valid(), "no release was sent");
    client.release(&grant).await.unwrap();
    assert!(!known.is_valid() && known.remaining().is_zero());
    assert_lost(&client.extend(&known, LEASE).await);
}

#[tokio::test(start_paused = true)]
async fn a_grant_is_invalid_after_a_failed_release() {
    let (world, client) = simulated(5).await;
    let grant = client.acquire("r", options()).await.unwrap();
    world.always(Mishap::RequestLost);
    assert_unavailable(&client.release(&grant).await);
    assert!(!grant.is_valid());
    world.heal();
    // The second release succeeds, unless the first one has been completed in the background.
    let released = client.release(&grant).await;
    let is_gone = matches!(released, Ok(_) | Err(Error::NotHeld { .. }));
    assert!(is_gone, "{released:?}");
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_extension_does_not_revive_a_released_lock() {
    let (world, client) = simulated(5).await;
    let grant = client.acquire("r", options()).await.unwrap();
    world.always(Mishap::ReplyDelayed(ms(40)));
    let releasing = async {
        sleep(ms(10)).await;
        client.release(&grant).await
    };
    let (extended, released) = tokio::join!(client.extend(&grant, LEASE), releasing);
    released.unwrap();
    assert_lost(&extended);
    assert!(!grant.is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_held_for_at_most_its_maximum_time() {
    let (_world, client) = simulated(5).await;
    let options = options().max_hold(LEASE * 2);
    let guard = client.lock("r", options).await.unwrap();
    sleep(LEASE * 2).await;
    assert!(guard.is_valid());
    let lost = timeout(LEASE * 2, guard.lost()).await;
    assert_eq!(lost, Ok(LossReason::HeldTooLong));
}

#[tokio::test(start_paused = true)]
async fn a_very_short_lease_is_renewed_with_few_commands() {
    let (world, client) = simulated(5).await;
    let tiny = options().lease(ms(10));
    let guard = client.lock("r", tiny).await.unwrap();
    let before = world.commands();
    sleep(SECOND).await;
    assert!(guard.is_valid());
    let commands = world.commands() - before;
    assert!(commands <= 5 * 250, "{commands} commands in a second");
}

/// The times for which guards held their locks until they lost them, and until they released them.
#[derive(Default)]
struct Ends(Mutex<[Vec<Duration>; 2]>);

impl Observer for Ends {
    fn event(&self, event: &Event<'_>) {
        let mut ends = self.0.lock().unwrap();
        match event {
            Event::Lost { reason, held } => {
                assert_eq!(*reason, LossReason::Expired);
                ends[0].push(*held);
            }
            Event::Released { held, .. } => ends[1].extend(*held),
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_observer_gets_one_event_for_the_end_of_each_guard() {
    let world = World::of(5).await;
    let ends = Arc::new(Ends::default());
    let client = world.builder().observer(ends.clone()).connect().await;
    let client = client.unwrap();
    let ended = || std::mem::take(&mut *ends.0.lock().unwrap());
    let held = 20 * SECOND;

    let guard = client.lock("released", options()).await.unwrap();
    sleep(held).await;
    assert_eq!(ended().concat(), [Duration::ZERO; 0]);
    guard.release().await.unwrap();
    drop(client.lock("dropped", options()).await.unwrap());
    let [lost, released] = ended();
    assert!(lost.is_empty() && released.len() == 2, "{released:?}");
    assert!(released[0] >= held && released[1] < held, "{released:?}");

    let guard = client.lock("lost", options()).await.unwrap();
    world.always(Mishap::RequestLost);
    guard.lost().await;
    assert_lost(&guard.release().await);
    sleep(held).await;
    let [lost, released] = ended();
    assert!(lost.len() == 1 && released.is_empty(), "{released:?}");
    assert!(lost[0] <= LEASE, "{lost:?}");
}

#[tokio::test(start_paused = true)]
async fn a_release_returns_the_time_for_which_the_lock_was_held() {
    let (_world, holder, other) = simulated_pair(5).await;
    for by_name in [true, false] {
        let grant = holder.acquire("r", options()).await.unwrap();
        sleep(ms(1_500)).await;
        let released = if by_name {
            let lock = (grant.resource(), grant.owner());
            other.release(lock).await
        } else {
            holder.release(&grant).await
        };
        let held_for = released.unwrap().held_for.unwrap();
        let is_right = (ms(1_450)..2 * SECOND).contains(&held_for);
        assert!(is_right, "{held_for:?}, {by_name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_held_for_at_least_its_minimum_time() {
    let (_world, holder, rival) = simulated_pair(5).await;
    let shortest = 4 * LEASE;
    for is_dropped in [false, true] {
        let guard = holder.lock("r", options().min_hold(shortest)).await;
        let guard = guard.unwrap();
        let held = guard.held();
        if is_dropped {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }
        assert!(!held.is_valid());
        sleep(shortest.saturating_sub(ms(10))).await;
        assert_contended(&rival.acquire("r", options()).await);
        sleep(ms(20)).await;
        let grant = rival.acquire("r", options()).await.unwrap();
        rival.release(&grant).await.unwrap();
    }
    // After longer work, the lock is released at once.
    let guard = holder.lock("r", options().min_hold(LEASE)).await.unwrap();
    sleep(2 * LEASE).await;
    guard.release().await.unwrap();
    let _grant = rival.acquire("r", options()).await.unwrap();
}
