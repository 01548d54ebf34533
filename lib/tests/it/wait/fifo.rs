//! Hazard: waiters with `fifo` that are served out of order, or that block the queue after they have ended.

use everlock::internal::QueuePlace;
use everlock::testing::{MAX_QUEUE, TICKET_LIFE};

use crate::support::prelude::*;

/// Waits for a minute between attempts, so a waiter that is not woken fails the test.
fn in_turn() -> AcquireOptions {
    patient().fifo(true)
}

/// Waits until the queue has this length.
async fn queue_reaches(client: &Redlock, length: u32) {
    let found = async || client.queue_length("r").await;
    let reached = async || found().await.is_ok_and(|found| found == length);
    let reached = eventually(SLOW_STEP, reached).await;
    assert!(reached, "{length}: {:?}", found().await);
}

/// Acquires the lock, and waits until its own ticket has left the queue.
async fn hold(client: &Redlock) -> Grant {
    let grant = client.acquire("r", in_turn()).await.unwrap();
    queue_reaches(client, 0).await;
    grant
}

/// Clients, and the number of their acquires that have got a place in the queue on a quorum of nodes.
async fn clients(cluster: &RedisCluster, count: usize) -> (Vec<Redlock>, Arc<Counter>) {
    let arrivals = Counter::of(|event| matches!(event, Event::Queued { .. }));
    let mut clients = Vec::new();
    for _ in 0..count {
        let builder = builder(cluster).initialise_new(Some(MAX_LEASE));
        let client = builder.observer(arrivals.clone()).connect().await;
        clients.push(client.unwrap());
    }
    (clients, arrivals)
}

/// Queues waiters of all clients except the first one, which holds the lock. They must get it in that order.
async fn served_in_order(clients: &[Redlock], arrivals: &Counter, waiters: usize) {
    let (opener, others) = clients.split_first().unwrap();
    let holder = hold(opener).await;
    let before = arrivals.count();
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut waiting = Vec::new();
    for number in 0..waiters {
        let (client, order) = (others[number % others.len()].clone(), Arc::clone(&order));
        waiting.push(tokio::spawn(async move {
            let grant = client.acquire("r", in_turn()).await.unwrap();
            order.lock().unwrap().push((number, grant.token()));
            client.release(&grant).await.unwrap();
        }));
        let queued = async || arrivals.count() > before + number;
        assert!(eventually(SLOW_STEP, queued).await, "{number} is not queued");
    }
    let started = Instant::now();
    opener.release(&holder).await.unwrap();
    for waiting in waiting {
        let done = timeout(SLOW_STEP, waiting).await;
        done.expect("the waiter is woken").unwrap();
    }
    // Waiters must be woken: with heartbeats alone, each would take a second.
    let most = SECOND * u32::try_from(waiters).unwrap() / 2;
    assert!(started.elapsed() < most, "{:?}", started.elapsed());
    let order = order.lock().unwrap().clone();
    assert!(order.is_sorted_by_key(|(_, token)| *token), "{order:?}");
    assert!(order.is_sorted_by_key(|(number, _)| *number), "{order:?}");
    assert_eq!(order.len(), waiters);
}

#[tokio::test]
async fn locks_are_granted_in_the_order_of_the_requests_of_all_clients() {
    let cluster = RedisCluster::start(5);
    let (clients, arrivals) = clients(&cluster, 5).await;
    for _ in 0..6 {
        served_in_order(&clients, &arrivals, 12).await;
    }
    nothing_left(&cluster).await;
    // The order also holds while a minority is down or stopped.
    cluster.kill(0);
    cluster.pause(1);
    served_in_order(&clients, &arrivals, 9).await;
    cluster.resume(1);
    let holder = clients[0].acquire("r", in_turn()).await.unwrap();
    clients[0].release(&holder).await.unwrap();
}

