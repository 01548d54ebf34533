//! Hazard: the upgrade fails or loses data if a node is down, empty, full or shared with other applications.

use everlock::Redlock;
use everlock::cluster::NodeUpgrade;
use everlock::testing::prelude::*;
use everlock_testkit::InitNew;
use everlock_testkit::{RedisCluster, ReservedPort};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::data_set::{self, MARKER, VOTING, contents, has_current_format, load, start};
use crate::support::cluster;

const OLD: &str = "b389d16";

#[tokio::test]
async fn a_dry_run_changes_nothing_and_predicts_the_upgrade() {
    let (nodes, facts) = start(OLD);
    let all = || nodes.servers().iter().map(contents).collect::<Vec<_>>();
    let before = all();
    let upgrade = async |flags: &[&str]| {
        let (status, output) = cluster("upgrade", &nodes.urls(), flags).await;
        assert!(status.success(), "{output}");
        output
    };
    let text = upgrade(&["--dry-run"]).await;
    assert_eq!(text.matches("would be upgraded from format 1").count(), 5, "{text}");
    let mut predicted: Value =
        serde_json::from_str(&upgrade(&["--dry-run", "--json"]).await).unwrap();
    assert_eq!(all(), before);
    assert_eq!(predicted["nodes"][0]["locks"], facts.held.len());
    assert_eq!(std::mem::replace(&mut predicted["dryRun"], json!(false)), true);
    assert_eq!(serde_json::from_str::<Value>(&upgrade(&["--json"]).await).unwrap(), predicted);
    let again = upgrade(&[]).await;
    assert_eq!(again.matches("has format 3 already").count(), 5, "{again}");
    facts.assert_usable(&nodes.urls()).await;
}

#[tokio::test]
async fn a_node_that_was_down_is_upgraded_by_a_later_run() {
    let (nodes, facts) = start(OLD);
    let (closed, mut urls) = (ReservedPort::take(), nodes.urls());
    urls[0] = format!("redis://{}", closed.addr());
    let (status, output) = cluster("upgrade", &urls, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("is not upgraded: refused") && output.contains("again"), "{output}");

    // The node is back, and clients work without it.
    let client = data_set::connect(&nodes.urls()).await.unwrap();
    assert!(facts.try_as_rival(&client).await);
    assert!(!has_current_format(&nodes[0]));
    let (status, output) = cluster("upgrade", &nodes.urls(), &[]).await;
    assert!(status.success() && output.matches("from format 1").count() == 1, "{output}");
    facts.assert_on(&nodes[0]);
    // The guarded node has got a new generation meanwhile, so the late one needs a rebuild, too.
    let (status, output) = cluster("repair", &nodes.urls(), &["--wait", "15s"]).await;
    assert!(status.success(), "{output}");
    nodes.kill(1);
    facts.assert_usable(&nodes.urls()).await;
}

#[tokio::test]
async fn nodes_that_have_lost_data_do_not_vote_after_the_upgrade() {
    let (nodes, facts) = start(OLD);
    nodes[0].command(&["FLUSHALL"]);
    nodes[1].command(&["HSET", MARKER, "run", "before-a-restart"]);
    let cluster = data_set::cluster(&nodes.urls());
    let upgrade = cluster.upgrade().await.unwrap();
    assert!(upgrade.is_complete() && upgrade.nodes[0].1 == NodeUpgrade::Empty, "{upgrade:?}");
    assert!(nodes.servers().iter().all(has_current_format));
    let votes: Vec<_> =
        cluster.status().await.iter().map(everlock::internal::NodeStatus::votes).collect();
    assert_eq!(votes, [false, false, true, true, false]);
    assert!(!facts.try_as_rival(&data_set::connect(&nodes.urls()).await.unwrap()).await);
}

#[tokio::test]
async fn concurrent_upgrades_all_succeed() {
    let (nodes, facts) = start(OLD);
    let clusters: Vec<_> = (0..5).map(|_| data_set::cluster(&nodes.urls())).collect();
    for upgrade in join_all(clusters.iter().map(everlock::cluster::Cluster::upgrade)).await {
        assert!(upgrade.as_ref().unwrap().is_complete(), "{upgrade:?}");
    }
    nodes.servers()[..VOTING].iter().for_each(|server| facts.assert_on(server));
    facts.assert_usable(&nodes.urls()).await;
}

#[tokio::test]
async fn a_full_node_with_many_keys_is_upgraded_and_other_keys_stay() {
    const FILL: &str = "for i = 1, 20000 do \
        redis.call('SET', 'fill~fence:' .. i, '9000000000000000 0000000000000000 000  -') end";
    let (nodes, facts) = start(OLD);
    let node = &nodes[0];
    node.command(&["EVAL", FILL, "0"]);
    node.command(&["SET", "garden~fence", "wooden"]);
    node.command(&["RPUSH", "garden~fence:posts", "one"]);
    // Another Redlock client holds a lock that has a fence.
    node.command(&["SET", "fill:1", "another owner", "EX", "600"]);
    let dump = || {
        let keys = ["garden~fence", "garden~fence:posts", "fill:1"];
        keys.map(|key| node.command_bytes(&[b"DUMP", key.as_bytes()]))
    };
    let before = dump();
    node.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let upgrade = data_set::cluster(&nodes.urls()).upgrade().await.unwrap();
    let NodeUpgrade::Upgraded { tokens, .. } = upgrade.nodes[0].1 else { panic!("{upgrade:?}") };
    assert!(tokens > 20_000, "{tokens}");
    assert_eq!(dump(), before);
    let copied = ["ZCOUNT", "everlock~tokens", "9000000000000000", "9000000000000000"];
    assert_eq!(node.command(&copied), "20000");
    facts.assert_on(node);
}

#[tokio::test]
async fn the_documented_user_can_upgrade_once_it_may_scan() {
    let document = include_str!("../../../../docs/reference/redis.md");
    let rules = document.lines().find_map(|line| line.strip_prefix("user everlock on >PASSWORD "));
    let rules = format!("{} -scan", rules.unwrap());
    let nodes = RedisCluster::start_with(5, |_, it| it.acl_user("everlock", "pw", &rules));
    let facts = load(OLD, &nodes);
    let urls: Vec<_> = nodes.servers().iter().map(|it| it.url_as("everlock", "pw")).collect();
    let refused = async |problem: &str| {
        let (status, output) = cluster("upgrade", &urls, &[]).await;
        assert_eq!(status.code(), Some(2), "{output}");
        assert!(output.contains("no permission") && output.contains(problem), "{output}");
        assert!(nodes.servers().iter().all(|it| it.command(&["TYPE", MARKER]) == "hash"));
    };
    let on_all = |command: &[&str]| nodes.servers().iter().for_each(|it| drop(it.command(command)));
    refused("scan").await;
    on_all(&["ACL", "SETUSER", "everlock", "+scan"]);
    on_all(&["SET", "other~fence:k", "1000000000000000 0000000000000000 000  -"]);
    refused("key").await;
    on_all(&["ACL", "SETUSER", "everlock", "~other:*", "~other~*"]);
    let (status, output) = cluster("upgrade", &urls, &[]).await;
    assert!(status.success(), "{output}");
    facts.assert_usable(&urls).await;
}

#[tokio::test]
async fn nodes_in_memory_have_the_current_format() {
    let cluster = Redlock::builder().memory_nodes(3).cluster().unwrap();
    cluster.init_new(None).await.unwrap();
    let upgrade = cluster.upgrade().await.unwrap();
    assert_eq!(upgrade.nodes.iter().filter(|(_, it)| *it == NodeUpgrade::Current).count(), 3);
}
