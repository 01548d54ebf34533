//! Hazard: a lock outlasts its time limit, ends before it, or gets a second holder when the limit is moved.

use std::pin::pin;

use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(10);
const CUT: Mishap = Mishap::Cut(FaultKind::Disconnected);
const REFUSED: Mishap = Mishap::Refused(FaultKind::Refused);

/// Whether the time is the expected one, or earlier by the margin for clock drift.
#[track_caller]
fn assert_just_before(time: Duration, expected: Duration) {
    assert!((expected.saturating_sub(ms(120))..=expected + ms(5)).contains(&time), "{time:?}");
}

/// Takes a lock of this kind. The result keeps its guard.
async fn take(client: &Redlock, kind: &str, limit: Duration) -> (Held, Box<dyn Send>) {
    macro_rules! kept {
        ($locking:expr) => {{
            let guard = $locking.await.unwrap();
            (guard.held(), Box::new(guard))
        }};
    }
    let page = client.rw_lock("r").time_limit(limit);
    match kind {
        "mutex" => kept!(client.mutex("r").time_limit(limit).lock()),
        "fifo" => kept!(client.mutex("r").fifo(true).time_limit(limit).lock()),
        "several" => kept!(client.mutex("r").also("s").time_limit(limit).lock()),
        "minimum" => kept!(client.mutex("r").min_hold(limit).time_limit(limit).lock()),
        "permit" => kept!(client.semaphore("r", 3).time_limit(limit).acquire()),
        "reader" => kept!(page.read()),
        "reader with a minimum" => kept!(page.min_hold(limit).read()),
        "writer" => kept!(page.write()),
        _ => unreachable!(),
    }
}

const KINDS: [&str; 8] =
    ["mutex", "fifo", "several", "minimum", "permit", "reader", "reader with a minimum", "writer"];

#[tokio::test(start_paused = true)]
async fn work_that_hangs_loses_each_kind_of_lock_at_its_limit() {
    for (kind, limit) in KINDS.iter().flat_map(|kind| [4, 14, 25].map(|it| (*kind, SECOND * it))) {
        let (_world, client, rival) = pair_of_format(3, 3).await;
        // The wait does not count.
        let earlier = rival.mutex("r").lock().await.unwrap();
        let free = async {
            sleep(SECOND * 3).await;
            earlier.release().await.unwrap();
        };
        let ((held, _guard), ()) = tokio::join!(take(&client, kind, limit), free);
        let started = Instant::now();
        let lost = async { (held.lost().await, started.elapsed()) };
        let next = async {
            let _guard = rival.mutex("r").lock().await.unwrap();
            assert!(!held.is_valid(), "{kind}: two holders");
            started.elapsed()
        };
        let ((reason, told), taken) = tokio::join!(lost, next);
        assert_eq!(reason, LossReason::HeldTooLong, "{kind}, {limit:?}");
        assert_just_before(told, limit);
        assert!(taken < limit + SECOND, "{kind}, {limit:?}: {taken:?}");
        assert_lost(&held.set_time_limit(MINUTE).await);
    }
}

/// A client whose nodes execute its requests late without a timeout, and a rival.
async fn patient_pair() -> (World, Redlock, Redlock) {
    let (world, _, rival) = pair_of_format(3, 3).await;
    let client = world.builder().node_timeout(SECOND * 5).connect().await.unwrap();
    (world, client, rival)
}

