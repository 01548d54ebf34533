//! Hazard: a lock with a minimum hold is free too early or too late, or its holder misses a loss.

use std::pin::pin;

use everlock::cluster::Cluster;
use everlock::internal::MAX_MIN_HOLD;
use everlock_testkit::poll_at_most;

use crate::support::prelude::*;

const HOUR: Duration = Duration::from_hours(1);

fn job(minimum: Duration) -> AcquireOptions {
    once().lease(15 * SECOND).min_hold(minimum)
}

/// Nodes in memory that have format 3, and a client.
async fn in_format_3(nodes: usize) -> (World, Redlock) {
    let world = World::uninitialised(nodes);
    let cluster = Cluster::of(world.nodes(), Arc::new(world.clock()), Arc::new(Dice::new(0)));
    cluster.init_with(with_format(3, 5 * MINUTE)).await.unwrap();
    let client = world.client(100).await;
    (world, client)
}

/// The steps that nodes in memory and Redis must answer alike.
async fn finishes(client: &Redlock) {
    let owner = OwnerId::new("secret#nightly").unwrap();
    let guard = client.lock_all(["r", "s"], job(MAX_MIN_HOLD).owner(owner.clone())).await.unwrap();
    assert!(guard.remaining() <= 15 * SECOND);
    let holder = async |name| client.status(name).await.unwrap().holder.unwrap();
    let running = holder("r").await;
    assert!(!running.finished && running.remaining > Some(MAX_MIN_HOLD.saturating_sub(MINUTE)));
    guard.release().await.unwrap();
    for name in ["r", "s"] {
        let finished = holder(name).await;
        assert!(finished.finished && finished.note.as_deref() == Some("nightly"), "{finished:?}");
        assert!(finished.remaining > Some(MAX_MIN_HOLD.saturating_sub(MINUTE)));
        assert_contended(&client.acquire(name, once()).await);
        assert_contended(&client.acquire(name, once().owner(owner.clone())).await);
    }
    let name = Resource::new("r").unwrap();
    let lock = LockRef::from((&name, &owner));
    assert!(client.extend(lock.clone(), SECOND).await.is_err());
    let stranger = client.release(LockRef::from((&name, &OwnerId::fresh())).min_hold(SECOND)).await;
    assert!(matches!(stranger, Err(Error::HeldByAnother { .. })), "{stranger:?}");
    // A repeated release succeeds, and never makes the hold longer.
    client.release(lock.clone().min_hold(HOUR)).await.unwrap();
    client.release(lock.clone().min_hold(MAX_MIN_HOLD)).await.unwrap();
    assert!(holder("r").await.remaining <= Some(HOUR));
    client.release(lock).await.unwrap();

    let guard = client.lock("r", job(ms(700))).await.unwrap();
    guard.release().await.unwrap();
    let left = client.status("r").await.unwrap().holder.and_then(|holder| holder.remaining);
    assert!(left <= Some(ms(700)), "{left:?}");
    let next = client.lock("r", patient().min_hold(ms(1))).await.unwrap();
    sleep(ms(20)).await;
    next.release().await.unwrap();
    assert_eq!(client.status("r").await.unwrap().holder, None);
}

#[tokio::test]
async fn a_finished_job_keeps_its_lock_for_the_rest_of_its_minimum() {
    let ((_cluster, on_redis), (_world, in_memory)) = tokio::join!(real(3), in_format_3(3));
    tokio::join!(finishes(&on_redis), finishes(&in_memory));
}

