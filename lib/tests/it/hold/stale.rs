//! Hazard: the key of a dead rival keeps a lock from a node, or a live rival wins with a key that was deleted.

use everlock::testing::NodeState;

use crate::support::prelude::*;

const AWAY: Mishap = Mishap::Refused(FaultKind::Refused);

/// A lock that was granted, but of which only these nodes know. It outlasts the holder's.
async fn leave_key(cluster: &RedisCluster, name: &str, kind: AcquireOptions, nodes: &[usize]) {
    let rival = client_in_a_crowd(cluster).await;
    let owner = OwnerId::new("dead").unwrap();
    let _ = rival.acquire(name, kind.owner(owner).lease(MAX_LEASE)).await.unwrap();
    let is_on = |server: &RedisServer| server.command(&["EXISTS", name]) == "1";
    assert!(eventually(SLOW_STEP, async || cluster.servers().iter().all(is_on)).await);
    assert!(rival.drained(SLOW_STEP).await);
    for node in (0..cluster.len()).filter(|node| !nodes.contains(node)) {
        cluster[node].command(&["DEL", name, &format!("{name}~holders"), &format!("{name}~slots")]);
    }
}

/// The entry of an owner on a server, from its total on.
fn entry(server: &RedisServer, name: &str, owner: &str) -> Option<String> {
    let (holders, field) = (&*format!("{name}~holders"), &*format!("s{owner}"));
    let has_entry = server.command(&["HEXISTS", holders, field]) == "1";
    let entry = has_entry.then(|| server.command(&["HGET", holders, field]))?;
    Some(entry.splitn(3, ' ').last()?.into())
}

fn has(server: &RedisServer, grant: &Grant) -> bool {
    let (name, owner) = (grant.resource().as_str(), grant.owner().as_str());
    let Some(value) = server.get(name) else { return false };
    match grant.permit() {
        Some(_) => value.contains(" everlock shared") && entry(server, name, owner).is_some(),
        None => value[34..] == *owner,
    }
}

async fn is_on(cluster: &RedisCluster, grant: &Grant, nodes: &[usize]) -> bool {
    eventually(SLOW_STEP, async || nodes.iter().all(|node| has(&cluster[*node], grant))).await
}

/// Waits until a server has had two cutoffs for a lock. Then the holder has finished the first try.
async fn cut_off_twice(server: &RedisServer, name: &str) {
    let cutoff = format!("everlock~released:everlock~cutoff:{name}");
    let score = || server.command(&["ZSCORE", "everlock~tokens", &cutoff]).parse::<u64>();
    assert!(eventually(SLOW_STEP, async || score().is_ok()).await);
    let first = score();
    assert!(eventually(SLOW_STEP, async || score() != first).await);
}

/// Leaves a key that no cutoff covers, so that holders set one with each try.
fn block_first_node(world: &World) {
    world.memory[0].apply(&Op::Acquire {
        lock: Resource::new("r").unwrap(),
        owner: OwnerId::new("ahead").unwrap(),
        lease: MAX_LEASE,
        round_id: RoundId::new(u64::MAX, 1),
        token: FencingToken::ZERO,
        mode: AcquireMode::Plain,
        turn: None,
        min_hold: Duration::ZERO,
    });
}

