//! Hazard: a move to other nodes loses a lock, lets both sets of nodes grant it, or can't be finished.

use everlock::cluster::{Cluster, MoveStep, Moved};
use everlock_testkit::{Sentinels, poll_at_most};

use crate::support::prelude::*;

fn prefixed(urls: &[String], prefix: &str) -> Vec<String> {
    urls.iter().map(|url| format!("{url}?prefix={prefix}:")).collect()
}

async fn connected(urls: &[String]) -> Redlock {
    bare().node_urls(urls).node_timeout(SLOW_STEP).connect().await.unwrap()
}

/// Initialises the nodes, and acquires `r` on them.
async fn with_holder(urls: &[String]) -> (Redlock, Grant) {
    operator(urls).init_new(Some(MAX_LEASE)).await.unwrap();
    let client = connected(urls).await;
    let grant = client.acquire("r", once().retries(20)).await.unwrap();
    (client, grant)
}

async fn finish(old: &[String], new: &[String]) -> Result<Moved, ConfigError> {
    operator(old).move_to(&operator(new)).finish().await
}

/// The holder still has `r`, and other locks get higher tokens.
async fn assert_kept(urls: &[String], grant: &Grant) {
    let client = connected(urls).await;
    assert_eq!(client.max_lease(), Some(MAX_LEASE));
    let other = client.acquire("other", once().retries(50)).await.unwrap();
    assert!(other.token() > grant.token());
    client.release(&other).await.unwrap();
    assert_contended(&client.acquire("r", once()).await);
    client.extend((&Resource::new("r").unwrap(), grant.owner()), MINUTE).await.unwrap();
    client.drained(SLOW_STEP).await;
}

