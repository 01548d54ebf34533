//! Hazard: an upgrade or a downgrade loses the signals or the options of its acquisition, or waits without a limit.

use everlock::Guard;

use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(9);

fn upgradable() -> AcquireOptions {
    once().lease(LEASE).upgradable()
}

async fn up_and_down(reader: Guard) -> Guard {
    reader.upgrade().await.unwrap().downgrade().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn all_signals_from_before_the_conversions_report_a_loss() {
    let (_world, client, operator) = pair_of_format(3, 3).await;
    let reader = client.lock("r", upgradable()).await.unwrap();
    let (first, token, calls) = (reader.held(), reader.lost_token(), Arc::new(AtomicU32::new(0)));
    let counted = Arc::clone(&calls);
    reader.on_lost(move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
    });
    let last = up_and_down(reader).await;
    sleep(LEASE * 2).await;
    assert!(last.is_valid() && !first.is_valid() && !token.is_cancelled());
    operator.revoke("r", None).await.unwrap();
    assert_eq!(timeout(LEASE / 2, first.lost()).await, Ok(LossReason::Gone));
    assert!(first.is_revoked() && token.is_cancelled() && !last.is_valid());
    assert_eq!(calls.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn the_maximum_hold_counts_from_the_acquisition() {
    let (_world, client, _) = pair_of_format(3, 3).await;
    let reader = client.lock("r", upgradable().max_hold(MINUTE)).await.unwrap();
    sleep(50 * SECOND).await;
    let last = up_and_down(reader).await;
    assert_eq!(timeout(10 * SECOND + LEASE, last.lost()).await, Ok(LossReason::HeldTooLong));
}

#[tokio::test(start_paused = true)]
async fn a_writer_stays_for_the_minimum_hold_of_its_reader_and_no_longer() {
    let (_world, client, rival) = pair_of_format(3, 3).await;
    let reader = client.lock("r", upgradable().min_hold(MINUTE)).await.unwrap();
    let started = Instant::now();
    sleep(20 * SECOND).await;
    reader.upgrade().await.unwrap().release().await.unwrap();
    let _next = rival.rw_lock("r").read().await.unwrap();
    let waited = started.elapsed();
    assert!((MINUTE..MINUTE + SECOND).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_revocation_ends_an_upgrade_that_waits_and_the_minimum_hold() {
    let (_world, client, other) = pair_of_format(3, 3).await;
    // The next attempt notices it before the next renewal.
    let reader = client.lock("r", upgradable().lease(MINUTE).min_hold(MINUTE)).await.unwrap();
    let (held, rival) = (reader.held(), other.rw_lock("r").read().await.unwrap());
    let upgrading = tokio::spawn(reader.upgrade());
    sleep(SECOND).await;
    other.revoke("r", None).await.unwrap();
    timeout(2 * SECOND, upgrading).await.unwrap().unwrap().unwrap_err();
    assert!(held.is_revoked() && held.lost_token().is_cancelled());
    drop(rival);
    other.mutex("r").max_wait(SECOND).lock().await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_reports_a_revocation_and_ends_the_minimum_hold() {
    let (_world, client, other) = pair_of_format(3, 3).await;
    let writer = client.lock("r", once().exclusive().min_hold(MINUTE)).await.unwrap();
    let held = writer.held();
    other.revoke("r", None).await.unwrap();
    writer.downgrade().await.unwrap_err();
    assert!(held.is_revoked() && held.lost_token().is_cancelled());
    other.mutex("r").max_wait(SECOND).lock().await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_that_fails_leaves_the_lock_for_its_minimum_hold() {
    let (world, client, rival) = pair_of_format(3, 3).await;
    let writer = client.lock("r", once().lease(LEASE).min_hold(MINUTE)).await.unwrap();
    for node in &world.faulty {
        node.plan(only(is_acquire, Mishap::Refused(FaultKind::Refused)));
    }
    assert_unavailable(&writer.downgrade().await);
    world.heal();
    assert_contended(&rival.mutex("r").max_wait(40 * SECOND).lock().await);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_waits_no_longer_than_its_handle_allows() {
    let (world, client, other) = pair_of_format(3, 3).await;
    let rival = other.rw_lock("r").read().await.unwrap();
    let reader = client.rw_lock("r").max_wait(5 * SECOND).upgradable_read().await.unwrap();
    assert_contended(&timeout(6 * SECOND, reader.upgrade()).await.unwrap());
    rival.release().await.unwrap();
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_whose_upgrade_fails_is_renewed_and_admits_other_readers() {
    let (world, client, other) = pair_of_format(3, 3).await;
    let rival = other.rw_lock("r").read().await.unwrap();
    let reader = client.rw_lock("r").lease(LEASE).upgradable_read().await.unwrap();
    let refused = reader.try_upgrade().await.unwrap_err();
    assert!(matches!(refused.cause(), Error::Contended { .. }), "{refused}");
    let reader = refused.into_reader().upgrade_within(LEASE * 2).await.unwrap_err().into_reader();
    sleep(LEASE * 2).await;
    assert!(reader.is_valid() && other.rw_lock("r").try_read().await.unwrap().is_some());
    rival.release().await.unwrap();

    world.always(Mishap::Refused(FaultKind::Refused));
    let refused = reader.try_upgrade().await.unwrap_err();
    assert!(matches!(refused.cause(), Error::Unavailable { .. }), "{refused}");
    world.heal();
    refused.into_reader().try_upgrade().await.unwrap().release().await.unwrap();
    world.is_clean(&client).await;
}
