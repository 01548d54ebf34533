//! Hazard: a command continues after its lock is lost.

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, Signal};

use super::{Bench, MODES, Mode, runs, until_gone};
use crate::support::{SOON, timed};

const LOST: Option<i32> = Some(76);

/// Records TERM and continues.
const STUBBORN: &str = r#"trap 'touch "$DIR/term"' TERM; echo $$ >"$DIR/pid.tmp"; mv "$DIR/pid.tmp" "$DIR/pid"; while :; do sleep 0.05; done"#;

async fn stubborn(bench: &Bench, flags: &[&str]) -> (ProcessUnderTest, String) {
    let process = bench.lock(flags, STUBBORN);
    bench.until_exists("pid").await;
    let pid = std::fs::read_to_string(bench.path("pid")).unwrap();
    (process, pid)
}

#[tokio::test]
async fn a_command_that_ignores_term_is_killed() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let flags = ["--lease", "4s", "--kill-after", "1s"];
        let (mut process, pid) = stubborn(&bench, &flags).await;
        (0..3).for_each(|node| bench.nodes.pause(node));
        let (status, took) = timed(process.wait_exit(SOON)).await;
        assert_eq!(status.code(), LOST, "{mode:?} {}", process.output());
        assert!(bench.path("term").exists(), "{mode:?}: TERM came first");
        assert!(!runs(&pid), "{mode:?}");
        let said = process.stderr();
        assert!(said.contains("the lock is lost: it can't be renewed ("), "{said}");
        // One lease, and the timeout of a release without a response.
        assert!(took < Duration::from_secs(15), "{mode:?} {took:?}");
    }
}

#[tokio::test]
async fn the_command_ends_before_the_lock_expires() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let script = r#"echo $$ >"$DIR/pid.tmp"; mv "$DIR/pid.tmp" "$DIR/pid"; exec sleep 300"#;
        let mut process = bench.lock(&["--lease", "12s", "--kill-after", "5s"], script);
        bench.until_exists("pid").await;
        let pid = std::fs::read_to_string(bench.path("pid")).unwrap();
        let left = bench.nodes[1].ttl_ms("Evermind:anonymous:k");
        bench.nodes.pause(1);
        bench.nodes.pause(2);
        let (gone, took) = timed(until_gone(&pid, SOON)).await;
        assert!(gone, "{mode:?}");
        // The paused nodes still had the lock, so no other client could acquire it.
        let left = Duration::from_millis(u64::try_from(left).unwrap());
        assert!(took < left, "{mode:?}: {took:?} of {left:?}");
        bench.nodes.resume(1);
        bench.nodes.resume(2);
        assert_eq!(process.wait_exit(SOON).await.code(), LOST, "{mode:?}");
    }
}

#[tokio::test]
async fn the_command_has_time_to_handle_term() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let script =
            r#"trap 'echo tidied; exit 9' TERM; touch "$DIR/in"; while :; do sleep 0.05; done"#;
        let mut process = bench.lock(&["--lease", "4s", "--kill-after", "2s"], script);
        bench.until_exists("in").await;
        (0..3).for_each(|node| bench.nodes.pause(node));
        let status = process.wait_exit(SOON).await;
        assert_eq!(status.code(), LOST, "{mode:?}: not the command's own code");
        assert_eq!(process.stdout(), "tidied\n", "{mode:?}");
    }
}

#[tokio::test]
async fn the_whole_process_group_is_ended() {
    let bench = Bench::start(Mode::Nodes).await;
    // TERM ends the leader, but not its child in the background.
    let script = r#"(trap "" TERM; sh -c 'echo $PPID' >"$DIR/back.tmp"; mv "$DIR/back.tmp" "$DIR/back"; while :; do sleep 0.05; done) & wait"#;
    let mut process = bench.lock(&["--lease", "4s", "--kill-after", "1s"], script);
    bench.until_exists("back").await;
    let back = std::fs::read_to_string(bench.path("back")).unwrap();
    (0..3).for_each(|node| bench.nodes.pause(node));
    assert_eq!(process.wait_exit(SOON).await.code(), LOST);
    assert!(!runs(&back), "{}", process.output());
}

#[tokio::test]
async fn a_command_is_killed_at_once_after_a_long_stop() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let flags = ["--lease", "2s", "--kill-after", "1s"];
        let (mut process, pid) = stubborn(&bench, &flags).await;
        process.signal(Signal::STOP);
        assert!(bench.until_free(SOON).await, "{mode:?}: the lease ends");
        process.signal(Signal::CONT);
        let status = process.wait_exit(SOON).await;
        assert_eq!(status.code(), LOST, "{mode:?} {}", process.output());
        assert!(!runs(&pid), "{mode:?}");
        assert!(!bench.path("term").exists(), "{mode:?}: it is killed without a TERM");
    }
}

#[tokio::test]
async fn a_command_continues_after_a_stop_with_little_validity_left() {
    let continues = async |mode| {
        let bench = Bench::start(mode).await;
        let script = r#"touch "$DIR/in"; until [ -e "$DIR/end" ]; do sleep 0.05; done"#;
        let mut process = bench.lock(&["--lease", "20s", "--kill-after", "10s"], script);
        bench.until_exists("in").await;
        process.signal(Signal::STOP);
        // No extension is sent meanwhile, and less than `--kill-after` is left.
        tokio::time::sleep(Duration::from_secs(11)).await;
        process.signal(Signal::CONT);
        tokio::time::sleep(Duration::from_millis(500)).await;
        std::fs::write(bench.path("end"), "").unwrap();
        let status = process.wait_exit(SOON).await;
        assert!(status.success(), "{mode:?} {}", process.output());
    };
    tokio::join!(continues(Mode::Nodes), continues(Mode::Proxy));
}
