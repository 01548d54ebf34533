//! Hazard: an undo or a release is late, and rebuilds have put its value on a quorum by then.

use everlock::testing::NodeState;

use super::missed_releases::lose_data;
use crate::support::prelude::*;

pub(super) const CUT: Mishap = Mishap::Refused(FaultKind::Refused);
const LATE: Mishap = Mishap::RequestDelayed(Duration::from_secs(20));

pub(super) fn as_owner() -> AcquireOptions {
    once().owner(OwnerId::new("owner").unwrap()).lease(5 * MINUTE)
}

pub(crate) async fn rebuild(world: &World, node: usize, client: &Redlock) {
    world.memory[node].restart(Some(NodeState::default()));
    // This guards the node, as a connection to a real server does.
    world.builder().cluster().unwrap().overview().await.unwrap();
    client.check_nodes_soon();
    assert!(all_vote(client, SLOW_STEP).await);
}

#[tokio::test(start_paused = true)]
async fn the_copies_of_an_attempt_that_has_failed_end_with_its_undo() {
    for options in [as_owner(), as_owner().shared(), as_owner().permits(2)] {
        let (world, other, _) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[..2].iter().for_each(|link| link.always(CUT));
        links[2].plan(only(is_undo, LATE));
        assert_unavailable(&client.acquire("r", options).await);
        links[..2].iter().for_each(FaultyNode::heal);
        rebuild(&world, 0, &other).await;
        rebuild(&world, 1, &other).await;
        assert_eq!(world.left(), 3);
        links[2].heal();
        sleep(MINUTE).await;
        assert_eq!(world.left(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_repetition_of_a_late_undo() {
    let (world, ..) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    links[..2].iter().for_each(|link| link.always(CUT));
    links[2].plan(only(is_undo, Mishap::RequestDelayed(2 * SECOND)));
    assert_unavailable(&client.acquire("r", as_owner()).await);
    links[..2].iter().for_each(FaultyNode::heal);
    links[0].plan(only(is_undo, Mishap::RequestDelayed(5 * SECOND)));
    assert!(client.drained(MINUTE).await);
    assert_eq!(world.left(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_locks_that_are_given_back_after_rebuilds_are_free_and_the_others_stay() {
    let (cluster, client) = real_for_a_crowd(3).await;
    let acquire = async |number: usize| {
        let options = once().lease(MAX_LEASE).retries(20);
        let options = if number % 4 < 2 { options } else { options.permits(1) };
        let name = Resource::new(format!("r{number}")).unwrap();
        // With its own owner id, a request asks all nodes at once.
        let owner = OwnerId::new(format!("owner {number}")).unwrap();
        (
            number,
            Typed::of(options.owner(owner))
                .acquire_tentatively(&client, name.as_str())
                .await
                .unwrap(),
        )
    };
    let locks = join_all((0..100).map(acquire)).await;
    assert!(client.drained(SLOW_STEP).await);
    for node in 0..2 {
        lose_data(&cluster, node, &client).await;
    }
    let kept = locks.into_iter().filter(|(number, _)| number % 2 == 0);
    let kept: Vec<_> = kept.map(|(_, lock)| lock.take()).collect();
    cluster.kill(2);
    let rival = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    for number in (1..100).step_by(2) {
        let options = once().retries(500).delay(ms(10));
        drop(rival.acquire(format!("r{number}"), options).await.unwrap());
    }
    for grant in &kept {
        assert_contended(&rival.acquire(grant.resource(), once()).await);
        assert!(eventually(SLOW_STEP, async || client.extend(grant, MINUTE).await.is_ok()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_does_not_keep_an_acquire_that_has_come_after_its_release() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    links[2].always(Mishap::RequestDelayed(ms(100)));
    let grant = client.acquire("r", as_owner()).await.unwrap();
    client.extend(&grant, MINUTE).await.unwrap();
    other.release((grant.resource(), grant.owner())).await.unwrap();
    // Without these nodes, no client can delete a leftover.
    links[..2].iter().for_each(|link| link.always(CUT));
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_that_one_node_has_executed_does_not_answer_that_nothing_has_changed() {
    let (world, rival, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
    links[2].always(CUT);
    let _writer = client.acquire("r", as_owner().upgrade()).await.unwrap();
    links[2].plan(|command| (!is_acquire(command)).then_some(CUT));
    // Another reader has died during its attempt, which only the third node has got.
    let (dead, of_dead) = world.client_with_links(4).await;
    of_dead[..2].iter().for_each(|link| link.always(CUT));
    of_dead[2].plan(only(is_undo, CUT));
    assert_unavailable(&dead.acquire("r", once().shared()).await);
    links[0].always(CUT);
    let failed = client.acquire("r", as_owner().downgrade()).await;
    assert_unavailable(&failed);
    assert_contended(&rival.acquire("r", once()).await);
}

#[tokio::test(start_paused = true)]
async fn the_release_of_an_upgrade_ends_its_reader_although_it_gets_no_quorum() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
    links[2].always(CUT);
    let writer = client.acquire("r", as_owner().upgrade()).await.unwrap();
    rebuild(&world, 0, &other).await;
    let (releaser, links) = world.client_with_links(4).await;
    let by_step = LockRef::from((reader.resource(), reader.owner())).after(&writer.step());
    let mut seen = 0;
    // The first release is that of the whole lock.
    links[1].plan(move |command| {
        seen += usize::from(is_release(command));
        (seen == 2).then_some(Mishap::ReplyDelayed(ms(200)))
    });
    assert!(timeout(ms(100), releaser.release(by_step)).await.is_err());
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_does_not_overtake_a_release_that_is_under_way() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    links[2].always(CUT);
    let grant = client.acquire("r", as_owner()).await.unwrap();
    let (releaser, links) = world.client_with_links(4).await;
    // The last node gets the tombstone at once.
    links[1].always(Mishap::RequestDelayed(ms(280)));
    let release =
        releaser.release(LockRef::from((grant.resource(), grant.owner())).after(&grant.step()));
    let ((), result) = tokio::join!(biased; rebuild(&world, 0, &other), release);
    result.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_heeds_the_tombstone_on_its_own_node() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let grant = client.acquire("r", as_owner()).await.unwrap();
    sleep(ms(100)).await;
    world.memory[0].restart(Some(NodeState::default()));
    world.builder().cluster().unwrap().overview().await.unwrap();
    // Its client ends before it has stored a tombstone.
    links[2].always(Mishap::RequestLost);
    assert!(timeout(ms(1), client.release(&grant)).await.is_err());
    for link in &links {
        link.always(Mishap::RequestLost);
    }
    other.check_nodes_soon();
    assert!(all_vote(&other, SLOW_STEP).await);
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_for_several_locks_leaves_nothing_for_its_repetition_to_keep() {
    let (world, other, rival) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let taken = rival.acquire("taken", once()).await.unwrap();
    for link in &links {
        link.always(Mishap::RequestDelayed(ms(20)));
    }
    assert_contended(&client.acquire_all(["r", "taken"], as_owner()).await);
    assert_contended(&other.acquire_all(["r", "taken"], as_owner()).await);
    rival.release(&taken).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_a_later_step_once_a_reply_has_shown_a_node_that_does_not_vote() {
    let (world, other, _) = pair_of_format(3, 5).await;
    let (client, links) = world.client_with_links(3).await;
    let grant = client.acquire("r", as_owner()).await.unwrap();
    let by_name = || LockRef::from((grant.resource(), grant.owner()));
    world.memory[0].restart(Some(NodeState::default()));
    world.builder().cluster().unwrap().overview().await.unwrap();
    other.check_nodes_soon();
    // The other client has copied the lock, and pauses before its second pass.
    assert!(eventually(SLOW_STEP, async || world.left() == 5).await);
    links[1..4].iter().for_each(|link| link.always(CUT));
    assert_unavailable(&client.extend(by_name(), MINUTE).await);
    links.iter().for_each(FaultyNode::heal);
    for node in [0, 4] {
        links[node].always(Mishap::ReplyDelayed(ms(5)));
    }
    let (_, rest) = client.release_step(by_name().after(&grant.step())).await.unwrap();
    assert_ne!(rest.unwrap(), grant.step());
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_does_not_follow_the_release_of_what_a_rebuild_has_stored() {
    for options in [as_owner(), as_owner().permits(2)] {
        let (world, other, _) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[1].plan(move |it| Some(if is_copy(it) { LATE } else { CUT }));
        let grant = client.acquire("r", options).await.unwrap();
        rebuild(&world, 1, &other).await;
        other.release(LockRef::from(&grant).after(&grant.step())).await.unwrap();
        // Its client can't delete a stray copy any more.
        for link in &links {
            link.always(CUT);
        }
        sleep(MINUTE / 2).await;
        assert_eq!(world.left(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_does_not_bring_back_a_lock_from_a_node_that_had_an_earlier_value_of_its_owner()
{
    for options in [as_owner(), as_owner().shared()] {
        let (world, other, _) = pair_of_format(3, 3).await;
        let ((first, of_first), (client, links)) =
            (world.client_with_links(3).await, world.client_with_links(4).await);
        of_first[1].plan(only(is_release, Mishap::RequestLost));
        let earlier = first.acquire("r", options.clone()).await.unwrap();
        first.release(&earlier).await.unwrap();
        sleep(ms(1)).await;
        links[1].plan(only(is_copy, Mishap::RequestDelayed(ms(20))));
        let grant = client.acquire("r", options).await.unwrap();
        sleep(ms(10)).await;
        other.release(LockRef::from(&grant)).await.unwrap();
        sleep(ms(50)).await;
        rebuild(&world, 2, &other).await;
        drop(other.acquire("r", once()).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_beside_a_node_that_is_known_to_be_silent_outlasts_its_client() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let earlier = client.acquire("earlier", as_owner()).await.unwrap();
    let grant = client.acquire("r", as_owner()).await.unwrap();
    sleep(SECOND).await;
    links[2].always(LATE);
    client.release(&earlier).await.unwrap();
    sleep(SECOND).await;
    client.release(&grant).await.unwrap();
    // The client dies before this release is overdue.
    sleep(ms(10)).await;
    links[..2].iter().for_each(|link| link.always(CUT));
    rebuild(&world, 0, &other).await;
    assert_eq!(world.holders("r"), [None, None, None]);
}