#[tokio::test(start_paused = true)]
async fn a_job_on_ten_machines_runs_once_in_each_period() {
    let (world, _) = in_format_3(5).await;
    let clients = join_all((0..10).map(|seed| world.client(seed))).await;
    for _ in 0..3 {
        let next = Instant::now() + 10 * SECOND;
        let runs = clients.iter().zip(0..).map(async |(client, number)| {
            sleep(ms(800) * number).await;
            client.with_lock("r", job(9 * SECOND), async |_| sleep(SECOND).await).await.is_ok()
        });
        assert_eq!(join_all(runs).await.into_iter().filter(|has_run| *has_run).count(), 1);
        tokio::time::sleep_until(next).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_is_not_skipped_if_the_votes_are_split() {
    let (world, _) = in_format_3(3).await;
    let clients = join_all((0..3).map(|seed| world.client_with_links(seed))).await;
    let runs = clients.iter().enumerate().map(async |(own, (client, links))| {
        // Each client reaches its own node first.
        for (node, link) in links.iter().enumerate() {
            link.always(Mishap::RequestDelayed(ms(if node == own { 1 } else { 10 })));
        }
        // Votes tell owners apart by the time of their rounds.
        sleep(ms(1) * u32::try_from(own).unwrap()).await;
        client.lock("r", job(HOUR)).await.is_ok()
    });
    assert_eq!(join_all(runs).await.into_iter().filter(|has_run| *has_run).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_noticed_as_soon_as_without_a_minimum() {
    let (world, client) = in_format_3(3).await;
    let lease = 15 * SECOND;
    let guard = client.lock("gone", job(HOUR)).await.unwrap();
    sleep(MINUTE).await;
    assert!(guard.remaining() <= lease);
    client.release((guard.resource(), guard.owner())).await.unwrap();
    assert_eq!(timeout(lease / 3, guard.lost()).await, Ok(LossReason::Gone));

    let guard = client.lock("r", job(HOUR)).await.unwrap();
    sleep(MINUTE).await;
    world.always(Mishap::Refused(FaultKind::Refused));
    assert_eq!(timeout(lease, guard.lost()).await, Ok(LossReason::Expired));
    world.heal();
    sleep(MINUTE).await;
    assert_contended(&client.acquire("r", once()).await);
}

#[tokio::test]
async fn a_finished_job_survives_the_loss_of_each_node_in_turn() {
    let (cluster, client) = real(3).await;
    cluster.kill(2);
    client.lock("r", job(HOUR)).await.unwrap().release().await.unwrap();
    for node in [2, 1, 0] {
        cluster.restart(node);
        let has_copy = async || !locks_on(&cluster[node]).is_empty();
        assert!(eventually(SLOW_STEP, has_copy).await && all_vote(&client, SLOW_STEP).await);
    }
    let holder = client.status("r").await.unwrap().holder.unwrap();
    assert!(holder.finished && holder.remaining > Some(58 * MINUTE), "{holder:?}");
    assert_contended(&client.acquire("r", once()).await);
}

#[tokio::test(start_paused = true)]
async fn a_release_of_several_keys_continues_if_it_is_dropped() {
    let names = ["r", "s"].map(|name| Resource::new(name).unwrap());
    for way in ["guard", "name", "step", "token"] {
        let (world, client) = in_format_3(3).await;
        let options = job(MINUTE).lease(5 * MINUTE);
        let guard = client.lock_all(names.clone(), options).await.unwrap();
        let held = guard.held();
        let both = |first: LockRef| first.also([names[1].clone()]).min_hold(MINUTE);
        let by_name = both(LockRef::from((&names[0], held.owner())));
        let lock = match way {
            "step" => by_name.after(&held.step()),
            "token" => both(LockRef::under(&names[0], held.owner(), held.token())),
            _ => by_name,
        };
        sleep(SECOND).await;
        world.always(Mishap::ReplyDelayed(ms(20)));
        if way == "guard" {
            assert_eq!(poll_at_most(1, pin!(guard.release())).await.map(drop), None);
        } else {
            assert_eq!(poll_at_most(1, pin!(client.release(lock))).await.map(drop), None);
        }
        sleep(SECOND).await;
        for name in &names {
            let holder = client.status(name).await.unwrap().holder.unwrap();
            assert!(holder.finished && holder.remaining < Some(MINUTE), "{way}: {holder:?}");
        }
    }
}

/// No renewal comes between the revocation and the release.
async fn ends_minimum_after_revocation(client: &Redlock) {
    let plain = || job(MINUTE).lease(MAX_LEASE);
    let kinds = [
        ("lock", plain()),
        ("keys", plain()),
        ("permit", plain().permits(2)),
        ("read", plain().shared()),
        ("write", plain().exclusive()),
        ("upgraded", plain().upgradable()),
        ("downgraded", plain()),
    ];
    for (kind, options) in kinds {
        for (is_revoked, is_dropped) in [(true, false), (true, true), (false, false), (false, true)]
        {
            let name = format!("{kind} {is_revoked} {is_dropped}");
            let names = [name.clone(), format!("{name}+")];
            let guard = match kind {
                "keys" => client.lock_all(&names, options.clone()).await,
                _ => client.lock(&name, options.clone()).await,
            };
            let guard = match kind {
                "upgraded" => guard.unwrap().upgrade().await,
                "downgraded" => guard.unwrap().downgrade().await,
                _ => guard,
            };
            let guard = guard.unwrap();
            if is_revoked {
                client.revoke(&name, None).await.unwrap();
            }
            if is_dropped {
                drop(guard);
            } else {
                guard.release().await.unwrap();
            }
            if is_dropped || !is_revoked {
                assert!(client.drained(SLOW_STEP).await);
            }
            let next = client.acquire_all(&names, once()).await;
            assert_eq!(next.is_ok(), is_revoked, "{name}: {next:?}");
        }
    }
}

#[tokio::test]
async fn a_revocation_that_only_the_release_meets_ends_the_minimum_of_any_kind_of_lock() {
    let (_world, in_memory) = in_format_3(3).await;
    ends_minimum_after_revocation(&in_memory).await;
    let cluster = RedisCluster::start(3);
    let on_redis = builder(&cluster).node_timeout(SLOW_STEP).initialise_new(Some(MAX_LEASE));
    ends_minimum_after_revocation(&on_redis.connect().await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn the_release_after_a_revocation_leaves_the_next_lock_of_the_owner() {
    let (world, client) = in_format_3(3).await;
    let options = job(MINUTE).owner(OwnerId::fresh());
    let guard = client.lock_all(["r", "s"], options.clone()).await.unwrap();
    client.revoke("r", None).await.unwrap();
    world.always(Mishap::ReplyDelayed(ms(20)));
    drop(guard);
    let next = client.acquire("r", options.min_hold(Duration::ZERO)).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(world.held_by("r", next.owner()), 3);
    assert_eq!(world.holders("s"), [None, None, None]);
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_wrong_clock_that_has_started_in_an_outage_keeps_the_minimum() {
    for nodes in [1, 3] {
        let (world, client) = in_format_3(nodes).await;
        let (name, owner) = (Resource::new("r").unwrap(), OwnerId::fresh());
        let _guard = client.lock("r", job(HOUR).owner(owner.clone())).await.unwrap();
        world.always(Mishap::Refused(FaultKind::Refused));
        let (ahead, _) = world.client_with_clock(2, 1_800).await;
        let lock = LockRef::from((&name, &owner)).min_hold(HOUR);
        assert_unavailable(&ahead.release(lock.clone()).await);
        // One of three stays down.
        world.faulty.iter().take(2).for_each(FaultyNode::heal);
        sleep(SECOND).await;
        for released in join_all((0..50).map(|_| ahead.release(lock.clone()))).await {
            released.unwrap();
        }
        assert_contended(&client.acquire("r", once()).await);
        let holder = client.status("r").await.unwrap().holder.unwrap();
        assert!(holder.finished && holder.remaining > Some(59 * MINUTE), "{holder:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_number_that_is_ahead_of_the_nodes_does_not_shorten_the_minimum() {
    let (world, client) = in_format_3(1).await;
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::fresh());
    let _guard = client.lock("r", job(MINUTE).owner(owner.clone())).await.unwrap();
    world.always(Mishap::Refused(FaultKind::Refused));
    let (ahead, _) = world.client_with_clock(2, 1).await;
    world.heal();
    // It learns the time from this reply, but its numbers don't go back.
    let _other = ahead.acquire("other", once()).await.unwrap();
    ahead.release(LockRef::from((&name, &owner)).min_hold(MINUTE)).await.unwrap();
    let holder = client.status("r").await.unwrap().holder.unwrap();
    assert!(holder.finished && holder.remaining > Some(ms(59_900)), "{holder:?}");
}

#[tokio::test(start_paused = true)]
async fn the_first_job_of_an_idle_client_with_a_slow_clock_keeps_its_minimum() {
    let (world, rival) = in_format_3(3).await;
    let slow = Arc::new(TokioClock::drifting(Instant::now(), -5_000));
    let client = world.builder().clock(slow).connect().await.unwrap();
    sleep(10 * MINUTE).await;
    client.lock("r", job(5 * SECOND)).await.unwrap().release().await.unwrap();
    sleep(ms(4_900)).await;
    assert_contended(&rival.acquire("r", once()).await);
    sleep(ms(200)).await;
    assert!(rival.acquire("r", once()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_release_by_an_idle_client_with_a_fast_clock_keeps_the_minimum() {
    let (world, holder) = in_format_3(3).await;
    let fast = Arc::new(TokioClock::drifting(Instant::now(), 5_000));
    let idle = world.builder().clock(fast).connect().await.unwrap();
    sleep(10 * MINUTE).await;
    let grant = holder.acquire("r", once()).await.unwrap();
    let lock = LockRef::from((grant.resource(), grant.owner())).min_hold(5 * SECOND);
    idle.release(lock).await.unwrap();
    sleep(ms(4_900)).await;
    assert_contended(&holder.acquire("r", once()).await);
    sleep(ms(200)).await;
    assert!(holder.acquire("r", once()).await.is_ok());
}

#[tokio::test]
async fn a_lock_without_a_guard_refuses_the_minimum_that_it_would_not_keep() {
    let (cluster, client) = real_for_a_crowd(1).await;
    for result in
        [client.acquire("r", job(HOUR)).await, client.acquire_all(["r", "s"], job(HOUR)).await]
    {
        let error = result.unwrap_err().to_string();
        assert!(error.starts_with("min_hold is 3600000 ms") && error.contains("`lock`"), "{error}");
    }
    assert_eq!(locks_left(&cluster), [""; 0]);
    client.lock("r", job(HOUR)).await.unwrap().release().await.unwrap();
    assert_contended(&client.acquire("r", once()).await);
}
