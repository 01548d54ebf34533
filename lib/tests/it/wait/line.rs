//! Hazard: waiters of one process that poll, starve, or are not woken when the lock is free.

use crate::support::prelude::*;

/// Runs `each` sections in each of `tasks` tasks, which share these clients. Only one may hold the lock at a
/// time, and tokens must rise. Returns how many sections each task had after half of all.
pub(crate) async fn take_turns(
    clients: &[Redlock],
    (tasks, each): (usize, usize),
    options: AcquireOptions,
    drops_guards: bool,
) -> Vec<usize> {
    let (inside, last, done) = (AtomicBool::new(false), AtomicU64::new(0), AtomicUsize::new(0));
    let shared = Arc::new((inside, last, done));
    let mut running = JoinSet::new();
    for task in 0..tasks {
        let (client, options) = (clients[task % clients.len()].clone(), options.clone());
        let shared = Arc::clone(&shared);
        running.spawn(async move {
            let (inside, last, done) = &*shared;
            let mut by_half = 0;
            for _ in 0..each {
                let guard = client.lock("r", options.clone()).await.unwrap();
                assert!(!inside.swap(true, Ordering::SeqCst), "two holders");
                let token = guard.token().as_u64();
                assert!(last.swap(token, Ordering::SeqCst) < token, "tokens rise");
                sleep(ms(1)).await;
                assert!(guard.is_valid());
                inside.store(false, Ordering::SeqCst);
                let before = done.fetch_add(1, Ordering::SeqCst);
                by_half += usize::from(before < tasks * each / 2);
                if drops_guards {
                    drop(guard);
                } else {
                    guard.release().await.unwrap();
                }
            }
            by_half
        });
    }
    running.join_all().await
}

#[tokio::test]
async fn waiters_of_a_process_get_equal_shares_without_polling() {
    let cluster = RedisCluster::start(5);
    for drops_guards in [false, true] {
        let attempts = Counter::of(|event| matches!(event, Event::Attempted { .. }));
        let builder = builder(&cluster).initialise_new(None);
        let client = builder.observer(attempts.clone()).connect().await.unwrap();
        let clients = [client];
        let running = take_turns(&clients, (16, 25), patient(), drops_guards);
        let by_half = timeout(MINUTE / 2, running).await;
        let by_half = by_half.expect("waiters are woken");
        // After half of all sections, each task must have had about half of its own.
        let (least, most) = (by_half.iter().min().unwrap(), by_half.iter().max().unwrap());
        assert!(most - least <= 2, "{by_half:?}");
        // If each release woke all waiters, there would be sixteen attempts for each section.
        let attempts = attempts.count();
        assert!(attempts <= 2 * 16 * 25, "{attempts}");
        assert!(clients[0].drained(SETTLED).await);
        // A release returns when a quorum has responded. The other nodes may release the lock later.
        nothing_left(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_call_of_the_holder_does_not_wait() {
    for fifo in [false, true] {
        let (_world, client, other) = simulated_pair(3).await;
        let own = || patient().fifo(fifo).owner(OwnerId::new("me").unwrap());
        let first = client.acquire("r", own()).await.unwrap();
        // The waiter belongs to the same process or, with `fifo`, to another one.
        let waits_in = if fifo { &other } else { &client };
        let waiting = acquiring(waits_in, patient().fifo(fifo));
        sleep(SECOND / 5).await;
        let again = timeout(5 * SECOND, client.acquire("r", own())).await;
        let again = again.unwrap().unwrap();
        assert!(again.token() > first.token());
        client.release(&again).await.unwrap();
        let next = timeout(5 * SECOND, waiting).await;
        assert!(next.unwrap().unwrap().unwrap().token() > again.token());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lost_the_lock_has_it_for_the_next_holder() {
    for fifo in [false, true] {
        let (world, client) = simulated(3).await;
        let options = patient().fifo(fifo);
        let holder = client.acquire("r", options.clone()).await.unwrap();
        let next = acquiring(&client, options);
        sleep(SECOND).await;
        world.lose(&holder, 0..1);
        world.faulty[0].plan(without_copies(|_| None));
        assert_eq!(world.held_by("r", holder.owner()), 2);
        client.release(&holder).await.unwrap();
        let grant = next.await.unwrap().unwrap();
        assert!(client.drained(SECOND).await);
        assert_eq!(world.held_by("r", grant.owner()), 3, "fifo {fifo}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_the_first_one_gets_its_report() {
    let (_world, client) = simulated(3).await;
    let holder = client.acquire("r", patient()).await.unwrap();
    let first = acquiring(&client, patient());
    sleep(SECOND / 2).await;
    let options = patient().retries(1).delay(SECOND);
    let error = client.acquire("r", options).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("unless it is renewed"), "{text}");
    let Error::Contended { attempts: 0, retry_after: Some(left), report } = error else {
        panic!("{error}")
    };
    assert_eq!(report.nodes.len(), 3);
    // The holder's lease of a minute began about two seconds ago.
    assert!(left > 50 * SECOND && left < 59 * SECOND, "{left:?}");
    client.release(&holder).await.unwrap();
    assert!(first.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_the_first_one_reports_the_present_holder() {
    let (world, holder, next) = simulated_pair(3).await;
    let (client, links) = world.client_with_links(3).await;
    let held = holder.acquire("r", once().lease(10 * SECOND)).await.unwrap();
    for link in &links {
        link.always(Mishap::RequestDelayed(ms(1)));
    }
    // The second request makes an attempt of its own before the first one waits.
    let first = acquiring(&client, patient().delay(SECOND));
    sleep(ms(1)).await;
    let second = acquiring(&client, patient().wait(4 * SECOND));
    sleep(2 * SECOND).await;
    world.lose(&held, 0..3);
    let _held = next.acquire("r", once()).await.unwrap();
    let error = second.await.unwrap().unwrap_err();
    let votes = error.report().unwrap().nodes.iter().filter_map(|(_, vote)| vote.as_ref());
    let is_present = |vote: &Vote| matches!(vote, Vote::Held { remaining, .. } if *remaining > Some(50 * SECOND));
    assert!(votes.clone().count() >= 2 && votes.clone().all(is_present), "{error:?}");
    first.abort();
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_does_not_wait() {
    let (_world, client) = simulated(3).await;
    let _held = client.acquire("r", patient()).await.unwrap();
    let _first = acquiring(&client, patient());
    sleep(SECOND).await;
    let error = client.acquire("r", once()).await.unwrap_err();
    assert_eq!((error.code(), error.attempts()), ("contended", 1));
}

#[tokio::test(start_paused = true)]
async fn a_long_delay_of_the_first_waiter_does_not_delay_others() {
    // Waiters with `fifo` try every second.
    for options in [patient().retries(100).delay(SECOND / 2), patient().fifo(true)] {
        let (world, holder, client) = simulated_pair(3).await;
        world.faulty.iter().for_each(FaultyNode::drop_notifications);
        let held = holder.acquire("r", once()).await.unwrap();
        let first = acquiring(&client, patient());
        sleep(SECOND).await;
        let second = acquiring(&client, options);
        sleep(5 * SECOND).await;
        holder.release(&held).await.unwrap();
        let won = timeout(2 * SECOND, first).await;
        let won = won.expect("the attempts are those of the second waiter");
        client.release(&won.unwrap().unwrap()).await.unwrap();
        let _grant = timeout(SECOND, second).await.unwrap().unwrap().unwrap();
    }
}
