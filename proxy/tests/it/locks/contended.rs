//! Hazard: two commands run under the same lock, or `--fifo` doesn't keep the order.

use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_testkit::{SETTLED, eventually};

use super::{Bench, MODES};
use crate::support::{SOON, timed, words};

/// Longer than each of these tests takes on a slow machine.
const LONG: Duration = Duration::from_mins(3);

#[tokio::test]
async fn only_one_command_runs_at_a_time() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        // `mkdir` fails if another command runs at the same time.
        let script = r#"mkdir "$DIR/inside" || { echo two >>"$DIR/verdict"; exit 1; }; sleep 0.02; rmdir "$DIR/inside"; echo one >>"$DIR/verdict""#;
        let flags = ["--retry-delay", "50ms"];
        let mut runs: Vec<_> = (0..25).map(|_| bench.lock(&flags, script)).collect();
        for run in &mut runs {
            let status = run.wait_exit(LONG).await;
            assert_eq!(status.code(), Some(0), "{mode:?} {}", run.output());
        }
        let verdict = std::fs::read_to_string(bench.path("verdict")).unwrap();
        assert_eq!(verdict, "one\n".repeat(25), "{mode:?}");
        assert!(bench.until_free(SETTLED).await, "{mode:?}");
    }
}

#[tokio::test]
async fn commands_and_the_library_share_locks() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let program = Redlock::builder().node_urls(bench.nodes.urls()).connect();
        let program = program.await.unwrap();
        let grant = program.acquire("a:b", AcquireOptions::new()).await.unwrap();
        let acquire = words("acquire a:b --uuid u --wait 0s");
        let (code, ..) = bench.run(&acquire).await;
        assert_eq!(code, Some(75), "{mode:?}");
        program.release(&grant).await.unwrap();
        let (code, ..) = bench.run(&acquire).await;
        assert_eq!(code, Some(0), "{mode:?}");
        let taken = program.acquire("a:b", AcquireOptions::new().retries(0)).await;
        assert_eq!(taken.unwrap_err().code(), "contended", "{mode:?}");
    }
}

#[tokio::test]
async fn if_held_selects_skip_or_fail() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let (code, ..) = bench.run(&words("acquire k --uuid a --lease 60s")).await;
        assert_eq!(code, Some(0));
        let run = |flags: &'static [&'static str]| {
            let mut process = bench.lock(flags, r#"touch "$DIR/ran""#);
            async move {
                let status = process.wait_exit(SOON).await;
                (status.code(), process.output())
            }
        };
        let (code, output) = run(&["--if-held", "skip"]).await;
        assert_eq!((code, &*output), (Some(0), ""), "{mode:?}: no output");
        let (code, output) = run(&["--if-held", "fail"]).await;
        assert_eq!(code, Some(75), "{mode:?} {output}");
        assert!(output.contains("held by others"), "{output}");
        let ((code, _), took) = timed(run(&["--wait", "1s"])).await;
        assert_eq!(code, Some(75), "{mode:?}");
        assert!(took >= Duration::from_secs(1), "{mode:?} {took:?}");
        let (code, _) = run(&["--wait", "300ms", "--if-held", "skip"]).await;
        assert_eq!(code, Some(0), "{mode:?}");
        assert!(!bench.path("ran").exists(), "{mode:?}");
    }
}

#[tokio::test]
async fn commands_wait_for_the_lock_by_default() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let (code, ..) = bench.run(&words("acquire k --uuid a --lease 60s")).await;
        assert_eq!(code, Some(0));
        let mut process = bench.lock(&[], r#"touch "$DIR/ran""#);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(!bench.path("ran").exists(), "{mode:?}");
        let (code, ..) = bench.run(&words("release k --uuid a")).await;
        assert_eq!(code, Some(0));
        let status = process.wait_exit(SOON).await;
        assert_eq!(status.code(), Some(0), "{mode:?} {}", process.output());
        assert!(bench.path("ran").exists(), "{mode:?}");
        assert!(process.output().is_empty(), "no progress without a terminal");
    }
}

#[tokio::test]
async fn fifo_waiters_run_in_order() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let (code, ..) = bench.run(&words("acquire k --uuid a --lease 60s")).await;
        assert_eq!(code, Some(0));
        let mut waiting = Vec::new();
        for number in 1..=3_usize {
            let script = format!(r#"echo {number} >>"$DIR/order""#);
            waiting.push(bench.lock(&["--fifo"], &script));
            // Starts the next command when this one is in the queue.
            let queue = "Evermind~queue:anonymous:k";
            let queued = eventually(SOON, || {
                let all = bench.nodes.servers().iter();
                let lengths = all.map(|node| node.command(&["ZCARD", queue]));
                let on = lengths.filter(|length| length.contains(&number.to_string())).count();
                async move { on >= 2 }
            });
            assert!(queued.await, "{mode:?}: {number} is queued");
        }
        let (code, ..) = bench.run(&words("release k --uuid a")).await;
        assert_eq!(code, Some(0));
        for process in &mut waiting {
            let status = process.wait_exit(SOON).await;
            assert_eq!(status.code(), Some(0), "{mode:?} {}", process.output());
        }
        let order = std::fs::read_to_string(bench.path("order")).unwrap();
        assert_eq!(order, "1\n2\n3\n", "{mode:?}");
    }
}
