//! Hazard: a revoked holder keeps its lock, a revocation hits a later holder, or two holders overlap.

use everlock::cluster::Limits;
use everlock::operator::ListedKind;

use super::listing::listed;
use crate::support::pair_of_format;
use crate::support::prelude::*;

#[track_caller]
fn is_revoked<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.unwrap_err();
    assert!(matches!(error, Error::Revoked { .. }), "{error:?}");
}

/// The rules that nodes in memory and real servers share.
async fn only_that_acquisition_ends(holder: &Redlock, operator: &Redlock) {
    let owner = OwnerId::new("job#web-1").unwrap();
    let options = || patient().lease(MINUTE).owner(owner.clone());
    assert!(matches!(operator.revoke("r", None).await, Err(Error::NotHeld { .. })));
    let grant = holder.acquire("r", options()).await.unwrap();
    let neighbour = holder.acquire("other", options()).await.unwrap();
    holder.drained(SLOW_STEP).await;
    let first = listed(operator, "r").await[0].holders[0].acquisition;

    for revoked in join_all((0..50).map(|_| operator.revoke("r", first))).await {
        let holders = revoked.unwrap().holders;
        assert_eq!((holders.len(), holders[0].note.as_deref()), (1, Some("web-1")));
    }
    assert!(listed(operator, "r").await[0].holders[0].is_revoked);
    is_revoked(holder.extend(&grant, MINUTE).await);
    is_revoked(holder.extend_by((grant.resource(), &owner), SECOND).await);
    is_revoked(holder.acquire("r", options()).await);
    is_revoked(holder.acquire("r", options().fifo(true)).await);
    holder.extend(&neighbour, MINUTE).await.unwrap();
    assert!(grant.is_valid());
    assert!(matches!(operator.acquire("r", once()).await, Err(Error::Contended { .. })));

    holder.release(&grant).await.unwrap();
    let later = holder.acquire("r", options()).await.unwrap();
    assert!(matches!(operator.revoke("r", first).await, Err(Error::HeldByAnother { .. })));
    holder.extend(&later, MINUTE).await.unwrap();
    drop(holder.acquire("r", options()).await.unwrap());
    holder.drained(SLOW_STEP).await;
    operator.revoke("r", None).await.unwrap();
    is_revoked(holder.extend(&later, MINUTE).await);
}

/// The same for readers and permits.
async fn each_holder_of_a_shared_lock_ends_alone(holder: &Redlock, operator: &Redlock) {
    let of = |note: usize| once().owner(OwnerId::new(format!("s3cret{note}#{note}")).unwrap());
    for (key, kind, count) in
        [("readers", ListedKind::Shared, 50), ("permits", ListedKind::Permits, 3)]
    {
        let options = |note| if count == 3 { of(note).permits(3) } else { of(note).shared() };
        let mut grants = Vec::new();
        for note in 0..count {
            grants.push(holder.acquire(key, options(note)).await.unwrap());
        }
        holder.drained(SLOW_STEP).await;
        let writer = operator.clone();
        let writer = tokio::spawn(async move { writer.acquire(key, patient()).await });
        assert!(eventually(SETTLED, async || listed(operator, key).await[0].waiters == 1).await);
        let lock = listed(operator, key).await.remove(0);
        let notes: Vec<usize> =
            lock.holders.iter().map(|it| it.note.as_ref().unwrap().parse().unwrap()).collect();
        assert_eq!((lock.kind, notes), (kind, (0..count).collect()));

        assert_eq!(
            operator.revoke(key, lock.holders[1].acquisition).await.unwrap().holders.len(),
            1
        );
        is_revoked(holder.extend(&grants[1], MINUTE).await);
        is_revoked(holder.acquire(key, options(1)).await);
        holder.extend(&grants[0], MINUTE).await.unwrap();
        assert_eq!(operator.revoke(key, None).await.unwrap().holders.len(), count);
        for grant in &grants {
            is_revoked(holder.extend(grant, MINUTE).await);
            assert!(!writer.is_finished());
            holder.release(grant).await.unwrap();
        }
        drop(timeout(SETTLED, writer).await.unwrap().unwrap().unwrap());
    }

    let reader = holder.lock("up", once().upgradable()).await.unwrap();
    holder.drained(SLOW_STEP).await;
    operator.revoke("up", None).await.unwrap();
    is_revoked(reader.upgrade().await);
    let writer = holder.lock("down", once()).await.unwrap();
    holder.drained(SLOW_STEP).await;
    operator.revoke("down", None).await.unwrap();
    is_revoked(writer.downgrade().await);
    let reader = holder.lock("upgraded", once().upgradable()).await.unwrap();
    let writer = reader.upgrade().await.unwrap();
    holder.drained(SLOW_STEP).await;
    let lock = listed(operator, "upgraded").await.remove(0);
    assert_eq!((lock.kind, lock.holders.len()), (ListedKind::Exclusive, 1));
    operator.revoke("upgraded", lock.holders[0].acquisition).await.unwrap();
    is_revoked(holder.extend(&**writer, MINUTE).await);
}