/// The nodes execute the first renewal of a lease of 10 s about 3 s late.
async fn stall(world: &World) {
    sleep(SECOND * 3).await;
    world.always(Mishap::Stopped);
    sleep(ms(3_500)).await;
    world.heal();
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_puts_off_the_end_of_no_kind_of_lock() {
    for (kind, limit) in KINDS.iter().flat_map(|kind| [10, 14].map(|it| (*kind, SECOND * it))) {
        let (world, client, rival) = patient_pair().await;
        let started = Instant::now();
        let (held, _guard) = take(&client, kind, limit).await;
        stall(&world).await;
        let lost = async { (held.lost().await, started.elapsed()) };
        let next = async {
            let _guard = rival.mutex("r").lock().await.unwrap();
            assert!(!held.is_valid(), "{kind}: two holders");
            started.elapsed()
        };
        let ((reason, told), taken) = tokio::join!(lost, next);
        assert_eq!(reason, LossReason::HeldTooLong, "{kind}, {limit:?}");
        assert_just_before(told, limit);
        assert!(taken < limit + SECOND, "{kind}, {limit:?}: {taken:?}");
        assert!(!kind.contains("minimum") || taken >= limit, "{kind}, {limit:?}: {taken:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_does_not_put_off_a_limit_that_was_moved_closer() {
    let (world, client, _) = patient_pair().await;
    let (guard, started) = (client.mutex("r").lock().await.unwrap(), Instant::now());
    guard.set_time_limit(SECOND).await.unwrap();
    stall(&world).await;
    assert_eq!(guard.lost().await, LossReason::HeldTooLong);
    assert_just_before(started.elapsed(), LEASE);
}

#[tokio::test(start_paused = true)]
async fn a_revoked_lock_stays_until_its_limit_but_not_for_a_late_renewal() {
    let (world, client, rival) = patient_pair().await;
    let started = Instant::now();
    let guard = client.mutex("r").time_limit(LEASE).lock().await.unwrap();
    stall(&world).await;
    sleep(ms(10)).await;
    rival.revoke("r", None).await.unwrap();
    assert_lost(&guard.set_time_limit(LEASE.saturating_sub(started.elapsed())).await);
    assert!(guard.is_revoked());
    let _next = rival.mutex("r").lock().await.unwrap();
    assert!((LEASE..LEASE + SECOND).contains(&started.elapsed()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_release_at_the_limit_spares_a_later_acquisition_of_the_owner() {
    let (_world, client, other) = pair_of_format(3, 3).await;
    let options = once().owner(OwnerId::fresh());
    let mut limited = everlock::internal::Spec::of(options.clone()).unwrap();
    limited.time_limit = Some(SECOND * 5);
    let names = ["r", "s"].map(|name| Resource::new(name).unwrap());
    let guard = client.acquire_guard(names.to_vec().into(), limited).await.unwrap();
    let grant: &everlock::Grant = &guard;
    client.extend(grant, MINUTE).await.unwrap();
    other.revoke("r", None).await.unwrap();
    guard.lost().await;
    let next = other.lock("s", options.lease(MINUTE)).await.unwrap();
    sleep(MINUTE).await;
    assert!(guard.is_revoked() && next.is_valid());
}

#[tokio::test(start_paused = true)]
async fn an_extension_by_the_holder_does_not_put_off_the_limit() {
    let (_world, client, rival) = pair_of_format(3, 3).await;
    let (limit, started) = (SECOND * 5, Instant::now());
    let guard = client.mutex("r").time_limit(limit).lock().await.unwrap();
    let grant: &everlock::Grant = &guard;
    assert!(client.extend(grant, MINUTE).await.unwrap().remaining() <= limit);
    let _next = rival.mutex("r").lock().await.unwrap();
    assert!(!guard.is_valid() && started.elapsed() < limit + SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_conversion_keeps_a_limit_that_was_moved_closer_during_its_round() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let writer = client.rw_lock("r").time_limit(MINUTE).write().await.unwrap();
    sleep(SECOND * 2).await;
    let (held, read) = (writer.held(), writer.valid_until());
    world.always(Mishap::ReplyDelayed(ms(50)));
    let move_closer = async {
        sleep(ms(10)).await;
        held.set_time_limit(SECOND).await.unwrap();
    };
    assert_eq!(tokio::join!(writer.downgrade(), move_closer).0.unwrap().valid_until(), read);
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_a_section_does_not_apply_to_the_next_one() {
    let (_world, client) = simulated(3).await;
    let mutex = client.mutex("r");
    let section = |number: u32| {
        mutex.with_lock(async move |held| {
            if number.is_multiple_of(2) {
                held.set_time_limit(SECOND).await.unwrap();
            } else {
                sleep(LEASE * 2).await;
            }
            held.attempts()
        })
    };
    let attempts: Vec<_> = join_all((0..6).map(section)).await.into_iter().flatten().collect();
    assert!(attempts.len() == 6 && attempts.contains(&0), "{attempts:?}");
}

#[tokio::test(start_paused = true)]
async fn the_lock_of_a_holder_that_is_cut_off_expires_at_its_limit() {
    for (limit, cut_at) in [(4, 0), (14, 7), (400, 398)] {
        let world = World::of(3).await;
        let (client, links) = world.client_with_links(1).await;
        let started = Instant::now();
        let guard = client.mutex("r").time_limit(SECOND * limit).lock().await.unwrap();
        sleep(SECOND * cut_at).await;
        for link in &links {
            link.always(REFUSED);
        }
        sleep((SECOND * limit).saturating_sub(started.elapsed() + ms(5))).await;
        assert!(world.held_by("r", guard.owner()) >= 2, "{limit}");
        sleep(ms(10)).await;
        assert_eq!(world.held_by("r", guard.owner()), 0, "{limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_reports_progress_keeps_each_kind_of_lock_beside_a_rival_and_a_dead_node() {
    let limit = SECOND * 3;
    for kind in KINDS {
        let (world, client, rival) = pair_of_format(3, 3).await;
        world.faulty[0].always(REFUSED);
        let (held, guard) = take(&client, kind, limit).await;
        let waiting = tokio::spawn(async move { rival.mutex("r").lock().await.map(drop) });
        for _ in 0..20 {
            sleep(limit / 2).await;
            held.set_time_limit(limit).await.unwrap();
            assert!(held.remaining() <= limit && !waiting.is_finished(), "{kind}");
        }
        drop(guard);
        timeout(SLOW_STEP, waiting).await.unwrap().unwrap().unwrap();
        assert_lost(&held.set_time_limit(limit).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_is_moved_closer_takes_no_validity_back() {
    let (_world, client) = simulated(3).await;
    for limit in [Some(MINUTE), None] {
        let mutex = limit.into_iter().fold(client.mutex("r"), everlock::Mutex::time_limit);
        let (guard, started) = (mutex.lock().await.unwrap(), Instant::now());
        let read = guard.valid_until();
        guard.set_time_limit(ms(10)).await.unwrap();
        assert!(guard.valid_until() >= read);
        assert_eq!(guard.lost().await, LossReason::HeldTooLong);
        assert_just_before(started.elapsed(), LEASE);
    }
}

#[tokio::test(start_paused = true)]
async fn the_renewals_go_on_towards_a_limit_that_was_not_confirmed() {
    for is_dropped in [false, true] {
        let (world, client) = simulated(3).await;
        let guard = client.mutex("r").time_limit(LEASE).lock().await.unwrap();
        // The guard has been renewed once, and now rests.
        sleep(SECOND * 4).await;
        world.always(Mishap::RequestLost);
        let moved = Instant::now();
        if is_dropped {
            until_it_waits(pin!(guard.set_time_limit(MINUTE))).await;
        } else {
            assert_unavailable(&guard.set_time_limit(MINUTE).await);
        }
        world.heal();
        assert_eq!(guard.lost().await, LossReason::HeldTooLong);
        assert_just_before(moved.elapsed(), MINUTE);
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_before_the_limit_has_its_own_reason() {
    let (world, client, operator) = pair_of_format(3, 3).await;
    let mutex = client.mutex("r").time_limit(MINUTE);
    let guard = mutex.lock().await.unwrap();
    operator.revoke("r", None).await.unwrap();
    assert_lost(&guard.set_time_limit(MINUTE).await);
    assert!(guard.is_revoked() && !guard.is_valid());
    drop(guard);
    let guard = mutex.lock().await.unwrap();
    world.always(CUT);
    assert_eq!(guard.lost().await, LossReason::Expired);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_reaches_the_limit_is_renewed_no_more_often_than_another() {
    let (world, client, operator) = pair_of_format(3, 3).await;
    let extensions = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&extensions);
    world.faulty[0].plan(move |command| {
        counted.fetch_add(is_extension(command).into(), Ordering::SeqCst);
        None
    });
    let mutex = client.mutex("r").time_limit(LEASE);
    mutex.lock().await.unwrap().lost().await;
    assert!((2..=3).contains(&extensions.load(Ordering::SeqCst)), "{extensions:?}");

    let guard = mutex.lock().await.unwrap();
    sleep(SECOND * 4).await;
    operator.revoke("r", None).await.unwrap();
    assert_eq!(guard.lost().await, LossReason::Gone);
}

#[tokio::test(start_paused = true)]
async fn a_conversion_keeps_the_limit_also_after_a_long_wait() {
    let limit = SECOND * 12;
    for (moves, downgrades) in [(false, false), (false, true), (true, false)] {
        let (_world, client, other) = pair_of_format(3, 3).await;
        let (blocker, started) = (other.rw_lock("r").read().await.unwrap(), Instant::now());
        let reader = client.rw_lock("r").time_limit(limit).upgradable_read().await.unwrap();
        let held = reader.held();
        let leave = async {
            sleep(SECOND * 9).await;
            if moves {
                held.set_time_limit(limit).await.unwrap();
                sleep(SECOND * 9).await;
            }
            blocker.release().await.unwrap();
        };
        let writer = tokio::join!(reader.upgrade(), leave).0.unwrap();
        assert!(writer.remaining() <= SECOND * 3, "{writer:?}");
        let _reader = if downgrades { Some(writer.downgrade().await.unwrap()) } else { None };
        assert_eq!(held.lost().await, LossReason::HeldTooLong);
        assert_just_before(started.elapsed(), if moves { SECOND * 21 } else { limit });
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_can_be_moved_during_a_downgrade() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let writer = client.rw_lock("r").time_limit(SECOND * 2).write().await.unwrap();
    let held = writer.held();
    world.always(Mishap::ReplyDelayed(ms(50)));
    let (reader, moved) = tokio::join!(writer.downgrade(), held.set_time_limit(SECOND * 8));
    moved.unwrap();
    assert!(reader.unwrap().remaining() > SECOND * 7);
}

#[tokio::test(start_paused = true)]
async fn each_section_gets_its_whole_limit_and_no_more() {
    let (_world, client) = simulated(3).await;
    let mutex = client.mutex("r").time_limit(SECOND * 3);
    let section = |number: u32| {
        mutex.with_lock(async move |held| {
            let left = held.remaining();
            if number.is_multiple_of(2) {
                held.set_time_limit(MINUTE).await.unwrap();
            }
            sleep(ms(500)).await;
            left
        })
    };
    for left in join_all((0..50).map(section)).await {
        assert_just_before(left.unwrap(), SECOND * 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_limit_is_refused_before_anything_is_sent() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let with_minimum = client.mutex("least").min_hold(MINUTE).lock().await.unwrap();
    let with_maximum = client.mutex("most").max_hold(MINUTE).lock().await.unwrap();
    let (mutex, commands) = (client.mutex("r"), world.commands());
    let refusal = async |mutex: everlock::Mutex| mutex.lock().await.map(drop);
    for (result, cause) in [
        (refusal(mutex.clone().time_limit(Duration::ZERO)).await, "at least 10 ms"),
        (refusal(mutex.clone().time_limit(SECOND).max_hold(MINUTE)).await, "remove max_hold"),
        (refusal(mutex.clone().time_limit(SECOND).min_hold(MINUTE)).await, "60000 ms for which"),
        (with_minimum.set_time_limit(ms(9)).await, "at least 10 ms"),
        (with_minimum.set_time_limit(SECOND).await, "min_hold"),
        (with_maximum.set_time_limit(SECOND).await, "remove max_hold"),
    ] {
        assert_refused(&result);
        let message = result.unwrap_err().to_string();
        assert!(message.contains("time_limit is") && message.contains(cause), "{message}");
    }
    assert_eq!(world.commands(), commands);
    let endless = mutex.time_limit(Duration::MAX).lock().await.unwrap();
    endless.set_time_limit(Duration::MAX).await.unwrap();
    sleep(MINUTE / 2).await;
    assert!(endless.is_valid() && with_minimum.is_valid() && with_maximum.is_valid());
}

#[test]
fn a_blocking_guard_moves_its_limit() {
    let server = RedisServer::start();
    let builder = bare().node_urls([server.url()]).node_timeout(SLOW_STEP);
    let client = builder.initialise_new(Some(MAX_LEASE)).connect_blocking().unwrap();
    let mutex = client.mutex("r").lease(MAX_LEASE).time_limit(MINUTE / 2);
    let guard = mutex.lock().unwrap();
    assert!((1..=30_000).contains(&server.ttl_ms("r")));
    guard.set_time_limit(MINUTE).unwrap();
    assert!((30_001..=60_000).contains(&server.ttl_ms("r")));
    guard.release().unwrap();
    let moved = mutex.with_lock(|held| held.blocking_set_time_limit(MINUTE * 10));
    moved.unwrap().unwrap();
}
