//! Hazard: metrics that are wrong or missing, grow without limit, or contain secrets.

use everlock_testkit::{RedisCluster, eventually};
use serde_json::json;

use super::exposition::Exposition;
use super::{ADMIN, admin_of};
use crate::identity::setup::{Holder, SECRET, guarded, issue};
use crate::support::{Client, Proxy, SOON, Wire, init};

const ATTEMPTS: &str = "everlock_lock_attempts_total";
const ACQUIRES: &str = "everlock_lock_acquires_total";
const RELEASES: &str = "everlock_lock_releases_total";
const EXTENDS: &str = "everlock_lock_extends_total";
const EXPIRED: &str = "everlock_lock_expired_before_release_total";
const HOLDS: &str = "everlock_lock_hold_duration_seconds_count";
const HTTP: &str = "http_server_request_duration_seconds_count";
const QUORUM: &str = "everlock_quorum_available";

struct Watched {
    proxy: Proxy,
    admin: Client,
}

impl Watched {
    async fn over(nodes: &RedisCluster) -> Self {
        // A long timeout, because these tests are not about slow nodes.
        Self::with(nodes, &["--node-timeout", "3s"]).await
    }

    async fn with(nodes: &RedisCluster, flags: &[&str]) -> Self {
        let flags = [&ADMIN[..], flags].concat();
        let mut proxy = Proxy::over(nodes, &flags).await.ready().await;
        let admin = Client::new(admin_of(&mut proxy).await);
        Self { proxy, admin }
    }

    /// Waits until this series has this value.
    async fn until(&self, name: &str, labels: &[(&str, &str)], value: f64) {
        let reached = eventually(SOON, || async {
            let now = Exposition::of(&self.admin).await.sum(name, labels);
            (now - value).abs() < f64::EPSILON
        });
        let reached = reached.await;
        let text = Exposition::of(&self.admin).await.text;
        assert!(reached, "{name} {labels:?} becomes {value}:\n{text}");
    }
}

fn node(nodes: &RedisCluster, index: usize) -> String {
    format!("127.0.0.1:{}", nodes.servers()[index].port())
}

/// Causes all outcomes in order: contended, extended, released, expired and cancelled.
async fn use_locks(watched: &Watched) {
    let client = watched.proxy.client();
    assert_eq!(client.try_acquire("a", "one").await.status, 200);
    assert_eq!(client.try_acquire("a", "two").await.status, 409);
    let three_more = json!({"key": "a", "uuid": "two", "retryAttempts": 3, "retryDelay": 1});
    let lost = client.acquire(three_more).await;
    assert_eq!(lost.json["lockAcquisitionAttempts"], 4, "{lost:?}");
    assert_eq!(client.extend("a", "one", 1_000).await.status, 200);
    assert_eq!(client.release("a", "one").await.status, 200);
    let short = json!({"key": "b", "uuid": "one", "lease": 300});
    assert_eq!(client.acquire(short).await.status, 200);
    tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    assert_eq!(client.extend("b", "one", 1_000).await.status, 404);
    assert_eq!(client.release("b", "one").await.status, 404);
    assert_eq!(client.try_acquire("c", "one").await.status, 200);
    let waiter = tokio::spawn({
        let client = Client::new(watched.proxy.addr);
        let waits = json!({"key": "c", "uuid": "two", "retryAttempts": 1, "retryDelay": 60_000});
        async move { client.acquire(waits).await }
    });
    watched.until("everlock_lock_waiters", &[], 1.0).await;
    waiter.abort();
    watched.until("everlock_lock_waiters", &[], 0.0).await;
}

