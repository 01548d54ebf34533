//! Hazard: an idle proxy with API keys keeps the nodes busy, or misses what happens meanwhile.

use std::time::Duration;

use everlock_testkit::{FakePolar, RedisCluster, RedisServer, eventually};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::licences::{LICENCE, licence, licensed, made};
use super::setup::{Holder, SECRET, guarded, issue, revoke};
use crate::support::{SOON, init};

/// The number of commands that the server has executed, also in scripts.
fn calls(server: &RedisServer) -> u64 {
    let info = server.command(&["INFO", "commandstats"]);
    let count = |line: &str| line.split_once("calls=")?.1.split(',').next()?.parse::<u64>().ok();
    // Only the test's own connections log in.
    info.lines().filter(|line| !line.starts_with("cmdstat_auth")).filter_map(count).sum()
}

/// Waits until the server gets at most 60 commands a minute, for two rounds of the maintenance.
async fn until_idle(server: &RedisServer) {
    const SECONDS: usize = 10;
    let (started, mut counts) = (Instant::now(), vec![calls(server)]);
    loop {
        sleep(Duration::from_secs(1)).await;
        counts.push(calls(server));
        if let Some(last) = counts.last_chunk::<{ SECONDS + 1 }>() {
            // The test's own `INFO` counts, too.
            let sent = usize::try_from(last[SECONDS] - last[0]).unwrap() - SECONDS;
            if sent <= SECONDS {
                return;
            }
            assert!(started.elapsed() < Duration::from_secs(40), "{sent} commands in ten seconds");
        }
    }
}

async fn with_issued_keys() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let proxy = guarded(&nodes.urls(), SECRET, &[]).await.ready().await;
    let (kept, deleted) = (issue("acme", SECRET).await, issue("acme", SECRET).await);
    let holder = Holder::new(proxy.client(), &deleted);
    assert!(holder.is_admitted().await);
    until_idle(&nodes[0]).await;
    assert_eq!(proxy.client().get("/readyz").await.status, 200);
    let (code, output) = revoke(&nodes.urls(), &deleted).await;
    assert!(code == Some(0) && !output.contains("warning"), "{output}");
    nodes.pause(2);
    let kept = Holder::new(proxy.client(), &kept);
    let (refused, admitted) =
        tokio::join!(holder.release("k", "u"), join_all((0..50).map(|_| kept.is_admitted())));
    assert_eq!(refused.status, 401, "the first request after the pause");
    assert_eq!(admitted, [true; 50]);
    nodes.resume(2);
}

async fn with_licences() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    let proxy = licensed(&nodes.urls(), &polar, &[]).await;
    let deleted = made(&proxy.client(), LICENCE).await;
    assert_eq!(revoke(&nodes.urls(), &deleted).await.0, Some(0));
    until_idle(&nodes[0]).await;
    nodes[1].command(&["FLUSHALL"]);
    let is_restored = || async { nodes[1].keys().iter().any(|key| key.contains("~revoked:")) };
    assert!(eventually(SOON, is_restored).await, "{:?}", nodes[1].keys());
}

#[tokio::test]
async fn an_idle_proxy_sends_few_commands_and_misses_no_deletion() {
    tokio::join!(with_issued_keys(), with_licences());
}