/// The names of locks, each with the options of a dead rival and of the next holder.
fn conflicts() -> [(&'static str, AcquireOptions, AcquireOptions); 6] {
    [
        ("writer-writer", once(), once()),
        ("reader-writer", once().shared(), once()),
        ("writer-reader", once(), once().shared()),
        ("writer-permit", once(), once().permits(3)),
        ("permit-permit", once().permits(1), once().permits(1)),
        ("upgradable-upgradable", once().upgradable(), once().upgradable()),
    ]
}

#[tokio::test(start_paused = true)]
async fn stale_keys_are_replaced_within_100_ms_of_a_grant() {
    let other_totals = [
        ("beyond", once().permits(3).take(3), once().permits(2)),
        ("total", once().permits(2), once().upgradable()),
    ];
    for (name, kind, holder) in conflicts().into_iter().chain(other_totals) {
        let (world, client, _) = pair_of_format(3, 5).await;
        let (rival, links) = world.client_with_links(3).await;
        let left = rival.acquire(name, kind.lease(MAX_LEASE)).await.unwrap();
        sleep(ms(100)).await;
        links[..2].iter().for_each(|link| link.always(AWAY));
        rival.release(&left).await.unwrap();
        let grant = client.acquire(name, holder).await.unwrap();
        sleep(ms(100)).await;
        world.faulty[3..].iter().for_each(|node| node.always(AWAY));
        assert!(client.extend(&grant, MINUTE).await.is_ok(), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_holder_is_not_stopped_by_the_cutoffs_of_others() {
    let (world, near, _) = pair_of_format(3, 3).await;
    block_first_node(&world);
    let (far, links) = world.client_with_links(3).await;
    for link in &links {
        link.always(Mishap::RequestDelayed(ms(80)));
    }
    let others = tokio::spawn(async move {
        loop {
            let grant = near.acquire("r", once().shared()).await.unwrap();
            sleep(ms(40)).await;
            near.release(&grant).await.unwrap();
        }
    });
    sleep(ms(100)).await;
    let grant = far.acquire("r", once().shared()).await.unwrap();
    for _ in 0..3 {
        sleep(SECOND).await;
        far.extend(&grant, MINUTE).await.unwrap();
    }
    assert!(!others.is_finished());
}

#[tokio::test(start_paused = true)]
async fn an_extension_whose_clock_is_behind_succeeds_although_a_cutoff_stops_its_second_round() {
    let (world, holder, _) = pair_of_format(3, 3).await;
    block_first_node(&world);
    let (other, links) = world.lagging_client(3, ms(50)).await;
    let grant = holder.acquire("r", once()).await.unwrap();
    for link in &links {
        link.always(Mishap::ReplyDelayed(ms(8)));
    }
    other.extend((grant.resource(), grant.owner()), MINUTE).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_cutoff_does_not_let_a_late_release_delete_a_later_lock_of_the_owner() {
    let (world, first, second) = pair_of_format(3, 3).await;
    block_first_node(&world);
    let expired = first.acquire("r", once().lease(2 * SECOND)).await.unwrap();
    sleep(ms(500)).await;
    let later = second.acquire("r", once().owner(expired.owner().clone())).await.unwrap();
    sleep(3 * SECOND).await;
    first.release(&expired).await.unwrap_err();
    assert_eq!(world.held_by("r", later.owner()), 2);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_released_during_its_cutoff_is_not_copied() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let (rival, links) = world.client_with_links(3).await;
    let left = rival.acquire("r", once()).await.unwrap();
    sleep(ms(100)).await;
    rival.extend(&left, MINUTE).await.unwrap();
    links[0].always(AWAY);
    rival.release(&left).await.unwrap();
    let grant = client.acquire("r", once()).await.unwrap();
    // The cutoff is an extension, and its replies come after the release.
    for node in &world.faulty {
        node.plan(|command| is_extension(command).then_some(Mishap::ReplyDelayed(ms(30))));
    }
    sleep(ms(20)).await;
    client.release((grant.resource(), grant.owner())).await.unwrap();
    let copies = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&copies);
    world.faulty[0].plan(move |command| {
        let is_copy = is_copy(command);
        seen.fetch_or(is_copy, Ordering::Relaxed);
        None
    });
    sleep(SECOND).await;
    assert!(!copies.load(Ordering::Relaxed));
    assert_eq!(world.held_by("r", grant.owner()), 0);
}

#[tokio::test(start_paused = true)]
async fn an_extension_does_not_rely_on_a_stale_entry_with_a_higher_total() {
    for is_by_name in [false, true] {
        let (world, _, _) = pair_of_format(3, 3).await;
        let mut clients = Vec::new();
        for (seed, away) in [(3, 2), (4, 1), (5, 0)] {
            let (client, mut links) = world.client_with_links(seed).await;
            clients.push((client, links.swap_remove(away)));
        }
        let [(first, _), (second, _), (rival, _)] = &clients[..] else { unreachable!() };
        let both = [once().permits(2), once().permits(2)].map(|kind| first.acquire("r", kind));
        let both: Vec<_> = join_all(both).await.into_iter().map(Result::unwrap).collect();
        sleep(ms(100)).await;
        let (earlier, other) = if both[0].permit() == Some(1) { (0, 1) } else { (1, 0) };
        first.release(&both[other]).await.unwrap();
        sleep(ms(100)).await;
        for (_, link) in &clients {
            link.always(AWAY);
        }
        // The last node keeps this entry, with the first permit of two.
        first.release(&both[earlier]).await.unwrap();
        let only = once().owner(both[earlier].owner().clone()).permits(1).lease(2 * SECOND);
        let grant = first.acquire("r", only).await.unwrap();
        let named = LockRef::from((grant.resource(), grant.owner())).permits(1);
        let held =
            if is_by_name { named.valid_until(grant.valid_until()) } else { (&grant).into() };
        second.extend(held, MINUTE).await.unwrap();
        sleep(3 * SECOND).await;
        rival.acquire("r", once().permits(2)).await.unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_node_counts_no_round_that_a_lost_cutoff_may_cover() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let grant = client.acquire("r", once()).await.unwrap();
    world.memory[0].restart(Some(NodeState::default()));
    // This guards the node, as a connection to a real server does.
    world.builder().cluster().unwrap().overview().await.unwrap();
    client.check_nodes_soon();
    assert!(all_vote(&client, SLOW_STEP).await);
    let (resource, owner) = (grant.resource(), grant.owner());
    let now = world.clock().wall().as_micros();
    for (number, counts) in [(grant.token().as_u64(), false), (now, true)] {
        let (resource, owner) = (resource.clone(), owner.clone());
        let extend = Op::Extend {
            lock: resource.clone(),
            owner: owner.clone(),
            number,
            lease: NewLease::AtLeast(MINUTE),
            began_by: everlock::testing::ANY_TIME,
        };
        let vote = world.memory[0].apply(&extend).vote;
        assert_eq!(matches!(vote, Vote::Extended { .. }), counts, "{vote:?}");
        let (round_id, token) =
            (RoundId::new(number, 1), FencingToken::new(now + u64::from(counts)));
        let acquire = Op::Acquire {
            lock: resource,
            owner,
            lease: MINUTE,
            round_id,
            token,
            mode: AcquireMode::Adopt,
            turn: None,
            min_hold: Duration::ZERO,
        };
        assert_eq!(world.memory[0].apply(&acquire).vote == Vote::Granted, counts);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_replaces_stale_keys_and_survives_two_other_nodes() {
    let (cluster, client) = real(5).await;
    let mut grants = Vec::new();
    for (name, rival, holder) in conflicts() {
        leave_key(&cluster, name, rival, &[0, 1]).await;
        let grant = client.acquire(name, holder).await.unwrap();
        assert!(is_on(&cluster, &grant, &[0, 1]).await, "{name}");
        grants.push(grant);
    }
    cluster.kill(3);
    cluster.kill(4);
    for grant in &grants {
        client.extend(grant, MINUTE).await.unwrap();
        client.release(grant).await.unwrap();
    }
    nothing_left(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_replaces_the_placeholders_that_rebuilds_have_made_of_a_stale_key() {
    for kind in [once(), once().shared(), once().permits(2)] {
        let (cluster, client) = real(3).await;
        let grant = client.acquire("r", kind).await.unwrap();
        assert!(is_on(&cluster, &grant, &[0, 1, 2]).await && client.drained(SLOW_STEP).await);
        // The holder repeats a copy for a second, if that is gone.
        sleep(ms(1_300)).await;
        let stale = "1000000000000000:0000000000000001 dead";
        cluster[0].command(&["SET", "r", stale, "PX", "110000"]);
        cluster[1].command(&["FLUSHALL"]);
        let is_blocked = || cluster[1].get("r").is_some_and(|it| it.contains("placeholder"));
        assert!(eventually(SLOW_STEP, async || is_blocked()).await);
        assert!(all_vote(&client, SLOW_STEP).await && is_blocked());
        // The holder needs a quorum first.
        cluster[0].command(&["DEL", "r"]);
        client.extend(&grant, MINUTE).await.unwrap();
        assert!(is_on(&cluster, &grant, &[0, 1, 2]).await);
        cluster.kill(2);
        client.extend(&grant, MINUTE).await.unwrap();
        client.release(&grant).await.unwrap();
        nothing_left(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_entry_loses_only_what_is_in_the_way() {
    let (cluster, client) = real(3).await;
    for (name, rival, holder) in [
        ("permits", once().permits(3).take(3), once().permits(3).take(2)),
        ("beyond", once().permits(3).take(3), once().permits(2)),
        ("total", once().permits(2).take(2), once().upgradable()),
    ] {
        leave_key(&cluster, name, rival, &[0]).await;
        let grant = client.acquire(name, holder).await.unwrap();
        assert!(is_on(&cluster, &grant, &[0]).await, "{name}");
        let held: u32 = grant.permits().iter().sum();
        let expected = match name {
            "permits" => format!("3 {}", 6 - held),
            "beyond" => format!("3 {}", 3 - held),
            _ => "10001 1,2".into(),
        };
        assert_eq!(entry(&cluster[0], name, "dead"), Some(expected), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_stay_that_a_cutoff_does_not_cover() {
    let (cluster, client) = real(3).await;
    let later = "9000000000000000:0000000000000001 ahead";
    for (name, value) in [("foreign", "another Redlock client"), ("later", later)] {
        cluster[0].command(&["SET", name, value, "PX", "110000"]);
        let grant = client.acquire(name, once()).await.unwrap();
        cut_off_twice(&cluster[1], name).await;
        assert_eq!(cluster[0].get(name).as_deref(), Some(value));
        client.extend(&grant, MINUTE).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_without_a_quorum_deletes_only_the_attempts_that_it_has_overtaken() {
    let (cluster, client) = real(3).await;
    let attempt = "1000000000000000:0000000000000001 rival";
    let held = "1000000000000000+1000000000000000 rival";
    for (name, value) in [("attempt", attempt), ("held", held)] {
        cluster[0].command(&["SET", name, value, "PX", "110000"]);
    }
    // A cutoff fails on this node, but the acquire and the inspections don't.
    cluster[2].command(&["ACL", "SETUSER", "default", "-evalsha"]);
    // If its reply is late, the round is undone and repeated, and both need scripts.
    let acquire = async |name: &str| {
        for _ in 0..5 {
            if let Ok(grant) = client.acquire(name, once()).await {
                return grant;
            }
            cluster[2].command(&["DEL", name]);
        }
        panic!("no first round has acquired {name}");
    };
    let grant = acquire("attempt").await;
    assert!(is_on(&cluster, &grant, &[0]).await);
    let grant = acquire("held").await;
    cut_off_twice(&cluster[1], "held").await;
    assert_eq!(cluster[0].get("held").as_deref(), Some(held));
    cluster[2].command(&["ACL", "SETUSER", "default", "+evalsha"]);
    assert!(is_on(&cluster, &grant, &[0]).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_fails_at_the_grant_does_not_cost_the_lock_beside_a_dead_attempt() {
    let (world, client, _) = pair_of_format(3, 5).await;
    let number = world.clock().wall().as_micros();
    for node in &world.memory[..2] {
        let attempt = Op::Acquire {
            lock: Resource::new("r").unwrap(),
            owner: OwnerId::new("dead").unwrap(),
            lease: MAX_LEASE,
            round_id: RoundId::new(number, 1),
            token: FencingToken::new(number),
            mode: AcquireMode::Adopt,
            turn: None,
            min_hold: Duration::ZERO,
        };
        assert_eq!(node.apply(&attempt).vote, Vote::Granted);
    }
    sleep(ms(10)).await;
    let grant = client.acquire("r", once()).await.unwrap();
    world.faulty[4].always(AWAY);
    sleep(ms(100)).await;
    client.extend(&grant, MINUTE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rounds_up_to_the_cutoff_do_not_count() {
    let (cluster, client) = real(1).await;
    let soon = |seconds: u32| SystemClock.wall().plus(SECOND * seconds).as_micros().to_string();
    for (name, kind) in [("plain", once()), ("reader", once().shared())] {
        let cutoff = &format!("everlock~released:everlock~cutoff:{name}");
        let grant = client.acquire(name, kind.clone()).await.unwrap();
        cluster[0].command(&["ZADD", "everlock~tokens", &soon(60), cutoff]);
        assert_unavailable(&client.extend(&grant, MINUTE).await);
        client.release(&grant).await.unwrap();
        // A cutoff ahead of the client's clock, as a holder sets it. The next round that counts has a higher number.
        let ahead = soon(1);
        cluster[0].command(&["ZADD", "everlock~tokens", &ahead, cutoff, &ahead, name]);
        let grant = client.acquire(name, kind).await.unwrap();
        assert!(grant.step().to_string() > ahead, "{name}");
        client.extend(&grant, MINUTE).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_holders_replace_stale_keys_beside_a_rival_and_a_dead_node() {
    let (cluster, rival) = real_for_a_crowd(5).await;
    leave_key(&cluster, "shared", once().permits(25).take(25), &[0]).await;
    let stale = "1000000000000000:0000000000000001 dead";
    let clients = join_all((0..50).map(|_| builder(&cluster).node_timeout(SLOW_STEP).connect()));
    let clients: Vec<_> = clients.await.into_iter().map(Result::unwrap).collect();
    for number in (0..50).step_by(2) {
        cluster[0].command(&["SET", &format!("r{number}"), stale, "PX", "110000"]);
    }
    cluster.kill(4);
    let acquire = async |(number, client): (usize, &Redlock)| match number % 2 {
        0 => client.acquire(format!("r{number}"), once()).await.unwrap(),
        _ => client.acquire("shared", once().permits(25)).await.unwrap(),
    };
    let grants = join_all(clients.iter().enumerate().map(acquire)).await;
    for grant in &grants {
        rival.acquire(grant.resource(), once()).await.unwrap_err();
    }
    for grant in &grants {
        assert!(is_on(&cluster, grant, &[0, 1, 2, 3]).await, "{grant:?}");
    }
    cluster.kill(3);
    for (client, grant) in clients.iter().zip(&grants) {
        client.extend(grant, MINUTE).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_holders_replace_placeholders_beside_a_rival_and_a_dead_node() {
    let (cluster, rival) = real_for_a_crowd(5).await;
    let clients = join_all((0..50).map(|_| builder(&cluster).node_timeout(SLOW_STEP).connect()));
    let clients: Vec<_> = clients.await.into_iter().map(Result::unwrap).collect();
    let kinds = [once(), once().shared(), once().permits(2)];
    let acquire = async |(number, client): (usize, &Redlock)| {
        let grant = client.acquire(format!("r{number}"), kinds[number % 3].clone()).await.unwrap();
        assert!(is_on(&cluster, &grant, &[0, 1, 2, 3, 4]).await && client.drained(SLOW_STEP).await);
        grant
    };
    let grants = join_all(clients.iter().enumerate().map(acquire)).await;
    // The holders repeat a copy for a second if that is gone, and for longer on a busy machine.
    sleep(ms(3_000)).await;
    cluster.kill(4);
    let names = || grants.iter().map(|grant| grant.resource().as_str());
    for name in names() {
        cluster[0].command(&[
            "SET",
            name,
            "1000000000000000:0000000000000001 dead",
            "PX",
            "110000",
        ]);
    }
    cluster[1].command(&["FLUSHALL"]);
    let is_blocked = |name| cluster[1].get(name).is_some_and(|it| it.contains("placeholder"));
    let is_rebuilt = async || names().all(is_blocked) && missing_votes(&rival).await == 1;
    assert!(eventually(SLOW_STEP, is_rebuilt).await);
    // The holders need a quorum first.
    for name in names() {
        cluster[0].command(&["DEL", name]);
    }
    let holders = || clients.iter().zip(&grants);
    let extend = async |(client, grant): (&Redlock, &Grant)| {
        client.extend(grant, MINUTE).await.unwrap();
        rival.acquire(grant.resource(), once()).await.unwrap_err();
    };
    join_all(holders().map(extend)).await;
    for grant in &grants {
        assert!(is_on(&cluster, grant, &[0, 1, 2, 3]).await, "{grant:?}");
    }
    cluster.kill(3);
    join_all(holders().map(extend)).await;
}
