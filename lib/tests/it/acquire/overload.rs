//! Hazard: a crowd of acquires ends the locks of others, or gets none itself.

use futures_util::FutureExt as _;

use crate::support::prelude::*;

/// The nodes need much longer than the node timeout for so many.
const CROWD: usize = 1_000;

/// Lets each node need this long for a command, one after the other. The result has the longest time of any.
pub(super) fn slow_down(world: &World, cost: Duration) -> Arc<Mutex<Duration>> {
    let longest = Arc::new(Mutex::new(Duration::ZERO));
    for node in &world.faulty {
        let (mut free_at, longest) = (Instant::now(), Arc::clone(&longest));
        node.plan(move |_| {
            free_at = free_at.max(Instant::now()) + cost;
            let (took, mut longest) = (free_at - Instant::now(), longest.lock().unwrap());
            *longest = took.max(*longest);
            Some(Mishap::RequestDelayed(took))
        });
    }
    longest
}

/// Acquires with a name each.
pub(super) fn crowd(
    client: &Redlock,
    size: usize,
    options: &AcquireOptions,
) -> JoinSet<Result<Grant, Error>> {
    let acquire = |number| {
        let (client, options) = (client.clone(), options.clone());
        async move { client.acquire(format!("r{number}"), options).await }
    };
    (0..size).map(acquire).collect()
}

pub(super) fn waiting() -> AcquireOptions {
    AcquireOptions::new().lease(MINUTE).wait(MINUTE)
}

