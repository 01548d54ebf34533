//! Hazard: clients use a node of format 2 or one whose upgrade is not finished, or the upgrade loses a lock or a guard.

use everlock::cluster::NodeUpgrade;
use everlock::internal::NodeStatus;

use crate::support::prelude::*;

const MARKER: &str = "everlock~marker";
/// The index of the marker's word that the upgrade writes last.
const STATE: usize = 18;
/// The value of a lock that was extended.
const HELD: &str = "1797546850123456+1797546840123456 owner";

/// Servers of format 2 with the lock `old`, whose name that format has deleted from the set of tokens.
async fn in_format_2(nodes: usize) -> RedisCluster {
    let cluster = RedisCluster::start(nodes);
    operator(cluster.urls()).init_new(Some(MAX_LEASE)).await.unwrap();
    for server in cluster.servers() {
        give_format_2(server, "");
        server.command(&["SET", "old", HELD, "PX", "100000"]);
    }
    cluster
}

fn set_word(server: &RedisServer, index: usize, word: &str) {
    let marker = server.get(MARKER).unwrap();
    let mut words: Vec<_> = marker.split(' ').collect();
    words[index] = word;
    server.command(&["SET", MARKER, &words.join(" ")]);
}

fn micros_on(server: &RedisServer) -> u64 {
    let script = "local time = redis.call('TIME') return time[1] * 1000000 + time[2]";
    server.command(&["EVAL", script, "0"]).parse().unwrap()
}

async fn upgrades_all(cluster: &RedisCluster) {
    let upgrade = operator(cluster.urls()).upgrade().await.unwrap();
    let is_upgraded =
        |(_, node): &(_, _)| matches!(node, NodeUpgrade::Upgraded { from: 2, locks: 1, .. });
    assert!(upgrade.nodes.iter().all(is_upgraded), "{upgrade:?}");
}

async fn rebuilds_the_old_lock(cluster: &RedisCluster) {
    cluster[0].command(&["FLUSHALL"]);
    assert!(operator(cluster.urls()).repair(SLOW_STEP).await.unwrap().is_complete());
    assert!(cluster[0].get("old").unwrap().ends_with(" owner"));
}

#[tokio::test]
async fn clients_refuse_format_2_until_an_upgrade_has_indexed_its_locks() {
    let cluster = in_format_2(3).await;
    let error = refusal(cluster.urls()).await.to_string();
    assert!(error.contains("old format 2: run `everlock cluster upgrade`"), "{error}");
    upgrades_all(&cluster).await;
    rebuilds_the_old_lock(&cluster).await;
    full_turn(&client(&cluster, MAX_LEASE).await, "r").await;
}

/// An interrupted upgrade leaves such a marker, and the stored data of earlier releases may have one.
#[tokio::test]
async fn a_marker_without_its_index_is_refused_and_finished() {
    let cluster = RedisCluster::start(3);
    operator(cluster.urls()).init_new(None).await.unwrap();
    for server in cluster.servers() {
        set_word(server, STATE, "0");
        server.command(&["SET", "old", HELD, "PX", "100000"]);
    }
    let error = refusal(cluster.urls()).await.to_string();
    assert!(error.contains("not finished: run `everlock cluster upgrade`"), "{error}");
    upgrades_all(&cluster).await;
    rebuilds_the_old_lock(&cluster).await;
}

#[tokio::test]
async fn a_single_server_gets_format_5_unless_the_operator_asks_for_another() {
    let cluster = in_format_2(1).await;
    let format = || cluster[0].get(MARKER).unwrap()[..1].to_owned();
    assert!(operator(cluster.urls()).upgrade_to(3).await.unwrap().is_complete());
    assert_eq!(format(), "3");
    assert!(operator(cluster.urls()).upgrade_to(4).await.unwrap().is_complete());
    assert_eq!(format(), "4");
    assert!(operator(cluster.urls()).upgrade().await.unwrap().is_complete());
    assert_eq!(format(), "5");
    assert_contended(&client(&cluster, MAX_LEASE).await.acquire("old", once()).await);
    cluster[0].command(&["FLUSHALL"]);
    operator(cluster.urls()).init_new(None).await.unwrap();
    assert_eq!(format(), "5");
}

#[tokio::test]
async fn a_guarded_or_restarted_node_does_not_vote_after_the_upgrade() {
    let cluster = in_format_2(3).await;
    set_word(&cluster[0], 4, &(micros_on(&cluster[0]) + 60_000_000).to_string());
    set_word(&cluster[1], 6, "an-earlier-run");
    assert!(operator(cluster.urls()).upgrade().await.unwrap().is_complete());
    let status = operator(cluster.urls()).status().await;
    assert_eq!(status.iter().map(NodeStatus::votes).collect::<Vec<_>>(), [false, false, true]);
}

#[tokio::test]
async fn a_node_that_was_left_out_keeps_its_vote_after_the_next_upgrade() {
    let cluster = in_format_2(3).await;
    cluster[1].command(&["ACL", "SETUSER", "default", "-scan"]);
    assert!(!operator(cluster.urls()).upgrade().await.unwrap().is_complete());
    cluster[1].command(&["ACL", "SETUSER", "default", "+scan"]);
    let client = builder(&cluster).connect().await.unwrap();
    assert_eq!(missing_votes(&client).await, 1);
    assert!(operator(cluster.urls()).upgrade().await.unwrap().is_complete());
    assert!(cluster[1].get(MARKER).unwrap().contains(" 0 0,0,0 1 "), "it needs no rebuild");
    assert!(all_vote(&client, SLOW_STEP).await);
}

#[tokio::test]
async fn an_upgrade_waits_for_a_token_that_is_ahead_of_the_clocks() {
    let cluster = in_format_2(3).await;
    let token = micros_on(&cluster[0]) + 60_000_000;
    cluster[0].command(&["ZADD", "everlock~tokens", &token.to_string(), "r"]);
    let upgrade = operator(cluster.urls()).upgrade().await.unwrap();
    assert!(format!("{upgrade:?}").contains("try again in"), "{upgrade:?}");
    assert!(cluster.get(MARKER).iter().flatten().all(|marker| marker.starts_with("2 ")));
}
