//! Hazard: a descendant of the command works without the lock.

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, SETTLED, Signal};
use rustix::process::{Pid, kill_process};

use super::{Bench, Mode, runs, until_gone};
use crate::support::{SOON, words};

/// After SIGTERM, it cleans up until the file `go` exists. It also ends with the directory of its test. The shell
/// creates the files itself, since `timeout` repeats the signal, which could end a `touch`.
const WORKER: &str = r#"
trap ': >"$DIR/term"' TERM
echo $$ >"$DIR/pid.tmp"; mv "$DIR/pid.tmp" "$DIR/pid"
while [ -d "$DIR" ] && [ ! -e "$DIR/go" ]; do sleep 0.05; done
: >"$DIR/done"
"#;

/// Commands whose worker is in their process group, in another one, and in another session without a parent.
const COMMANDS: [&str; 3] = [
    r#"sh "$DIR/worker"; true"#,
    r#"timeout 1h sh "$DIR/worker"; true"#,
    r#"(setsid sh "$DIR/worker" &); sleep 60"#,
];

pub(super) fn write_worker(bench: &Bench) {
    std::fs::write(bench.path("worker"), WORKER).unwrap();
}

/// Runs a test for each command at the same time. It gets everlock, and the process id of the worker.
async fn with_each(flags: &str, test: impl AsyncFn(&str, &Bench, ProcessUnderTest, String)) {
    let benches = futures_util::future::join_all(COMMANDS.map(|_| Bench::start(Mode::Nodes))).await;
    let runs = COMMANDS.iter().zip(&benches).map(async |(command, bench)| {
        write_worker(bench);
        let process =
            bench.lock(&words(flags), &format!(r#"echo $PPID >"$DIR/parent"; {command}"#));
        bench.until_exists("pid").await;
        test(command, bench, process, std::fs::read_to_string(bench.path("pid")).unwrap()).await;
    });
    futures_util::future::join_all(runs).await;
}

fn signal_warden(bench: &Bench, signal: Signal) {
    let parent = std::fs::read_to_string(bench.path("parent")).unwrap();
    kill_process(Pid::from_raw(parent.trim().parse().unwrap()).unwrap(), signal).unwrap();
}

#[tokio::test]
async fn after_a_signal_the_lock_is_renewed_until_the_worker_has_ended() {
    with_each("--lease 5s --kill-after 100ms", async |command, bench, mut process, _| {
        process.signal(Signal::TERM);
        bench.until_exists("term").await;
        let (code, ..) = bench.run(&words("acquire k --wait 5500ms")).await;
        std::fs::write(bench.path("go"), "").unwrap();
        let status = process.wait_exit(SOON).await;
        assert_eq!((code, status.code()), (Some(75), None), "{command}: {}", process.output());
        assert!(bench.path("done").exists(), "{command}: it had all the time that it needed");
        assert!(bench.until_free(SETTLED).await, "{command}");
    })
    .await;
}

#[tokio::test]
async fn a_worker_that_missed_the_signal_gets_sigterm() {
    let bench = Bench::start(Mode::Nodes).await;
    write_worker(&bench);
    // Background processes of a script ignore SIGINT. The script sends it to its parent.
    let script =
        r#"sh "$DIR/worker" & until [ -e "$DIR/pid" ]; do sleep 0.05; done; kill -INT $PPID; wait"#;
    let mut process = bench.lock(&["--kill-after", "100ms"], script);
    bench.until_exists("term").await;
    assert!(bench.held_on() >= 2);
    std::fs::write(bench.path("go"), "").unwrap();
    assert_eq!(process.wait_exit(SOON).await.code(), None, "{}", process.output());
    assert!(bench.until_free(SETTLED).await);
}

#[tokio::test]
async fn after_a_loss_the_worker_gets_sigterm_and_sigkill() {
    with_each("--lease 6s --kill-after 2s", async |command, bench, mut process, worker| {
        for node in bench.nodes.servers() {
            node.command(&["DEL", "Evermind:anonymous:k"]);
        }
        assert_eq!(process.wait_exit(SOON).await.code(), Some(76), "{command}");
        assert!(bench.path("term").exists() && !runs(&worker), "{command}");
        assert!(process.stderr().contains("the command was ended"), "{}", process.stderr());
    })
    .await;
}

#[tokio::test]
async fn the_worker_is_killed_with_everlock() {
    with_each("--lease 60s", async |command, bench, mut process, worker| {
        process.signal(Signal::KILL);
        assert!(until_gone(&worker, SOON).await, "{command}");
        assert!(bench.held_on() >= 2, "{command}: it ended before the lock did");
    })
    .await;
}

#[tokio::test]
async fn the_worker_is_killed_with_the_warden() {
    with_each("--lease 60s", async |command, bench, mut process, worker| {
        signal_warden(bench, Signal::KILL);
        assert_eq!(process.wait_exit(SOON).await.code(), Some(137), "{command}");
        assert!(!runs(&worker), "{command}");
        assert!(bench.until_free(SETTLED).await, "{command}");
    })
    .await;
}

#[tokio::test]
async fn the_worker_is_killed_while_everlock_is_stopped() {
    with_each("--lease 3s", async |command, bench, mut process, worker| {
        process.signal(Signal::STOP);
        assert!(bench.until_free(SOON).await, "{command}");
        // On a busy machine, a process may be listed for a while after SIGKILL.
        assert!(until_gone(&worker, Duration::from_secs(3)).await, "{command}");
        process.signal(Signal::CONT);
        assert_eq!(process.wait_exit(SOON).await.code(), Some(76), "{command}");
    })
    .await;
}
