//! Hazard: a conversion reaches only some nodes, and its owner loses the lock that it had before.

use crate::support::prelude::*;

const CUT: Mishap = Mishap::Refused(FaultKind::Refused);

fn owner() -> OwnerId {
    OwnerId::new("owner").unwrap()
}

fn as_owner() -> AcquireOptions {
    once().owner(owner()).lease(MINUTE)
}

#[tokio::test(start_paused = true)]
async fn no_writer_gets_in_before_a_downgrade_is_repeated_although_a_reader_did() {
    for is_upgrade in [false, true] {
        let (world, rival, _) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[2].always(CUT);
        if is_upgrade {
            let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
        }
        let write = if is_upgrade { as_owner().upgrade() } else { as_owner() };
        let _writer = client.acquire("r", write).await.unwrap();
        sleep(SECOND).await;
        links[1].always(CUT);
        assert_unavailable(&client.acquire("r", as_owner().downgrade()).await);
        let reader = rival.acquire("r", once().shared()).await.unwrap();
        sleep(SECOND).await;
        // The reader has got the node with the writer.
        world.faulty[0].always(CUT);
        rival.extend(&reader, MINUTE).await.unwrap();
        world.heal();
        rival.release(&reader).await.unwrap();
        assert_contended(&rival.acquire("r", once()).await);
        let reader = rival.acquire("r", as_owner().downgrade()).await.unwrap();
        rival.release(&reader).await.unwrap();
        world.is_clean(&rival).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_downgrades_outlast_other_readers_and_are_repeated_with_a_dead_node() {
    let (cluster, rival) = real_for_a_crowd(3).await;
    let mut links = Vec::new();
    for server in cluster.servers() {
        links.push(FaultProxy::in_front_of(server).await);
    }
    let urls = links.iter().map(FaultProxy::url);
    let client = bare().node_urls(urls).node_timeout(SLOW_STEP).connect().await.unwrap();
    assert!(all_vote(&client, SLOW_STEP).await);
    let cut = async |node: usize| {
        links[node].door(Door::Closed).await;
        links[node].reset_connections();
    };
    let names: Vec<_> = (0..50).map(|number| format!("r{number}")).collect();
    cut(2).await;
    for (number, name) in names.iter().enumerate() {
        let mut write = as_owner().lease(MAX_LEASE).retries(20);
        if number % 2 == 1 {
            let _reader = client.acquire(name, write.clone().upgradable()).await.unwrap();
            write = write.upgrade();
        }
        let _writer = client.acquire(name, write).await.unwrap();
    }
    cut(1).await;
    for failed in join_all(names.iter().map(|it| client.acquire(it, as_owner().downgrade()))).await
    {
        assert_unavailable(&failed);
    }
    let read = || once().shared().lease(MAX_LEASE).retries(100);
    for reader in join_all(names.iter().map(|it| rival.acquire(it, read()))).await {
        let reader = reader.unwrap();
        let holders = format!("{}~holders", reader.resource().as_str());
        let field = format!("s{}", reader.owner().as_str());
        let is_there = async || cluster[1].command(&["HEXISTS", &holders, &field]) == "1";
        assert!(eventually(SLOW_STEP, is_there).await, "{reader:?}");
        rival.release(&reader).await.unwrap();
    }
    assert!(rival.drained(SLOW_STEP).await);
    cluster.kill(2);
    let other = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    let again = async |name: &String| {
        assert_contended(&rival.acquire(name, once()).await);
        let reader = other.acquire(name, as_owner().downgrade().retries(20)).await.unwrap();
        rival.release(&reader).await.unwrap();
        drop(rival.acquire(name, once().retries(100)).await.unwrap());
    };
    join_all(names.iter().map(again)).await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_whose_upgrade_got_no_response_is_not_denied_beside_a_failed_node() {
    for mishap in [Mishap::ReplyDelayed(ms(20)), Mishap::ReplyLost] {
        let (world, ..) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[0].always(CUT);
        let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
        let _lost = client.acquire("r", as_owner().upgrade()).await.unwrap();
        sleep(SECOND).await;
        let (other, links) = world.client_with_links(4).await;
        links[1].plan(only(is_inspection, mishap));
        links[2].always(CUT);
        let by_name = LockRef::from((&Resource::new("r").unwrap(), &owner())).permits(10_000);
        assert_unavailable(&other.extend(by_name, MINUTE).await);
    }
}

#[tokio::test(start_paused = true)]
async fn the_release_of_a_short_upgrade_ends_its_reader_although_no_extension_has_replaced_that() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
    for link in &links {
        link.plan(|command| (!is_acquire(command)).then_some(CUT));
    }
    let writer = client.acquire("r", as_owner().upgrade().lease(SECOND)).await.unwrap();
    sleep(2 * SECOND).await;
    let released = other.release((writer.resource(), writer.owner())).await;
    sleep(SECOND).await;
    assert_eq!(world.left(), 0, "{released:?}");
}

#[tokio::test(start_paused = true)]
async fn a_release_by_name_ends_an_upgrade_although_it_finds_an_earlier_lock_of_its_owner() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let earlier = other.acquire("r", as_owner()).await.unwrap();
    let (client, links) = world.client_with_links(3).await;
    links[2].always(CUT);
    client.release(&earlier).await.unwrap();
    let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
    let writer = client.acquire("r", as_owner().upgrade()).await.unwrap();
    let (releaser, links) = world.client_with_links(4).await;
    let mut is_first = true;
    links[1]
        .plan(move |command| (is_release(command) && std::mem::take(&mut is_first)).then_some(CUT));
    releaser.release((writer.resource(), writer.owner())).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_by_name_that_is_dropped_ends_the_reader_with_its_upgrade() {
    let (world, ..) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
    links[2].always(CUT);
    let writer = client.acquire("r", as_owner().upgrade()).await.unwrap();
    let (releaser, links) = world.client_with_links(4).await;
    sleep(ms(10)).await;
    for link in &links {
        // The first release is that of the whole lock.
        let mut seen = 0;
        link.plan(move |command| {
            seen += usize::from(is_release(command));
            (seen == 2).then_some(Mishap::ReplyDelayed(ms(200)))
        });
    }
    assert!(timeout(ms(100), releaser.release((writer.resource(), writer.owner()))).await.is_err());
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_is_not_denied_while_one_of_its_nodes_is_empty_and_the_other_one_slow() {
    for releases in [false, true] {
        let (world, ..) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        links[0].always(CUT);
        let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
        let _writer = client.acquire("r", as_owner().upgrade()).await.unwrap();
        let (other, links) = world.client_with_links(4).await;
        sleep(SECOND).await;
        links[2].always(Mishap::ReplyDelayed(ms(20)));
        world.memory[1].restart(Some(everlock::testing::NodeState::default()));
        let by_name = LockRef::from((&Resource::new("r").unwrap(), &owner()));
        let result = if releases {
            other.release(by_name).await.map(drop)
        } else {
            other.extend(by_name.permits(10_000), MINUTE).await.map(drop)
        };
        assert!(matches!(result, Ok(()) | Err(Error::Unavailable { .. })), "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_is_not_denied_if_the_node_with_its_later_step_fails() {
    let (world, ..) = pair_of_format(3, 3).await;
    let ((client, links), (other, of_other)) =
        (world.client_with_links(3).await, world.client_with_links(4).await);
    links[1].always(CUT);
    let writer = client.acquire("r", as_owner()).await.unwrap();
    links[2].always(CUT);
    sleep(ms(10)).await;
    assert_unavailable(&client.extend(&writer, MINUTE).await);
    of_other[0].plan(only(is_inspection, CUT));
    of_other[1].plan(only(is_acquire, Mishap::ReplyDelayed(ms(1))));
    let downgrade = Typed::of(as_owner().downgrade()).after(&writer.step());
    assert_unavailable(&downgrade.acquire(&other, "r").await);
}

#[tokio::test(start_paused = true)]
async fn a_release_by_name_ends_an_upgrade_that_only_a_slow_node_has_kept() {
    let (world, ..) = pair_of_format(3, 3).await;
    let ((client, links), (other, of_other)) =
        (world.client_with_links(3).await, world.client_with_links(4).await);
    let _reader = client.acquire("r", as_owner().upgradable().lease(SECOND)).await.unwrap();
    let writer = client.acquire("r", as_owner().upgrade().lease(SECOND)).await.unwrap();
    sleep(ms(10)).await;
    links[..2].iter().for_each(|link| link.always(CUT));
    assert_unavailable(&client.extend(&writer, MINUTE).await);
    sleep(2 * SECOND).await;
    of_other[2].always(Mishap::ReplyDelayed(ms(20)));
    assert!(other.release((writer.resource(), writer.owner())).await.is_err());
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_is_refused_only_if_all_nodes_have_refused_it() {
    for mishap in [Mishap::ReplyDelayed(ms(100)), Mishap::ReplyLost] {
        let (world, ..) = pair_of_format(3, 3).await;
        let ((client, links), (operator, of_operator)) =
            (world.client_with_links(3).await, world.client_with_links(4).await);
        for name in ["refused", "converted"] {
            let _writer = client.acquire(name, as_owner()).await.unwrap();
            operator.revoke(name, None).await.unwrap();
            of_operator[2].always(CUT);
        }
        links[2].always(Mishap::ReplyDelayed(ms(100)));
        let refused = client.acquire("refused", as_owner().downgrade()).await;
        assert!(matches!(refused, Err(Error::Revoked { .. })), "{refused:?}");
        links[2].always(mishap);
        assert_unavailable(&client.acquire("converted", as_owner().downgrade()).await);
    }
}
