//! Hazard: the requests of one identity delay those of others, fill the nodes, or cost it its own locks.

use std::time::Duration;

use everlock_testkit::{RedisCluster, ReservedPort, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::{Answer, Client, Proxy, SOON, init};

use super::setup::{Holder, SECRET, guarded, issue};

async fn limited(flags: &[&str]) -> (RedisCluster, Proxy) {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let proxy = guarded(&nodes.urls(), SECRET, flags).await.ready().await;
    (nodes, proxy)
}

#[tokio::test]
async fn too_many_requests_of_an_identity_get_a_429() {
    let (_nodes, proxy) = limited(&["--identity-rate", "2"]).await;
    // Two keys of one identity share its limits.
    let (one, two) = (issue("hasty", SECRET).await, issue("hasty", SECRET).await);
    let hasty = [one, two].map(|key| Holder::new(proxy.client(), &key));
    let calm = Holder::new(proxy.client(), &issue("calm", SECRET).await);
    let refused = eventually(SOON, || async {
        let (first, second) = tokio::join!(hasty[0].release("k", "u"), hasty[1].release("k", "u"));
        let refused = [first, second].into_iter().find(|answer| answer.status == 429);
        if let Some(answer) = &refused {
            assert_eq!(answer.header("retry-after"), Some("1"));
            assert_eq!(
                answer.message(),
                "too many requests per second from this identity: --identity-rate is 2"
            );
            assert_eq!(answer.json["released"], false);
        }
        refused.is_some()
    });
    assert!(refused.await);
    assert_eq!(calm.try_acquire("k", "u").await.status, 200);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(hasty[0].is_admitted().await, "the bucket is full again");
}

#[tokio::test]
async fn an_identity_over_its_limit_keeps_its_locks() {
    let (_nodes, proxy) = limited(&["--identity-rate", "2"]).await;
    let hasty = Holder::new(proxy.client(), &issue("hasty", SECRET).await);
    let body = json!({"key": "k", "uuid": "u", "lease": 60_000});
    assert_eq!(hasty.post("/lock/acquire", &body).await.status, 200);
    let is_refused = || async { hasty.try_acquire("other", "u").await.status == 429 };
    assert!(eventually(SOON, is_refused).await);
    let body = json!({"key": "k", "uuid": "u", "extendBy": 60_000});
    assert_eq!(hasty.post("/lock/extend", &body).await.status, 200);
    assert_eq!(hasty.release("k", "u").await.status, 200);
}

#[tokio::test]
async fn waiters_are_limited_per_identity() {
    let (_nodes, proxy) = limited(&["--identity-max-waiters", "2"]).await;
    let many = issue("many", SECRET).await;
    let holder = Holder::new(proxy.client(), &many);
    let body = json!({"key": "k", "uuid": "holder", "lease": 60_000});
    assert_eq!(holder.post("/lock/acquire", &body).await.status, 200);
    let wait = || {
        let holder = Holder::new(proxy.client(), &many);
        let body = json!({"key": "k", "retryAttempts": 1, "retryDelay": 120_000});
        // The probe below may use the slot for a moment.
        tokio::spawn(
            async move { while holder.post("/lock/acquire", &body).await.status == 429 {} },
        )
    };
    let waiting = [wait(), wait()];
    let full = eventually(SOON, || async {
        let answer = holder.try_acquire("other", "u").await;
        let message = "2 acquires are in progress, which is the limit of this identity: --identity-max-waiters";
        answer.status == 429 && answer.message() == message
    });
    assert!(full.await);
    let other = Holder::new(proxy.client(), &issue("other", SECRET).await);
    assert_eq!(other.try_acquire("k", "u").await.status, 200);
    for waiter in &waiting {
        waiter.abort();
    }
    let free = eventually(SOON, || async { holder.try_acquire("other", "u").await.status == 200 });
    assert!(free.await, "a disconnect frees the slot");
}

/// A key of the longest size.
fn long(number: usize) -> String {
    format!("{number:0512}")
}

/// The memory for the tokens and the records of releases.
fn stored(nodes: &RedisCluster) -> usize {
    let usage = nodes[1].command(&["MEMORY", "USAGE", "everlock~tokens", "SAMPLES", "0"]);
    usage.trim_matches(|char: char| !char.is_ascii_digit()).parse().unwrap()
}

/// 50 clients send a request for each of `count` long keys. Returns the status of each.
async fn flood(proxy: &Proxy, key: &str, path: &str, count: usize) -> Vec<u16> {
    let client = async |first| {
        let (holder, mut all) = (Holder::new(proxy.client(), key), Vec::new());
        for number in (first..count).step_by(50) {
            all.push(holder.post(path, &json!({"key": long(number), "uuid": "u"})).await.status);
        }
        all
    };
    join_all((0..50).map(client)).await.concat()
}

/// Acquires a lock of each kind. Returns the requests that extend and release them.
async fn hold_each_kind(holder: &Holder) -> Vec<Value> {
    let mut all = Vec::new();
    for (key, (field, value)) in [
        ("fifo", json!(false)),
        ("shared", json!(true)),
        ("permits", json!(3)),
        ("also", json!(["second"])),
        ("minHold", json!(1)),
    ]
    .map(|option| (option.0, option))
    {
        let body = json!({"key": key, "uuid": "u", "lease": 120_000, "wait": 10_000, field: value});
        assert_eq!(holder.post("/lock/acquire", &body).await.status, 200);
        all.push(body);
    }
    all
}

async fn renew_and_release(holder: &Holder, locks: &[Value]) {
    for path in ["/lock/extend", "/lock/extend", "/lock/release"] {
        for lock in locks {
            let answer = holder.post(path, lock).await;
            assert_eq!(answer.status, 200, "{path} {lock}: {answer:?}");
        }
    }
}

const PATIENT: [&str; 2] = ["--node-timeout", "10s"];

/// `EVERLOCK_RELEASES=20000` is the long form.
#[tokio::test]
async fn releases_of_unknown_keys_store_little_and_others_still_stop_a_late_acquire() {
    let count = std::env::var("EVERLOCK_RELEASES").map_or(2_000, |count| count.parse().unwrap());
    let (nodes, proxy) = limited(&PATIENT).await;
    let key = issue("hasty", SECRET).await;
    let hasty = Holder::new(proxy.client(), &key);
    let locks = hold_each_kind(&hasty).await;
    assert_eq!(flood(&proxy, &key, "/lock/release", count).await, vec![404; count]);
    println!("{count} releases have stored {} bytes", stored(&nodes));
    assert!(stored(&nodes) < 1_500_000);
    renew_and_release(&hasty, &locks).await;

    // The acquire has reached one node so far. The others must refuse its token when it arrives.
    let late = "Evermind:hasty:late";
    nodes[0].command(&["SET", late, "1700000000000000:00000000000000ff u", "PX", "60000"]);
    assert_eq!(hasty.release("late", "u").await.status, 404);
    let has_record = |key: &str| nodes[1].command(&["ZSCORE", "everlock~tokens", key]).len() > 15;
    assert!(eventually(SOON, async || has_record(late) && nodes[0].get(late).is_none()).await);
    let calm = Holder::new(proxy.client(), &issue("calm", SECRET).await);
    assert_eq!(calm.release("late", "u").await.status, 404);
    assert!(eventually(SOON, async || has_record("Evermind:calm:late")).await);
}

#[tokio::test]
async fn an_identity_over_each_limit_keeps_the_locks_that_another_proxy_has_granted() {
    let (nodes, granting) = limited(&PATIENT).await;
    nodes.kill(0);
    let key = issue("hasty", SECRET).await;
    for (setting, limit) in [("--identity-rate", "2"), ("--identity-max-stored", "256KiB")] {
        let flags = [setting, limit, PATIENT[0], PATIENT[1]];
        let proxy = guarded(&nodes.urls(), SECRET, &flags).await.ready().await;
        let locks = hold_each_kind(&Holder::new(granting.client(), &key)).await;
        let hasty = Holder::new(proxy.client(), &key);
        for path in ["/lock/acquire", "/lock/release"] {
            assert!(flood(&proxy, &key, path, 400).await.contains(&429), "{setting} {path}");
        }
        let is_named =
            async || hasty.try_acquire(&long(999), "u").await.message().contains(setting);
        assert!(eventually(SOON, is_named).await);
        assert!(stored(&nodes) < 300_000, "{}", stored(&nodes));
        renew_and_release(&hasty, &locks).await;
        let calm = Holder::new(proxy.client(), &issue("calm", SECRET).await);
        assert_eq!(calm.try_acquire(&long(999), "u").await.status, 200);
    }
}

/// One server with this `maxmemory`.
async fn server_of(memory: &'static str) -> RedisCluster {
    let nodes = RedisCluster::start_with(1, |_, server| server.config("maxmemory", memory));
    init(&nodes.urls()).await;
    nodes
}

/// Takes up to `count` locks with minimum holds of a day. Returns the first refusal.
async fn hoard(holder: &Holder, count: usize) -> Option<Answer> {
    for number in 0..count {
        let body = json!({"key": long(number), "uuid": "u", "minHold": 86_400_000, "wait": 0});
        let answer = holder.post("/lock/acquire", &body).await;
        if answer.status != 200 {
            return Some(answer);
        }
    }
    None
}

#[tokio::test]
async fn by_default_an_identity_leaves_most_of_a_server_to_the_others() {
    let nodes = server_of("4mb").await;
    let proxy = guarded(&nodes.urls(), SECRET, &PATIENT).await.ready().await;
    let greedy = Holder::new(proxy.client(), &issue("greedy", SECRET).await);
    let calm = Holder::new(proxy.client(), &issue("calm", SECRET).await);
    let locks = hold_each_kind(&greedy).await;
    let refused = hoard(&greedy, 10_000).await.unwrap();
    assert_eq!(refused.status, 429, "{refused:?}");
    for part in ["1024 KiB", "a quarter of their maxmemory", "--identity-max-stored"] {
        assert!(refused.message().contains(part), "{refused:?}");
    }
    for number in 0..50 {
        assert_eq!(calm.try_acquire(&long(number), "u").await.status, 200);
    }
    renew_and_release(&greedy, &locks).await;

    nodes[0].command(&["CONFIG", "SET", "maxmemory", "8mb"]);
    let has_room = async || greedy.try_acquire(&long(20_000), "u").await.status == 200;
    assert!(eventually(SOON, has_room).await, "the remedy needs no restart");
}

#[tokio::test]
async fn the_default_stays_while_the_smallest_node_is_down() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    nodes[0].command(&["CONFIG", "SET", "maxmemory", "4mb"]);
    let proxy = guarded(&nodes.urls(), SECRET, &PATIENT).await.ready().await;
    let greedy = Holder::new(proxy.client(), &issue("greedy", SECRET).await);
    assert_eq!(hoard(&greedy, 2_000).await.unwrap().status, 429);
    nodes.kill(0);
    for _ in 0..20 {
        assert_eq!(greedy.try_acquire(&long(20_000), "u").await.status, 429);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a proxy with API keys and these flags shows this limit.
async fn has_limit(nodes: &RedisCluster, flags: &[&str], bytes: usize) {
    let port = ReservedPort::take();
    let listen = port.addr().to_string();
    let flags = [flags, &["--admin-listen", &listen]].concat();
    let _proxy = guarded(&nodes.urls(), SECRET, &flags).await.ready().await;
    let (admin, name) = (Client::new(port.addr()), "everlock_identity_stored_limit_bytes");
    let limit = async || {
        let metrics = admin.get("/metrics").await.text;
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<usize>().ok())
    };
    let is_shown = eventually(SOON, async || limit().await == Some(bytes)).await;
    assert!(is_shown, "{flags:?}: {:?} is not {bytes}", limit().await);
}

#[tokio::test]
async fn the_smallest_node_decides_the_default_and_the_flag_replaces_it() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    has_limit(&nodes, &[], 0).await;
    nodes[1].command(&["CONFIG", "SET", "maxmemory", "80mb"]);
    nodes[2].command(&["CONFIG", "SET", "maxmemory", "40mb"]);
    has_limit(&nodes, &[], 10 << 20).await;
    has_limit(&nodes, &["--identity-max-stored", "30MiB"], 30 << 20).await;
    has_limit(&nodes, &["--identity-max-stored", "none"], 0).await;
}

