//! Hazard: an operator can't find or end a stuck lock, or the next holder overlaps with it.

use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_testkit::{Signal, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{Bench, MODES, Mode};
use crate::support::{SOON, words};

const RUNBOOK: &str = include_str!("../../../../docs/guides/troubleshooting.md");
/// Cleans up for a second after TERM.
const HANGS: &str = r#"trap 'sleep 1; echo old >>"$DIR/order"; exit' TERM; touch "$DIR/started"; while :; do sleep 0.05; done"#;
const NEXT: &str = r#"echo new >>"$DIR/order""#;

/// The commands of the runbook, without `everlock`.
fn runbook() -> Vec<&'static str> {
    let (_, section) = RUNBOOK.split_once("## A stuck lock\n").unwrap();
    let lines = section.lines().take_while(|line| !line.starts_with("## "));
    lines.filter_map(|line| line.trim().strip_prefix("$ everlock ")).collect()
}

async fn hold_many(bench: &Bench, count: usize) {
    let builder = Redlock::builder().node_urls(bench.nodes.urls()).node_timeout(SOON);
    let redlock = builder.patience(SOON).connect().await.unwrap();
    let options = || AcquireOptions::new().lease(Duration::from_mins(5));
    for first in (0..count).step_by(250) {
        let some = (first..count.min(first + 250))
            .map(|number| redlock.acquire(format!("order:{number}"), options()));
        assert!(join_all(some).await.iter().all(Result::is_ok));
    }
    redlock.drained(SOON).await;
}

async fn until_waiting(bench: &Bench, key: &str) {
    let waits = async || bench.run(&["list", key, "--json"]).await.1.contains(r#""waiters":1"#);
    assert!(eventually(SOON, waits).await);
}

#[tokio::test]
async fn the_runbook_leads_to_the_next_holder_among_many_locks_and_with_a_dead_node() {
    let bench = Bench::start(Mode::Proxy).await;
    bench.nodes.kill(0);
    hold_many(&bench, 10_000).await;
    let job = |script| bench.spawn(&["lock", "nightly-report", "--", "sh", "-c", script]);
    let mut old = job(HANGS);
    bench.until_exists("started").await;
    let mut new = job(NEXT);
    until_waiting(&bench, "nightly").await;

    let [list, revoke] = runbook()[..] else { panic!("{:?}", runbook()) };
    let (code, table, said) = bench.run(&words(list)).await;
    assert!(code == Some(0) && said.contains("50 of 10001 locks"), "{table}{said}");
    let row = words(table.lines().nth(1).unwrap());
    assert_eq!(row[..3], ["nightly-report", "exclusive", "1"], "{table}");
    let mut revoke = words(revoke);
    *revoke.last_mut().unwrap() = row[5];
    let (code, output, said) = bench.run(&revoke).await;
    assert!(
        code == Some(0) && output.contains(&format!("/sh/pid-{}, held for ", old.pid())),
        "{output}{said}"
    );

    assert_eq!(old.wait_exit(SOON).await.code(), Some(76), "{}", old.output());
    assert!(old.stderr().contains("the lock is lost: it was revoked"), "{}", old.stderr());
    assert!(new.wait_exit(SOON).await.success(), "{}", new.output());
    assert_eq!(std::fs::read_to_string(bench.path("order")).unwrap(), "old\nnew\n");
    let log = bench.proxy.as_ref().unwrap().process.output();
    let line = log.lines().find(|line| line.contains("a lock was revoked")).unwrap();
    assert!(line.contains(row[5]) && !log.contains("nightly"), "{log}");
}

#[tokio::test]
async fn the_commands_agree_with_and_without_a_proxy() {
    join_all(MODES.map(async |mode| {
        let bench = Bench::start(mode).await;
        let run = async |line: &str| bench.run(&words(line)).await;
        assert_eq!(run("list").await.1, "no lock is held\n");
        hold_many(&bench, 1_200).await;
        let held = "k\u{202e} --prefix app --uuid s3cret#web\u{202e}";
        assert_eq!(run(&format!("acquire {held} --lease 1m")).await.0, Some(0));
        assert_eq!(run("list --json").await.1.lines().count(), 1_201, "{mode:?}");
        assert_eq!(run("list order: --all").await.1.lines().count(), 1_201, "{mode:?}");
        let (_, first, said) = run("list --limit 2 --json").await;
        assert!(first.lines().count() == 2 && said.contains("2 of 1201"), "{first}{said}");
        let (_, table, _) = run("list --prefix app").await;
        assert!(table.is_ascii() && !table.contains("s3cret"), "{table}");
        let lock: Value = serde_json::from_str(&run("list --prefix app --json").await.1).unwrap();
        assert_eq!((&lock["key"], &lock["kind"]), (&json!("k\u{202e}"), &json!("exclusive")));

        let revoke = "revoke k\u{202e} --prefix app";
        for (line, code, why) in [
            ("revoke unknown".to_owned(), 76, "no lock with this key is held"),
            (format!("{revoke} --acquisition 1797545602484352"), 76, "nothing was revoked"),
            (format!("{revoke} --acquisition 7"), 2, "16 digits"),
            (format!("list {}", "x".repeat(513)), 2, "up to 512"),
        ] {
            let (found, _, said) = run(&line).await;
            assert!(found == Some(code) && said.contains(why), "{mode:?} {line}: {said}");
        }
        let extend = format!("extend {held} --lease 1m --json");
        assert_eq!(run(&extend).await.0, Some(0));
        let revoked: Value =
            serde_json::from_str(&run(&format!("{revoke} --json")).await.1).unwrap();
        assert_eq!(revoked["holders"][0]["acquisition"], lock["holders"][0]["acquisition"]);
        for line in [extend, format!("acquire {held} --json")] {
            let (code, output, _) = run(&line).await;
            assert!(code == Some(76) && output.contains(r#""code":"revoked""#), "{output}");
        }
        assert!(run("list --prefix app").await.1.contains("revoked"));
        assert_eq!(run(&format!("release {held}")).await.0, Some(0));
    }))
    .await;
}

#[tokio::test]
async fn the_next_holder_follows_a_stopped_one_after_its_lease() {
    let bench = Bench::start(Mode::Nodes).await;
    let writes = r#"touch "$DIR/started"; while :; do echo old >>"$DIR/order"; sleep 0.05; done"#;
    let mut old = bench.lock(&["--lease", "4s"], writes);
    bench.until_exists("started").await;
    old.signal(Signal::STOP);
    assert_eq!(bench.run(&["revoke", "k"]).await.0, Some(0));
    let mut new = bench.lock(&[], &format!("{NEXT}; sleep 0.3"));
    assert!(new.wait_exit(SOON).await.success(), "{}", new.output());
    old.signal(Signal::CONT);
    assert_eq!(old.wait_exit(SOON).await.code(), Some(76), "{}", old.output());
    assert!(std::fs::read_to_string(bench.path("order")).unwrap().ends_with("old\nnew\n"));
}
