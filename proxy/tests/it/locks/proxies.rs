//! Commands with the URLs of several proxies use the next one when one fails.

use everlock_testkit::{ProcessUnderTest, RedisCluster, ReservedPort, Signal, eventually};
use futures_util::future::join_all;
use serde_json::json;

use super::relay::{Fate, Relay};
use crate::support::{BINARY, Local, Proxy, SOON, refused, run, words};

fn url(proxy: &Proxy) -> String {
    format!("http://{}", proxy.addr)
}

/// Runs a command with these URLs in the variable, and returns its output.
async fn exits_with(code: i32, line: &str, urls: &str) -> String {
    let (status, output) = run(&words(line), &[("EVERLOCK_ENDPOINT", urls)]).await;
    assert_eq!(status.code(), Some(code), "{line} with {urls}: {output}");
    output
}

#[tokio::test]
async fn each_command_passes_a_proxy_that_is_down_hangs_or_has_no_quorum() {
    let (down, no_node) = (ReservedPort::take(), ReservedPort::take());
    let (good, mut hung) = (Proxy::dev("", &[]).await, Proxy::dev("", &[]).await);
    hung.process.signal(Signal::STOP);
    let cut_off = Proxy::over_urls(&[format!("redis://{}", no_node.addr())], &[]).await;
    join_all([down.addr(), hung.addr, cut_off.addr].map(async |bad| {
        let (key, urls) = (bad.port(), format!("http://{bad}, {}", url(&good)));
        for (line, expected) in [
            (format!("lock {key} --if-held skip --patience 0s -- echo ran"), "ran"),
            (format!("acquire {key} --uuid u --lease 4m --wait 0s"), "token"),
            (format!("extend {key} --uuid u --lease 4m"), "extended"),
            (format!("extend {key} --uuid u --by 1s"), "extended"),
            (format!("status {key}"), "held for"),
            (format!("list {key}"), "exclusive"),
            (format!("revoke {key}"), "revoked"),
            (format!("release {key} --uuid u"), "released"),
        ] {
            let output = exits_with(0, &line, &urls).await;
            assert!(output.contains(expected), "{line} with {urls}: {output}");
        }
    }))
    .await;
    // The first proxy has got no request, so it can't have released the lock.
    let line = format!("release k --uuid u --url http://{} --url {}", down.addr(), url(&good));
    exits_with(76, &line, "").await;
    exits_with(1, "status k", &format!("http://{} http://{}", down.addr(), no_node.addr())).await;
    refused(&[("status k --base-url http://a,http://user:s3cret@b", "--base-url, URL 2")]).await;
}

#[tokio::test]
async fn a_holder_and_a_waiter_outlast_their_proxy() {
    join_all([Signal::KILL, Signal::STOP].map(async |signal| {
        let nodes = RedisCluster::start(3);
        let mut first = Proxy::over(&nodes, &[]).await.ready().await;
        let second = Proxy::over_urls(&nodes.urls(), &[]).await.ready().await;
        let urls = format!("{},{}", url(&first), url(&second));
        let lock = |flags, script| {
            let line = [words(flags), vec!["--", "sh", "-c", script]].concat();
            ProcessUnderTest::spawn(BINARY, &line, &[("EVERLOCK_ENDPOINT", &urls)])
        };
        let script = "sleep 200 & trap 'exit 0' USR1; echo in; wait";
        let mut holder = lock("lock k --lease 9s --kill-after 0s", script);
        holder.wait_for_line(|line| line == "in", SOON).await;
        let waiter = lock("lock k --fifo", "echo ran");
        let client = second.client();
        let status =
            async || client.post("/lock/status", json!({"key": "k"}).to_string()).await.json;
        assert!(eventually(SOON, async || status().await["queueLength"] == 1).await);
        first.process.signal(signal);
        let outlasted = status().await["heldFor"].as_u64().map(|held| held + 9_000);
        let is_renewed =
            eventually(SOON, async || status().await["heldFor"].as_u64() > outlasted).await;
        assert!(is_renewed && waiter.output().is_empty(), "{}{}", holder.output(), waiter.output());
        holder.signal(Signal::USR1);
        for (mut process, output) in [(holder, "in\n"), (waiter, "ran\n")] {
            let status = process.wait_exit(SOON).await;
            assert_eq!((status.code(), &*process.output()), (Some(0), output), "{signal:?}");
        }
    }))
    .await;
}

#[tokio::test]
async fn after_a_lost_response_only_safe_requests_go_to_the_next_proxy() {
    let proxy = Local::start(&[]).await;
    let first = Relay::start(proxy.addr, |_| Fate::Replaced).await;
    let second = Relay::start(proxy.addr, |_| Fate::Passed).await;
    let urls = format!("{},{}", first.url, second.url);
    for (line, operation, is_repeated) in [
        ("acquire k --uuid u --lease 1m", "acquire", true),
        ("extend k --uuid u --by 1s", "extend", false),
        ("revoke k", "revoke", false),
        ("release k --uuid u", "release", true),
        ("acquire other --lease 1m", "acquire", true),
    ] {
        exits_with(i32::from(!is_repeated), line, &urls).await;
        let [lost, repeated] = [&first, &second]
            .map(|relay| relay.seen(operation).pop().map(|it| it.request["uuid"].clone()));
        assert!(lost.is_some(), "{line}");
        assert_eq!(repeated, lost.filter(|_| is_repeated), "{line}");
    }
}
