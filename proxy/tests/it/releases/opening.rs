//! Hazard: a proxy loses or misreads data that an earlier release has written.

use std::time::Duration;

use everlock_testkit::{FakePolar, PolarLicence, RedisCluster, eventually};
use serde_json::{Value, json};

use super::data_set::{Facts, Lock, VOTING, contents, load, load_with, start};
use crate::identity::licences::{CUSTOMER, licence, licensed};
use crate::identity::setup::Holder;
use crate::support::{Answer, Proxy, SOON, cluster};

#[tokio::test]
async fn the_data_of_b389d16_is_whole_after_the_upgrade() {
    check("b389d16", VOTING).await;
}

#[tokio::test]
async fn the_data_of_bc491ef_is_whole_after_the_upgrade() {
    check("bc491ef", VOTING).await;
}

#[tokio::test]
async fn the_data_of_5d5406dc_is_whole() {
    let (nodes, facts) = start("5d5406dc");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_599c39fc_is_whole() {
    let (nodes, facts) = start("599c39fc");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_599c39fc_is_whole_in_format_4() {
    let node = RedisCluster::start(1);
    check_data(&node, &load("599c39fc-one-node", &node), 1).await;
}

#[tokio::test]
async fn the_data_of_29ca1033_is_whole() {
    let (nodes, facts) = start("29ca1033");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_29ca1033_is_whole_in_format_4() {
    let node = RedisCluster::start(1);
    check_data(&node, &load("29ca1033-one-node", &node), 1).await;
}

#[tokio::test]
async fn the_data_of_9f631794_is_whole() {
    let (nodes, facts) = start("9f631794");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_9f631794_is_whole_in_format_4() {
    let node = RedisCluster::start(1);
    check_data(&node, &load("9f631794-one-node", &node), 1).await;
}

#[tokio::test]
async fn the_data_of_cbba1c53_is_whole() {
    let (nodes, facts) = start("cbba1c53");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_cbba1c53_is_whole_in_format_4() {
    let node = RedisCluster::start(1);
    check_data(&node, &load("cbba1c53-one-node", &node), 1).await;
}

#[tokio::test]
async fn the_data_of_bebad139_is_whole() {
    let (nodes, facts) = start("bebad139");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_bebad139_is_whole_in_format_4() {
    let node = RedisCluster::start(1);
    check_data(&node, &load("bebad139-one-node", &node), 1).await;
}

#[tokio::test]
async fn the_data_of_7ef81d63_is_whole() {
    let (nodes, facts) = start("7ef81d63");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_7ef81d63_is_whole_in_format_4() {
    let node = RedisCluster::start(1);
    check_data(&node, &load("7ef81d63-one-node", &node), 1).await;
}

#[tokio::test]
async fn the_data_of_98128623_is_whole() {
    let (nodes, facts) = start("98128623");
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn the_data_of_98128623_is_whole_in_format_4() {
    let node = RedisCluster::start(1);
    check_data(&node, &load("98128623-one-node", &node), 1).await;
}

#[tokio::test]
async fn the_data_of_5d5406dc_is_whole_after_most_nodes_were_rebuilt_in_turn() {
    let (nodes, facts) = start("5d5406dc");
    let released = facts.missed_release.as_deref().unwrap();
    // Tombstones last for 30 s, which a busy machine may need for the rebuilds.
    for server in nodes.servers() {
        for key in server.keys().iter().filter(|key| key.starts_with("everlock~tombstone:")) {
            server.command(&["PEXPIRE", key, "600000"]);
        }
    }
    // The second and the third node have missed the release.
    for node in [4, 1, 2] {
        let keys = nodes[node].keys();
        let locks = keys.iter().filter(|key| {
            key.starts_with("Evermind:acme:") && *key != released
                || key.starts_with("everlock~revoked:")
        });
        nodes[node].command(&["FLUSHALL"]);
        let (status, output) = cluster("repair", &nodes.urls(), &["--wait", "1m"]).await;
        assert!(status.success(), "{output}");
        let rebuilt = nodes[node].keys();
        let lost: Vec<_> = locks.filter(|key| !rebuilt.contains(key)).collect();
        assert!(lost.is_empty(), "node {node} lacks {lost:?}");
        assert_eq!(nodes[node].get(released), None, "node {node}");
    }
    check_data(&nodes, &facts, 5).await;
}

#[tokio::test]
async fn usage_and_deleted_keys_are_whole_after_an_upgrade_by_hand() {
    check("b389d16-by-hand", 5).await;
}

#[tokio::test]
async fn tokens_ahead_of_the_clocks_delay_the_upgrade_before_it_changes_anything() {
    for name in ["b389d16", "bc491ef"] {
        let nodes = RedisCluster::start(5);
        load_with(name, &nodes, true);
        let all = || nodes.servers().iter().map(contents).collect::<Vec<_>>();
        let before = all();
        let (status, output) = cluster("upgrade", &nodes.urls(), &[]).await;
        assert!(status.code() == Some(1) && output.contains("ahead of the clocks"), "{output}");
        assert_eq!(all(), before);
    }
}

/// Upgrades a data set, and uses it through a proxy. `voting` nodes are not guarded.
async fn check(name: &str, voting: usize) {
    let (nodes, facts) = start(name);
    let (status, output) = cluster("upgrade", &nodes.urls(), &["--json"]).await;
    assert!(status.success(), "{output}");
    let upgrade: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(upgrade["maxLease"], facts.max_lease);
    for node in 0..5 {
        assert_eq!(upgrade["nodes"][node]["outcome"], "upgraded", "{upgrade}");
    }
    check_data(&nodes, &facts, voting).await;
}

/// Uses a data set of the current format through a proxy.
async fn check_data(nodes: &RedisCluster, facts: &Facts, voting: usize) {
    let (_, output) = cluster("status", &nodes.urls(), &["--json"]).await;
    let status: Value = serde_json::from_str(&output).unwrap();
    for node in 0..nodes.len() {
        assert_eq!(status[node]["maxLease"], facts.max_lease, "{output}");
        assert_eq!(status[node]["format"], if nodes.len() == 1 { 4 } else { 3 }, "{output}");
        assert_eq!(status[node]["votes"], node < voting, "{output}");
    }

    let text = |field: &str| facts.licence[field].as_str().unwrap();
    let known = PolarLicence { id: text("id").to_owned(), ..licence(text("key"), None) };
    let polar = FakePolar::start([known]).await;
    let proxy = licensed(&nodes.urls(), &polar, &["--node-timeout", "5s"]).await;
    for key in &facts.revoked {
        assert_eq!(Holder::new(proxy.client(), key).release("k", "u").await.status, 401);
    }
    // The licence is not used before that.
    until_billed(&polar, facts, facts.attempts).await;
    let attempts = facts.attempts + use_locks(&proxy, facts).await;
    send_requests(&proxy, facts).await;
    let holder = Holder::new(proxy.client(), &facts.licensed_key);
    let headers = [("authorization", holder.authorization.as_str())];
    let usage = holder.client.send("GET", "/usage", &headers, "").await;
    assert_eq!(usage.json["attempts"], attempts, "{usage:?}");
    until_billed(&polar, facts, attempts).await;
}

/// Returns the attempts that count for the licence.
async fn use_locks(proxy: &Proxy, facts: &Facts) -> u64 {
    let mut attempts = 0;
    let mut post = async |verb: &str, lock: &Lock, more: Value, status: u16| -> Answer {
        let mut body = lock.body.clone();
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let holder = Holder::new(proxy.client(), &lock.api_key);
        let answer = holder.post(&format!("/lock/{verb}"), &body).await;
        assert_eq!(answer.status, status, "{verb} {body}: {answer:?}");
        if lock.api_key == facts.licensed_key {
            attempts += answer.json["lockAcquisitionAttempts"].as_u64().unwrap_or(0);
        }
        answer
    };
    for lock in &facts.held {
        post("acquire", lock, json!({"uuid": "rival", "retryAttempts": 0}), 409).await;
        post("extend", lock, json!({"extendBy": 1_000}), 200).await;
        // The holder repeats its request.
        post("acquire", lock, json!({}), 200).await;
        post("release", lock, json!({}), 200).await;
    }
    for lock in facts.held.iter().chain(&facts.released) {
        let next = post("acquire", lock, json!({"uuid": "rival"}), 200).await;
        assert!(next.json["fencingToken"].as_u64().unwrap() > lock.token, "{}", lock.body);
    }
    attempts
}

async fn send_requests(proxy: &Proxy, facts: &Facts) {
    let holder = Holder::new(proxy.client(), &facts.api_key);
    for request in &facts.requests {
        let answer = holder.post(&format!("/lock/{}", request.verb), &request.body).await;
        let token = answer.json["fencingToken"].as_u64();
        let is_right = answer.status == request.status
            && request.fields.iter().all(|(name, value)| answer.json[name] == *value)
            && request.above.is_none_or(|above| token > Some(above));
        assert!(is_right, "{request:?}: {answer:?}");
    }
}

/// Waits until Polar has these attempts, with the events that it had counted at the time of the recording.
async fn until_billed(polar: &FakePolar, facts: &Facts, attempts: u64) {
    let billed = || {
        let mut events = facts.events.clone();
        for event in polar.events() {
            assert_eq!(event["customer_id"], CUSTOMER);
            let id = event["external_id"].as_str().unwrap().to_owned();
            let attempts = event["metadata"]["attempts"].as_u64().unwrap();
            assert_eq!(*events.entry(id).or_insert(attempts), attempts, "{event}");
        }
        events.values().sum::<u64>()
    };
    eventually(SOON + Duration::from_mins(1), || async { billed() >= attempts }).await;
    assert_eq!(billed(), attempts);
}
