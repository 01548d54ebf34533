//! Hazard: an owner's requests pass through clients with different clocks, and the clean-up or the late command of one
//! ends the lock of another.

use everlock::testing::NodeState;

use crate::support::prelude::*;

const CUT: Mishap = Mishap::Refused(FaultKind::Refused);

fn owner() -> OwnerId {
    OwnerId::new("owner").unwrap()
}

fn as_owner() -> AcquireOptions {
    once().owner(owner())
}

fn by_name(name: &str) -> LockRef {
    LockRef::from((&Resource::new(name).unwrap(), &owner()))
}

#[tokio::test(start_paused = true)]
async fn what_follows_an_upgrade_leaves_the_reader_of_the_next_downgrade() {
    let (world, rival, _) = pair_of_format(3, 3).await;
    let ((a, links), (b, _)) =
        (world.client_with_links(3).await, world.lagging_client(4, ms(5)).await);
    let _reader = a.acquire("r", as_owner().upgradable()).await.unwrap();
    sleep(ms(100)).await;
    for link in &links {
        link.plan(|command| {
            Some(Mishap::RequestDelayed(ms(if is_acquire(command) { 10 } else { 50 })))
        });
    }
    let _writer = a.acquire("r", as_owner().upgrade()).await.unwrap();
    sleep(ms(1)).await;
    let reader = b.acquire("r", as_owner().downgrade()).await.unwrap();
    sleep(SECOND).await;
    assert_contended(&rival.acquire("r", once()).await);
    b.release(&reader).await.unwrap();
    world.is_clean(&a).await;
}

