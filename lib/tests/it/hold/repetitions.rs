//! Hazard: a request that fails has changed the values that its owner had before, so their release leaves them.

use everlock::testing::Op;
use tokio::time::sleep_until;

use crate::support::prelude::*;

const CUT: Mishap = Mishap::Refused(FaultKind::Refused);

fn owner() -> OwnerId {
    OwnerId::new("owner").unwrap()
}

fn as_owner() -> AcquireOptions {
    once().owner(owner()).lease(MINUTE)
}

fn after(name: &str, grant: &Grant) -> LockRef {
    LockRef::from((&Resource::new(name).unwrap(), &owner())).after(&grant.step())
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_for_several_locks_does_not_keep_one_whose_release_is_late() {
    for wait in [Duration::ZERO, SECOND] {
        let (world, other, rival) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        let grant = client.acquire("r", as_owner()).await.unwrap();
        let taken = rival.acquire("taken", once()).await.unwrap();
        links[1..].iter().for_each(|link| link.always(Mishap::RequestDelayed(ms(100))));
        let refused = async {
            sleep(ms(10)).await;
            other.acquire_all(["r", "taken"], as_owner().wait(wait)).await
        };
        let (released, refused) = tokio::join!(client.release(after("r", &grant)), refused);
        assert_contended(&refused);
        released.unwrap();
        rival.release(&taken).await.unwrap();
        world.is_clean(&rival).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_repetition_that_reaches_no_quorum_leaves_the_step_as_it_is() {
    for options in [as_owner().fifo(true), as_owner().shared()] {
        let (world, other, _) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        let grant = other.acquire("r", options.clone()).await.unwrap();
        links[1..].iter().for_each(|link| link.always(CUT));
        sleep(ms(10)).await;
        assert_unavailable(&client.acquire("r", options).await);
        world.faulty[2].always(CUT);
        let held = LockRef::from(&grant).after(&grant.step());
        assert_eq!(other.release_step(held).await.unwrap().1, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repetition_waits_for_the_slow_node_of_a_bare_quorum() {
    for options in [as_owner(), as_owner().permits(1)] {
        let (world, ..) = pair_of_format(3, 3).await;
        let (rival, of_rival) = world.client_with_links(3).await;
        of_rival[..2].iter().for_each(|link| link.always(CUT));
        of_rival[2].plan(only(is_undo, CUT));
        assert_unavailable(&rival.acquire("r", once()).await);
        let (client, links) = world.client_with_links(4).await;
        links[2].always(CUT);
        let first = client.acquire("r", options.clone()).await.unwrap();
        let (again, links) = world.client_with_links(5).await;
        links[1].always(Mishap::ReplyDelayed(ms(40)));
        assert!(again.acquire("r", options).await.unwrap().token() > first.token());
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_succeeds_although_the_next_holder_deletes_its_later_value_first() {
    let (world, rival, _) = pair_of_format(3, 3).await;
    let ((client, links), (other, of_other)) =
        (world.client_with_links(3).await, world.client_with_links(4).await);
    links[1].always(CUT);
    let grant = client.acquire("r", as_owner()).await.unwrap();
    links[2].always(CUT);
    sleep(ms(10)).await;
    assert_unavailable(&client.extend(&grant, MINUTE).await);
    of_other[0].plan(only(is_inspection, Mishap::RequestDelayed(ms(100))));
    let next = async {
        sleep(ms(10)).await;
        rival.acquire("r", once()).await
    };
    let (released, next) = tokio::join!(other.release(after("r", &grant)), next);
    released.unwrap();
    rival.release(&next.unwrap()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_succeeds_although_the_next_holder_is_faster_on_one_node_of_its_quorum() {
    // The node that deletes the lock may be the last one to reply.
    for first in [Duration::ZERO, ms(25)] {
        let (world, rival, _) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[1].always(CUT);
        let grant = client.acquire("r", as_owner()).await.unwrap();
        let (other, links) = world.client_with_links(4).await;
        links[0].always(Mishap::ReplyDelayed(first));
        links[2].always(Mishap::RequestDelayed(ms(20)));
        let next = async {
            sleep(ms(1)).await;
            rival.acquire("r", as_owner().owner(OwnerId::new("rival").unwrap())).await
        };
        let (released, next) = tokio::join!(other.release(after("r", &grant)), next);
        released.unwrap();
        rival.release(&next.unwrap()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_succeeds_if_a_node_that_lacks_the_lock_is_cut_off_before_it_shows_why() {
    let (world, ..) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    links[1].always(CUT);
    let grant = client.acquire("r", as_owner()).await.unwrap();
    let (other, links) = world.client_with_links(4).await;
    world.memory[2].restart(Some(everlock::testing::NodeState::default()));
    links[2].plan(only(|command| matches!(command, Op::Ping), CUT));
    other.release(after("r", &grant)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_returns_the_step_of_a_failed_extension_from_a_node_that_is_a_little_slower() {
    let (world, ..) = pair_of_format(3, 3).await;
    let ((client, links), (other, of_other)) =
        (world.client_with_links(3).await, world.client_with_links(4).await);
    let grant = client.acquire("r", as_owner()).await.unwrap();
    links[1..].iter().for_each(|link| link.always(CUT));
    sleep(ms(10)).await;
    assert_unavailable(&client.extend(&grant, MINUTE).await);
    for (link, delay) in of_other.iter().zip([5, 3, 3]) {
        link.plan(only(is_release, Mishap::ReplyDelayed(ms(delay))));
    }
    let (_, rest) = other.release_step(after("r", &grant)).await.unwrap();
    assert!(rest.is_some_and(|step| step != grant.step()));
}

#[tokio::test(start_paused = true)]
async fn a_job_ends_with_its_minimum_hold_although_an_extension_has_reached_only_the_slowest_node()
{
    let (world, ..) = pair_of_format(3, 3).await;
    let ((client, links), (other, of_other)) =
        (world.client_with_links(3).await, world.client_with_links(4).await);
    let grant = client.acquire("r", as_owner()).await.unwrap();
    links[1..].iter().for_each(|link| link.always(CUT));
    sleep(ms(10)).await;
    assert_unavailable(&client.extend(&grant, MINUTE).await);
    of_other[0].always(Mishap::ReplyDelayed(ms(1)));
    let job = after("r", &grant).min_hold(SECOND);
    let released = other.release_step(job.clone()).await;
    let Err(Error::StepOutdated { step }) = released else { panic!("{released:?}") };
    assert_eq!(other.release_step(job.after(&step)).await.unwrap().1, None);
    assert_contended(&other.acquire("r", once()).await);
    sleep(SECOND).await;
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_release_returns_the_step_of_a_failed_extension_again() {
    let (world, ..) = pair_of_format(3, 3).await;
    let ((client, links), (first, of_first), (second, _)) = (
        world.client_with_links(3).await,
        world.client_with_links(4).await,
        world.client_with_links(5).await,
    );
    let grant = client.acquire("r", as_owner()).await.unwrap();
    links[1..].iter().for_each(|link| link.always(CUT));
    sleep(ms(10)).await;
    assert_unavailable(&client.extend(&grant, MINUTE).await);
    // The first proxy does not reach the node with the higher number.
    of_first[0].always(CUT);
    assert_eq!(first.release_step(after("r", &grant)).await.unwrap().1, None);
    let (_, rest) = second.release_step(after("r", &grant)).await.unwrap();
    let rest = LockRef::from((&Resource::new("r").unwrap(), &owner())).after(&rest.unwrap());
    assert_not_held(&second.release(rest).await);
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[tokio::test(start_paused = true)]
async fn an_extension_after_a_step_needs_one_round_although_its_clock_is_behind() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let (other, links) = world.lagging_client(3, ms(50)).await;
    let grant = client.acquire("r", as_owner()).await.unwrap();
    let rounds = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&rounds);
    links[0].plan(move |command| {
        counted.fetch_add(is_extension(command).into(), Ordering::Relaxed);
        None
    });
    other.extend(after("r", &grant), MINUTE).await.unwrap();
    assert_eq!(rounds.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_release_with_no_known_step_finds_that_readers_have_the_lock() {
    let (world, reader, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let _reader = reader.acquire("r", once().shared()).await.unwrap();
    for (link, delay) in links.iter().zip([1, 1, 5]) {
        link.always(Mishap::ReplyDelayed(ms(delay)));
    }
    let held = LockRef::from((&Resource::new("r").unwrap(), &owner()));
    let refused = client.release(held.after(&everlock::protocol::Step::unknown())).await;
    assert!(matches!(refused, Err(Error::HeldByAnother { .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_release_has_a_result_if_the_only_deletion_is_reported_with_the_deciding_reply() {
    let (world, ..) = pair_of_format(3, 3).await;
    let ((client, links), (other, of_other)) =
        (world.client_with_links(3).await, world.client_with_links(4).await);
    links[..2].iter().for_each(|link| link.always(CUT));
    links[2].plan(only(is_undo, Mishap::RequestLost));
    assert_unavailable(&client.acquire("r", as_owner()).await);
    of_other[1..].iter().for_each(|link| link.always(Mishap::ReplyDelayed(ms(8))));
    other.release((&Resource::new("r").unwrap(), &owner())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_copy_does_not_keep_the_value_of_a_repetition_that_fails() {
    let (world, ..) = pair_of_format(3, 3).await;
    let ((client, links), (other, of_other)) =
        (world.client_with_links(3).await, world.client_with_links(4).await);
    links[0].plan(only(is_acquire, CUT));
    let grant = client.acquire("r", as_owner()).await.unwrap();
    of_other[1..].iter().for_each(|link| link.always(Mishap::RequestLost));
    of_other[0].plan(only(is_undo, Mishap::RequestDelayed(ms(50))));
    sleep(ms(1)).await;
    assert_unavailable(&other.acquire("r", as_owner()).await);
    sleep(SECOND).await;
    assert!(world.holders("r").iter().all(Option::is_some));
    assert_eq!(client.release_step(after("r", &grant)).await.unwrap().1, None);
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_requests_of_one_owner_through_five_clients_all_get_the_lock_with_a_dead_node() {
    let (cluster, rival) = real_for_a_crowd(3).await;
    let connect = async |_| builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    let clients = join_all((0..5).map(connect)).await;
    cluster.kill(2);
    let options = as_owner().lease(MAX_LEASE).wait(SETTLED).retries(1_000).delay(ms(10));
    let asking = clients.iter().cycle().take(50).map(|client| acquiring(client, options.clone()));
    let grants = join_all(asking).await.into_iter().map(|grant| grant.unwrap().unwrap());
    let last = grants.map(|grant| grant.token()).max().unwrap();
    assert_contended(&rival.acquire("r", once()).await);
    clients[0].release((&Resource::new("r").unwrap(), &owner())).await.unwrap();
    assert!(rival.acquire("r", once().retries(10)).await.unwrap().token() > last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_refused_repetitions_change_nothing_and_fifty_others_succeed_with_a_dead_node() {
    let (cluster, rival) = real_for_a_crowd(3).await;
    let connect = async || builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    let (client, other) = (connect().await, connect().await);
    cluster.kill(2);
    let hold_twice = async |number: usize| {
        let (name, busy) = (format!("r{number}"), format!("busy{number}"));
        let (both, options) = ([&name, &busy], as_owner().lease(MAX_LEASE).retries(20));
        let taken = rival.acquire(&busy, once().lease(MAX_LEASE).retries(20)).await.unwrap();
        let grant = client.acquire(&name, options.clone()).await.unwrap();
        assert_contended(&other.acquire_all(both, options.clone().retries(0)).await);
        assert_contended(&rival.acquire(&name, once()).await);
        client.release(after(&name, &grant)).await.unwrap();

        let first = client.acquire(&name, options.clone()).await.unwrap();
        rival.release(&taken).await.unwrap();
        let again = other.acquire_all(both, options).await.unwrap();
        assert!(
            again.tokens().iter().all(|(of, token)| of.as_str() == busy || *token > first.token())
        );
        assert!(client.release(after(&name, &first)).await.is_err());
        assert_contended(&rival.acquire(&name, once()).await);
        other.release(&again).await.unwrap();
        drop(rival.acquire_all(both, once().retries(100)).await.unwrap());
    };
    join_all((0..50).map(hold_twice)).await;
}

/// The second node misses the first acquisition, and the first node is stopped during the repetition.
#[tokio::test(start_paused = true)]
async fn a_holder_is_not_its_own_rival_on_a_node_that_has_missed_its_lock() {
    let permits = as_owner().permits(5);
    for (options, of_others) in [
        (as_owner(), None),
        (as_owner().shared(), Some(once().shared())),
        (permits.clone(), Some(once().permits(5))),
        (permits.take(2), Some(once().permits(5))),
    ] {
        for seed in 0..10 {
            let (world, others, _) = pair_of_format(3, 3).await;
            // Other holders decide which permits are left.
            let mut permits = Vec::new();
            for (number, kind) in (0..3).zip(of_others.iter().cycle()) {
                let owner = OwnerId::new(format!("other {seed} {number}")).unwrap();
                permits.push(others.acquire("r", kind.clone().owner(owner)).await.unwrap());
            }
            let (client, links) = world.client_with_links(3).await;
            links[1].always(CUT);
            let first = client.acquire("r", options.clone().lease(15 * SECOND)).await.unwrap();
            for permit in &permits {
                others.release(permit).await.unwrap();
            }
            world.faulty[0].always(Mishap::Stopped);
            let proxy = world.client(10 + seed).await;
            let again = proxy.acquire("r", options.clone()).await.unwrap();
            assert!(again.token() > first.token() && again.remaining() > 50 * SECOND);
            world.heal();
            links[1].heal();
            proxy.release(&again).await.unwrap();
            sleep(SECOND).await;
            let _grant = others.acquire("r", once()).await.unwrap();
        }
    }
}

/// As above, but a dead rival may have the owner's permit on the second node. The other permit is free there.
#[tokio::test(start_paused = true)]
async fn a_refused_repetition_neither_lengthens_nor_shortens_the_lock() {
    let mut refusals = 0;
    for number in 0..10 {
        let (world, writer, proxy) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[1].always(CUT);
        let _grant = client.acquire("r", as_owner().permits(2).lease(15 * SECOND)).await.unwrap();
        let (rival, of_rival) = world.client_with_links(4).await;
        for node in [0, 2] {
            of_rival[node].always(Mishap::RequestLost);
        }
        of_rival[1].plan(only(|command| !is_acquire(command), CUT));
        let as_rival = once().owner(OwnerId::new(format!("rival {number}")).unwrap());
        assert_unavailable(&rival.acquire("r", as_rival.permits(2).lease(10 * SECOND)).await);
        world.faulty[0].always(Mishap::Stopped);
        let Err(refusal) = proxy.acquire("r", as_owner().permits(2).retries(1)).await else {
            continue;
        };
        assert_contended(&Err::<(), _>(refusal));
        refusals += 1;
        world.heal();
        sleep_until(world.origin + 14 * SECOND).await;
        assert_contended(&writer.acquire("r", once()).await);
        sleep_until(world.origin + 16 * SECOND).await;
        let _grant = writer.acquire("r", once()).await.unwrap();
    }
    assert!((1..10).contains(&refusals), "{refusals}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_readers_repeat_their_acquires_beside_a_stopped_server() {
    let (cluster, writer) = real_for_a_crowd(3).await;
    let (link, mut urls) = (FaultProxy::in_front_of(&cluster[1]).await, cluster.urls());
    urls[1] = link.url();
    let far = bare().node_urls(urls).node_timeout(SLOW_STEP).connect().await.unwrap();
    assert!(all_vote(&far, SLOW_STEP).await);
    link.door(Door::Closed).await;
    link.reset_connections();
    let reader = |number| once().shared().owner(OwnerId::new(format!("reader {number}")).unwrap());
    for number in 0..50 {
        let _grant = far.acquire("r", reader(number).lease(MINUTE)).await.unwrap();
    }
    let proxy = builder(&cluster).node_timeout(2 * SECOND).connect().await.unwrap();
    assert!(all_vote(&proxy, SLOW_STEP).await);
    cluster.pause(0);
    let repeat = |number| proxy.acquire("r", reader(number).lease(MAX_LEASE));
    let grants = join_all((0..50).map(repeat)).await;
    cluster.resume(0);
    for grant in grants {
        writer.release(&grant.unwrap()).await.unwrap();
    }
    let _grant = writer.acquire("r", once().wait(SLOW_STEP)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leftover_of_the_owner_whose_permit_another_has_does_not_keep_it_from_a_free_one() {
    for number in 0..10 {
        let (world, ..) = pair_of_format(3, 3).await;
        let (client, of_client) = world.lagging_client(5, ms(200)).await;
        let (dead, links) = world.client_with_links(3).await;
        links[0].plan(only(|command| !is_acquire(command), CUT));
        links[1..].iter().for_each(|link| link.always(Mishap::RequestLost));
        assert_unavailable(&dead.acquire("r", as_owner().permits(2)).await);
        let (rival, links) = world.client_with_links(4).await;
        links[0].always(CUT);
        let as_rival = as_owner().owner(OwnerId::new(format!("rival {number}")).unwrap());
        let _grant = rival.acquire("r", as_rival.permits(2)).await.unwrap();
        // Its first token is too low, so it learns of the leftover before the third node has answered.
        of_client[2].always(Mishap::ReplyDelayed(ms(1)));
        let _grant = client.acquire("r", as_owner().permits(2)).await.unwrap();
    }
}
