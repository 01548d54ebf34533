//! The program on the set-ups of docs/reference/redis.md.

mod certificates;
mod default_lease;
mod look_ups;
mod mistakes;
mod moving;
mod node_acl;
mod passwords;
mod redis_cluster;
mod renewed_certificates;
mod round_trips;
mod runbooks;
mod self_signed;
mod sentinel;
mod shipped;
mod slow_dns;
mod statistics;
mod status;
mod tls;
mod zones;

use std::time::Duration;

use everlock_testkit::{FakePolar, FaultProxy, RedisServer, eventually};
use serde_json::{Value, json};

use crate::identity::licences::CUSTOMER;
use crate::identity::setup::Holder;
use crate::support::{SOON, cluster};

/// The waiters of these tests don't retry, so an answer that a busy machine delays must not fail them.
const PATIENT: [&str; 2] = ["--node-timeout", "3s"];

/// Runs `everlock cluster COMMAND`, which must succeed. Returns its output.
async fn operate(command: &str, urls: &[String], flags: &[&str]) -> String {
    let (status, output) = cluster(command, urls, flags).await;
    assert!(status.success(), "{command}: {output}");
    output
}

/// A relay in front of each server. It stands for a name in DNS, which can move or fail while open connections stay.
async fn names_of(servers: &[RedisServer]) -> Vec<FaultProxy> {
    futures_util::future::join_all(servers.iter().map(FaultProxy::in_front_of)).await
}

fn urls_of(names: &[FaultProxy]) -> Vec<String> {
    names.iter().map(FaultProxy::url).collect()
}

/// For each kind of lock, a waiter on the second proxy gets it when the holder on the first one releases it. It
/// would retry only after the test's time, so the release must wake it.
async fn use_each_kind_of_lock(first: &Holder, second: &Holder) {
    let kinds = [
        (json!({}), json!({})),
        (json!({"fifo": true}), json!({"fifo": true})),
        (json!({"permits": 1}), json!({"permits": 1})),
        (json!({"shared": true}), json!({"exclusive": true})),
        (json!({"also": ["b", "c", "d"]}), json!({"also": ["b", "c", "d"]})),
    ];
    let turns = kinds.iter().enumerate().map(async |(number, (held, waiting))| {
        let body = |kind: &Value, uuid: &str| {
            let mut body = json!({"key": format!("kind {number}"), "uuid": uuid, "lease": 60_000, "wait": 50_000, "retryDelay": 45_000});
            body.as_object_mut().unwrap().extend(kind.as_object().unwrap().clone());
            body
        };
        let (held, waiting) = (body(held, "first"), body(waiting, "second"));
        let acquired = first.post("/lock/acquire", &held).await;
        assert_eq!(acquired.status, 200, "{held}: {acquired:?}");
        let release = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            assert_eq!(first.post("/lock/extend", &held).await.status, 200, "{held}");
            assert_eq!(first.post("/lock/release", &held).await.status, 200, "{held}");
        };
        let wait = tokio::time::timeout(SOON, second.post("/lock/acquire", &waiting));
        let (next, ()) = tokio::join!(wait, release);
        let next = next.unwrap_or_else(|_| panic!("{waiting} is not woken"));
        assert_eq!(next.status, 200, "{waiting}: {next:?}");
        assert!(next.json["fencingToken"].as_u64() > acquired.json["fencingToken"].as_u64());
    });
    futures_util::future::join_all(turns).await;
}

/// The attempts of the client's licence.
async fn attempts(holder: &Holder) -> Option<u64> {
    let headers = [("authorization", holder.authorization.as_str())];
    holder.client.send("GET", "/usage", &headers, "").await.json["attempts"].as_u64()
}

/// Waits until all proxies and Polar have the same number of attempts, which is above `before`. Returns it.
async fn until_reported(holders: &[&Holder], polar: &FakePolar, before: u64) -> u64 {
    let metered = || polar.metered(CUSTOMER, "attempts");
    let agree = eventually(2 * SOON, || async {
        let mut are_equal = metered() > before;
        for holder in holders {
            are_equal = are_equal && attempts(holder).await == Some(metered());
        }
        are_equal
    });
    assert!(agree.await, "Polar has {}, a proxy {:?}", metered(), attempts(holders[0]).await);
    metered()
}