#[tokio::test(start_paused = true)]
async fn a_crowd_of_each_kind_gets_its_locks_and_ends_none_beside_a_dead_node() {
    for options in [waiting(), waiting().shared(), waiting().permits(2), waiting().fifo(true)] {
        let (world, client, _) = pair_of_format(3, 3).await;
        let holder = client.lock("held", once().lease(ms(450))).await.unwrap();
        slow_down(&world, Duration::from_micros(800));
        world.faulty[0].always(Mishap::Refused(FaultKind::Refused));
        let mut crowd = crowd(&client, 600, &options);
        while let Some(grant) = crowd.join_next().await {
            let grant = grant.unwrap().unwrap();
            // Neither the node timeout nor the lease has begun in the line.
            assert_eq!(grant.attempts(), 1);
            assert!(grant.remaining() + client.drift_of(MINUTE) + ms(300) > MINUTE);
        }
        assert!(holder.is_valid());
        holder.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_retries_and_tickets_of_a_crowd_of_waiters_delay_no_command_for_long() {
    for fifo in [false, true] {
        let (world, client, rival) = pair_of_format(3, 1).await;
        let held = crowd(&rival, 600, &once().lease(2 * SECOND)).join_all().await;
        assert!(held.iter().all(Result::is_ok));
        let longest = slow_down(&world, ms(1));
        let mut waiters = crowd(&client, 600, &waiting().fifo(fifo));
        while let Some(grant) = waiters.join_next().await {
            drop(grant.unwrap().unwrap());
        }
        assert!(*longest.lock().unwrap() < ms(500), "{fifo}: {longest:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_without_a_turn_are_refused_as_overloaded_and_send_nothing() {
    let world = World::of(1).await;
    let refusals = Counter::of(|event| matches!(event, Event::Overloaded));
    let client = world.builder().observer(refusals.clone()).connect().await.unwrap();
    slow_down(&world, ms(1));
    let (started, before) = (Instant::now(), world.commands());
    let results = crowd(&client, 2 * CROWD, &once()).join_all().await;
    assert!(started.elapsed() < ms(1_500));
    let (granted, refused): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    assert!(granted.len() > CROWD && !refused.is_empty(), "{}", granted.len());
    assert_eq!(world.commands() - before, granted.len() as u64);
    assert_eq!(refusals.count(), refused.len());
    for result in refused {
        assert_unavailable(&result);
        let error = result.unwrap_err();
        assert!(error.is_overloaded() && error.to_string().starts_with("overloaded"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_next_attempt_gets_no_turn_ends_and_leaves_the_lock_to_the_next() {
    let (world, client, rival) = pair_of_format(3, 1).await;
    let held = rival.acquire("r", once()).await.unwrap();
    let (hasty, next) = (acquiring(&client, waiting().wait(SECOND)), acquiring(&client, waiting()));
    sleep(ms(10)).await;
    slow_down(&world, ms(1));
    let _crowd = crowd(&client, 2 * CROWD, &waiting());
    assert!(hasty.await.unwrap().unwrap_err().is_overloaded());
    rival.release(&held).await.unwrap();
    drop(woken(next).await);
}

#[tokio::test(start_paused = true)]
async fn conversions_overtake_the_line() {
    let (world, client, _) = pair_of_format(3, 1).await;
    let reader = client.rw_lock("held").upgradable_read().await.unwrap();
    slow_down(&world, ms(1));
    let _crowd = crowd(&client, 2 * CROWD, &waiting());
    sleep(ms(400)).await;
    let convert = async { reader.upgrade().await.unwrap().downgrade().await.unwrap() };
    drop(timeout(SECOND, convert).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_crowd_needs_one_round_trip_to_nodes_that_are_far_away() {
    let world = World::of(3).await;
    world.always(Mishap::ReplyDelayed(ms(80)));
    let client = world.client(1).await;
    let started = Instant::now();
    assert!(crowd(&client, CROWD, &once()).join_all().await.iter().all(Result::is_ok));
    assert!(started.elapsed() < ms(100), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_crowd_learns_of_an_outage_in_time_and_is_not_told_of_overload() {
    for options in [once(), waiting()] {
        let (world, client) = simulated(1).await;
        world.always(Mishap::RequestLost);
        let results = timeout(3 * SECOND, crowd(&client, CROWD, &options).join_all()).await;
        for result in results.unwrap() {
            assert!(result.unwrap_err().to_string().starts_with("Redis at"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn futures_that_are_dropped_or_not_polled_do_not_block_the_line() {
    for (is_dropped, within) in [(true, ms(20)), (false, SECOND)] {
        let (world, client) = simulated(1).await;
        world.always(Mishap::ReplyDelayed(ms(5)));
        let acquire = |number| Box::pin(client.acquire(format!("r{number}"), waiting()));
        let mut idle: Vec<_> = (0..400).map(acquire).collect();
        assert!(idle.iter_mut().all(|future| future.now_or_never().is_none()));
        assert!(client.queued_attempts() > 0);
        idle.retain(|_| !is_dropped);
        drop(timeout(within, client.acquire("other", once())).await.unwrap().unwrap());
    }
}

/// Takes this many locks, and returns their releases.
async fn releases(
    client: &Redlock,
    count: usize,
) -> Vec<impl Future<Output = Result<(), Error>> + use<>> {
    let guards = join_all((0..count).map(|number| client.lock(format!("r{number}"), waiting())));
    guards.await.into_iter().map(|guard| guard.unwrap().release()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_crowd_of_guards_is_released_beside_a_dead_or_hung_node() {
    for fault in [Mishap::Refused(FaultKind::Refused), Mishap::Stopped] {
        let (world, client, _) = pair_of_format(3, 3).await;
        let releases = releases(&client, CROWD).await;
        sleep(SECOND).await;
        slow_down(&world, Duration::from_micros(400));
        world.faulty[0].always(fault);
        assert_eq!(join_all(releases).await.iter().flatten().count(), CROWD);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crowd_of_releases_ends_soon_in_an_outage_and_is_sent_if_it_is_dropped() {
    for (within, ends) in [(ms(1), false), (3 * SECOND, true)] {
        let (world, client) = simulated(1).await;
        let releases = releases(&client, 2 * CROWD).await;
        world.always(Mishap::RequestLost);
        assert_eq!(timeout(within, join_all(releases)).await.is_ok(), ends);
        world.heal();
        sleep(SECOND).await;
        world.is_clean(&client).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_causes_no_second_round_on_slow_ones() {
    let (world, client) = simulated(3).await;
    world.always(Mishap::ReplyDelayed(ms(30)));
    world.faulty[0].always(Mishap::Refused(FaultKind::Refused));
    let before = world.faulty[1].commands();
    for number in 0..4 {
        drop(client.acquire(format!("r{number}"), once()).await.unwrap());
    }
    assert_eq!(world.faulty[1].commands() - before, 4);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_has_timed_out_keeps_its_turn_until_it_is_undone() {
    let (world, client) = simulated(1).await;
    world.always(Mishap::Stopped);
    let crowd = crowd(&client, 400, &once());
    sleep(ms(1)).await;
    let queued = client.queued_attempts();
    sleep(ms(350)).await;
    assert!(queued > 0 && client.queued_attempts() == queued);
    world.heal();
    assert_eq!(crowd.join_all().await.iter().flatten().count(), queued);
}
