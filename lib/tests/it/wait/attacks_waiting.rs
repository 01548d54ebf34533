//! Hazard: waiters that are never woken, and commands that fail because of other commands.

use crate::support::prelude::*;

#[tokio::test]
async fn notices_of_different_releases_are_no_quorum() {
    let (cluster, holder) = real(3).await;
    let held = holder.acquire("r", patient()).await.unwrap();
    let attempts = Counter::of(|event| matches!(event, Event::Attempted { .. }));
    let other = builder(&cluster).observer(attempts.clone()).connect().await;
    let waiting = acquiring(&other.unwrap(), patient());
    assert!(listened_for(&cluster, 3).await);
    sleep(SECOND / 2).await;
    let publish = async |node: usize, token: usize| {
        let token = format!("{token:016}");
        cluster[node].command(&["PUBLISH", "everlock~free:r", &token]);
        sleep(SECOND / 20).await;
    };
    // A new subscription may count as a missed release, so these notices may still wake the waiter.
    for number in 0..3 {
        publish(number, number + 1).await;
    }
    let before = attempts.count();
    for number in 0..6 {
        publish(number % 3, number + 10).await;
    }
    // Each of these notices is of another release.
    assert_eq!(attempts.count(), before);
    for node in 0..2 {
        publish(node, 77).await;
    }
    assert!(eventually(SETTLED, async || attempts.count() == before + 1).await);
    holder.release(&held).await.unwrap();
    let _grant = woken(waiting).await;
}

/// Servers, an unrestricted client, and a client whose user has only these rights.
async fn with_rights(rights: &str) -> (RedisCluster, Redlock, Redlock) {
    let cluster =
        RedisCluster::start_with(3, |_, server| server.acl_user("some", "secret", rights));
    let unrestricted = client(&cluster, MAX_LEASE).await;
    let url = |server: &RedisServer| server.url_as("some", "secret");
    let builder = bare().node_urls(cluster.servers().iter().map(url));
    let restricted = builder.connect().await.unwrap();
    (cluster, unrestricted, restricted)
}

#[tokio::test]
async fn a_forbidden_lock_does_not_affect_other_locks() {
    let rights = "resetchannels &* ~ok* ~everlock~* -@all +@all";
    let (_cluster, _opened, client) = with_rights(rights).await;
    for _ in 0..20 {
        let (ok, refused, also) = tokio::join!(
            client.acquire("ok-1", once()),
            client.acquire("no-1", once()),
            client.acquire("ok-2", once()),
        );
        assert!(refused.is_err());
        let (ok, also) = (ok.unwrap(), also.unwrap());
        let (first, second) = tokio::join!(client.release(&ok), client.release(&also));
        assert!(first.is_ok() && second.is_ok());
    }
}

#[tokio::test]
async fn a_forbidden_channel_does_not_affect_others_or_cause_reconnects() {
    let rights = "resetchannels &everlock~free:r* ~* -@all +@all";
    let (cluster, holder, other) = with_rights(rights).await;
    let _no = holder.acquire("no", patient()).await.unwrap();
    let held = holder.acquire("r", patient()).await.unwrap();
    let waiter = other.clone();
    let forbidden = tokio::spawn(async move { waiter.acquire("no", patient()).await });
    sleep(SECOND / 5).await;
    let permitted = acquiring(&other, patient());
    let connections = || {
        let info = cluster[0].command(&["INFO", "stats"]);
        let line = info.split("total_connections_received:").nth(1).unwrap();
        let digits = line.lines().next().unwrap();
        digits.parse::<u64>().unwrap()
    };
    sleep(SECOND).await;
    let before = connections();
    sleep(2 * SECOND).await;
    let made = connections() - before;
    assert!(made < 12, "{made} connections in two seconds");
    holder.release(&held).await.unwrap();
    let _grant = woken(permitted).await;
    forbidden.abort();
}

