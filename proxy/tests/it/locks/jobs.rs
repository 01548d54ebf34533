//! Hazard: a scheduled job runs twice, misses a period, runs for too long, or loses its place in the queue.

use everlock_testkit::{SETTLED, Signal, eventually};
use futures_util::future::join_all;
use serde_json::Value;

use super::relay::{Exchange, Fate, Relay};
use super::{Bench, MODES, Mode};
use crate::support::{BINARY, Proxy, SOON, words};

async fn status(bench: &Bench) -> Value {
    serde_json::from_str(&bench.run(&words("status k --json")).await.1).unwrap()
}

#[tokio::test]
async fn a_daily_job_on_ten_machines_runs_once() {
    join_all(MODES.map(async |mode| {
        let bench = Bench::start(mode).await;
        let flags = words("--min-hold 23h --if-held skip --note nightly");
        let mut jobs: Vec<_> = (0..10).map(|_| bench.lock(&flags, "echo ran")).collect();
        for job in &mut jobs {
            assert!(job.wait_exit(SOON).await.success(), "{mode:?} {}", job.output());
        }
        assert_eq!(jobs.iter().filter(|job| job.stdout() == "ran\n").count(), 1, "{mode:?}");
        let (_, shown, _) = bench.run(&words("status k")).await;
        assert!(shown.starts_with("held by nightly"), "{shown}");
        assert!(shown.contains("released, free in 22h 59m"), "{shown}");
    }))
    .await;
}

#[tokio::test]
async fn the_lock_is_free_after_a_minimum_that_is_shorter_than_the_lease() {
    join_all(MODES.map(async |mode| {
        let bench = Bench::start(mode).await;
        let (code, _, error) = bench.run(&words("lock k --min-hold 1s --lease 4m -- true")).await;
        assert_eq!((code, &*error), (Some(0), ""), "{mode:?}");
        assert!(bench.until_free(SOON).await, "{mode:?}");

        let mut job = bench.lock(&words("--min-hold 31days"), r#"touch "$DIR/in"; sleep 300"#);
        bench.until_exists("in").await;
        job.signal(Signal::KILL);
        job.wait_exit(SOON).await;
        let left = status(&bench).await["remaining"].as_u64();
        assert!(left > Some(30 * 86_400_000), "{mode:?}: the job died, and {left:?} ms are left");
    }))
    .await;
}

#[tokio::test]
async fn an_outage_ends_a_job_with_a_minimum_within_its_lease() {
    join_all(MODES.map(async |mode| {
        let bench = Bench::start(mode).await;
        let script = r#"sleep 1; touch "$DIR/renewed"; sleep 300"#;
        let mut job = bench.lock(&words("--min-hold 1h --lease 2s"), script);
        bench.until_exists("renewed").await;
        bench.nodes.kill(0);
        bench.nodes.kill(1);
        assert_eq!(job.wait_exit(SOON).await.code(), Some(76), "{mode:?} {}", job.output());
    }))
    .await;
}

#[tokio::test]
async fn a_job_that_an_outage_has_ended_keeps_its_minimum() {
    let bench = Bench::start(Mode::Proxy).await;
    let fate = |it: &Exchange| if it.operation == "extend" { Fate::Replaced } else { Fate::Passed };
    let relay = Relay::start(bench.proxy.as_ref().unwrap().addr, fate).await;
    let flags = format!("--min-hold 1h --lease 9s --base-url {}", relay.url);
    let mut job = bench.lock(&words(&flags), "sleep 300");
    assert_eq!(job.wait_exit(SOON * 2).await.code(), Some(76), "{}", job.output());
    let status = status(&bench).await;
    assert!(
        status["finished"] == true && status["remaining"].as_u64() > Some(3_000_000),
        "{status}"
    );
}

#[tokio::test]
async fn a_revocation_that_only_the_release_meets_ends_the_minimum() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let script = format!("{BINARY} revoke k");
        for kind in ["", "--also b", "--permits 2", "--shared", "--exclusive"] {
            let flags = format!("--min-hold 4m --lease 4m {kind}");
            let mut job = bench.lock(&words(&flags), &script);
            assert!(job.wait_exit(SOON).await.success(), "{mode:?} {kind}: {}", job.output());
            let (code, _, said) = bench.run(&words("lock k --also b --wait 10s -- true")).await;
            assert_eq!(code, Some(0), "{mode:?} {kind}: {said}");
        }
    }
}

#[tokio::test]
async fn max_hold_ends_a_job_that_runs_too_long() {
    join_all(MODES.map(async |mode| {
        let bench = Bench::start(mode).await;
        let (code, ..) = bench.run(&words("lock k --max-hold 1m -- true")).await;
        assert_eq!(code, Some(0), "{mode:?}");
        let script = "trap 'echo ended; exit' TERM; sleep 300 & wait";
        let mut job = bench.lock(&words("--max-hold 2s --lease 4m"), script);
        assert_eq!(job.wait_exit(SOON).await.code(), Some(76), "{mode:?} {}", job.output());
        assert!(
            job.stdout() == "ended\n" && job.stderr().contains("--max-hold, 2s"),
            "{}",
            job.output()
        );
        assert!(bench.until_free(SETTLED).await, "{mode:?}");
    }))
    .await;
}

#[tokio::test]
async fn fifo_waiters_keep_their_order_through_many_requests() {
    let mut bench = Bench::start(Mode::Nodes).await;
    bench.proxy =
        Some(Proxy::over_urls(&bench.nodes.urls(), &["--max-wait", "1s"]).await.ready().await);
    assert_eq!(bench.run(&words("acquire k --uuid holder --lease 60s --wait 0s")).await.0, Some(0));
    let mut waiters = Vec::new();
    for number in 1..=5 {
        waiters.push(bench.lock(&["--fifo"], &format!(r#"printf {number} >>"$DIR/order""#)));
        assert!(eventually(SOON, || async { status(&bench).await["queueLength"] == number }).await);
    }
    // Longer than a ticket lasts without a renewal.
    assert_eq!(bench.run(&words("lock k --fifo --wait 3500ms -- true")).await.0, Some(75));
    assert_eq!(bench.run(&words("release k --uuid holder")).await.0, Some(0));
    for waiter in &mut waiters {
        assert!(waiter.wait_exit(SOON).await.success(), "{}", waiter.output());
    }
    assert_eq!(std::fs::read_to_string(bench.path("order")).unwrap(), "12345");
}
