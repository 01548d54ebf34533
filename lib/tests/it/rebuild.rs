//! Hazard: a node that lost its data votes again without the locks that are held, or does not return for long.

pub(crate) mod late_ends;
mod late_jobs;
pub(crate) mod missed_releases;
mod short_jobs;
pub(crate) mod tombstones;

use everlock::cluster::Recovery;
use everlock::testing::{MemoryNode, NodeState};

use crate::support::prelude::*;

/// Waits until the server has a marker with a new generation, and all nodes vote.
async fn rebuilt(server: &RedisServer, client: &Redlock) {
    let is_marked = async || server.get("everlock~marker").is_some();
    assert!(eventually(SLOW_STEP, is_marked).await);
    assert!(all_vote(client, SLOW_STEP).await, "{:?}", client.readiness().await);
}

/// A lock of a client that has ended, so that only a rebuild can copy it.
async fn left_behind(cluster: &RedisCluster, name: &str, options: AcquireOptions) -> Grant {
    let client = client(cluster, MAX_LEASE).await;
    let grant = client.acquire(name, options).await.unwrap();
    assert!(client.drained(SETTLED).await);
    grant
}

fn empty(cluster: &RedisCluster, node: usize) {
    cluster.kill(node);
    cluster.restart(node);
    assert_eq!(cluster[node].keys(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_of_all_kinds_survive_the_loss_of_each_node_in_turn() {
    let (cluster, client) = real(3).await;
    let names: Vec<_> = (0..50).map(|number| format!("r{number}")).collect();
    let ended = crate::support::redis::client(&cluster, MAX_LEASE).await;
    let grants = join_all(names.iter().map(|name| ended.acquire(&**name, once()))).await;
    assert!(ended.drained(SETTLED).await);
    drop(ended);
    let _grant = left_behind(&cluster, "permit", once().permits(1)).await;
    let released = client.acquire("released", once()).await.unwrap();
    client.release(&released).await.unwrap();
    for node in 0..3 {
        empty(&cluster, node);
        rebuilt(&cluster[node], &client).await;
    }
    for grant in grants {
        let grant = grant.unwrap();
        assert_eq!(cluster.count(grant.resource().as_str(), grant.owner().as_str()), 3);
        assert_contended(&client.acquire(grant.resource(), once()).await);
        client.extend(&grant, MINUTE).await.unwrap();
    }
    assert_contended(&client.acquire("permit", once().permits(1)).await);
    let next = client.acquire("released", once()).await.unwrap();
    assert!(next.token() > released.token());
}

#[tokio::test]
async fn a_lock_on_a_bare_quorum_is_copied_with_the_rest_of_its_lease() {
    let cluster = RedisCluster::start(5);
    let grant = left_behind(&cluster, "r", once()).await;
    for node in [3, 4] {
        cluster[node].command(&["DEL", "r"]);
    }
    cluster.kill(1);
    empty(&cluster, 0);
    let overview = operator(cluster.urls()).repair(SLOW_STEP).await.unwrap();
    assert_eq!(overview.nodes[0].recovery, Recovery::Votes);
    assert!(matches!(overview.nodes[1].recovery, Recovery::Away(_)) && !overview.is_complete());
    let (copy, original) = (cluster[0].ttl_ms("r"), cluster[2].ttl_ms("r"));
    assert!((original..original + 5_000).contains(&copy), "{copy} and {original}");
    cluster.kill(2);
    // These three have never had the lock, or have lost it.
    let rival = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    assert_contended(&rival.acquire("r", once()).await);
    assert!(grant.is_valid());
}

#[tokio::test]
async fn tokens_rise_above_one_that_was_ahead_of_the_clocks() {
    let (cluster, client) = real(3).await;
    let first = client.acquire("other", once()).await.unwrap().token().as_u64();
    let ahead = (first + 9_000_000).to_string();
    cluster[1].command(&["ZADD", "everlock~tokens", &ahead, "r"]);
    empty(&cluster, 0);
    rebuilt(&cluster[0], &client).await;
    cluster.kill(1);
    let grant = client.acquire("r", once().retries(400).delay(ms(50))).await.unwrap();
    assert!(grant.token().as_u64() > first + 9_000_000);
}

#[tokio::test]
async fn different_owners_on_the_peers_block_the_lock_until_one_is_left() {
    let cluster = RedisCluster::start(3);
    for name in ["stays", "ends"] {
        let _grant = left_behind(&cluster, name, once()).await;
    }
    let rival = "1797546840123456:00c0ffee00c0ffee rival";
    cluster[2].command(&["SET", "stays", rival, "PX", "100000"]);
    empty(&cluster, 0);
    cluster[2].command(&["SET", "ends", rival, "PX", "700"]);
    assert!(operator(cluster.urls()).repair(SLOW_STEP).await.unwrap().is_complete());
    assert!(cluster[0].get("stays").unwrap().contains("placeholder"));
    assert!(cluster[0].ttl_ms("stays") > 70_000, "the longer lease");
    let owner = |node: usize| cluster[node].get("ends").unwrap()[34..].to_owned();
    assert_eq!(owner(0), owner(1));
}

/// The value that an earlier holder leaves on a node that has missed its release.
const STALE: &str = "1797546840123456+1797546840123456 earlier";

#[tokio::test]
async fn the_holder_gets_its_placeholders_when_a_stale_key_has_expired() {
    let cluster = RedisCluster::start(3);
    let held = left_behind(&cluster, "held", once()).await;
    let released = left_behind(&cluster, "released", once()).await;
    let names = ["held", "released"];
    for name in names {
        cluster[2].command(&["SET", name, STALE, "PX", "30000"]);
    }
    // The second rebuild finds the stale key only behind a placeholder.
    for node in [0, 2] {
        empty(&cluster, node);
        assert!(operator(cluster.urls()).repair(SLOW_STEP).await.unwrap().is_complete());
    }
    let client = client(&cluster, MAX_LEASE).await;
    let extend =
        async |grant: &Grant| client.extend((grant.resource(), grant.owner()), MINUTE).await;
    assert_unavailable(&extend(&held).await);
    let _ = client.release((released.resource(), released.owner())).await;
    assert!(client.drained(SETTLED).await);
    // As if the stale keys had expired by now.
    for (node, name) in [0, 2].into_iter().flat_map(|node| names.map(|name| (node, name))) {
        let left = cluster[node].ttl_ms(name) - 31_000;
        cluster[node].command(&["PEXPIRE", name, &left.to_string()]);
    }
    assert!(
        client.extend((held.resource(), &OwnerId::new("earlier").unwrap()), MINUTE).await.is_err()
    );
    assert!(extend(&released).await.is_err());
    extend(&held).await.unwrap();
    held_everywhere(&cluster, &held).await;
}

#[tokio::test]
async fn old_data_does_not_bring_a_released_lock_back() {
    let (cluster, client) = real(3).await;
    let grant = client.acquire("r", once()).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    cluster[0].command(&["SAVE"]);
    client.release(&grant).await.unwrap();
    nothing_left(&cluster).await;
    drop(client);
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(locks_on(&cluster[0]), ["r"]);
    assert!(operator(cluster.urls()).repair(SLOW_STEP).await.unwrap().is_complete());
    assert_eq!(locks_left(&cluster), [""; 0]);
}

#[tokio::test]
async fn a_lock_that_is_older_than_its_token_is_found() {
    let (cluster, client) = real(3).await;
    let _grant = left_behind(&cluster, "r", once()).await;
    for server in cluster.servers() {
        server.command(&["ZADD", "everlock~tokens", "5", "r", "5", "released"]);
    }
    let is_trimmed = |server: &RedisServer| {
        server.command(&["ZSCORE", "everlock~tokens", "released"]) == "(nil)"
    };
    // An idle client deletes no tokens.
    let busy = client.acquire("busy", once()).await.unwrap();
    assert!(eventually(SLOW_STEP, async || cluster.servers().iter().all(is_trimmed)).await);
    client.release(&busy).await.unwrap();
    empty(&cluster, 0);
    rebuilt(&cluster[0], &client).await;
    assert_eq!(locks_on(&cluster[0]), ["r"]);
}

#[tokio::test]
async fn another_client_takes_over_from_one_that_died_halfway() {
    let cluster = RedisCluster::start(3);
    let _grant = left_behind(&cluster, "r", once()).await;
    empty(&cluster, 0);
    let first = operator(cluster.urls());
    let is_copied = eventually(SLOW_STEP, async || cluster[0].get("r").is_some());
    tokio::select! {
        biased;
        is_copied = is_copied => assert!(is_copied),
        overview = first.repair(SLOW_STEP) => panic!("{overview:?}"),
    }
    let second = operator(cluster.urls());
    let seen = second.overview().await.unwrap().nodes.remove(0).recovery;
    assert!(matches!(seen, Recovery::Rebuilding { .. } | Recovery::Waiting { .. }), "{seen:?}");
    assert!(second.repair(SLOW_STEP).await.unwrap().is_complete());
    assert_eq!(locks_on(&cluster[0]), ["r"]);
}

#[tokio::test]
async fn a_user_without_the_permission_learns_why_the_node_waits() {
    let cluster = RedisCluster::start(3);
    let _grant = left_behind(&cluster, "r", once()).await;
    empty(&cluster, 0);
    cluster[1].command(&["ACL", "SETUSER", "default", "-zscan"]);
    let overview = operator(cluster.urls()).repair(SLOW_STEP).await.unwrap();
    let Recovery::Waiting { reason, votes_in, .. } = &overview.nodes[0].recovery else {
        panic!("{overview:?}");
    };
    assert!(reason.contains("needs ZSCAN") && *votes_in > Some(MINUTE), "{overview:?}");
}

#[tokio::test]
async fn a_node_without_enough_peers_is_rebuilt_when_they_return() {
    let cluster = RedisCluster::start_with(
        3,
        |node, server| if node == 2 { server.durable() } else { server },
    );
    let client = client(&cluster, MAX_LEASE).await;
    let _grant = left_behind(&cluster, "r", once()).await;
    cluster.kill(2);
    empty(&cluster, 0);
    let wait = async || client.acquire("free", once()).await.unwrap_err().report()?.votes_in();
    assert!(eventually(SLOW_STEP, async || wait().await > Some(MINUTE)).await);
    let error = client.acquire("free", once()).await.unwrap_err().to_string();
    assert!(error.starts_with("new locks are paused for"), "{error}");
    cluster.restart(2);
    rebuilt(&cluster[0], &client).await;
    assert_eq!(locks_on(&cluster[0]), ["r"]);
}

/// The client has other addresses than those in the markers, so it can't tell the empty node from the silent one.
#[tokio::test(start_paused = true)]
async fn a_new_client_does_not_take_the_vote_from_a_node_that_is_silent_for_a_second() {
    for (silent, emptied, returns) in [(0, 1, true), (1, 0, true), (0, 1, false)] {
        let world = pair_of_format(3, 5).await.0;
        let renamed = |node: &Arc<MemoryNode>| {
            let other = MemoryNode::new(&format!("to-{}", node.id()), Arc::new(world.clock()));
            other.swap(node);
            Arc::new(other)
        };
        let memory: Vec<_> = world.memory.iter().map(renamed).collect();
        memory[emptied].restart(Some(NodeState::default()));
        let link = |node: &Arc<MemoryNode>| FaultyNode::new(node.clone());
        let links: Vec<_> = memory.iter().map(link).collect();
        links[silent].always(Mishap::Refused(FaultKind::Refused));
        let builder = || crate::support::over(&links).clock(Arc::new(world.clock()));
        let overview = async || builder().cluster().unwrap().overview().await.unwrap();
        // This guards the empty node, as a connection to a real server does.
        assert_ne!(overview().await.nodes[emptied].recovery, Recovery::Votes);
        let client = builder().connect().await.unwrap();
        client.check_nodes_soon();
        sleep(if returns { ms(1_500) } else { 5 * SECOND }).await;
        if returns {
            links[silent].heal();
        }
        let node = if returns { silent } else { emptied };
        assert_eq!(overview().await.nodes[node].recovery, Recovery::Votes, "node {node}");
    }
}
