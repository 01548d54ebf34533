//! The output and the exit codes of `acquire`, `extend`, `release` and `status`.

use std::time::Duration;

use everlock_testkit::TempDir;
use serde_json::Value;

use super::{Bench, MODES, Mode};
use crate::support::{refused, run, words};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[tokio::test]
async fn a_lock_is_acquired_extended_and_released_by_three_commands() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let acquire = words("acquire k --lease 20s --json");
        let (code, out, err) = bench.run(&acquire).await;
        assert_eq!(code, Some(0), "{mode:?} {out}{err}");
        let answer = json(&out);
        assert_eq!(answer["acquired"], true, "{out}");
        assert_eq!(answer["key"], "k");
        assert_eq!(answer["lockAcquisitionAttempts"], 1);
        assert!(answer["message"].is_null());
        let uuid = answer["uuid"].as_str().unwrap();
        assert_eq!(uuid.as_bytes()[14], b'7', "a UUID of version 7: {uuid}");
        let token = answer["fencingToken"].as_u64().unwrap();
        let validity = answer["validity"].as_u64().unwrap();
        assert!((1..20_000).contains(&validity), "{out}");
        assert!(bench.held_on() >= 2, "{mode:?}");

        let extend = format!("extend k --uuid {uuid} --lease 30s --json");
        let (code, out, _) = bench.run(&words(&extend)).await;
        assert_eq!(code, Some(0), "{mode:?} {out}");
        assert!(json(&out)["validity"].as_u64().unwrap() > 20_000, "{out}");

        let (code, out, _) = bench.run(&["release", "k", "--uuid", uuid]).await;
        assert_eq!((code, &*out), (Some(0), "released\n"), "{mode:?}");
        assert!(bench.until_free(Duration::from_secs(5)).await);

        let (code, out, _) = bench.run(&["acquire", "k"]).await;
        assert_eq!(code, Some(0), "{mode:?}");
        let lines: Vec<_> = out.lines().collect();
        assert!(lines[0].starts_with("uuid ") && lines[2].starts_with("valid for "), "{out}");
        let second: u64 = lines[1].strip_prefix("token ").unwrap().parse().unwrap();
        assert!(second > token, "{second} after {token}");
    }
}

#[tokio::test]
async fn the_status_shows_the_note_and_not_the_uuid() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let (code, out, _) = bench.run(&["status", "k"]).await;
        assert_eq!((code, &*out), (Some(0), "free\n"), "{mode:?}");
        let mut acquire = words("acquire k --lease 60s --uuid secret --note");
        acquire.push("web-1 import");
        let (code, _, err) = bench.run(&acquire).await;
        assert_eq!(code, Some(0), "{mode:?} {err}");
        let (code, out, _) = bench.run(&["status", "k"]).await;
        assert_eq!(code, Some(0), "{mode:?}");
        assert!(out.starts_with("held by web-1 import for "), "{out}");
        let (_, out, _) = bench.run(&["status", "k", "--json"]).await;
        let status = json(&out);
        assert_eq!(status["locked"], true, "{out}");
        assert_eq!(status["note"], "web-1 import");
        assert_eq!(status["queueLength"], 0);
        assert!((30_000..=60_000).contains(&status["remaining"].as_u64().unwrap()));
        assert!(!out.contains("secret"), "{out}");
        let release = ["release", "k", "--uuid", "secret#web-1 import"];
        assert_eq!(bench.run(&release).await.0, Some(0), "{mode:?}");
    }
}

#[tokio::test]
async fn each_outcome_has_its_own_exit_code() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let (code, ..) = bench.run(&words("acquire k --uuid a --lease 60s")).await;
        assert_eq!(code, Some(0), "{mode:?}");
        let (code, _, err) = bench.run(&words("acquire k --wait 0s")).await;
        assert_eq!(code, Some(75), "{mode:?} {err}");
        assert!(err.contains("held by others"), "{err}");
        let (code, out, _) = bench.run(&words("acquire k --wait 300ms --json")).await;
        assert_eq!(code, Some(75), "{mode:?} {out}");
        let answer = json(&out);
        assert_eq!(answer["acquired"], false);
        assert_eq!(answer["code"], "contended");
        let after = answer["retryAfter"].as_u64().unwrap();
        assert!((1..=60_000).contains(&after), "{out}");
        // The same uuid is the same holder.
        let (code, ..) = bench.run(&words("acquire k --uuid a --wait 0s")).await;
        assert_eq!(code, Some(0), "{mode:?}");
        for (line, expected) in [
            ("extend k --uuid b --lease 1s", "held_by_another"),
            ("release k --uuid b", "held_by_another"),
            ("release other --uuid a", "not_held"),
        ] {
            let (code, out, err) = bench.run(&words(line)).await;
            assert_eq!(code, Some(76), "{mode:?} {line}: {out}{err}");
            assert!(!err.is_empty() && out.is_empty(), "{out}{err}");
            let args = [words(line), vec!["--json"]].concat();
            let (code, out, _) = bench.run(&args).await;
            assert_eq!(code, Some(76), "{mode:?} {line}: {out}");
            assert_eq!(json(&out)["code"], expected, "{mode:?} {line}: {out}");
        }
        let (code, out, _) = bench.run(&words("acquire l --lease 11h --json")).await;
        assert_eq!(code, Some(2), "{mode:?} {out}");
        assert!(out.contains("--lease is 11h: it takes 10ms to 5m"), "{out}");
        assert_eq!(json(&out)["code"], "invalid_request", "{mode:?} {out}");
        (0..3).for_each(|node| bench.nodes.kill(node));
        let (code, out, _) = bench.run(&words("acquire l --patience 300ms --json")).await;
        assert_eq!(code, Some(1), "{mode:?} {out}");
        assert_eq!(json(&out)["acquired"], false);
        assert_eq!(json(&out)["code"], "unavailable");
    }
}