#[tokio::test]
async fn counters_match_the_requests() {
    let nodes = RedisCluster::start(5);
    let watched = Watched::over(&nodes).await;
    use_locks(&watched).await;
    let seen = Exposition::of(&watched.admin).await;
    for (name, labels, value) in [
        (ACQUIRES, &[("outcome", "acquired")][..], 3.0),
        (ACQUIRES, &[("outcome", "contended")], 2.0),
        (ACQUIRES, &[("outcome", "cancelled")], 1.0),
        (ACQUIRES, &[("outcome", "unavailable")], 0.0),
        (ATTEMPTS, &[("outcome", "won")], 3.0),
        (ATTEMPTS, &[("outcome", "unavailable")], 0.0),
        ("everlock_lock_acquire_duration_seconds_count", &[], 6.0),
        // Five acquires made at most two attempts, and one made four.
        ("everlock_lock_attempts_per_acquire_bucket", &[("le", "2")], 5.0),
        ("everlock_lock_attempts_per_acquire_count", &[], 6.0),
        (RELEASES, &[("outcome", "done")], 1.0),
        (RELEASES, &[("outcome", "not_held")], 1.0),
        (EXTENDS, &[("outcome", "done")], 1.0),
        (EXTENDS, &[("outcome", "not_held")], 1.0),
        (EXPIRED, &[], 1.0),
        (HOLDS, &[], 1.0),
        (
            HTTP,
            &[
                ("http_route", "/lock/acquire"),
                ("http_request_method", "POST"),
                ("http_response_status_code", "200"),
            ],
            3.0,
        ),
        (HTTP, &[("http_response_status_code", "409")], 2.0),
        (HTTP, &[("http_response_status_code", "499")], 1.0),
        (HTTP, &[("http_route", "/lock/release")], 2.0),
        (HTTP, &[("http_route", "/lock/extend")], 2.0),
        ("everlock_node_up", &[], 5.0),
        ("everlock_node_guarded", &[], 0.0),
        (QUORUM, &[], 1.0),
        ("everlock_ready", &[], 1.0),
    ] {
        let found = seen.sum(name, labels);
        let same = (found - value).abs() < f64::EPSILON;
        assert!(same, "{name} {labels:?} is {found} and not {value}:\n{}", seen.text);
    }
    let contended = seen.sum(ATTEMPTS, &[("outcome", "contended")]);
    assert!((6.0..=8.0).contains(&contended), "{contended}");
    // Waiters make more attempts if they may have missed a release. Each one is a request to each node.
    for index in 0..5 {
        let id = node(&nodes, index);
        let labels = [("node", id.as_str()), ("op", "acquire")];
        let agree = eventually(SOON, || async {
            let now = Exposition::of(&watched.admin).await;
            let asked = now.sum("everlock_node_request_duration_seconds_count", &labels);
            asked >= 9.0 && (asked - now.sum(ATTEMPTS, &[])).abs() < f64::EPSILON
        });
        assert!(agree.await, "{id}:\n{}", Exposition::of(&watched.admin).await.text);
    }
    let held = seen.sum("everlock_lock_hold_duration_seconds_sum", &[]);
    assert!(held > 0.0 && held < 60.0, "{held} s");
}

#[tokio::test]
async fn dead_and_restarted_nodes_are_shown() {
    let nodes = RedisCluster::start(5);
    let watched = Watched::over(&nodes).await;
    // No rebuild can read these, so the restarted node stays guarded for the whole test.
    for server in nodes.servers() {
        server.command(&["ACL", "SETUSER", "default", "-zscan"]);
    }
    let client = watched.proxy.client();
    let (dead, forgetful) = (node(&nodes, 4), node(&nodes, 3));
    nodes.kill(4);
    watched.until("everlock_node_up", &[("node", &dead)], 0.0).await;
    assert_eq!(client.try_acquire("a", "one").await.status, 200);
    nodes.kill(3);
    watched.until("everlock_node_up", &[("node", &forgetful)], 0.0).await;
    nodes.restart(3);
    watched.until("everlock_node_guarded", &[("node", &forgetful)], 1.0).await;
    watched.until("everlock_node_up", &[("node", &forgetful)], 1.0).await;
    watched.until(QUORUM, &[], 1.0).await;
    nodes.kill(2);
    watched.until(QUORUM, &[], 0.0).await;
    watched.until("everlock_ready", &[], 0.0).await;
    assert_eq!(client.try_acquire("b", "one").await.status, 503);
    watched.until(ACQUIRES, &[("outcome", "unavailable")], 1.0).await;
    watched.until(ATTEMPTS, &[("outcome", "unavailable")], 1.0).await;
    let seen = Exposition::of(&watched.admin).await;
    let errors = seen.sum("everlock_node_errors_total", &[("node", &dead)]);
    assert!(errors >= 2.0, "{errors}");
    // The grants of the two other nodes are undone.
    let done = eventually(SOON, || async {
        let seen = Exposition::of(&watched.admin).await;
        seen.sum("everlock_undo_total", &[("result", "done")]) >= 2.0
    });
    assert!(done.await, "{}", Exposition::of(&watched.admin).await.text);
}

#[tokio::test]
async fn a_quorum_that_cannot_grant_locks_is_unavailable() {
    let nodes = RedisCluster::start(3);
    let watched = Watched::over(&nodes).await;
    let client = watched.proxy.client();
    // A node that is out of memory responds, but refuses writes.
    let memory = |size| {
        for server in nodes.servers() {
            server.command(&["CONFIG", "SET", "maxmemory", size]);
        }
    };
    memory("1");
    assert_eq!(client.try_acquire("a", "u").await.status, 503);
    watched.until(QUORUM, &[], 0.0).await;
    watched.until("everlock_node_up", &[], 0.0).await;
    memory("0");
    watched.until(QUORUM, &[], 1.0).await;
    // Nodes that lost their data don't vote at first, but they release locks.
    for node in 0..3 {
        nodes.kill(node);
        nodes.restart(node);
    }
    watched.until("everlock_node_guarded", &[], 3.0).await;
    // The proxy keeps the result of a health check for a moment, and the restarts may be faster than that.
    watched.until("everlock_ready", &[], 0.0).await;
    for round in 0..5 {
        let key = format!("k{round}");
        assert_eq!(client.release(&key, "u").await.status, 404);
        let seen = Exposition::of(&watched.admin).await;
        let guarded = seen.sum("everlock_node_guarded", &[]);
        let available = seen.sum(QUORUM, &[]) + seen.sum("everlock_ready", &[]);
        assert!(guarded > 2.5 && available < 0.5, "{}", seen.text);
    }
}

