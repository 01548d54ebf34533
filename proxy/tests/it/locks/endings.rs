//! The end of a command that keeps its lock: exit codes, signals and the release.

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, SETTLED, Signal};

use super::{Bench, MODES, Mode, runs, until_gone};
use crate::support::{BINARY, SOON, timed, words};

#[tokio::test]
async fn the_exit_code_of_the_command_is_returned() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let script = r#"echo "$EVERLOCK_KEY $EVERLOCK_UUID $EVERLOCK_TOKEN"; echo no >&2; exit 7"#;
        let mut process = bench.lock(&[], script);
        let status = process.wait_exit(SOON).await;
        assert_eq!(status.code(), Some(7), "{mode:?} {}", process.output());
        let out = process.stdout();
        let words: Vec<_> = out.split_whitespace().collect();
        assert_eq!(words.len(), 3, "{out}");
        assert_eq!(words[0], "k");
        let (id, note) = words[1].split_once('#').unwrap();
        assert!(id.len() == 36 && note.ends_with(&format!("/sh/pid-{}", process.pid())), "{out}");
        assert!(words[2].parse::<u64>().unwrap() > 0);
        assert_eq!(process.stderr(), "no\n", "no output of everlock");
        assert!(bench.until_free(SETTLED).await, "{mode:?}: it is released");
    }
}

#[tokio::test]
async fn min_hold_keeps_the_lock_after_a_short_command() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let started = tokio::time::Instant::now();
        for (lease, skipped) in [("1s", false), ("1s", true)] {
            let flags = ["--min-hold", "4s", "--lease", lease, "--if-held", "skip"];
            let mut process = bench.lock(&flags, "echo ran");
            let status = process.wait_exit(SOON).await;
            assert!(status.success(), "{mode:?} {}", process.output());
            assert_eq!(process.stdout().is_empty(), skipped, "{mode:?}");
        }
        assert!(bench.until_free(SOON).await, "{mode:?}");
        assert!(started.elapsed() >= Duration::from_secs(3), "{mode:?}");
        // This releases the lock at once, because another machine may have the command.
        let mut process = bench.lock(&["--min-hold", "60s"], "exec /no/such/command");
        assert_eq!(process.wait_exit(SOON).await.code(), Some(127), "{mode:?}");
        assert!(bench.until_free(SOON).await, "{mode:?}");
    }
}

#[tokio::test]
async fn the_lock_is_renewed_in_spite_of_a_failed_node() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let script = r#"touch "$DIR/in"; sleep 5; echo done"#;
        let mut process = bench.lock(&["--lease", "2s"], script);
        bench.until_exists("in").await;
        bench.nodes.pause(2);
        let (code, ..) = bench.run(&words("acquire k --wait 2500ms")).await;
        assert_eq!(code, Some(75), "{mode:?}: it is held longer than its lease");
        let status = process.wait_exit(SOON).await;
        assert_eq!(status.code(), Some(0), "{mode:?} {}", process.output());
        assert_eq!(process.stdout(), "done\n");
    }
}

#[tokio::test]
async fn a_script_can_extend_its_own_lock() {
    let bench = Bench::start(Mode::Nodes).await;
    let script = format!(r#"{BINARY} extend "$EVERLOCK_KEY" --lease 1s"#);
    let mut process = bench.lock(&[], &script);
    let status = process.wait_exit(SOON).await;
    assert_eq!(status.code(), Some(0), "{}", process.output());
    assert!(process.stdout().starts_with("extended: valid for"));
}

#[tokio::test]
async fn missing_commands_have_the_exit_codes_of_shells() {
    let bench = Bench::start(Mode::Nodes).await;
    let (code, _, err) = bench.run(&words("lock k -- /nonexistent/x")).await;
    assert_eq!(code, Some(127), "{err}");
    assert!(err.contains("/nonexistent/x"), "{err}");
    let (code, ..) = bench.run(&words("lock k -- /")).await;
    assert_eq!(code, Some(126));
    assert!(bench.until_free(SETTLED).await);
    let (code, out, _) = bench.run(&words("lock k echo -n -- a")).await;
    assert_eq!((code, &*out), (Some(0), "-- a\n"), "flags after the command belong to it");
}

#[tokio::test]
async fn signals_are_forwarded_to_the_command() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        for (signal, name, code) in [
            (Signal::TERM, "TERM", 31),
            (Signal::HUP, "HUP", 32),
            (Signal::INT, "INT", 33),
            (Signal::QUIT, "QUIT", 34),
            (Signal::USR1, "USR1", 35),
            (Signal::USR2, "USR2", 36),
        ] {
            let marker = format!("in-{name}");
            let script = format!(
                r#"trap "exit {code}" {name}; touch "$DIR/{marker}"; while :; do sleep 0.05; done"#
            );
            let mut process = bench.lock(&[], &script);
            bench.until_exists(&marker).await;
            process.signal(signal);
            let status = process.wait_exit(SOON).await;
            assert_eq!(status.code(), Some(code), "{mode:?} {name} {}", process.output());
            assert!(bench.until_free(SETTLED).await, "{mode:?} {name}");
        }
    }
}

