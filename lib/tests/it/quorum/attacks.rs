//! Hazard: late, lost or refused messages that break the protocol, or broke an earlier version of it.
//!
//! The comment of each test describes its schedule. Nodes are numbered from 0. The owner `u` has the
//! lock, and `v` must not get it.

use crate::support::prelude::*;

const REFUSED: Mishap = Mishap::Refused(FaultKind::Refused);

/// One attempt under a given owner id.
fn one_attempt(owner: &str, lease: u64) -> AcquireOptions {
    once().lease(ms(lease)).owner(OwnerId::new(owner).unwrap())
}

/// Several attempts of `u` with a fixed delay, without jitter.
fn attempts(lease: u64, retries: u32, delay: u64) -> AcquireOptions {
    let options = one_attempt("u", lease).retries(retries);
    options.delay(ms(delay)).jitter(ms(0))
}

/// Asserts that `v` can't acquire the lock while the grant is valid.
async fn v_cannot_acquire(world: &World, grant: &Grant) {
    assert!(grant.is_valid(), "the test needs a valid grant");
    let rival = world.client(3).await;
    assert_contended(&rival.acquire("r", one_attempt("v", 5_000)).await);
}

fn is_free_on(world: &World, node: usize) {
    assert_eq!(world.holders("r")[node], None, "{:?}", world.holders("r"));
}

#[tokio::test(start_paused = true)]
async fn a_retry_does_not_shorten_the_lease_of_another_call() {
    // u's first call takes the lock for 1 s, and the replies are lost. u's second call takes it for
    // 10 s. Then the first call tries again, still for 1 s.
    let (world, second) = simulated(3).await;
    let (first, links) = world.client_with_links(2).await;
    world.faulty[2].always(REFUSED);
    for link in &links[..2] {
        let mut is_first = true;
        link.plan(move |command| {
            let lost = is_acquire(command) && std::mem::take(&mut is_first);
            lost.then_some(Mishap::ReplyLost)
        });
    }
    let call = acquiring(&first, attempts(1_000, 3, 200));
    sleep(ms(100)).await;
    let longer = second.acquire("r", one_attempt("u", 10_000)).await.unwrap();
    assert!(call.await.unwrap().unwrap().token() > longer.token());
    sleep(ms(1_200)).await;
    v_cannot_acquire(&world, &longer).await;
}