#[tokio::test]
async fn without_api_keys_the_only_identity_may_use_more_than_a_quarter() {
    let nodes = server_of("4mb").await;
    let proxy = Proxy::over_urls(&nodes.urls(), &PATIENT).await.ready().await;
    let refused = hoard(&Holder::new(proxy.client(), "unused"), 800).await;
    assert!(refused.is_none(), "{refused:?}");
}

#[tokio::test]
async fn the_limit_in_kubernetes_follows_the_memory_of_the_nodes() {
    let manifest = include_str!("../../../../deploy/kubernetes/proxy.yaml");
    let given =
        manifest.lines().find_map(|it| it.trim().strip_prefix("EVERLOCK_IDENTITY_MAX_STORED: "));
    let flags = given.map_or_else(Vec::new, |size| vec!["--identity-max-stored", size]);
    has_limit(&server_of("200mb").await, &flags, 50 << 20).await;
}

#[tokio::test]
async fn the_record_of_a_job_is_private_and_counts_towards_the_memory_of_its_identity() {
    let (_nodes, proxy) = limited(&["--identity-max-stored", "64KiB"]).await;
    let mut granted = Vec::new();
    for (identity, period) in [("jobs", json!(60_000)), ("locks", Value::Null)] {
        let holder = Holder::new(proxy.client(), &issue(identity, SECRET).await);
        let mut count = 0;
        let body = |count: u32| json!({"key": format!("k{count}"), "period": period});
        while holder.post("/lock/acquire", &body(count)).await.status == 200 {
            count += 1;
        }
        let status = holder.post("/lock/status", &json!({"key": "k0"})).await.json;
        assert_eq!(status["lastRun"].is_null(), period.is_null(), "{identity}: {status}");
        granted.push(count);
    }
    assert!(granted[0] > 0 && 2 * granted[0] < granted[1], "{granted:?}");
}
