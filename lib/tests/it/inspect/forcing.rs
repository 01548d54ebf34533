//! Hazard: no tool shows or frees a name, a freed value comes back, or a release by force ends the next holder.

use everlock::operator::{ListedKind, ListedLock};

use super::listing::listed;
use crate::rebuild::missed_releases::lose_data;
use crate::support::prelude::*;

async fn with_leftovers(client: &Redlock) -> Vec<ListedLock> {
    let page = client.list_with_leftovers("", None).await.unwrap();
    assert_eq!(page.cursor, None);
    page.locks
}

async fn each_kind_of_holder_ends(holder: &Redlock, operator: &Redlock) {
    let daily = once().min_hold(24 * 60 * MINUTE);
    for (key, options, count, kind) in [
        ("plain", once(), 1, ListedKind::Exclusive),
        ("minimum", daily.clone(), 1, ListedKind::Exclusive),
        ("readers", once().shared(), 150, ListedKind::Shared),
        ("permits", once().permits(3), 3, ListedKind::Permits),
    ] {
        let (mut grants, mut guards) = (Vec::new(), Vec::new());
        for _ in 0..count {
            if key == "minimum" {
                guards.push(holder.lock(key, options.clone()).await.unwrap());
                grants.push(Grant::clone(&guards[0]));
            } else {
                grants.push(holder.acquire(key, options.clone()).await.unwrap());
            }
        }
        holder.extend(&grants[0], MINUTE).await.unwrap();
        holder.drained(SLOW_STEP).await;
        let waiter = holder.clone();
        let waiting = tokio::spawn(async move { waiter.acquire(key, patient()).await });
        assert!(eventually(SETTLED, async || listed(operator, key).await[0].waiters == 1).await);

        let ended = operator.force_release(key, None).await.unwrap();
        assert_eq!(ended.kind, kind, "{ended:?}");
        assert!(ended.holders.len() >= count, "{ended:?}");
        let next = woken(waiting).await;
        assert!(grants.iter().all(|grant| grant.token() < next.token()), "{key}");
        assert!(holder.extend(&grants[0], MINUTE).await.is_err(), "{key}");
        holder.drained(SLOW_STEP).await;
        let late = operator.force_release(key, Some(ended.latest)).await;
        assert!(matches!(late, Err(Error::HeldByAnother { .. })), "{late:?}");
        holder.extend(&next, MINUTE).await.unwrap();
        holder.release(&next).await.unwrap();
    }

    holder.lock("finished", daily).await.unwrap().release().await.unwrap();
    let reader = holder.lock("upgraded", once().upgradable()).await.unwrap();
    let _writer = reader.upgrade().await.unwrap();
    holder.drained(SLOW_STEP).await;
    for key in ["finished", "upgraded"] {
        operator.force_release(key, None).await.unwrap();
        assert_not_held(&operator.force_release(key, None).await);
    }
    assert_eq!(with_leftovers(operator).await, []);
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_holder_ends_in_memory() {
    let (_world, holder, operator) = pair_of_format(3, 5).await;
    each_kind_of_holder_ends(&holder, &operator).await;
}

#[tokio::test]
async fn each_kind_of_holder_ends_on_servers_of_which_one_is_dead() {
    let (cluster, holder) = real_for_a_crowd(3).await;
    let operator = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    cluster.kill(0);
    each_kind_of_holder_ends(&holder, &operator).await;
    assert_eq!(cluster[1].log().matches("is released by force").count(), 6, "{}", cluster[1].log());
    drop(holder.acquire("r", once()).await.unwrap());
    assert_eq!(operator.occupants("r").await.unwrap().silent.len(), 1);
    cluster.kill(1);
    assert_unavailable(&operator.force_release("r", None).await);
}

#[tokio::test(start_paused = true)]
async fn permits_end() {
    let (_world, holder, operator) = simulated_pair(3).await;
    for _ in 0..2 {
        drop(holder.acquire("r", once().permits(2)).await.unwrap());
    }
    sleep(SECOND).await;
    let ended = operator.force_release("r", None).await.unwrap();
    assert_eq!((ended.kind, ended.holders.len()), (ListedKind::Permits, 2));
    drop(operator.acquire("r", once().exclusive()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn fifty_operators_end_only_the_holder_that_they_saw() {
    let (_world, holder, operator) = pair_of_format(3, 3).await;
    let _stuck = holder.lock("r", once()).await.unwrap();
    let latest = operator.occupants("r").await.unwrap().latest;
    let waiting = acquiring(&holder, patient());
    let force = async |delay| {
        sleep(ms(delay)).await;
        operator.force_release("r", Some(latest)).await
    };
    assert!(join_all((0..50).map(force)).await.iter().any(Result::is_ok));
    holder.extend(&woken(waiting).await, MINUTE).await.unwrap();
}

async fn rebuild(cluster: &RedisCluster, client: &Redlock, node: usize) {
    cluster.kill(node);
    cluster.restart(node);
    assert!(all_vote(client, 30 * SECOND).await);
}

#[tokio::test]
async fn placeholders_and_leftovers_are_shown_and_stay_deleted() {
    let (cluster, client) = real_for_a_crowd(3).await;
    // Two peers with different owners give the rebuilt node a placeholder. One for another Redlock client has the
    // highest number that there is.
    for key in ["ours", "foreign"] {
        let grant = client.acquire(key, once()).await.unwrap();
        held_everywhere(&cluster, &grant).await;
        client.drained(SLOW_STEP).await;
        let value = cluster[1].get(key).unwrap();
        let other = if key == "ours" { format!("{value}x#other") } else { "theirs".to_owned() };
        cluster[1].command(&["SET", key, &other, "PX", "100000"]);
    }
    drop(client);
    let client = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    rebuild(&cluster, &client, 0).await;
    for key in ["ours", "foreign"] {
        cluster[2].command(&["DEL", key]);
        let placeholder = cluster[0].get(key).unwrap();
        assert!(placeholder.contains("placeholder"), "{placeholder}");
        // The placeholder may stand for the owner beside it.
        let (status, lock) = (client.status(key).await.unwrap(), listed(&client, key).await);
        assert_eq!(status.holder.unwrap().note, lock[0].holders[0].note);
        assert!(!status.is_blocked && status.leftovers[0].is_placeholder);
        cluster[1].command(&["SET", key, &placeholder, "PX", "100000"]);
    }
    let grant = client.acquire("last", once()).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    client.drained(SLOW_STEP).await;
    for node in 0..2 {
        cluster[node].command(&["DEL", "last"]);
    }

    let kinds: Vec<_> = listed(&client, "").await.iter().map(|lock| lock.kind).collect();
    assert_eq!(kinds, [ListedKind::Placeholder; 2]);
    let locks = with_leftovers(&client).await;
    assert_eq!(locks.len(), 3, "{locks:?}");
    for lock in locks {
        let (status, is_last) =
            (client.status(&lock.name).await.unwrap(), lock.name.as_str() == "last");
        assert_eq!((status.is_blocked, lock.kind == ListedKind::Leftover), (!is_last, is_last));
        for leftovers in [status.leftovers, lock.leftovers] {
            let found: Vec<_> = leftovers.iter().map(|it| (it.is_placeholder, it.nodes)).collect();
            assert_eq!(found, [if is_last { (false, 1) } else { (true, 2) }]);
        }
        let latest = client.occupants(&lock.name).await.unwrap().latest;
        client.force_release(&lock.name, Some(latest)).await.unwrap();
    }
    rebuild(&cluster, &client, 1).await;
    assert_eq!(locks_left(&cluster), [""; 0]);
    for key in ["ours", "foreign", "last"] {
        let next = client.acquire(key, once()).await.unwrap();
        held_everywhere(&cluster, &next).await;
        assert!(grant.token() < next.token());
        let number = cluster[2].command(&["ZSCORE", "everlock~tokens", key]);
        assert!(!number.contains("e+") && !number.contains("99999999"), "{number}");
    }
}

#[tokio::test]
async fn a_former_holder_does_not_bring_back_its_lock_through_a_node_that_was_down() {
    let cluster = RedisCluster::start_durable(3);
    let connect = async || {
        let builder = builder(&cluster).node_timeout(5 * SECOND);
        builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap()
    };
    let (holder, hour) = (connect().await, 60 * MINUTE);
    let kinds =
        [("whole", once(), ms(0)), ("permit", once().permits(1), ms(0)), ("job", once(), hour)];
    let mut grants = Vec::new();
    for (name, kind, minimum) in kinds {
        let request = Typed::job(kind.lease(MAX_LEASE).retries(20), minimum);
        grants.push(request.acquire(&holder, name).await.unwrap());
        holder.drained(SLOW_STEP).await;
        assert!(eventually(SLOW_STEP, async || cluster[2].get(name).is_some()).await);
    }
    drop(holder);
    // The operator's command ends before the node is back, so its releases never arrive there.
    let link = FaultProxy::in_front_of(&cluster[2]).await;
    link.door(Door::Closed).await;
    let operator = bare().node_urls([cluster[0].url(), cluster[1].url(), link.url()]);
    let operator = operator.node_timeout(SLOW_STEP).connect().await.unwrap();
    for grant in &grants {
        operator.force_release(grant.resource(), None).await.unwrap();
    }

    let holder = connect().await;
    assert!(all_vote(&holder, SLOW_STEP).await);
    assert_not_held(&holder.extend(&grants[0], MAX_LEASE).await);
    assert_not_held(&holder.extend(&grants[1], MAX_LEASE).await);
    let job = LockRef::from((grants[2].resource(), grants[2].owner())).min_hold(hour);
    // A slow node counts as if it had had the lock.
    let finished = holder.release(job).await;
    assert!(matches!(finished, Ok(_) | Err(Error::NotHeld { .. })), "{finished:?}");
    assert!(holder.drained(SLOW_STEP).await);
    drop(holder);

    let next = connect().await;
    lose_data(&cluster, 0, &next).await;
    assert_eq!(locks_left(&cluster), [""; 0]);
    for grant in &grants {
        drop(next.acquire(grant.resource(), once().retries(20)).await.unwrap());
    }
}