#[tokio::test(start_paused = true)]
async fn the_undos_of_a_call_keep_the_lock_of_another_call() {
    // All replies to the first call are lost, and its undos are late. It gives up, or it is cancelled during
    // its second attempt. Meanwhile a second call of u wins.
    for is_cancelled in [false, true] {
        let (world, second) = simulated(3).await;
        let (first, links) = world.client_with_links(2).await;
        for link in &links {
            link.plan(|command| match command {
                Op::Acquire { .. } | Op::AcquireShare { .. } => Some(Mishap::ReplyLost),
                Op::Undo { .. } | Op::UndoShare { .. } => Some(Mishap::RequestDelayed(ms(700))),
                _ => None,
            });
        }
        let retries = if is_cancelled { 9 } else { 1 };
        let call = acquiring(&first, attempts(7_000, retries, 50));
        sleep(ms(100)).await;
        let joined = second.acquire("r", one_attempt("u", 60_000)).await.unwrap();
        if is_cancelled {
            // The first attempt times out, and the second one is sent.
            sleep(ms(400)).await;
            call.abort();
            assert!(call.await.unwrap_err().is_cancelled());
            let sent = links[0].commands();
            assert!(sent >= 3, "an attempt, its undo, and a second attempt");
        } else {
            assert_unavailable(&call.await.unwrap());
        }
        sleep(ms(3_000)).await;
        assert_eq!(world.held_by("r", joined.owner()), 3, "{is_cancelled}");
        v_cannot_acquire(&world, &joined).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_undo_keeps_the_lock_of_the_next_attempt() {
    // u's first attempt takes the lock on nodes 1 and 2, and the replies are lost. Both nodes refuse its
    // undo for a second. Meanwhile u's second attempt wins.
    let (world, client) = simulated(3).await;
    let started = Instant::now();
    world.faulty[0].always(REFUSED);
    for node in &world.faulty[1..] {
        let mut is_first = true;
        node.plan(move |command| match command {
            Op::Acquire { .. } | Op::AcquireShare { .. } if std::mem::take(&mut is_first) => {
                Some(Mishap::Cut(FaultKind::Disconnected))
            }
            Op::Undo { .. } | Op::UndoShare { .. } if started.elapsed() < SECOND => {
                Some(Mishap::Error(FaultKind::Loading))
            }
            _ => None,
        });
    }
    let grant = client.acquire("r", attempts(60_000, 1, 100)).await.unwrap();
    assert_eq!(grant.attempts(), 2);
    assert!(client.pending_cleanups() >= 2, "the undos are late");
    world.faulty[0].heal();
    assert!(client.drained(5 * SECOND).await);
    v_cannot_acquire(&world, &grant).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_that_arrives_after_a_release_leaves_no_lock() {
    // u's request reaches node 2 with a delay of 5 s. u's lease ends. Another client releases the lock, and
    // finds nothing on any node.
    let (world, other) = simulated(3).await;
    let (client, links) = world.client_with_links(2).await;
    links[2].plan(only(is_acquire, Mishap::RequestDelayed(5 * SECOND)));
    let grant = client.acquire("r", one_attempt("u", 1_000)).await.unwrap();
    sleep(2 * SECOND).await;
    assert_not_held(&other.release((grant.resource(), grant.owner())).await);
    assert!(other.drained(SECOND).await);
    sleep(ms(3_500)).await;
    assert!(links[2].commands() > 0, "the request was sent");
    is_free_on(&world, 2);
}

#[tokio::test(start_paused = true)]
async fn a_release_covers_a_late_request_and_an_older_call() {
    // An older call of u has taken node 2, and its undo is a minute late. u's next call wins on nodes 0
    // and 1. Its request and its release reach node 2 late.
    let (world, client, before) = simulated_pair(3).await;
    for node in &world.faulty[..2] {
        node.always(REFUSED);
    }
    world.faulty[2].plan(only(is_undo, Mishap::RequestDelayed(MINUTE)));
    assert_unavailable(&before.acquire("r", one_attempt("u", 30_000)).await);
    world.heal();
    sleep(ms(10)).await;
    world.faulty[2].plan(only(is_acquire, Mishap::RequestDelayed(5 * SECOND)));
    let grant = client.acquire("r", one_attempt("u", 30_000)).await.unwrap();
    client.release(&grant).await.unwrap();
    assert_eq!(world.holders("r")[..2], [None, None]);
    assert_eq!(world.held_by("r", grant.owner()), 1);
    sleep(6 * SECOND).await;
    is_free_on(&world, 2);
}

#[tokio::test(start_paused = true)]
async fn a_late_request_of_a_second_call_does_not_outlive_its_release() {
    // u's second call takes the lock that u holds on nodes 0 and 1. Its request and its release reach
    // node 2 late.
    let (world, first, second) = simulated_pair(3).await;
    let before = first.acquire("r", one_attempt("u", 10_000)).await.unwrap();
    sleep(ms(10)).await;
    world.faulty[2].plan(only(is_acquire, Mishap::RequestDelayed(3 * SECOND)));
    let again = second.acquire("r", one_attempt("u", 10_000)).await.unwrap();
    assert!(again.token() > before.token());
    second.release(&again).await.unwrap();
    assert_eq!(world.left(), 1);
    sleep(ms(6_500)).await;
    is_free_on(&world, 2);
}

#[tokio::test(start_paused = true)]
async fn a_refused_undo_does_not_block_other_undos() {
    let (world, client) = simulated(3).await;
    for node in &world.faulty[1..] {
        node.always(REFUSED);
    }
    world.faulty[0].plan(|command| {
        let bad = matches!(command, Op::Undo { lock, .. } if lock.as_str() == "bad");
        bad.then_some(Mishap::Error(FaultKind::OutOfMemory))
    });
    for name in ["bad", "r"] {
        assert_unavailable(&client.acquire(name, once()).await);
        sleep(SECOND).await;
    }
    is_free_on(&world, 0);
}

#[tokio::test(start_paused = true)]
async fn refused_cleanups_are_retried_slowly() {
    let (world, client) = simulated(3).await;
    let refusing = &world.faulty[0];
    refusing.plan(|_| Some(Mishap::Error(FaultKind::NoPermission)));
    for number in 0..100 {
        let grant = client.acquire(format!("r{number}"), once()).await.unwrap();
        // So that all nodes are asked for the lock.
        sleep(ms(30)).await;
        client.release(&grant).await.unwrap();
    }
    sleep(SECOND).await;
    assert!(client.pending_cleanups() > 50);
    let before = refusing.commands();
    sleep(10 * SECOND).await;
    let sent = refusing.commands() - before;
    assert!((1..20).contains(&sent), "{sent} commands in ten seconds");
    refusing.heal();
    assert!(client.drained(8 * SECOND).await, "cleanups are pending");
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_release_of_an_expired_grant_keeps_a_newer_one_of_its_owner() {
    for same_client in [true, false] {
        let (world, first, other) = simulated_pair(3).await;
        let second = if same_client { &first } else { &other };
        let ended = first.acquire("r", one_attempt("u", 1_000)).await.unwrap();
        sleep(ms(1_100)).await;
        let newer = second.acquire("r", one_attempt("u", 60_000)).await.unwrap();
        assert!(newer.token() > ended.token() && !ended.is_valid());
        assert_not_held(&first.release(&ended).await);
        v_cannot_acquire(&world, &newer).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_does_not_revive_an_expired_grant() {
    // v held the lock between u's two grants. u's first token is stale, although u holds the lock again.
    let (world, first, second) = simulated_pair(3).await;
    let ended = first.acquire("r", one_attempt("u", 1_000)).await.unwrap();
    sleep(ms(1_100)).await;
    let rival = world.client(3).await;
    let between = rival.acquire("r", one_attempt("v", 1_000)).await.unwrap();
    rival.release(&between).await.unwrap();
    let _grant = second.acquire("r", one_attempt("u", 60_000)).await.unwrap();
    assert_lost(&first.extend(&ended, SECOND).await);
    assert!(!ended.is_valid(), "token {} is newer", between.token());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_an_extension_counted_is_not_undone() {
    // u holds nodes 0 and 2. Another call of u takes node 1 and loses, and its undo is 1 s late. Before
    // that, an extension reaches nodes 1 and 2 alone.
    let (world, holder, other) = simulated_pair(3).await;
    world.faulty[1].always(REFUSED);
    let grant = holder.acquire("r", one_attempt("u", 1_000)).await.unwrap();
    sleep(ms(1)).await;
    world.faulty[0].always(REFUSED);
    world.faulty[2].always(REFUSED);
    world.faulty[1].plan(without_copies(only(is_undo, Mishap::RequestDelayed(SECOND))));
    assert!(other.acquire("r", one_attempt("u", 1_000)).await.is_err());
    world.faulty[0].plan(without_copies(only(is_extension, Mishap::RequestLost)));
    world.faulty[2].heal();
    holder.extend(&grant, 10 * SECOND).await.unwrap();
    sleep(ms(2_500)).await;
    is_free_on(&world, 0);
    assert_eq!(world.held_by("r", grant.owner()), 2);
    v_cannot_acquire(&world, &grant).await;
}