#[tokio::test]
async fn errors_name_the_invalid_flag_and_its_bounds() {
    refused(&[
        ("acquire k --lease 5ms", "--lease <TIME>': 5ms is out of bounds: it takes 10ms to"),
        ("acquire k --wait soon", "--wait <TIME>': \"soon\" is not a duration like 3s or 250ms"),
        ("acquire k --retry-delay 2h", "--retry-delay"),
        ("extend k --uuid u --lease 0s", "--lease <TIME>': 0s is out of bounds: it takes 10ms to"),
        ("extend k --lease 1s", "--uuid"),
        ("lock k --lease 20ms -- true", "it takes 1s to"),
        (
            "lock k --lease 4s --kill-after 3s -- true",
            "--kill-after is 3s: it takes 0s to half of --lease, 2s",
        ),
        ("lock k --if-held wait -- true", "--if-held"),
        ("lock k", "COMMAND"),
        ("acquire k --base-url ftp://x", "--base-url: "),
        (
            "acquire k --base-url http://x --node redis://y",
            "--node and --base-url can't be combined",
        ),
        ("acquire k --node http://:s3cret@y", "node 1"),
    ])
    .await;
    let (status, output) = run(&["acquire", ""], &[]).await;
    assert_eq!(status.code(), Some(2), "{output}");
    assert!(output.contains("it takes 1 to 512"), "{output}");
    let both = [("EVERLOCK_NODES", "redis://a"), ("EVERMIND_BASE_URL", "http://b")];
    let (status, output) = run(&["acquire", "k"], &both).await;
    assert_eq!(status.code(), Some(2), "{output}");
    assert!(output.contains("EVERMIND_BASE_URL"), "{output}");
}

#[tokio::test]
async fn an_unreachable_url_is_reported() {
    let acquire = words("acquire k --base-url http://127.0.0.1:1 --patience 0s");
    let (status, output) = run(&acquire, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    let expected = "http://127.0.0.1:1 does not answer: Connection refused";
    assert!(output.contains(expected), "{output}");
}

#[tokio::test]
async fn health_reports_that_it_ignores_the_endpoint() {
    let endpoint = ("EVERLOCK_ENDPOINT", "http://127.0.0.1:1");
    let (_, output) = run(&["health"], &[endpoint]).await;
    assert!(output.contains("not EVERLOCK_ENDPOINT"), "{output}");
    let own = ("EVERLOCK_HEALTH_URL", "http://127.0.0.1:1/readyz");
    let (status, output) = run(&["health"], &[endpoint, own]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    let expected = "everlock: http://127.0.0.1:1/readyz";
    assert!(output.starts_with(expected), "{output}");
}

#[tokio::test]
async fn json_errors_have_a_code() {
    for (line, exit, code) in [
        ("acquire k --base-url ftp://x", 2, "configuration"),
        ("release k --uuid u --api-key-file /x", 2, "configuration"),
        ("acquire k --patience 0s --url http://127.0.0.1:1", 1, "unavailable"),
        ("keys issue --identity a:b", 2, "configuration"),
        ("cluster status --node http://x", 2, "configuration"),
        ("tune --url nowhere", 2, "configuration"),
        ("tune --url http://127.0.0.1:1", 1, "unavailable"),
    ] {
        let args = [words(line), vec!["--json"]].concat();
        let (status, output) = run(&args, &[]).await;
        assert_eq!(status.code(), Some(exit), "{line}: {output}");
        let error = json(&output);
        assert_eq!(error["code"], code, "{line}: {output}");
        assert_ne!(error["message"].as_str().unwrap(), "", "{output}");
    }
}

#[tokio::test]
async fn completions_and_manual_pages_omit_hidden_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let (status, output) = run(&["completions", shell], &[]).await;
        assert!(status.success() && output.contains("kill-after"), "{shell}");
        assert!(!output.contains("lock-stage"), "{shell}");
    }
    let (status, output) = run(&["man"], &[]).await;
    assert!(status.success() && output.contains(".TH everlock"), "{output}");
    let dir = TempDir::new("man");
    let dir = dir.path();
    let (status, output) = run(&["man", "--dir", dir.to_str().unwrap()], &[]).await;
    assert!(status.success(), "{output}");
    for page in ["everlock.1", "everlock-lock.1", "everlock-cluster-init.1"] {
        let text = std::fs::read_to_string(dir.join(page)).unwrap();
        assert!(text.contains(".SH NAME"), "{page}");
    }
    assert!(!dir.join("everlock-lock-stage.1").exists());
}

