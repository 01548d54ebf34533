//! Hazard: a late request affects a later acquisition, or a release misses a renewal whose response was lost.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, TempDir, eventually};
use serde_json::Value;

use super::relay::{Exchange, Fate, Relay};
use super::{Bench, MODES};
use crate::support::{BINARY, Local, SOON, refused, words};

/// Runs a command for the lock `k` and the uuid `u`, and returns its output.
async fn step(bench: &Bench, command: &str, flags: &str, exit_code: i32) -> Value {
    let line = format!("{command} k --uuid u --json {flags}");
    let (code, out, err) = bench.run(&words(&line)).await;
    assert_eq!(code, Some(exit_code), "{line}: {out}{err}");
    serde_json::from_str(&out).unwrap()
}

fn after(answer: &Value) -> String {
    format!("--step {}", answer["step"].as_str().unwrap_or_else(|| panic!("{answer}")))
}

#[tokio::test]
async fn commands_with_the_step_of_an_earlier_acquisition_change_nothing() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let first = after(&step(&bench, "acquire", "--lease 60s", 0).await);
        step(&bench, "release", &first, 0).await;
        let second = after(&step(&bench, "acquire", "--lease 60s", 0).await);
        step(&bench, "release", &first, 76).await;
        step(&bench, "extend", &format!("--lease 60s {first}"), 76).await;
        step(&bench, "extend", &format!("--by 1s {first}"), 76).await;
        step(&bench, "acquire", &format!("--shared --downgrade {first}"), 76).await;
        let reader = step(&bench, "acquire", &format!("--shared --downgrade {second}"), 0).await;
        step(&bench, "release", &format!("--shared {}", after(&reader)), 0).await;
    }
}

#[tokio::test]
async fn a_release_with_an_outdated_step_names_the_present_one() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let first = after(&step(&bench, "acquire", "--lease 60s", 0).await);
        let extended = after(&step(&bench, "extend", &format!("--lease 90s {first}"), 0).await);
        assert_ne!(first, extended);
        step(&bench, "acquire", "--lease 60s", 0).await;
        let outdated = step(&bench, "release", &first, 1).await;
        assert_eq!(outdated["code"], "step_outdated");
        assert!(outdated["message"].as_str().unwrap().ends_with(&after(&outdated)), "{outdated}");
        step(&bench, "release", &after(&outdated), 0).await;
        assert!(bench.until_free(SOON).await, "{mode:?}");
    }
    refused(&[("release k --uuid u --step x", "--json"), ("acquire k --step 1", "--upgrade")])
        .await;
}

/// Runs `everlock lock` until the proxy has answered two renewals, or one if its response is not passed on.
async fn renew_and_release(fate: Fate) -> Relay {
    let (proxy, dir) = (Local::start(&[]).await, TempDir::new("late"));
    let decide = move |it: &Exchange| if it.operation == "extend" { fate } else { Fate::Passed };
    let relay = Relay::start(proxy.addr, decide).await;
    let end = dir.path().join("end");
    let line = format!("lock k --lease 9s --kill-after 0s --base-url {} -- sh -c", relay.url);
    let script = format!("until [ -e {} ]; do sleep 0.05; done", end.display());
    let mut process = ProcessUnderTest::spawn(BINARY, &[words(&line), vec![&script]].concat(), &[]);
    let count = if matches!(fate, Fate::Passed) { 2 } else { 1 };
    let is_renewed = || std::future::ready(relay.seen("extend").len() >= count);
    assert!(eventually(SOON + Duration::from_secs(6), is_renewed).await);
    std::fs::write(end, "").unwrap();
    assert!(process.wait_exit(SOON).await.success(), "{}", process.output());
    assert_eq!(process.output().trim(), "");
    assert_eq!(proxy.client().try_acquire("k", "other").await.status, 200);
    relay
}

#[tokio::test]
async fn each_request_of_a_lock_names_the_step_of_the_last_response() {
    let relay = renew_and_release(Fate::Passed).await;
    let all = ["acquire", "extend", "release"].map(|operation| relay.seen(operation)).concat();
    for pair in all.windows(2) {
        assert!(pair[0].response["step"].is_string(), "{pair:?}");
        assert_eq!(pair[1].request["step"], pair[0].response["step"], "{pair:?}");
    }
}

#[tokio::test]
async fn a_lock_is_released_after_a_renewal_without_a_response() {
    let relay = renew_and_release(Fate::Withheld).await;
    assert_eq!(relay.seen("release")[0].response["code"], "step_outdated");
}

#[tokio::test]
async fn a_job_outlives_two_renewals_without_a_response() {
    let (proxy, renewals) = (Local::start(&[]).await, AtomicUsize::new(0));
    let decide = move |it: &Exchange| {
        let hangs = it.operation == "extend" && renewals.fetch_add(1, Ordering::Relaxed) < 2;
        if hangs { Fate::Withheld } else { Fate::Passed }
    };
    let relay = Relay::start(proxy.addr, decide).await;
    let line = format!("lock k --lease 6s --base-url {} -- sleep 5", relay.url);
    let mut process = ProcessUnderTest::spawn(BINARY, &words(&line), &[]);
    let status = process.wait_exit(SOON + Duration::from_secs(5)).await;
    assert!(status.success(), "{}", process.output());
    assert_eq!(proxy.client().try_acquire("k", "other").await.status, 200);
}

#[tokio::test]
async fn a_job_renews_at_once_after_a_late_grant() {
    let proxy = Local::start(&[]).await;
    // Less than the 2 s between renewals is left until the command would be ended.
    let late = Fate::Delayed(Duration::from_secs(8));
    let decide = move |it: &Exchange| if it.operation == "acquire" { late } else { Fate::Passed };
    let relay = Relay::start(proxy.addr, decide).await;
    let line = format!("lock k --base-url {} -- sleep 3", relay.url);
    let mut process = ProcessUnderTest::spawn(BINARY, &words(&line), &[]);
    let status = process.wait_exit(SOON + Duration::from_secs(11)).await;
    assert!(status.success(), "{}", process.output());
}