#[tokio::test]
async fn a_waiter_that_fails_or_is_cancelled_leaves_the_queue_at_once() {
    let cluster = RedisCluster::start(3);
    let (clients, _) = clients(&cluster, 3).await;
    let holder = hold(&clients[0]).await;
    let cancelled = acquiring(&clients[1], in_turn());
    queue_reaches(&clients[0], 1).await;
    let brief = in_turn().retries(1).delay(4 * SECOND);
    let brief = acquiring(&clients[1], brief);
    queue_reaches(&clients[0], 2).await;
    let next = acquiring(&clients[2], in_turn());
    queue_reaches(&clients[0], 3).await;
    let failed = brief.await.unwrap();
    assert_contended(&failed);
    let report = failed.unwrap_err().report().cloned();
    assert_eq!(report.unwrap().position(), Some(1));
    queue_reaches(&clients[0], 2).await;
    clients[0].release(&holder).await.unwrap();
    // Its turn comes while it is cancelled. It may have won. Otherwise it must not delay the next waiter.
    cancelled.abort();
    let started = Instant::now();
    if let Ok(won) = cancelled.await {
        clients[1].release(&won.unwrap()).await.unwrap();
    }
    let grant = woken(next).await;
    assert!(started.elapsed() < 2 * SECOND, "{:?}", started.elapsed());
    clients[2].release(&grant).await.unwrap();
    nothing_left(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_woken_too_early_tries_again_after_the_release_on_a_quorum() {
    const LATE: Duration = ms(50);
    let (world, one, other) = simulated_pair(3).await;
    let holder = one.acquire("r", in_turn()).await.unwrap();
    let waiting = acquiring(&other, in_turn());
    sleep(SECOND).await;
    for node in &world.faulty[1..] {
        node.plan(only(is_release, Mishap::RequestDelayed(LATE)));
    }
    let started = Instant::now();
    one.release(&holder).await.unwrap();
    let grant = woken(waiting).await;
    assert!(started.elapsed() < 2 * LATE, "{:?}", started.elapsed());
    other.release(&grant).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_is_reported_as_an_error() {
    let (world, client) = simulated(3).await;
    let _holder = client.acquire("r", in_turn()).await.unwrap();
    let now = world.clock().wall().as_micros();
    for request in 0..MAX_QUEUE as u64 {
        let turn = Turn { request, ticket: FencingToken::new(now + request), accepted: true };
        let resource = Resource::new("r").unwrap();
        let renew = Op::RenewTicket { lock: resource, turn };
        for node in &world.memory {
            let queued = node.apply(&renew).vote;
            assert!(matches!(queued, Vote::Queued { .. }), "{queued:?}");
        }
    }
    sleep(SECOND / 10).await;
    let error = client.acquire("r", in_turn()).await.unwrap_err();
    let is_full = matches!(error, Error::QueueFull { length: 1_000, .. });
    assert!(is_full, "{error}");
    assert_eq!(client.queue_length("r").await.unwrap(), 1_000);
    let began = client.now();
    client.mutex("r").fifo(true).max_wait(SECOND).lock().await.unwrap_err();
    assert!(began + SECOND <= client.now(), "a handle waits for room");
    sleep(TICKET_LIFE).await;
    assert_eq!(client.queue_length("r").await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_dropped_at_any_moment_leaves_no_lock_and_no_ticket() {
    for polls in 0..60 {
        let (world, client) = simulated(3).await;
        let mut grants = Vec::new();
        if polls % 2 == 0 {
            grants.push(client.acquire("r", in_turn()).await.unwrap());
        }
        let mut waiting = Box::pin(client.acquire("r", in_turn()));
        let pause = || sleep(ms(polls * 3));
        let won = polled(waiting.as_mut(), polls, pause).await;
        drop(waiting);
        grants.extend(won.map(Result::unwrap));
        for held in &grants {
            client.release(held).await.unwrap();
        }
        assert!(client.drained(SECOND).await);
        let left = (client.queue_length("r").await.unwrap(), world.left());
        assert_eq!(left, (0, 0), "after {polls} polls");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_keeps_its_place_during_a_long_delay() {
    // The first waiter of the process may have no ticket.
    for fifo in [true, false] {
        let (_world, client) = simulated(5).await;
        let options = in_turn().lease(MAX_LEASE);
        let holder = client.acquire("r", options.clone()).await.unwrap();
        let first = acquiring(&client, options.clone().fifo(fifo));
        sleep(SECOND).await;
        let second = acquiring(&client, options);
        sleep(50 * SECOND).await;
        let length = client.queue_length("r").await.unwrap();
        assert_eq!(length, 1 + u32::from(fifo));
        client.release(&holder).await.unwrap();
        let grant = woken(first).await;
        assert!(!second.is_finished());
        client.release(&grant).await.unwrap();
        assert!(woken(second).await.token() > grant.token());
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_is_skipped_when_its_ticket_expires() {
    let (world, client) = simulated(5).await;
    let holder = client.acquire("r", in_turn()).await.unwrap();
    let mut idle = Box::pin(client.acquire("r", in_turn()));
    let looked = timeout(SECOND / 2, idle.as_mut()).await;
    assert!(looked.is_err(), "the lock is held");
    let next = acquiring(&client, in_turn());
    sleep(SECOND / 2).await;
    let started = Instant::now();
    client.release(&holder).await.unwrap();
    let grant = woken(next).await;
    assert!(started.elapsed() < TICKET_LIFE + 2 * SECOND);
    client.release(&grant).await.unwrap();
    let late = timeout(SLOW_STEP, idle).await;
    client.release(&late.unwrap().unwrap()).await.unwrap();
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_suspended_process_keeps_its_place() {
    let (world, holder) = simulated(3).await;
    let grant = holder.acquire("r", AcquireOptions::new()).await.unwrap();
    let waits = |time| AcquireOptions::new().fifo(true).wait(time);
    let (one, other) = (world.client(2).await, world.client(3).await);
    let first = acquiring(&one, waits(2 * SECOND));
    sleep(ms(100)).await;
    let second = acquiring(&other, waits(MINUTE));
    sleep(ms(1_700)).await;
    // Time passes, and no task runs.
    tokio::time::advance(ms(1_200)).await;
    holder.release(&grant).await.unwrap();
    let first = first.await.unwrap().expect("it is the first in the queue");
    assert!(!second.is_finished());
    one.release(&first).await.unwrap();
    let _grant = second.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_rarely_idle_while_two_clients_are_busy() {
    const LOCKS: u32 = 20;
    const HOLD: Duration = ms(5);
    for seed in 0..10 {
        let (world, one, other) = simulated_pair(5).await;
        for (stream, node) in (0..).zip(&world.faulty) {
            let dice = Dice::stream(seed, stream);
            node.plan(move |_| Some(Mishap::RequestDelayed(dice.millis(0, 2))));
        }
        let clients = [one, other];
        let tasks = clients.iter().cycle().take(16).map(async |client| {
            for _ in 0..LOCKS {
                let grant = client.acquire("r", in_turn()).await.unwrap();
                sleep(HOLD).await;
                client.release(&grant).await.unwrap();
            }
        });
        let started = Instant::now();
        join_all(tasks).await;
        let per_lock = started.elapsed() / (16 * LOCKS);
        assert!(per_lock < 3 * HOLD, "seed {seed}: {per_lock:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_wakes_few_of_many_clients() {
    const CLIENTS: u32 = 60;
    for (hold, most) in [(5, 12), (100, 50), (1_000, 120)] {
        let world = World::of(3).await;
        let clients = join_all((0..CLIENTS).map(|seed| world.client(seed.into()))).await;
        let attempts = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&attempts);
        world.faulty[0].plan(move |command| {
            counted.fetch_add(is_acquire(command).into(), Ordering::Relaxed);
            None
        });
        let locks = clients.iter().map(async |client| {
            let grant = client.acquire("r", in_turn()).await.unwrap();
            sleep(ms(hold)).await;
            client.release(&grant).await.unwrap();
        });
        join_all(locks).await;
        let per_lock = attempts.load(Ordering::Relaxed) / CLIENTS;
        assert!(per_lock <= most, "{per_lock} attempts for each {hold} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_would_keep_its_place_leaves_it_with_the_lock_after_a_refused_ticket() {
    let (world, holder, _) = pair_of_format(3, 3).await;
    let (client, _) = world.lagging_client(3, ms(50)).await;
    let grant = hold(&holder).await;
    let place = QueuePlace::new(None, true).unwrap();
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { Typed::in_place(in_turn(), place).acquire(&client, "r").await }
    });
    queue_reaches(&holder, 1).await;
    holder.release(&grant).await.unwrap();
    client.release(&woken(waiting).await).await.unwrap();
    sleep(ms(10)).await;
    drop(holder.acquire("r", once().fifo(true)).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_keeps_its_place_does_not_bring_it_back_after_the_next_one() {
    // With the longer wait, a renewal is due just before its end.
    for wait in [ms(200), ms(1_015)] {
        let (world, holder, near) = pair_of_format(3, 3).await;
        let (far, links) = world.client_with_links(3).await;
        let is_renewal = |command: &Op| command.name() == "renew_ticket";
        for link in &links {
            link.plan(only(is_renewal, Mishap::RequestDelayed(ms(20))));
        }
        let grant = hold(&holder).await;
        let place = QueuePlace::new(None, true).unwrap();
        // Behind another waiter, a request makes no last attempt.
        let ahead = acquiring(&far, patient());
        sleep(ms(10)).await;
        assert_contended(
            &Typed::in_place(in_turn().wait(wait), place.clone()).acquire(&far, "r").await,
        );
        ahead.abort();
        yield_now().await;
        holder.release(&grant).await.unwrap();
        let last = QueuePlace::new(place.text().as_deref(), false).unwrap();
        near.release(&Typed::in_place(in_turn(), last).acquire(&near, "r").await.unwrap())
            .await
            .unwrap();
        sleep(ms(50)).await;
        assert_eq!(holder.queue_length("r").await.unwrap(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_waiters_keep_their_places_through_other_clients_with_a_dead_node() {
    let (cluster, holder) = real_for_a_crowd(3).await;
    let clients = join_all((0..5).map(|_| client_in_a_crowd(&cluster))).await;
    cluster.kill(2);
    let grant = holder.acquire("r", in_turn().lease(MAX_LEASE)).await.unwrap();
    queue_reaches(&holder, 0).await;
    let (inside, continued) = (AtomicU64::new(0), AtomicU64::new(0));
    let take_turn = async |number: usize| {
        let mut text = None;
        for client in clients.iter().cycle().skip(number).take(600) {
            let place = QueuePlace::new(text.as_deref(), true).unwrap();
            let request = Typed::in_place(in_turn().wait(ms(200)), place.clone());
            let Ok(grant) = request.acquire(client, "r").await else {
                continued.fetch_add(u64::from(text.is_none()), Ordering::Relaxed);
                text = place.text();
                continue;
            };
            assert_eq!(inside.fetch_add(1, Ordering::Relaxed), 0);
            sleep(ms(1)).await;
            inside.fetch_sub(1, Ordering::Relaxed);
            return client.release(&grant).await.unwrap();
        }
        panic!("waiter {number} has not got the lock");
    };
    let release = async {
        assert!(eventually(SLOW_STEP, async || continued.load(Ordering::Relaxed) >= 50).await);
        holder.release(&grant).await.unwrap();
    };
    tokio::join!(join_all((0..50).map(take_turn)), release);
    // A ticket that is left would stay for longer than this.
    let is_empty = async || holder.queue_length("r").await.unwrap() == 0;
    assert!(eventually(TICKET_LIFE / 2, is_empty).await);
}