async fn grants(urls: &[String]) -> bool {
    let Ok(client) = bare().node_urls(urls).connect().await else { return false };
    client.readiness().await.is_ready()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_is_dropped_at_any_point_is_finished_by_the_next_one() {
    let servers = RedisCluster::start(3);
    let mut old = prefixed(&servers.urls(), "0");
    let (_, grant) = with_holder(&old).await;
    let mut stages = std::collections::BTreeSet::new();
    for polls in 1.. {
        let new = prefixed(&servers.urls(), &polls.to_string());
        let moving = operator(&old).move_to(&operator(&new));
        let ended = poll_at_most(polls, Box::pin(moving.finish()).as_mut()).await;
        let marker = servers[0].get(&format!("{}:everlock~marker", polls - 1)).unwrap();
        stages.insert(marker.split(' ').next().unwrap().to_owned());
        assert!(!(grants(&new).await && grants(&old).await), "after {polls} polls");
        assert!(finish(&old, &new).await.unwrap().overview.is_complete(), "after {polls} polls");
        assert_kept(&new, &grant).await;
        if let Some(ended) = ended {
            assert_eq!(ended.unwrap().locks, Some(1));
            break;
        }
        old = new;
    }
    assert!(stages.iter().eq(["3", "moved", "retired"]), "{stages:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_nodes_stay_retired_and_only_one_of_two_rival_moves_succeeds() {
    let (servers, sentinels) = (RedisCluster::start(3), Sentinels::builder().replicas(0).start());
    let old = servers.urls();
    let (client, grant) = with_holder(&old).await;
    held_everywhere(&servers, &grant).await;
    servers.kill(0);
    let targets = ["a", "b"].map(|prefix| prefixed(&[sentinels.url()], prefix));
    let (first, second) = tokio::join!(finish(&old, &targets[0]), finish(&old, &targets[1]));
    assert!(first.is_err() || second.is_err());
    let repeated = [finish(&old, &targets[0]).await, finish(&old, &targets[1]).await];
    let winner = repeated.iter().position(Result::is_ok).expect("a move can be finished");
    let error = repeated[1 - winner].as_ref().unwrap_err().to_string();
    assert!(error.contains("has moved to other nodes"), "{error}");
    assert_kept(&targets[winner], &grant).await;

    servers.restart(0);
    assert!(operator(&old).init_new(None).await.is_err());
    let error = operator(&old).resume().await.unwrap_err().to_string();
    assert!(error.contains("can't be resumed"), "{error}");
    assert_unavailable(&client.acquire("late", once()).await);
    assert!(refusal(&old).await.to_string().contains("has moved to other nodes"));
    assert!(matches!(refusal(&targets[1 - winner]).await, ConfigError::AwaitsMove));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_a_rival_has_interrupted_within_its_decision_is_finished() {
    let (servers, new) = (RedisCluster::start(3), RedisCluster::start(1));
    let old = servers.urls();
    let (_, grant) = with_holder(&old).await;
    held_everywhere(&servers, &grant).await;
    servers.kill(0);
    finish(&old, &new.urls()).await.unwrap();
    // As if the rival had retired node 2 just before the decision, so that the new node was not activated.
    let (marker, moved) = ("everlock~marker", servers[2].get("everlock~marker").unwrap());
    let inner = moved.splitn(3, ' ').last().unwrap();
    servers[2].command(&["SET", marker, &format!("retired rival {inner}")]);
    let active = new[0].get(marker).unwrap();
    new[0].command(&[
        "SET",
        marker,
        &format!("3 0 0 0 9000000000000000 1 - 0 old prepared {active}"),
    ]);
    assert!(!grants(&new.urls()).await);

    assert_eq!(finish(&old, &new.urls()).await.unwrap().locks, None);
    assert_eq!(servers[2].get(marker).unwrap(), moved);
    assert_kept(&new.urls(), &grant).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_that_restarts_during_the_copy_fails_the_move_until_it_is_repeated() {
    let (old, new) = (RedisCluster::start(1), RedisCluster::start_durable(3));
    let (_, grant) = with_holder(&old.urls()).await;
    let moving = operator(old.urls()).move_to(&operator(new.urls()));
    let lose_copy = async {
        new[1].command(&["DEL", "r"]);
        new.restart(1);
        // The client must reach the new run of the server.
        sleep(SECOND).await;
        Ok(())
    };
    let error = moving.finish_with(lose_copy).await.unwrap_err().to_string();
    assert!(error.contains("not finished") && error.contains("repeat"), "{error}");
    assert!(!grants(&old.urls()).await && !grants(&new.urls()).await);
    finish(&old.urls(), &new.urls()).await.unwrap();
    held_everywhere(&new, &grant).await;
    assert_kept(&new.urls(), &grant).await;

    // A repetition must not bring back a lock that has ended.
    connected(&new.urls()).await.release(&grant).await.unwrap();
    assert_eq!(finish(&old.urls(), &new.urls()).await.unwrap().locks, None);
    let _next = connected(&new.urls()).await.acquire("r", once().retries(20)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_nodes_that_have_lost_data_pass_their_wait_on() {
    let (old, new) = (RedisCluster::start(3), RedisCluster::start(1));
    let (_, grant) = with_holder(&old.urls()).await;
    held_everywhere(&old, &grant).await;
    (0..2).for_each(|node| old.restart(node));
    let moving = operator(old.urls()).move_to(&operator(new.urls()));
    assert!(moving.dry_run().await.unwrap().wait > MINUTE);
    assert!(!moving.finish().await.unwrap().overview.has_quorum());
    assert!(!grants(&new.urls()).await);
    assert!(operator(new.urls()).resume().await.unwrap().is_complete());
    assert_kept(&new.urls(), &grant).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_is_in_use_or_unsuitable_is_refused_before_anything_changes() {
    let (old, good) = (RedisCluster::start(1), RedisServer::start());
    let (client, _) = with_holder(&old.urls()).await;
    let odd = RedisServer::builder().with_clock().acl_user("u", "p", "~everlock~* +@all").start();
    let refused = async |from: &Cluster, url: String, problem: &str| {
        let moving = from.move_to(&operator([good.url(), url]));
        for error in [moving.dry_run().await.unwrap_err(), moving.finish().await.unwrap_err()] {
            let error = error.to_string();
            assert!(error.contains("nothing was changed") && error.contains(problem), "{error}");
        }
        assert!(good.keys().iter().all(|key| key == "everlock~ping"), "{problem}");
        full_turn(&client, "still").await;
    };
    let from = operator(old.urls());
    refused(&from, old[0].url(), "in use").await;
    refused(&from, odd.url_as("u", "p"), "permission").await;
    odd.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    refused(&from, odd.url(), "may evict any key").await;
    odd.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    for offset in [-30_000, 30_000] {
        odd.set_clock_offset(offset);
        refused(&from, odd.url(), "its clock differs").await;
    }
    odd.set_clock_offset(0);
    let [used, earlier, other] = ["used", "earlier", "other"].map(|it| prefixed(&[odd.url()], it));
    operator(&used).init_new(None).await.unwrap();
    refused(&from, used[0].clone(), "in use").await;
    operator(&used).move_to(&operator(&other)).prepare().await.unwrap();
    refused(&from, other[0].clone(), "from another cluster").await;
    assert!(operator(&other).init_new(None).await.is_err());
    operator(&earlier).init_new(None).await.unwrap();
    give_format_2(&odd, "earlier:");
    refused(&operator(&earlier), odd.url(), "cluster upgrade").await;
    odd.kill();
    refused(&from, odd.url(), &odd.addr().to_string()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_with_a_tombstone_stays_released_although_an_old_node_has_it() {
    let (old, new) = (RedisCluster::start(3), RedisCluster::start(1));
    let (_, grant) = with_holder(&old.urls()).await;
    let link = FaultProxy::in_front_of(&old[2]).await;
    let client = connected(&[old[0].url(), old[1].url(), link.url()]).await;
    let mut released = Vec::new();
    let names = ["writer", "reader", "extended"];
    for (name, kind) in names.into_iter().zip([once(), once().shared(), once()]) {
        let grant = client.acquire(name, kind.retries(20)).await.unwrap();
        if name == "extended" {
            client.extend(&grant, MINUTE).await.unwrap();
        }
        // A round that the last node has not granted is undone there, and then copied.
        assert!(client.drained(SLOW_STEP).await);
        assert!(eventually(SLOW_STEP, async || old[2].get(name).is_some()).await);
        released.push(grant);
    }
    held_everywhere(&old, &grant).await;
    link.door(Door::Closed).await;
    link.reset_connections();
    for grant in &released {
        client.release(grant).await.unwrap();
    }
    let tombstones = || old[1].keys().iter().filter(|key| key.contains("~tombstone:")).count();
    assert!(eventually(SLOW_STEP, async || tombstones() == names.len()).await);
    old.kill(0);
    assert!(names.iter().all(|name| old[2].get(name).is_some()));
    assert_eq!(finish(&old.urls(), &new.urls()).await.unwrap().locks, Some(1));
    assert_kept(&new.urls(), &grant).await;
    let client = connected(&new.urls()).await;
    for name in names {
        client.release(&client.acquire(name, once()).await.unwrap()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_has_seen_the_move_does_not_use_old_nodes_that_have_forgotten_it() {
    for (count, has_snapshot) in [(1, false), (1, true), (3, false)] {
        let (old, new) = (RedisCluster::start(count), RedisCluster::start(1));
        let (client, _) = with_holder(&old.urls()).await;
        if has_snapshot {
            old[0].command(&["SAVE"]);
        }
        finish(&old.urls(), &new.urls()).await.unwrap();
        let refuses_all = async || {
            let votes = client.readiness().await.nodes;
            votes.iter().all(|(_, vote)| vote.to_string().contains("has moved to other nodes"))
        };
        assert!(eventually(SLOW_STEP, refuses_all).await);

        (0..count).for_each(|node| old.restart(node));
        let has_looked = async || {
            client.readiness().await;
            old.servers().iter().all(|server| calls(server, "time") > 1)
        };
        assert!(eventually(SLOW_STEP, has_looked).await);
        assert!(eventually(SLOW_STEP, refuses_all).await, "{:?}", client.readiness().await);
        assert_eq!(old[0].get("everlock~marker").is_some(), has_snapshot);

        // An operator may give the servers a new deployment.
        old[0].command(&["FLUSHALL"]);
        operator(old.urls()).init_new(None).await.unwrap();
        assert!(all_vote(&client, SLOW_STEP).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_acquires_that_fail_around_the_retirement_do_not_move() {
    let (old, new) = (RedisCluster::start(1), RedisCluster::start(1));
    let (_, grant) = with_holder(&old.urls()).await;
    let link = FaultProxy::in_front_of(&old[0]).await;
    let client = connected(&[link.url()]).await;
    full_turn(&client, "first").await;
    let moving = operator(old.urls()).move_to(&operator(new.urls()));
    let acquire = async |number: usize| {
        let kinds = [Typed::job(once(), 60 * MINUTE), Typed::of(once().permits(1))];
        assert_unavailable(
            &kinds[number % 2].clone().acquire(&client, &format!("r{number}")).await,
        );
    };
    // The client learns of the retirement before it can send its undos.
    link.replies(Flow::Stall);
    let retire = async {
        assert!(eventually(SLOW_STEP, async || locks_left(&old).len() > 1).await);
        moving.finish_with(async { Err(ConfigError::NoNodes) }).await.unwrap_err();
        link.reset_connections();
        sleep(ms(100)).await;
        link.replies(Flow::Pass);
    };
    tokio::join!(join_all((0..50).map(acquire)), retire);
    let are_undone = eventually(SLOW_STEP, async || locks_left(&old) == ["r"]);
    assert!(are_undone.await, "{:?}", locks_left(&old));
    assert_eq!(moving.finish().await.unwrap().locks, Some(1));
    assert_kept(&new.urls(), &grant).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_that_is_undone_during_the_copy_does_not_move() {
    let (old, new) = (Arc::new(RedisServer::start()), RedisCluster::start(1));
    let (_, grant) = with_holder(&[old.url()]).await;
    let moving = operator([old.url()]).move_to(&operator(new.urls()));
    // These are the commands of a client that has not noticed the retirement.
    let moving = moving.on_progress(move |step| match step {
        MoveStep::Retired => {
            let number = SystemClock.wall().as_micros().to_string();
            let value = format!("{number}:0000000000000001 owner");
            old.command(&["SET", "late", &value, "PX", "3600000"]);
            old.command(&["ZADD", "everlock~tokens", &number, "late"]);
        }
        _ => drop(old.command(&["DEL", "late"])),
    });
    assert_eq!(moving.finish().await.unwrap().locks, Some(1));
    assert_eq!(locks_left(&new), ["r"]);
    assert_kept(&new.urls(), &grant).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_on_retired_nodes_fails_so_that_it_is_repeated_on_the_new_ones() {
    let servers = RedisCluster::start(1);
    let [old, new] = ["old", "new"].map(|prefix| prefixed(&servers.urls(), prefix));
    let (_, grant) = with_holder(&old).await;
    // An idle client notices the retirement only after seconds.
    let (unaware, name) = (connected(&old).await, Resource::new("r").unwrap());
    finish(&old, &new).await.unwrap();
    assert_unavailable(&unaware.release((&name, grant.owner())).await);
    let client = connected(&new).await;
    client.release((&name, grant.owner())).await.unwrap();
    assert!(client.acquire("r", once().retries(50)).await.unwrap().token() > grant.token());
}