#[tokio::test(start_paused = true)]
async fn a_lock_passed_on_to_a_cancelled_waiter_wakes_the_next_one() {
    for (in_another_process, polls) in (0..40).flat_map(|polls| [(false, polls), (true, polls)]) {
        let (world, one, other) = simulated_pair(3).await;
        let held = one.acquire("r", patient()).await.unwrap();
        let mut taker = Box::pin(one.acquire("r", patient()));
        until_it_waits(taker.as_mut()).await;
        let next = if in_another_process { &other } else { &one };
        let waiting = acquiring(next, patient());
        sleep(SECOND).await;
        one.release(&held).await.unwrap();
        let won = polled(taker.as_mut(), polls, yield_now).await;
        drop(taker);
        if let Some(won) = won {
            one.release(&won.unwrap()).await.unwrap();
        }
        let woken = timeout(SECOND, waiting).await;
        let woken = woken.unwrap_or_else(|_| panic!("{in_another_process}, after {polls} polls"));
        next.release(&woken.unwrap().unwrap()).await.unwrap();
        assert!(one.drained(SECOND).await);
        world.is_clean(next).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_tries_when_the_lease_of_the_previous_holder_ends() {
    let (_world, client) = simulated(3).await;
    let held = client.acquire("r", patient()).await.unwrap();
    let first = acquiring(&client, patient().lease(2 * SECOND));
    sleep(SECOND).await;
    let next = acquiring(&client, patient());
    sleep(SECOND).await;
    client.release(&held).await.unwrap();
    let _never_released = first.await.unwrap().unwrap();
    let won = timeout(5 * SECOND, next).await;
    let _grant = won.expect("the waiter slept for the whole delay").unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_past_outage_is_not_reported_to_a_waiter() {
    let (world, client) = simulated(3).await;
    let _held = client.acquire("r", patient()).await.unwrap();
    let first = acquiring(&client, patient());
    sleep(SECOND).await;
    let next = acquiring(&client, patient());
    world.always(Mishap::Refused(FaultKind::Refused));
    // The first waiter tries and fails.
    sleep(SECOND * 119 / 2).await;
    world.heal();
    let won = timeout(MINUTE, first).await.unwrap().unwrap().unwrap();
    let late = patient().retries(2).delay(SECOND);
    assert_contended(&client.acquire("r", late).await);
    client.release(&won).await.unwrap();
    assert!(next.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_tries_again_soon_if_several_others_failed_at_the_same_time() {
    let (world, client) = simulated(3).await;
    // The attempt is lost before the third node responds.
    world.faulty[2].always(Mishap::RequestDelayed(ms(5)));
    let others = world.memory.iter().zip([("one", 1), ("other", 2)]);
    let others: Vec<_> = others.collect();
    for (node, (owner, number)) in &others {
        node.apply(&acquire_command("r", owner, *number));
    }
    let waiting = acquiring(&client, patient());
    sleep(ms(1)).await;
    for (node, (owner, number)) in others {
        node.apply(&undo_command("r", owner, number));
    }
    let won = timeout(SECOND, waiting).await;
    let _grant = won.expect("the waiter slept for the whole delay").unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_that_nodes_execute_late_wakes_waiters() {
    // After eight turns, the process pauses so that others can get the lock.
    for turns in 0..10 {
        let (world, client) = simulated(3).await;
        let mut held = client.acquire("r", patient()).await.unwrap();
        for _ in 0..turns {
            let next = acquiring(&client, patient());
            sleep(ms(10)).await;
            client.release(&held).await.unwrap();
            held = woken(next).await;
        }
        let waiting = acquiring(&client, patient());
        sleep(ms(10)).await;
        world.always(Mishap::Refused(FaultKind::Refused));
        assert_unavailable(&client.release(&held).await);
        sleep(SECOND / 3).await;
        world.heal();
        let won = timeout(SECOND, waiting).await;
        assert!(matches!(won, Ok(Ok(Ok(_)))), "after {turns} turns: {won:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_undo_of_a_single_attempt_wakes_waiters() {
    for is_late in [false, true] {
        let (world, other) = simulated(3).await;
        let (client, links) = world.client_with_links(2).await;
        for link in &links {
            link.plan(move |command| match command {
                Op::Acquire { .. } | Op::AcquireShare { .. } => Some(Mishap::ReplyLost),
                _ => is_late.then_some(Mishap::Refused(FaultKind::Refused)),
            });
        }
        let failing = acquiring(&client, once());
        sleep(ms(100)).await;
        let waiting = acquiring(&other, patient());
        assert_unavailable(&failing.await.unwrap());
        links.iter().for_each(FaultyNode::heal);
        let won = timeout(SECOND, waiting).await;
        assert!(matches!(won, Ok(Ok(Ok(_)))), "late: {is_late}: {won:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_without_a_ticket_tries_again_soon_although_another_one_is_queued() {
    let (world, client) = simulated(3).await;
    let ticket = FencingToken::new(world.clock().wall().as_micros());
    let turn = Turn { request: 1, ticket, accepted: true };
    for node in &world.memory {
        node.apply(&Op::RenewTicket { lock: Resource::new("r").unwrap(), turn });
    }
    // Two others have tried at the same time, so the vote is split.
    let others = [("one", 1), ("other", 2)];
    for (node, (owner, number)) in world.memory.iter().zip(others) {
        node.apply(&acquire_command("r", owner, number));
    }
    world.faulty[2].always(Mishap::RequestDelayed(ms(3)));
    let first = acquiring(&client, patient());
    yield_now().await;
    let _queued = acquiring(&client, patient().fifo(true));
    sleep(ms(1)).await;
    for (node, (owner, number)) in world.memory.iter().zip(others) {
        node.apply(&undo_command("r", owner, number));
    }
    let won = timeout(SECOND / 2, first).await;
    let _grant = won.expect("the waiter slept for the whole delay").unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_waiter_tries_again_soon_although_a_later_one_found_a_holder() {
    let (world, client) = simulated(3).await;
    // The first attempt is lost before the third node responds.
    world.faulty[2].always(Mishap::RequestDelayed(ms(1)));
    let others = world.memory.iter().zip([("one", 1), ("other", 2)]);
    for (node, (owner, number)) in others.clone() {
        node.apply(&acquire_command("r", owner, number));
    }
    let first = acquiring(&client, patient());
    sleep(ms(1)).await;
    for (node, (owner, number)) in others {
        node.apply(&undo_command("r", owner, number));
        node.apply(&acquire_command("r", "third", 3));
    }
    let later = acquiring(&client, patient().owner(OwnerId::fresh()));
    sleep(ms(1)).await;
    for node in &world.memory {
        node.apply(&undo_command("r", "third", 3));
    }
    let won = timeout(SECOND, first).await;
    let won = won.expect("the waiter slept for the whole delay").unwrap().unwrap();
    client.release(&won).await.unwrap();
    let _grant = woken(later).await;
}
