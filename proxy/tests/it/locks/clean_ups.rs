//! Hazard: a command releases a lock on which its owner still relies.

use everlock_testkit::{ProcessUnderTest, Signal, eventually};
use serde_json::json;

use super::relay::{Fate, Relay};
use crate::support::{BINARY, Local, SOON, run, words};

/// A lock that its owner has, and the flags of an acquire that changes it.
const CHANGES: [(&str, &str); 3] =
    [("upgradable", "--upgrade"), ("exclusive", "--shared --downgrade"), ("exclusive", "")];

/// Sends SIGINT to an acquire between its grant and its response. Returns the number of its releases.
async fn interrupt(proxy: &Local, arguments: &str) -> usize {
    let relay = Relay::start(proxy.addr, |exchange| {
        if exchange.operation == "acquire" { Fate::Withheld } else { Fate::Passed }
    });
    let relay = relay.await;
    let line = format!("acquire {arguments} --lease 60s --base-url {}", relay.url);
    let mut process = ProcessUnderTest::spawn(BINARY, &words(&line), &[]);
    let is_granted = || relay.seen("acquire").iter().any(|it| it.response["acquired"] == true);
    assert!(eventually(SOON, || std::future::ready(is_granted())).await, "{line}");
    process.signal(Signal::INT);
    assert!(!process.wait_exit(SOON).await.success());
    relay.seen("release").len()
}

async fn hold(proxy: &Local, key: &str, kind: &str) {
    let lock = json!({"key": key, "uuid": "u", kind: true, "lease": 60_000});
    assert_eq!(proxy.client().acquire(lock).await.status, 200);
}

#[tokio::test]
async fn an_interrupted_acquire_releases_only_a_lock_with_its_own_uuid() {
    let proxy = Local::start(&[]).await;
    for (key, (kind, flags)) in ["a", "b", "c"].into_iter().zip(CHANGES) {
        hold(&proxy, key, kind).await;
        assert_eq!(interrupt(&proxy, &format!("{key} --uuid u {flags}")).await, 0, "{flags}");
        assert_eq!(proxy.client().try_acquire(key, "other").await.status, 409, "{flags}");
    }
    assert_eq!(interrupt(&proxy, "own --note job").await, 1);
    assert_eq!(proxy.client().try_acquire("own", "other").await.status, 200);
}

#[tokio::test]
async fn an_acquire_without_a_response_leaves_the_lock_of_a_given_uuid() {
    let proxy = Local::start(&[]).await;
    let relay = Relay::start(proxy.addr, |_| Fate::Replaced).await;
    for (key, (kind, flags)) in ["a", "b", "c"].into_iter().zip(CHANGES) {
        hold(&proxy, key, kind).await;
        let url = &relay.url;
        let line = format!("acquire {key} --uuid u {flags} --lease 60s --patience 0s --url {url}");
        let (status, output) = run(&words(&line), &[]).await;
        assert_eq!(status.code(), Some(1), "{output}");
        assert_eq!(proxy.client().try_acquire(key, "other").await.status, 409, "{flags}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_upgrade_that_cant_be_printed_leaves_the_lock() {
    let proxy = Local::start(&[]).await;
    hold(&proxy, "k", "upgradable").await;
    let script =
        format!("\"$0\" acquire k --uuid u --upgrade --url http://{} >/dev/full", proxy.addr);
    let mut process = ProcessUnderTest::spawn("sh", &["-c", &script, BINARY], &[]);
    assert_eq!(process.wait_exit(SOON).await.code(), Some(1), "{}", process.output());
    assert_eq!(proxy.client().try_acquire("k", "other").await.status, 409);
}

#[tokio::test]
async fn the_repeated_release_of_a_permit_succeeds_while_others_hold_permits() {
    let proxy = Local::start(&[]).await;
    for uuid in ["u", "other"] {
        let permit = json!({"key": "k", "uuid": uuid, "permits": 2, "lease": 60_000});
        assert_eq!(proxy.client().acquire(permit).await.status, 200);
    }
    let relay = Relay::start(proxy.addr, |exchange| {
        if exchange.response["released"] == true { Fate::Replaced } else { Fate::Passed }
    });
    let relay = relay.await;
    let line = format!("release k --permits 2 --uuid u --url {}", relay.url);
    let (status, output) = run(&words(&line), &[]).await;
    assert!(status.success(), "{output}");
    assert_eq!(relay.seen("release")[1].response["code"], "held_by_another");
    assert_eq!(run(&words(&line), &[]).await.0.code(), Some(76));
}
