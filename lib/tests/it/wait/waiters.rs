//! Hazard: waiters that miss a free lock, starve, never end, or flood the nodes with attempts.

use super::line::take_turns;
use crate::support::prelude::*;

/// Changes the state of one node.
type OnNode = fn(&RedisCluster, usize);

fn waits(time: Duration) -> AcquireOptions {
    AcquireOptions::new().lease(MINUTE).wait(time)
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_an_extended_lock_when_it_expires() {
    // While a minority is down or hangs, too.
    let down = Mishap::Refused(FaultKind::Refused);
    for fault in [None, Some(down), Some(Mishap::Stopped)] {
        let (world, holder, waiter) = simulated_pair(5).await;
        let held = holder.acquire("r", once().lease(5 * SECOND)).await.unwrap();
        for node in &world.faulty[..2] {
            node.plan(move |_| fault);
        }
        let waiting = acquiring(&waiter, patient().retries(1));
        for _ in 0..4 {
            sleep(3 * SECOND).await;
            holder.extend(&held, 4 * SECOND).await.unwrap();
            assert!(!waiting.is_finished());
        }
        let left = held.remaining();
        let started = Instant::now();
        let _grant = waiting.await.unwrap().unwrap();
        let took = started.elapsed();
        assert!(took >= left && took < left + SECOND, "{took:?}");
    }
}

/// The waiter gets the lock within this time after its release, although these nodes do not notify waiters.
async fn gets_a_released_lock(silent: usize, options: AcquireOptions, within: Duration) -> Grant {
    let (world, holder, waiter) = simulated_pair(5).await;
    world.faulty[..silent].iter().for_each(FaultyNode::drop_notifications);
    let held = holder.acquire("r", once()).await.unwrap();
    let waiting = acquiring(&waiter, options);
    sleep(ms(5_200)).await;
    holder.release(&held).await.unwrap();
    let released = Instant::now();
    let next = waiting.await.unwrap().unwrap();
    assert!(released.elapsed() <= within, "{:?}", released.elapsed());
    next
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_a_released_lock_at_once() {
    let _grant = gets_a_released_lock(2, patient().retries(1), ms(5)).await;
}

#[tokio::test(start_paused = true)]
async fn without_notifications_a_waiter_gets_the_lock_at_its_next_attempt() {
    let options = patient().retries(100).delay(ms(500));
    let next = gets_a_released_lock(5, options, ms(510)).await;
    assert_eq!(next.attempts(), 12);
}

#[tokio::test(start_paused = true)]
async fn the_reported_attempts_are_one_and_the_retries() {
    for retries in [0, 1, 2, 7] {
        let (world, holder, waiter) = simulated_pair(5).await;
        // Short leases end now and then, which causes attempts in addition to the retries.
        let holding = tokio::spawn(async move {
            loop {
                let grant = holder.acquire("r", once().lease(ms(300))).await.unwrap();
                sleep(ms(200)).await;
                while holder.extend(&grant, ms(300)).await.is_ok() {
                    sleep(ms(200)).await;
                }
            }
        });
        sleep(ms(10)).await;
        let before = world.faulty[0].commands();
        let options = patient().retries(retries).delay(SECOND);
        let started = Instant::now();
        let error = waiter.acquire("r", options).await.unwrap_err();
        let expected = ("contended", retries + 1);
        assert_eq!((error.code(), error.attempts()), expected);
        assert_eq!(started.elapsed().as_secs(), u64::from(retries));
        // These additional attempts are limited, too.
        let (asked, attempts) = (world.faulty[0].commands() - before, u64::from(retries + 1));
        let is_limited = (attempts..=4 + 12 * attempts).contains(&asked);
        assert!(is_limited, "{asked} for {attempts}");
        assert!(!holding.is_finished());
        holding.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_lasts_as_long_as_requested_and_ends_with_an_attempt() {
    for (case, wait) in [0, 1, 50, 999, 1_000, 3_500, 60_000].into_iter().enumerate() {
        let (world, holder, waiter) = simulated_pair(3).await;
        let _grant = holder.acquire("r", once().lease(2 * MINUTE)).await.unwrap();
        if case % 2 == 0 {
            world.faulty[1].always(Mishap::Stopped);
        }
        let started = Instant::now();
        let begun = Arc::new(Mutex::new(started));
        let last = Arc::clone(&begun);
        world.faulty[0].plan(move |command| {
            if is_acquire(command) {
                *last.lock().unwrap() = Instant::now();
            }
            None
        });
        let options = AcquireOptions::new().wait(ms(wait));
        assert_contended(&waiter.acquire("r", options).await);
        let took = started.elapsed();
        assert!(took >= ms(wait) && took < ms(wait + 10), "{wait}: {took:?}");
        let last = begun.lock().unwrap().duration_since(started);
        assert!(last >= ms(wait), "{wait}: {last:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_attempt_of_a_wait_can_succeed() {
    let (world, holder, waiter) = simulated_pair(3).await;
    world.faulty.iter().for_each(FaultyNode::drop_notifications);
    let held = holder.acquire("r", once()).await.unwrap();
    let waiting = acquiring(&waiter, waits(9 * SECOND).delay(MINUTE));
    sleep(8 * SECOND).await;
    holder.release(&held).await.unwrap();
    let _grant = waiting.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_request_ends_with_its_wait_or_its_last_retry() {
    let (_world, holder, waiter) = simulated_pair(3).await;
    let _grant = holder.acquire("r", once()).await.unwrap();
    for (retries, wait, took) in [(2, 9, 2), (9, 2, 2), (0, 9, 0), (9, 0, 0)] {
        let options = waits(wait * SECOND).retries(retries);
        let started = Instant::now();
        let error = waiter.acquire("r", options.delay(SECOND).jitter(ms(0)));
        let error = error.await.unwrap_err();
        assert_eq!(started.elapsed().as_secs(), took, "{retries}, {wait}");
        assert!(error.attempts() <= retries + 1, "{error}");
    }
}

#[tokio::test]
async fn twenty_clients_get_one_lock_in_turn() {
    let cluster = RedisCluster::start(5);
    let mut clients = Vec::new();
    for _ in 0..20 {
        // On a busy machine, the servers may respond late.
        let builder = builder(&cluster).initialise_new(Some(MAX_LEASE));
        let client = builder.node_timeout(3 * SECOND).connect().await;
        clients.push(client.unwrap());
    }
    let started = Instant::now();
    let options = once().retries(10_000).delay(ms(50)).jitter(ms(50));
    take_turns(&clients, (20, 3), options, false).await;
    // With a livelock of split votes, the sixty turns would last until the retries are used up.
    assert!(started.elapsed() < 30 * SECOND, "{:?}", started.elapsed());
    nothing_left(&cluster).await;
}

#[tokio::test]
async fn an_outage_shorter_than_the_patience_is_tolerated() {
    let outages: [[OnNode; 2]; 2] =
        [[RedisCluster::pause, RedisCluster::resume], [RedisCluster::kill, RedisCluster::restart]];
    for [begin, end] in outages {
        let cluster = RedisCluster::start_durable(5);
        let builder = builder(&cluster).initialise_new(Some(MAX_LEASE));
        let client = builder.patience(5 * SECOND).connect().await.unwrap();
        for node in 0..3 {
            begin(&cluster, node);
        }
        // The only retry is due in a minute. The client must not wait for it.
        let started = Instant::now();
        let waiting = acquiring(&client, patient().retries(1));
        sleep(SECOND).await;
        assert!(!waiting.is_finished());
        for node in 0..3 {
            end(&cluster, node);
        }
        let grant = waiting.await.unwrap().unwrap();
        assert!(started.elapsed() < 5 * SECOND, "{:?}", started.elapsed());
        assert!(grant.attempts() <= 2);
        client.release(&grant).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_all_waits_at_the_same_time() {
    let (world, client) = simulated(3).await;
    let _held = client.acquire("r", once()).await.unwrap();
    let mut waiters = Vec::new();
    for _ in 0..5 {
        // A request with an owner id makes its own first attempt, which is refused.
        let options = waits(MINUTE).delay(ms(100));
        waiters.push(acquiring(&client, options.clone()));
        waiters.push(acquiring(&client, options.owner(OwnerId::fresh())));
    }
    sleep(SECOND).await;
    world.always(Mishap::Refused(FaultKind::Refused));
    let began = Instant::now();
    for waiter in waiters {
        assert_unavailable(&waiter.await.unwrap());
    }
    assert!(began.elapsed() < 3 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_thousand_waiters_of_a_process_make_few_attempts() {
    let (world, holder) = simulated(3).await;
    let attempts = Counter::of(|event| matches!(event, Event::Attempted { .. }));
    let builder = world.builder().observer(attempts.clone());
    let client = builder.connect().await.unwrap();
    let options = once().lease(10 * SECOND);
    let _grant = holder.acquire("r", options).await.unwrap();
    let options = once().retries(100).delay(5 * SECOND).wait(9 * SECOND);
    let waiting = (0..1_000).map(|_| client.acquire("r", options.clone()));
    for result in join_all(waiting).await {
        assert_contended(&result);
    }
    // They wait in a queue of the process, and only its first waiter makes attempts.
    let attempts = attempts.count();
    assert!((1..10).contains(&attempts), "{attempts}");
}

#[tokio::test]
async fn late_timers_use_up_no_retries() {
    let (_cluster, client) = real(3).await;
    let _held = client.acquire("r", once()).await.unwrap();
    for _ in 0..10 {
        let options = AcquireOptions::new().retries(3).delay(ms(1)).jitter(Duration::ZERO);
        let error = client.acquire("r", options).await.unwrap_err();
        assert_eq!((error.code(), error.attempts()), ("contended", 4));
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_behind_other_waiters_does_not_prolong_a_plan() {
    // With a ticket, the first request has the earlier place, although it joins the queue later.
    for fifo in [false, true] {
        let (world, other) = simulated(3).await;
        let (client, links) = world.client_with_links(2).await;
        let held = client.acquire("r", once()).await.unwrap();
        let has_ticket = |it: &Op| {
            matches!(it, Op::Acquire { turn: Some(_), .. } | Op::AcquireShare { turn: Some(_), .. })
        };
        let is_late: fn(&Op) -> bool = if fifo { has_ticket } else { |_| true };
        for link in &links {
            link.plan(only(is_late, Mishap::RequestDelayed(ms(if fifo { 20 } else { 1 }))));
        }
        // The second request makes its first attempt before the first one waits.
        let started = Instant::now();
        let mut first = Box::pin(client.acquire("r", patient().fifo(fifo)));
        assert!(timeout(ms(1), &mut first).await.is_err());
        let second = acquiring(&client, patient().delay(ms(100)));
        assert!(timeout(ms(900), &mut first).await.is_err());
        links.iter().for_each(FaultyNode::heal);
        let next = acquiring(&other, patient());
        sleep(ms(10)).await;
        client.release(&held).await.unwrap();
        // The other process gets the lock, since the next attempt of this one fails.
        for link in &links {
            link.plan(only(is_acquire, Mishap::Refused(FaultKind::Refused)));
        }
        drop(first);
        let _grant = next.await.unwrap().unwrap();
        links.iter().for_each(FaultyNode::heal);
        assert_contended(&second.await.unwrap());
        assert!(started.elapsed() < ms(1_150), "fifo: {fifo}: {:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_after_releases_do_not_prolong_a_plan() {
    // The attempts of the client arrive late, when the other one has the lock again.
    for (late, jitter) in [(5, 0), (5, 100), (50, 0)] {
        let (world, busy) = simulated(3).await;
        let (client, links) = world.client_with_links(2).await;
        for link in &links {
            link.plan(only(is_acquire, Mishap::RequestDelayed(ms(late))));
        }
        let working = tokio::spawn(async move {
            loop {
                let held = busy.acquire("r", once()).await.unwrap();
                sleep(ms(10)).await;
                busy.release(&held).await.unwrap();
            }
        });
        sleep(ms(3)).await;
        let options = once().retries(10).delay(ms(200)).jitter(ms(jitter));
        let ended = timeout(4 * SECOND, client.acquire("r", options)).await;
        assert_contended(&ended.expect("ten retries take at most three seconds"));
        working.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspended_waiter_makes_its_last_attempt() {
    let (world, holder, client) = simulated_pair(3).await;
    let held = holder.acquire("r", once()).await.unwrap();
    world.always(Mishap::RequestDelayed(ms(1)));
    let waiting = acquiring(&client, waits(2 * SECOND));
    sleep(SECOND).await;
    world.lose(&held, 0..3);
    // Time passes, and no task runs.
    tokio::time::advance(MINUTE / 2).await;
    assert!(waiting.await.unwrap().is_ok(), "the lock is free");
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_lease_is_too_short_does_not_fail_the_next_one() {
    let world = World::of(3).await;
    let (client, links) = world.client_with_links(1).await;
    let holder = world.client(2).await;
    let grant = holder.acquire("r", once()).await.unwrap();
    for link in &links {
        link.plan(|_| Some(Mishap::RequestDelayed(ms(20))));
    }
    let short = acquiring(&client, AcquireOptions::new().lease(ms(10)).wait(5 * SECOND));
    sleep(ms(100)).await;
    let next = acquiring(&client, AcquireOptions::new().wait(3 * SECOND));
    sleep(2 * SECOND).await;
    holder.release(&grant).await.unwrap();
    let _grant = next.await.unwrap().unwrap();
    assert_unavailable(&short.await.unwrap());
}
