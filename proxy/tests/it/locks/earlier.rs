//! Hazard: a proxy of an earlier release ignores a flag, and grants another lock than was asked for.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use super::relay::{Fate, Relay};
use crate::support::{Local, run, words};

/// The fields that each release ignores, as far as the commands depend on them.
const BC491EF: &[&str] = &["take", "upgradable", "upgrade", "downgrade", "minHold", "step"];
const B389D16: &[&str] = &["also", "permits", "shared", "exclusive", "take", "step"];

#[tokio::test]
async fn a_lock_without_one_of_its_flags_is_refused_and_released() {
    let proxy = Local::start(&[]).await;
    for (release, flag, line) in [
        (BC491EF, "take", "lock take --permits 3 --take 3 URL -- echo ran"),
        (BC491EF, "upgradable", "acquire upgradable --shared --upgradable URL"),
        (B389D16, "also", "lock also --also b URL -- echo ran"),
        (B389D16, "permits", "acquire permits --permits 2 URL"),
        (B389D16, "shared", "acquire shared --shared URL"),
        (B389D16, "exclusive", "acquire exclusive --exclusive URL"),
    ] {
        let relay = Relay::start(proxy.addr, release, |_| Fate::Passed).await;
        let line = line.replace("URL", &format!("--lease 60s --base-url {}", relay.url));
        let (status, output) = run(&words(&line), &[]).await;
        assert_eq!((status.code(), output.lines().count()), (Some(1), 1), "{line}: {output}");
        assert!(output.contains(&format!("ignored --{flag},")), "{output}");
        assert!(output.contains("upgrade all proxies"), "{output}");
        assert_eq!(proxy.client().try_acquire(flag, "other").await.status, 200, "{line}");
    }
}

#[tokio::test]
async fn an_ignored_conversion_fails_and_releases_nothing() {
    let proxy = Local::start(&[]).await;
    let relay = Relay::start(proxy.addr, BC491EF, |_| Fate::Passed).await;
    for (key, shared, flags) in [("a", false, "--upgrade"), ("b", true, "--shared --downgrade")] {
        let lock = json!({"key": key, "uuid": "u", "shared": shared, "lease": 60_000});
        assert_eq!(proxy.client().acquire(lock).await.status, 200);
        let line = format!("acquire {key} --uuid u {flags} --json --base-url {}", relay.url);
        let (status, output) = run(&words(&line), &[]).await;
        assert_eq!(status.code(), Some(1), "{line}: {output}");
        assert!(output.contains(r#""code":"unsupported""#), "{output}");
    }
    assert!(relay.seen("release").is_empty());
}

#[tokio::test]
async fn no_release_precedes_the_next_request_if_a_minimum_hold_could_not_be_covered() {
    let proxy = Local::start(&[]).await;
    let (was_asked, is_repeated) = (AtomicBool::new(false), AtomicBool::new(false));
    let relay = Relay::start(proxy.addr, BC491EF, move |exchange| {
        if exchange.operation == "acquire" {
            is_repeated.store(was_asked.swap(true, Ordering::SeqCst), Ordering::SeqCst);
        }
        let fails = exchange.operation == "extend" && !is_repeated.load(Ordering::SeqCst);
        if fails { Fate::Replaced } else { Fate::Passed }
    });
    let relay = relay.await;
    let line = format!("lock k --min-hold 2m --base-url {} -- true", relay.url);
    let (status, output) = run(&words(&line), &[]).await;
    assert!(status.success(), "{output}");
    assert_eq!((relay.seen("acquire").len(), relay.seen("release").len()), (2, 0));
}