#[tokio::test]
async fn all_kinds_of_locks_work_with_two_of_five_nodes_down() {
    for mode in MODES {
        let bench = Bench::with_nodes(5, mode).await;
        bench.nodes.kill(0);
        bench.nodes.kill(1);
        let run = async |line: String, expected: i32| {
            let (code, out, err) = bench.run(&words(&line)).await;
            assert_eq!(code, Some(expected), "{mode:?} {line}: {out}{err}");
            out
        };
        // A kind of lock, and another lock that must wait for it.
        for (kind, blocked, exclusive) in [
            ("k --also b", "b", ""),
            ("k --permits 1", "k --permits 1", ""),
            ("rw --shared", "rw", "--exclusive"),
        ] {
            let out = run(format!("acquire {kind} --uuid u --json"), 0).await;
            if kind.contains("--also") {
                let tokens = &json(&out)["fencingTokens"];
                assert!(tokens["k"].is_u64() && tokens["b"].is_u64(), "{out}");
            }
            let key = kind.split(' ').next().unwrap_or_default();
            let status = run(format!("status {key}"), 0).await;
            assert!(status.starts_with("held"), "{kind}: {status}");
            let acquire = format!("acquire {blocked} {exclusive} --uuid v");
            run(format!("{acquire} --wait 0s"), 75).await;
            run(format!("extend {kind} --uuid u --lease 30s"), 0).await;
            run(format!("release {kind} --uuid u"), 0).await;
            run(acquire, 0).await;
            run(format!("release {blocked} --uuid v"), 0).await;
        }
        run("acquire pool --permits 3 --take 2 --uuid u --note batch".to_owned(), 0).await;
        run("acquire pool --permits 3 --take 2 --wait 0s".to_owned(), 75).await;
        let status = run("status pool".to_owned(), 0).await;
        assert!(status.contains("\n  permit ") && status.contains("held by batch"), "{status}");
        run("acquire doc --shared --upgradable --uuid u".to_owned(), 0).await;
        run("acquire doc --upgrade --uuid u".to_owned(), 0).await;
        run("acquire doc --shared --wait 0s".to_owned(), 75).await;
        run("acquire doc --shared --downgrade --uuid u".to_owned(), 0).await;
        run("acquire doc --shared --wait 0s".to_owned(), 0).await;
        run("lock job --min-hold 60s -- true".to_owned(), 0).await;
        run("acquire job --wait 0s".to_owned(), 75).await;
    }
}

#[tokio::test]
async fn extend_by_adds_to_the_lease() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        assert_eq!(bench.run(&words("acquire k --uuid u --lease 60s")).await.0, Some(0));
        let (code, out, err) = bench.run(&words("extend k --uuid u --by 30s --json")).await;
        assert_eq!(code, Some(0), "{mode:?} {out}{err}");
        assert!((60_000..90_000).contains(&json(&out)["validity"].as_u64().unwrap()), "{out}");
        assert_eq!(bench.run(&words("extend k --uuid other --by 1ms")).await.0, Some(76));
    }
    refused(&[
        ("extend k --uuid u", "--lease"),
        ("extend k --uuid u --by 1s --lease 1s", "cannot be used with"),
    ])
    .await;
}

#[tokio::test]
async fn a_note_does_not_change_the_text_around_it() {
    let bench = Bench::start(Mode::Nodes).await;
    let (_, out, _) = bench.run(&["acquire", "k", "--note", "a\u{202e}b"]).await;
    let (_, status, _) = bench.run(&["status", "k"]).await;
    assert!(status.starts_with(r"held by a\u202eb for "), "{status}");
    let (_, status, _) = bench.run(&["status", "k", "--json"]).await;
    assert!(status.is_ascii() && json(&status)["note"] == "a\u{202e}b", "{status}");
    // Scripts get the uuid as it is.
    let uuid = out.lines().next().unwrap().strip_prefix("uuid ").unwrap();
    assert_eq!(bench.run(&["release", "k", "--uuid", uuid]).await.0, Some(0), "{uuid}");
    for args in [&["acquire", "k", "--lease", "\u{202e}"][..], &["lock", "k", "--", "\u{202e}"]] {
        let (_, _, err) = bench.run(args).await;
        assert!(err.is_ascii() && err.contains(r"\u202e"), "{err}");
    }
}