/// The same for minimum holds.
async fn a_minimum_hold_ends(holder: &Redlock, operator: &Redlock) {
    let daily =
        || once().min_hold(24 * 60 * MINUTE).owner(OwnerId::fresh().with_note("daily").unwrap());
    holder.lock("done", daily()).await.unwrap().release().await.unwrap();
    holder.drained(SLOW_STEP).await;
    let lock = listed(operator, "done").await.remove(0);
    assert_eq!((lock.kind, lock.holders[0].note.as_deref()), (ListedKind::Finished, Some("daily")));
    let revoked = operator.revoke("done", lock.holders[0].acquisition).await.unwrap();
    assert_eq!(revoked.holders[0].remaining, Some(Duration::ZERO));
    drop(operator.acquire("done", once()).await.unwrap());

    // If this job hangs, it has the lock for the maximum lease. If it ends, no minimum is left.
    let running = holder.lock("runs", daily()).await.unwrap();
    holder.drained(SLOW_STEP).await;
    let revoked = operator.revoke("runs", None).await.unwrap();
    assert_eq!(revoked.holders[0].remaining, operator.max_lease());
    let remaining = listed(operator, "runs").await[0].holders[0].remaining;
    assert!(Some(running.remaining()) < remaining && remaining <= operator.max_lease());
    running.release().await.unwrap();
    drop(operator.acquire("runs", once()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn only_that_acquisition_ends_in_memory() {
    let (_world, holder, operator) = simulated_pair(5).await;
    only_that_acquisition_ends(&holder, &operator).await;
    let (_world, holder, operator) = pair_of_format(3, 5).await;
    each_holder_of_a_shared_lock_ends_alone(&holder, &operator).await;
    a_minimum_hold_ends(&holder, &operator).await;
}

#[tokio::test]
async fn only_that_acquisition_ends_on_servers_of_which_one_is_dead() {
    let cluster = RedisCluster::start(3);
    let urls = || cluster.urls().into_iter().map(|url| format!("{url}?prefix=app:"));
    let builder =
        || bare().node_urls(urls()).node_timeout(2 * SECOND).initialise_new(Some(MAX_LEASE));
    let (holder, operator) =
        (builder().connect().await.unwrap(), builder().connect().await.unwrap());
    cluster.kill(0);
    only_that_acquisition_ends(&holder, &operator).await;
    assert_eq!(cluster[1].log().matches("is revoked").count(), 2, "{}", cluster[1].log());
    each_holder_of_a_shared_lock_ends_alone(&holder, &operator).await;
    a_minimum_hold_ends(&holder, &operator).await;
    cluster.kill(1);
    assert_unavailable(&operator.revoke("other", None).await);
}

#[tokio::test(start_paused = true)]
async fn a_guard_reports_the_loss_and_keeps_the_lock_until_its_work_has_ended() {
    for is_dropped in [false, true] {
        let (_world, holder, rival) = simulated_pair(3).await;
        let guard = holder.lock("r", once().lease(30 * SECOND)).await.unwrap();
        let waiting = acquiring(&rival, patient());
        sleep(SECOND).await;
        rival.revoke("r", None).await.unwrap();
        assert_eq!(timeout(10 * SECOND, guard.lost()).await, Ok(LossReason::Gone));
        assert!(guard.is_revoked() && !guard.is_valid());
        sleep(10 * SECOND).await;
        assert!(!waiting.is_finished(), "the work still runs");
        if is_dropped {
            drop(guard);
        } else {
            assert!(matches!(guard.release().await, Err(Error::Lost)));
        }
        drop(timeout(SECOND, waiting).await.unwrap().unwrap().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_ignores_it_loses_the_lock_with_its_lease() {
    let (world, holder, rival) = simulated_pair(3).await;
    let grant = holder.acquire("r", once().lease(MINUTE)).await.unwrap();
    sleep(SECOND).await;
    let remaining = rival.revoke("r", None).await.unwrap().holders[0].remaining.unwrap();
    assert!(grant.remaining() <= remaining && remaining < MINUTE);
    while grant.remaining() > SECOND {
        is_revoked(holder.extend(&grant, MINUTE).await);
        sleep(SECOND).await;
    }
    let next = rival.acquire("r", AcquireOptions::new().wait(3 * SECOND)).await.unwrap();
    assert!(!grant.is_valid());
    rival.release(&next).await.unwrap();
    sleep(11 * SECOND).await;
    world.is_clean(&rival).await;
}

#[tokio::test]
async fn rebuilt_nodes_keep_a_revocation() {
    let (cluster, client) = real(3).await;
    let grant = client.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    client.revoke("r", None).await.unwrap();
    for node in 0..2 {
        cluster.kill(node);
        cluster.restart(node);
        assert!(all_vote(&client, 30 * SECOND).await);
    }
    cluster.kill(2);
    is_revoked(client.extend(&grant, MAX_LEASE).await);
}

#[tokio::test]
async fn the_lock_of_another_redlock_client_is_left_alone() {
    let (cluster, client) = real(1).await;
    cluster[0].command(&["SET", "r", "their#s3cret"]);
    let error = client.revoke("r", None).await.unwrap_err();
    assert!(matches!(error, Error::Config(ConfigError::ForeignLock)), "{error}");
    assert!(cluster[0].keys().iter().all(|key| !key.contains("revoked")));
}

#[tokio::test]
async fn a_minimum_hold_ends_after_a_change_of_the_limits_but_no_earlier_lease_does() {
    let (cluster, client) = real_for_a_crowd(3).await;
    let old = client.acquire("old", once().lease(MAX_LEASE)).await.unwrap();
    let _job = client.lock("job", once().min_hold(30 * 24 * 60 * MINUTE)).await.unwrap();
    client.drained(SLOW_STEP).await;
    let limits = Limits::new().max_lease(MINUTE).recovery_wait(MINUTE);
    operator(cluster.urls()).set(limits).await.unwrap();
    for key in ["old", "job"] {
        client.revoke(key, None).await.unwrap();
        let remaining = listed(&client, key).await[0].holders[0].remaining.unwrap();
        assert!(old.remaining() <= remaining && remaining <= MAX_LEASE, "{key}: {remaining:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversion_that_overtakes_a_revocation_is_revoked_or_reported() {
    let owner = OwnerId::new("owner").unwrap();
    let as_owner = || once().owner(owner.clone()).lease(MINUTE);
    for (first, conversion) in
        [(as_owner().upgradable(), as_owner().upgrade()), (as_owner(), as_owner().downgrade())]
    {
        for is_named in [false, true] {
            let (world, client, _) = pair_of_format(3, 3).await;
            let (operator, links) = world.client_with_links(3).await;
            let _first = client.acquire("r", first.clone()).await.unwrap();
            let listed = operator.list("r", None).await.unwrap().locks[0].holders[0].acquisition;
            let is_revocation = is_copy;
            for link in &links {
                link.plan(only(is_revocation, Mishap::RequestDelayed(ms(20))));
            }
            let converting = async {
                sleep(ms(10)).await;
                client.acquire("r", conversion.clone()).await.unwrap()
            };
            let revoking = operator.revoke("r", listed.filter(|_| is_named));
            let (revoked, converted) = tokio::join!(revoking, converting);
            let extended = client.extend(&converted, MINUTE).await;
            if is_named {
                assert!(matches!(revoked, Err(Error::HeldByAnother { .. })), "{revoked:?}");
                extended.unwrap();
            } else {
                assert!(revoked.unwrap().holders[0].remaining > Some(SECOND));
                assert!(matches!(extended, Err(Error::Revoked { .. })), "{extended:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_conversions_do_not_escape_their_revocations_with_a_dead_node() {
    let (cluster, operator) = real_for_a_crowd(3).await;
    let clients = join_all((0..2).map(|_| client_in_a_crowd(&cluster))).await;
    cluster.kill(2);
    let race = async |number: u64| {
        let name = format!("r{number}");
        let as_owner = || once().owner(OwnerId::new("owner").unwrap()).lease(MAX_LEASE);
        let (first, conversion) = match number % 2 {
            0 => (as_owner().upgradable(), as_owner().upgrade()),
            _ => (as_owner(), as_owner().downgrade()),
        };
        let first = clients[0].acquire(&name, first.retries(20)).await.unwrap();
        let converting = async {
            sleep(ms(number / 4)).await;
            clients[1].acquire(&name, conversion).await
        };
        let (revoked, converted) = tokio::join!(operator.revoke(&name, None), converting);
        if revoked.is_err() {
            operator.revoke(&name, None).await.unwrap();
        }
        match converted {
            Ok(grant) => is_revoked(clients[0].extend(&grant, MAX_LEASE).await),
            Err(_) => assert!(clients[0].extend(&first, MAX_LEASE).await.is_err(), "{name}"),
        }
        assert_contended(&operator.acquire(&name, once()).await);
    };
    join_all((0..50).map(race)).await;
}

#[tokio::test]
async fn a_revocation_ends_the_minimum_hold_that_a_downgrade_has_kept() {
    let (_cluster, on_servers) = real_for_a_crowd(3).await;
    let (_world, in_memory, _) = pair_of_format(3, 3).await;
    for client in [on_servers, in_memory] {
        let own = || once().owner(OwnerId::new("daily").unwrap()).retries(20);
        let _writer = Typed::job(own(), 24 * 60 * MINUTE).acquire(&client, "r").await.unwrap();
        let reader = client.acquire("r", own().downgrade()).await.unwrap();
        let other = client.acquire("r", once().shared().retries(20)).await.unwrap();
        client.drained(SLOW_STEP).await;
        let acquisition = listed(&client, "r").await[0].holders[0].acquisition;

        let stated = client.revoke("r", acquisition).await.unwrap().holders[0].remaining;
        assert_eq!(stated, client.max_lease());
        client.extend(&other, MINUTE).await.unwrap();
        client.release(&other).await.unwrap();
        is_revoked(client.extend(&reader, MINUTE).await);
        let refusal = client.acquire("r", once()).await.unwrap_err();
        let Error::Contended { retry_after, .. } = refusal else { panic!("{refusal:?}") };
        assert!(Some(reader.remaining()) < retry_after && retry_after <= stated, "{refusal:?}");
    }
}