#[tokio::test]
async fn death_by_a_signal_has_the_exit_code_of_shells() {
    let bench = Bench::start(Mode::Nodes).await;
    // A shell shows 128 plus the signal, whether everlock exits with this code or dies of the signal.
    for (signal, code) in [("TERM", 143), ("INT", 130), ("KILL", 137), ("ABRT", 134)] {
        let env = bench.env();
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, &**value)).collect();
        let line = format!("{BINARY} lock k -- sh -c 'kill -{signal} $$'; echo code $?");
        let mut shell = ProcessUnderTest::spawn("sh", &["-c", &line], &env);
        shell.wait_exit(SOON).await;
        assert!(shell.stdout().contains(&format!("code {code}")), "{signal}: {}", shell.output());
    }
    assert!(bench.until_free(SETTLED).await);
}

#[tokio::test]
async fn a_signal_during_the_wait_leaves_no_lock() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let (code, ..) = bench.run(&words("acquire k --uuid a --lease 60s")).await;
        assert_eq!(code, Some(0));
        for flags in [&[][..], &["--fifo"]] {
            let mut process = bench.lock(flags, r#"touch "$DIR/ran""#);
            tokio::time::sleep(Duration::from_millis(600)).await;
            process.signal(Signal::TERM);
            let status = process.wait_exit(SOON).await;
            assert_eq!(status.code(), None, "{mode:?}: it died of the signal");
            assert!(process.output().is_empty(), "{}", process.output());
        }
        let (code, ..) = bench.run(&words("release k --uuid a")).await;
        assert_eq!(code, Some(0));
        assert!(bench.until_free(SETTLED).await, "{mode:?}");
        tokio::time::sleep(Duration::from_millis(700)).await;
        assert_eq!(bench.held_on(), 0, "{mode:?}: no late acquire");
        assert!(!bench.path("ran").exists());
    }
}

#[tokio::test]
async fn killing_everlock_kills_the_command() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let script = r#"trap "" TERM; echo $$ >"$DIR/pid.tmp"; mv "$DIR/pid.tmp" "$DIR/pid"; while :; do sleep 0.05; done"#;
        let mut process = bench.lock(&["--lease", "3s"], script);
        bench.until_exists("pid").await;
        let pid = std::fs::read_to_string(bench.path("pid")).unwrap();
        process.signal(Signal::KILL);
        process.wait_exit(SOON).await;
        assert!(until_gone(&pid, SOON).await, "{mode:?}");
        assert!(bench.held_on() >= 2, "{mode:?}: the command ended before the lock did");
        assert!(bench.until_free(SETTLED).await, "{mode:?}");
    }
}

#[tokio::test]
async fn background_processes_do_not_delay_the_exit() {
    let bench = Bench::start(Mode::Nodes).await;
    // This process also keeps the output pipe open.
    let script = r#"sleep 30 & echo $! >"$DIR/back.tmp"; mv "$DIR/back.tmp" "$DIR/back""#;
    let mut process = bench.lock(&[], script);
    bench.until_exists("back").await;
    let status = process.wait_exit(SETTLED).await;
    assert!(status.success());
    assert!(bench.until_free(SETTLED).await);
    let back = std::fs::read_to_string(bench.path("back")).unwrap();
    assert!(runs(&back), "the background process runs");
    let pid = back.trim().parse().ok().and_then(rustix::process::Pid::from_raw);
    rustix::process::kill_process(pid.unwrap(), Signal::KILL).unwrap();
    assert!(until_gone(&back, SOON).await);
}

#[tokio::test]
async fn failed_nodes_do_not_delay_the_exit() {
    for hangs in [true, false] {
        let bench = Bench::start(Mode::Nodes).await;
        let script = r#"touch "$DIR/in"; while [ ! -e "$DIR/go" ]; do sleep 0.01; done"#;
        let mut process = bench.lock(&[], script);
        bench.until_exists("in").await;
        if hangs {
            bench.nodes.pause(2);
        } else {
            bench.nodes.kill(2);
        }
        std::fs::write(bench.path("go"), "").unwrap();
        let (status, took) = timed(process.wait_exit(SOON)).await;
        assert!(status.success(), "{}", process.output());
        assert!(took < Duration::from_millis(1_500), "{hangs}: {took:?}");
        let held = bench.nodes.servers()[..2].iter();
        let held = held.filter_map(|node| node.get("Evermind:anonymous:k"));
        assert_eq!(held.count(), 0, "the other nodes released it");
    }
}