#[tokio::test(start_paused = true)]
async fn a_release_that_has_returned_leaves_the_next_lock_of_its_owner() {
    for permits in [None, Some(3)] {
        let (world, rival, _) = pair_of_format(3, 3).await;
        let (a, of_a) = world.client_with_links(3).await;
        let (b, of_b) = world.lagging_client(4, ms(20)).await;
        let options = || permits.map_or(as_owner(), |count| as_owner().permits(count));
        let _first = a.acquire("r", options()).await.unwrap();
        sleep(ms(100)).await;
        of_a[2].always(Mishap::RequestDelayed(ms(50)));
        a.release(permits.map_or(by_name("r"), |count| by_name("r").permits(count))).await.unwrap();
        of_b[0].always(CUT);
        let _second = b.acquire("r", options()).await.unwrap();
        sleep(SECOND).await;
        assert_contended(&rival.acquire("r", once()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_counts_no_value_that_a_late_release_deletes() {
    let (world, _, _) = pair_of_format(3, 3).await;
    let (a, of_a) = world.client_with_links(3).await;
    let (b, of_b) = world.lagging_client(4, ms(20)).await;
    let _first = a.acquire("r", as_owner()).await.unwrap();
    sleep(ms(100)).await;
    of_a[2].always(Mishap::RequestDelayed(ms(50)));
    a.release(by_name("r")).await.unwrap();
    of_a[2].always(CUT);
    let _second = a.acquire("r", as_owner().lease(SECOND)).await.unwrap();
    of_b[0].always(CUT);
    b.extend(by_name("r"), MINUTE).await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(world.held_by("r", &owner()), 2);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_another_client_releases_at_once_leaves_no_key() {
    let (world, a, _) = pair_of_format(3, 3).await;
    for lag in 1..30 {
        let (b, _) = world.lagging_client(3, ms(lag)).await;
        // The first grant shows the client which nodes to ask first.
        let grant = a.acquire("other", once()).await.unwrap();
        a.release(&grant).await.unwrap();
        let name = format!("r{lag}");
        let _grant = a.acquire(&*name, as_owner()).await.unwrap();
        b.release(by_name(&name)).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(world.left(), 0, "with a lag of {lag} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repetition_that_arrives_after_the_release_leaves_no_key() {
    let (world, b, _) = pair_of_format(3, 3).await;
    let (a, links) = world.client_with_links(3).await;
    links[2].always(Mishap::RequestDelayed(ms(100)));
    for _ in 0..2 {
        let _grant = a.acquire("r", as_owner()).await.unwrap();
    }
    b.release(by_name("r")).await.unwrap();
    sleep(5 * SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_or_an_extension_that_arrives_after_the_release_leaves_no_reader() {
    for downgrades in [true, false] {
        let (world, b, _) = pair_of_format(3, 3).await;
        let (a, links) = world.client_with_links(3).await;
        links[2].always(Mishap::RequestDelayed(ms(100)));
        if downgrades {
            let _writer = a.acquire("r", as_owner()).await.unwrap();
            let _reader = a.acquire("r", as_owner().downgrade()).await.unwrap();
        } else {
            let reader = a.acquire("r", as_owner().shared()).await.unwrap();
            a.extend(&reader, MINUTE).await.unwrap();
        }
        b.release(by_name("r").permits(1)).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(world.left(), 0, "downgrade: {downgrades}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_copies_of_a_released_lock_leave_the_next_one_of_its_owner_as_it_is() {
    let (world, b, _) = pair_of_format(3, 3).await;
    let (a, links) = world.client_with_links(3).await;
    links[2].always(CUT);
    let _first = a.acquire("r", as_owner()).await.unwrap();
    b.release(by_name("r")).await.unwrap();
    let second = b.acquire("r", as_owner()).await.unwrap();
    links[2].heal();
    sleep(5 * SECOND).await;
    let (_, rest) = b.release_step(by_name("r").after(&second.step())).await.unwrap();
    assert_eq!(rest, None);
    world.is_clean(&b).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_lost_its_data_does_not_deny_a_release() {
    for (last, is_known) in [(Mishap::ReplyDelayed(ms(10)), true), (CUT, false)] {
        let (world, _, _) = pair_of_format(3, 3).await;
        let (a, of_a) = world.client_with_links(3).await;
        let (b, of_b) = world.client_with_links(4).await;
        of_a[2].always(CUT);
        let _grant = a.acquire("r", as_owner()).await.unwrap();
        world.memory[0].restart(Some(NodeState::default()));
        of_b[1].always(last);
        let released = b.release(by_name("r")).await;
        if is_known {
            released.unwrap();
        } else {
            assert_unavailable(&released);
        }
    }
}

/// A request for two locks that has waited twice in vain, and whose last replies are late.
async fn stalled_in_its_last_round(
    world: &World,
    rival: &Redlock,
) -> JoinHandle<Result<Grant, Error>> {
    let (client, links) = world.client_with_links(3).await;
    let mut held = rival.acquire("a", once()).await.unwrap();
    let options = as_owner().retries(1_000).wait(MINUTE);
    let request = tokio::spawn(async move { client.acquire_all(["a", "b"], options).await });
    for next in ["b", "a"] {
        sleep(ms(200)).await;
        let next = rival.acquire(next, once()).await.unwrap();
        rival.release(&std::mem::replace(&mut held, next)).await.unwrap();
    }
    sleep(ms(200)).await;
    for link in &links {
        let mut has_both = false;
        link.plan(move |command| {
            let is_b = command.lock().is_some_and(|lock| lock.as_str() == "b");
            let late = (has_both && !is_b).then_some(Mishap::ReplyDelayed(ms(200)));
            has_both |= is_b && is_acquire(command);
            late
        });
    }
    rival.release(&held).await.unwrap();
    sleep(ms(50)).await;
    assert!(world.held_by("b", &owner()) >= 2 && !request.is_finished());
    request
}

#[tokio::test(start_paused = true)]
async fn a_request_for_several_locks_that_is_dropped_leaves_those_of_its_repetition() {
    let (world, rival, other) = pair_of_format(3, 3).await;
    let request = stalled_in_its_last_round(&world, &rival).await;
    let _grant = other.acquire_all(["a", "b"], as_owner()).await.unwrap();
    sleep(ms(5)).await;
    request.abort();
    sleep(SECOND).await;
    assert_contended(&rival.acquire("a", once()).await);
    assert_contended(&rival.acquire("b", once()).await);
}

#[tokio::test(start_paused = true)]
async fn a_request_for_several_locks_that_is_dropped_in_its_last_round_leaves_nothing() {
    let (world, rival, _) = pair_of_format(3, 3).await;
    stalled_in_its_last_round(&world, &rival).await.abort();
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_does_not_learn_of_its_upgrade_keeps_writers_out() {
    let (world, client, rival) = pair_of_format(3, 3).await;
    let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
    let _lost = client.acquire("r", as_owner().upgrade().lease(SECOND)).await.unwrap();
    for _ in 0..3 {
        sleep(MINUTE / 2).await;
        assert_contended(&rival.acquire("r", once()).await);
        client.extend(by_name("r").permits(10_000), MINUTE).await.unwrap();
    }
    client.release(by_name("r")).await.unwrap();
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_that_one_node_executes_keeps_the_lease_of_the_writer() {
    let (world, rival, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    links[1].always(CUT);
    let _writer = client.acquire("r", as_owner()).await.unwrap();
    links[2].always(CUT);
    assert_unavailable(&client.acquire("r", as_owner().downgrade().lease(SECOND)).await);
    sleep(2 * SECOND).await;
    assert_contended(&rival.acquire("r", once()).await);
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_keeps_a_writer_that_downgrades_between_its_passes() {
    for is_upgrade in [false, true] {
        let (world, rival, _) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[1].always(CUT);
        if is_upgrade {
            let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
        }
        let kind = if is_upgrade { as_owner().upgrade() } else { as_owner() };
        let _writer = client.acquire("r", kind).await.unwrap();
        sleep(SECOND).await;
        links[2].always(CUT);
        world.memory[2].restart(Some(NodeState::default()));
        // This guards the node, as a connection to a real server does.
        world.builder().cluster().unwrap().overview().await.unwrap();
        rival.check_nodes_soon();
        let has_copy = async || world.holders("r")[2].is_some();
        assert!(eventually(SLOW_STEP, has_copy).await);
        assert_unavailable(&client.acquire("r", as_owner().downgrade()).await);
        assert!(all_vote(&rival, SLOW_STEP).await);
        assert_contended(&rival.acquire("r", once()).await);
        links[2].heal();
        let _reader = client.acquire("r", as_owner().downgrade()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_revocation_leaves_the_minimum_hold_of_the_next_job() {
    let (world, client, rival) = pair_of_format(3, 3).await;
    let (operator, links) = world.client_with_links(3).await;
    let run = async || client.lock("r", as_owner().min_hold(MINUTE)).await.unwrap().release().await;
    run().await.unwrap();
    for link in &links {
        link.plan(only(is_release, Mishap::RequestDelayed(ms(50))));
    }
    let revoking = tokio::spawn(async move { operator.revoke("r", None).await });
    sleep(ms(10)).await;
    client.release(by_name("r")).await.unwrap();
    run().await.unwrap();
    revoking.await.unwrap().unwrap();
    assert_contended(&rival.acquire("r", once()).await);
}

#[tokio::test(start_paused = true)]
async fn a_release_right_after_a_repeated_request_reaches_all_nodes() {
    let (world, client, _) = pair_of_format(3, 3).await;
    for _ in 0..2 {
        sleep(ms(50)).await;
        let _reader = client.acquire("r", as_owner().shared()).await.unwrap();
    }
    client.release(by_name("r").permits(10_000)).await.unwrap();
    world.is_clean(&client).await;
}

/// A lock on two of three nodes, the first of which has just lost its data. The client has its own links.
async fn on_one_node_after_a_loss(world: &World) -> (Grant, Redlock, Vec<FaultyNode>) {
    let (client, links) = world.client_with_links(3).await;
    links[2].always(CUT);
    let grant = client.acquire("r", as_owner()).await.unwrap();
    sleep(SECOND).await;
    let (releaser, links) = world.client_with_links(4).await;
    world.memory[0].restart(Some(NodeState::default()));
    (grant, releaser, links)
}

#[tokio::test(start_paused = true)]
async fn a_release_is_not_denied_if_no_node_says_in_time_whether_it_votes() {
    let (world, ..) = pair_of_format(3, 3).await;
    let (grant, releaser, links) = on_one_node_after_a_loss(&world).await;
    for link in &links {
        link.plan(only(|command| matches!(command, Op::Ping), Mishap::ReplyLost));
    }
    releaser.release(by_name("r").after(&grant.step())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_is_not_denied_if_the_last_node_has_a_later_step() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (grant, releaser, links) = on_one_node_after_a_loss(&world).await;
    assert_unavailable(&other.extend(by_name("r"), MINUTE).await);
    links[1].always(Mishap::ReplyDelayed(ms(5)));
    assert_unavailable(&releaser.release(by_name("r").after(&grant.step())).await);
}

#[tokio::test(start_paused = true)]
async fn a_release_is_not_denied_if_the_node_with_a_later_step_falls_silent() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (grant, releaser, links) = on_one_node_after_a_loss(&world).await;
    assert_unavailable(&other.extend(by_name("r"), MINUTE).await);
    links[1].plan(only(is_inspection, CUT));
    for link in [&links[0], &links[2]] {
        link.plan(only(is_release, Mishap::ReplyDelayed(ms(1))));
    }
    assert_unavailable(&releaser.release(by_name("r").after(&grant.step())).await);
}

#[tokio::test(start_paused = true)]
async fn a_release_is_not_denied_if_an_emptied_node_has_the_value_of_a_failed_repetition() {
    let (world, ..) = pair_of_format(3, 3).await;
    let (other, of_other) = world.client_with_links(5).await;
    let (grant, releaser, links) = on_one_node_after_a_loss(&world).await;
    of_other[0].plan(only(is_undo, CUT));
    of_other[1..].iter().for_each(|link| link.always(CUT));
    assert_unavailable(&other.acquire("r", as_owner()).await);
    links[1].always(CUT);
    assert_unavailable(&releaser.release(by_name("r").after(&grant.step())).await);
}

#[tokio::test(start_paused = true)]
async fn the_second_round_of_a_reader_that_arrives_after_the_release_leaves_no_entry() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.lagging_client(3, ms(50)).await;
    let stays = other.acquire("r", once().shared()).await.unwrap();
    let mut rounds = 0;
    links[2].plan(move |command| {
        rounds += usize::from(is_acquire(command));
        (rounds > 1).then_some(Mishap::RequestDelayed(SECOND))
    });
    let _reader = client.acquire("r", as_owner().shared()).await.unwrap();
    sleep(ms(100)).await;
    other.release(by_name("r").permits(10_000)).await.unwrap();
    sleep(5 * SECOND).await;
    other.release(&stays).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn two_refused_requests_that_meet_on_a_free_node_leave_nothing_there() {
    for options in [as_owner(), as_owner().shared()] {
        let (world, other, _) = pair_of_format(3, 3).await;
        let (rival, of_rival) = world.client_with_links(3).await;
        of_rival[0].always(CUT);
        let _taken = rival.acquire("r", once()).await.unwrap();
        let (client, links) = world.client_with_links(4).await;
        links[0].plan(only(is_undo, Mishap::RequestDelayed(ms(50))));
        links[1..].iter().for_each(|link| link.always(Mishap::ReplyDelayed(ms(1))));
        assert_contended(&client.acquire("r", options.clone()).await);
        assert_contended(&other.acquire("r", options.retries(1).delay(ms(1))).await);
        sleep(SECOND).await;
        assert_eq!(world.left(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_does_not_keep_an_acquire_that_has_come_after_its_release() {
    let (world, other, rival) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    links[2].always(Mishap::RequestDelayed(ms(100)));
    let grant = client.acquire("r", as_owner()).await.unwrap();
    other.release(by_name("r").after(&grant.step())).await.unwrap();
    links[2].plan(only(is_undo, CUT));
    sleep(ms(150)).await;
    assert_eq!(world.left(), 1);
    let taken = rival.acquire("taken", once()).await.unwrap();
    // Without the first node, the request needs the one with the late round.
    let (again, of_again) = world.client_with_links(4).await;
    of_again[0].always(CUT);
    assert_contended(&again.acquire_all(["r", "taken"], as_owner()).await);
    rival.release(&taken).await.unwrap();
    // The undo of the late round is repeated, and still finds it.
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_late_reply_to_an_extension_causes_no_copy_of_a_released_lock() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let grant = other.acquire("r", as_owner()).await.unwrap();
    let (client, links) = world.client_with_links(3).await;
    links[2].always(Mishap::RequestDelayed(ms(200)));
    let extension = client.extend(by_name("r"), MINUTE).await.unwrap();
    other.release(LockRef::from(&grant).after(extension.step())).await.unwrap();
    links[2].plan(|_| None);
    sleep(ms(250)).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_earlier_guard_does_not_free_the_lock_of_a_later_one_with_its_owner_id() {
    for options in [once(), once().shared(), once().permits(3), once().exclusive()] {
        for (pause, is_dropped) in [(ms(10), false), (ms(10), true), (MINUTE, false)] {
            let (world, client, rival) = pair_of_format(3, 3).await;
            let earlier = client.lock("r", options.clone()).await.unwrap();
            let again = options.clone().owner(earlier.owner().clone());
            let (held, later) = (earlier.held(), client.lock("r", again).await.unwrap());
            // The longer pause has room for renewals.
            sleep(pause).await;
            if is_dropped {
                drop(earlier);
            } else {
                let _ = earlier.release().await;
            }
            sleep(ms(10)).await;
            assert!(later.is_valid());
            assert_contended(&rival.acquire("r", once()).await);
            assert!(held.lost_token().is_cancelled());
            later.release().await.unwrap();
            world.is_clean(&client).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_takes_over_from_one_that_has_one_of_its_names_and_its_owner_id() {
    let (_world, client, rival) = pair_of_format(3, 3).await;
    let other = client.lock("other", as_owner()).await.unwrap();
    let first = client.lock_all(["a", "b"], as_owner()).await.unwrap();
    let second = client.lock("b", as_owner()).await.unwrap();
    assert_lost(&first.release().await);
    assert_contended(&rival.acquire("b", once()).await);
    let third = client.lock_all(["c", "b"], as_owner()).await.unwrap();
    assert_lost(&second.release().await);
    assert_contended(&rival.acquire("b", once()).await);
    third.release().await.unwrap();
    other.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_one_of_two_requests_with_one_owner_id_gets_a_guard() {
    let (world, rival, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    for link in &links {
        link.always(Mishap::ReplyDelayed(ms(5)));
    }
    let results = join_all([0, 1].map(|_| client.lock("r", as_owner().retries(3)))).await;
    let guards: Vec<_> = results.into_iter().flatten().collect();
    assert_eq!(guards.len(), 1);
    sleep(SECOND).await;
    assert!(guards[0].is_valid());
    assert_contended(&rival.acquire("r", once()).await);
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_taken_over_during_its_downgrade_stays_lost() {
    let (world, rival, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let writer = client.lock("r", as_owner()).await.unwrap();
    for link in &links {
        link.always(Mishap::ReplyDelayed(ms(10)));
    }
    let again = async {
        sleep(ms(5)).await;
        client.lock("r", as_owner().shared().retries(3)).await.unwrap()
    };
    let (earlier, later) = tokio::join!(writer.downgrade(), again);
    drop(earlier);
    sleep(SECOND).await;
    assert!(later.is_valid());
    assert_contended(&rival.acquire("r", once()).await);
}

#[tokio::test(start_paused = true)]
async fn a_guard_is_renewed_while_an_upgrade_with_its_owner_id_waits() {
    let (_world, client, rival) = pair_of_format(3, 3).await;
    let other = rival.lock("r", once().shared()).await.unwrap();
    let reader = client.lock("r", as_owner().upgradable().lease(SECOND)).await.unwrap();
    let leaving = async {
        sleep(3 * SECOND).await;
        assert!(reader.is_valid());
        other.release().await.unwrap();
    };
    let (writer, ()) = tokio::join!(client.lock("r", as_owner().upgrade().retries(100)), leaving);
    assert!(!reader.is_valid(), "the writer's release would end the read lock unnoticed");
    writer.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn on_a_real_server_an_earlier_guard_is_lost_and_frees_nothing() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let (rival, (sender, losses)) = (client_in_a_crowd(&cluster).await, std::sync::mpsc::channel());
    let earlier = client.mutex("r").lock().await.unwrap();
    earlier.on_lost(move |reason| sender.send(reason).unwrap());
    let later = client.lock("r", once().owner(earlier.owner().clone())).await.unwrap();
    let released = earlier.release().await;
    assert_contended(&rival.acquire("r", once()).await);
    assert_lost(&released);
    assert_eq!(losses.try_recv(), Ok(LossReason::Gone));
    later.release().await.unwrap();
    nothing_left(&cluster).await;
}

#[tokio::test]
async fn an_invalid_request_leaves_the_guard_with_its_owner_id() {
    let (_cluster, client) = real_for_a_crowd(3).await;
    let guard = client.lock("r", as_owner()).await.unwrap();
    let assert_refused = |what: &str, result: Result<everlock::Guard, Error>| {
        assert_eq!(result.unwrap_err().code(), "invalid_request", "{what}");
        assert!(guard.is_valid(), "{what}");
    };
    assert_refused("minimum", client.lock("r", as_owner().shared().min_hold(60 * MINUTE)).await);
    assert_refused("name", client.lock_all(["r", "a~b"], as_owner()).await);
    assert_refused("kind", client.lock_all(["r", "s"], as_owner().shared()).await);
    let too_many = (0..100).map(|number| number.to_string()).chain(["r".to_owned()]);
    assert_refused("number", client.lock_all(too_many, as_owner()).await);
    guard.release().await.unwrap();
}
