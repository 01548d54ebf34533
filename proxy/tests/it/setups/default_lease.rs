//! Hazard: the default lease does not suit the set-up, or keeps a lock beyond the limits that its holder has set.

use std::time::Duration;

use everlock::lease::{Lease as _, LeaseOptions};
use everlock::{AcquireOptions, Redlock};
use everlock_testkit::{
    Door, FaultProxy, ProcessUnderTest, RedisCluster, RedisServer, Sentinels, eventually,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{PATIENT, operate};
use crate::support::{BINARY, Proxy, SOON, words};

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The time for which the server keeps the lock with this name; zero if it does not have the lock.
fn stored(server: &RedisServer, name: &str) -> Duration {
    let key = server.keys().into_iter().find(|key| key.ends_with(&format!(":{name}")));
    Duration::from_millis(key.map_or(0, |key| server.ttl_ms(&key).try_into().unwrap_or(0)))
}

/// Waits until the server has the lock with a fresh lease of this many seconds.
async fn has_lease(server: &RedisServer, name: &str, lease: u64) {
    let fresh = seconds(lease - 3)..=seconds(lease);
    let is_fresh = eventually(SOON, async || fresh.contains(&stored(server, name))).await;
    assert!(is_fresh, "{name} has {:?} instead of {lease} s", stored(server, name));
}

async fn connect(urls: &[String]) -> Redlock {
    Redlock::builder().node_urls(urls).node_timeout(seconds(3)).connect().await.unwrap()
}

async fn one_primary() -> RedisServer {
    let server = RedisServer::start();
    operate("init", &[server.url()], &[]).await;
    server
}

/// Checks the default leases of the library, the proxy and the command. The second number is that of the command and of
/// a `Lease`.
async fn assert_defaults(urls: &[String], server: &RedisServer, [lease, of_command]: [u64; 2]) {
    let (redlock, plain) = (connect(urls).await, lease.min(10));
    let _handle = redlock.mutex("handle").lock().await.unwrap();
    has_lease(server, "handle", lease).await;
    let _guard = redlock.lock("guard", AcquireOptions::new()).await.unwrap();
    has_lease(server, "guard", lease).await;
    let _grant = redlock.acquire("grant", AcquireOptions::new()).await.unwrap();
    has_lease(server, "grant", plain).await;
    let election = redlock.lease(LeaseOptions::builder("election", "a").build().unwrap()).unwrap();
    assert!(election.acquire().await.unwrap());
    has_lease(server, "election", of_command).await;

    let proxy = Proxy::over_urls(urls, &PATIENT).await.ready().await;
    let renewed = json!({"key": "renewed", "leaseUpTo": 604_800_000});
    assert_eq!(leases(&proxy, renewed).await, (lease * 1_000, Some(lease * 1_000)));
    assert_eq!(leases(&proxy, json!({"key": "plain"})).await, (plain * 1_000, None));

    let direct = format!("--node {} {}", urls.join(","), PATIENT.join(" "));
    for (name, way) in [("direct", direct), ("proxied", format!("--url http://{}", proxy.addr))] {
        let line = format!("lock {name} {way} -- sleep 3600");
        let _job = ProcessUnderTest::spawn(BINARY, &words(&line), &[]);
        has_lease(server, name, of_command).await;
    }
}

/// The lease of the grant for this request, and that of its renewals.
async fn leases(proxy: &Proxy, request: Value) -> (u64, Option<u64>) {
    let answer = proxy.client().acquire(request).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    (answer.json["config"]["lease"].as_u64().unwrap(), answer.json["renewalLease"].as_u64())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_primary_has_30_s_within_its_limits() {
    for (flags, query, leases) in [
        ("--max-lease 5m", "", [30, 30]),
        ("--max-lease 5s", "", [5, 5]),
        ("--max-lease 5m --recovery-wait 20s", "", [20, 20]),
        ("--max-lease 5m --recovery-wait 3s", "", [10, 15]),
        ("--max-lease 5m --recovery-wait 18s", "?init=300s&pause=20s", [30, 30]),
    ] {
        let server = RedisServer::start();
        operate("init", &[server.url()], &words(flags)).await;
        assert_defaults(&[server.url() + query], &server, leases).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_primary_under_sentinel_has_60_s() {
    let servers = Sentinels::start();
    operate("init", &[servers.url()], &[]).await;
    assert_defaults(&[servers.url()], servers.primary(), [60, 60]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_and_a_server_for_tests_have_short_leases() {
    let nodes = RedisCluster::start(3);
    operate("init", &nodes.urls(), &[]).await;
    assert_defaults(&nodes.urls(), &nodes.servers()[0], [10, 15]).await;
    let server = RedisServer::start();
    assert_defaults(&[server.url() + "?init=test"], &server, [10, 15]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_raises_a_lease_within_the_bounds_of_the_request_and_its_own() {
    let server = one_primary().await;
    let flags = [&PATIENT[..], &["--max-lease", "25s"]].concat();
    let proxy = Proxy::over_urls(&[server.url()], &flags).await.ready().await;
    for (request, expected) in [
        (json!({"key": "a", "leaseUpTo": 60_000}), (25_000, Some(25_000))),
        (json!({"key": "b", "leaseUpTo": 20_000}), (20_000, Some(25_000))),
        (json!({"key": "c", "lease": 5_000, "leaseUpTo": 5_000}), (5_000, Some(25_000))),
        (json!({"key": "d", "leaseUpTo": 60_000, "minHold": 1}), (25_000, Some(25_000))),
        (json!({"key": "e", "leaseUpTo": 60_000, "minHold": 1, "permits": 2}), (10_000, None)),
    ] {
        assert_eq!(leases(&proxy, request.clone()).await, expected, "{request}");
    }
    let answer = proxy.client().acquire(json!({"key": "f", "leaseUpTo": 9})).await;
    assert!(answer.status == 400 && answer.message().starts_with("leaseUpTo is 9"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_a_guard_apply_to_its_default_lease() {
    let server = one_primary().await;
    let redlock = connect(&[server.url()]).await;
    let limited = redlock.mutex("limited").time_limit(seconds(20)).lock().await.unwrap();
    has_lease(&server, "limited", 20).await;
    limited.set_time_limit(seconds(100)).await.unwrap();
    has_lease(&server, "limited", 30).await;

    let permit = redlock.semaphore("permits", 2).min_hold(seconds(1)).acquire().await.unwrap();
    assert!(permit.remaining() <= seconds(10), "{:?}", permit.remaining());

    let reader = redlock.rw_lock("converted").upgradable_read().await.unwrap();
    let writer = reader.upgrade().await.unwrap();
    assert!(writer.remaining() > seconds(20), "{:?}", writer.remaining());
    let reader = writer.downgrade().await.unwrap();
    assert!(reader.remaining() > seconds(20), "{:?}", reader.remaining());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_default_lease_outlasts_the_maximum_hold_by_more_than_10_s() {
    let server = one_primary().await;
    let redlock = connect(&[server.url()]).await;
    let _guard = redlock.mutex("held").max_hold(seconds(8)).lock().await.unwrap();
    has_lease(&server, "held", 18).await;
    // The first renewal is due after 6 s.
    tokio::time::sleep(seconds(7)).await;
    assert!(stored(&server, "held") <= seconds(12), "{:?}", stored(&server, "held"));
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_start_in_an_outage_get_the_default_of_their_server() {
    let server = one_primary().await;
    let link = FaultProxy::in_front_of(&server).await;
    link.door(Door::Reset).await;
    let builder = Redlock::builder().node_urls([link.url()]).patience(SOON);
    let redlock = builder.connect().await.unwrap();
    let election = redlock.lease(LeaseOptions::builder("election", "a").build().unwrap()).unwrap();
    let proxy = Proxy::over_urls(&[link.url()], &[]).await;
    let mutex = redlock.mutex("early");
    let request = json!({"key": "proxied", "leaseUpTo": 60_000, "wait": 20_000});
    // The proxy gives up after a second without its server, and leaves the repetition to its client.
    let proxied = eventually(SOON, async || {
        let answer = proxy.client().acquire(request.clone()).await;
        assert!(answer.status == 503 || answer.json["renewalLease"] == 30_000, "{answer:?}");
        answer.status == 200
    });
    let (guard, is_granted, ()) = tokio::join!(mutex.lock(), proxied, async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        link.heal().await;
    });
    assert!(is_granted);
    let _guard = guard.unwrap();
    let asked = Instant::now();
    has_lease(&server, "early", 30).await;
    assert!(asked.elapsed() < seconds(3), "the first lease was not raised at once");
    assert!(election.acquire().await.unwrap());
    has_lease(&server, "election", 30).await;
}