#[tokio::test]
async fn client_input_adds_no_series() {
    // The limit for series that appear for other reasons: new operations on nodes and, on a busy
    // machine, new outcomes and errors. One label with client input would add 2,000 series.
    const BY_ITSELF: usize = 400;
    let nodes = RedisCluster::start_with(3, |_, server| server.password("canary-redis"));
    let watched = Watched::over(&nodes).await;
    let client = watched.proxy.client();
    let hostile = |number: usize| {
        let client = client.clone();
        async move {
            let name = format!("canary-{number}");
            let path = format!("/{name}");
            let bearer = format!("Bearer everlock_{name}");
            let headers = [("authorization", bearer.as_str()), ("x-request-id", &name)];
            let body = json!({"key": name, "uuid": name, "lease": 100, "retryAttempts": 0});
            client.send("POST", "/lock/acquire", &headers, body.to_string()).await;
            client.send("POST", "/lock/release", &headers, body.to_string()).await;
            client.send(&format!("CANARY{number}"), &path, &headers, "").await;
            client.send("GET", &path, &headers, "").await;
            client.send("POST", "/lock/acquire", &headers, name.clone()).await;
        }
    };
    hostile(0).await;
    let before = Exposition::of(&watched.admin).await;
    let (workers, each) = (8, 250);
    let tasks: Vec<_> = (0..workers)
        .map(|worker| {
            let all = (1..=each).map(|number| hostile(worker * each + number));
            let all: Vec<_> = all.collect();
            tokio::spawn(async move {
                for one in all {
                    one.await;
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let after = Exposition::of(&watched.admin).await;
    let (before, now) = (before.series.len(), after.series.len());
    assert!(now <= before + BY_ITSELF, "{before}: {}", after.text);
    assert!(!after.text.to_lowercase().contains("canary"), "{}", after.text);
    let route = [("http_route", "other"), ("http_request_method", "_OTHER")];
    let folded = after.sum(HTTP, &route);
    assert!((folded - 2_001.0).abs() < f64::EPSILON, "{folded}");
}

#[tokio::test]
async fn open_connections_and_pending_undos_are_counted() {
    let nodes = RedisCluster::start(3);
    let watched = Watched::with(&nodes, &["--max-connections", "7"]).await;
    watched.until("everlock_connections_limit", &[], 7.0).await;
    watched.until("everlock_undo_pending", &[], 0.0).await;
    // The connections of earlier clients are closed.
    watched.until("everlock_connections", &[], 0.0).await;
    let mut wires = Vec::new();
    for _ in 0..3 {
        wires.push(Wire::open(watched.proxy.addr).await);
    }
    watched.until("everlock_connections", &[], 3.0).await;
    wires.truncate(1);
    watched.until("everlock_connections", &[], 1.0).await;
    nodes.pause(0);
    nodes.pause(1);
    let answer = watched.proxy.client().try_acquire("k", "u").await;
    assert_eq!(answer.status, 503, "{answer:?}");
    let seen = Exposition::of(&watched.admin).await;
    assert!(seen.sum("everlock_undo_pending", &[]) >= 2.0, "{}", seen.text);
    nodes.resume(0);
    nodes.resume(1);
    watched.until("everlock_undo_pending", &[], 0.0).await;
}

#[tokio::test]
async fn identities_add_no_series() {
    const IDENTITIES: usize = 25;
    let nodes = RedisCluster::start(1);
    init(&nodes.urls()).await;
    let proxy = guarded(&nodes.urls(), SECRET, &ADMIN).await;
    let mut proxy = proxy.ready().await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let mut before = 0;
    for number in 0..IDENTITIES {
        let key = issue(&format!("canary-{number}"), SECRET).await;
        let holder = Holder::new(proxy.client(), &key);
        let answer = holder.try_acquire("k", "u").await;
        assert_eq!(answer.status, 200, "its own locks: {answer:?}");
        assert_eq!(holder.release("k", "u").await.status, 200);
        if number == 0 {
            before = Exposition::of(&admin).await.series.len();
        }
    }
    let after = Exposition::of(&admin).await;
    assert!(!after.text.contains("canary"), "{}", after.text);
    // Background operations on the node may add a few series.
    let more = after.series.len() - before;
    assert!(more < 2 * IDENTITIES, "{more} more: {}", after.text);
}
