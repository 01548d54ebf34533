//! The Redis keys of locks.

use super::{Bench, MODES, Mode};
use crate::support::{Local, refused, run, words};

#[tokio::test]
async fn the_prefix_is_part_of_the_redis_key() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let acquire = words("acquire k --uuid u --json --prefix billing");
        let (code, out, err) = bench.run(&acquire).await;
        assert_eq!(code, Some(0), "{mode:?} {err}");
        assert!(out.contains(r#""key":"k""#), "{out}");
        assert!(bench.nodes.count("Evermind:anonymous:billing:k", "u") >= 2);
        let (code, ..) = bench.run(&words("acquire billing:k --wait 0s")).await;
        assert_eq!(code, Some(75), "{mode:?}: it is the same lock");
        let mut env = bench.env();
        env.push(("EVERLOCK_PREFIX", "billing".to_owned()));
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, &**value)).collect();
        let script = r#"echo "$EVERLOCK_KEY""#;
        let lock = ["lock", "k", "--wait", "0s", "--", "sh", "-c", script];
        let (status, _) = run(&lock, &env).await;
        assert_eq!(status.code(), Some(75), "{mode:?}");
        let (status, output) = run(&words("release k --uuid u"), &env).await;
        assert!(status.success(), "{mode:?} {output}");
        let (_, output) = run(&lock, &env).await;
        assert_eq!(output, "k\n", "{mode:?}: without the prefix");
        // A blank prefix is ignored.
        let blank = ["acquire", "blank", "--uuid", "u", "--prefix", " "];
        let (code, _, err) = bench.run(&blank).await;
        assert_eq!(code, Some(0), "{mode:?} {err}");
        assert!(bench.nodes.count("Evermind:anonymous:blank", "u") >= 2);
    }
}

#[tokio::test]
async fn the_global_prefix_and_the_identity_are_part_of_the_redis_key() {
    let bench = Bench::start(Mode::Nodes).await;
    let acme = words("acquire k --uuid u --identity acme");
    let (code, _, err) = bench.run(&acme).await;
    assert_eq!(code, Some(0), "{err}");
    assert!(bench.nodes.count("Evermind:acme:k", "u") >= 2);
    // With an empty prefix, the key is the Redis key.
    let bare = ["acquire", "k", "--uuid", "u", "--global-prefix", ""];
    let (code, _, err) = bench.run(&bare).await;
    assert_eq!(code, Some(0), "{err}");
    assert!(bench.nodes.count("k", "u") >= 2);
    assert_eq!(bench.held_on(), 0);
    let reserved = ["acquire", "a~b", "--global-prefix", ""];
    let (code, _, err) = bench.run(&reserved).await;
    assert_eq!(code, Some(2), "{err}");
    assert!(err.contains('~'), "{err}");
}

#[tokio::test]
async fn a_variable_can_turn_the_global_prefix_off_but_not_by_being_empty() {
    let bench = Bench::start(Mode::Nodes).await;
    let nodes = bench.nodes.urls().join("\n");
    for (line, prefix, key, warns) in [
        ("acquire a --uuid u", ":none", "a", false),
        ("acquire b --uuid u", "", "Evermind:anonymous:b", true),
        ("acquire c --uuid u", "none\r", "none:anonymous:c", false),
        ("acquire d --uuid u --global-prefix P", "", "P:anonymous:d", false),
    ] {
        let env = [("EVERLOCK_NODES", &*nodes), ("EVERLOCK_GLOBAL_PREFIX", prefix)];
        let (status, output) = run(&words(line), &env).await;
        assert!(status.success() && bench.nodes.count(key, "u") >= 2, "{line}: {output}");
        assert_eq!(output.contains("EVERLOCK_GLOBAL_PREFIX=:none"), warns, "{line}: {output}");
    }
}

#[tokio::test]
async fn flags_without_an_effect_are_refused() {
    let proxy = Local::start(&[]).await;
    for flag in ["--identity", "--global-prefix", "--node-ca", "--node-cert", "--node-key"] {
        let line = format!("acquire k --base-url http://{} {flag} x", proxy.addr);
        refused(&[(&line, &format!("{flag} has an effect only with the nodes"))]).await;
    }
    assert_eq!(proxy.client().try_acquire("k", "other").await.status, 200);
    let bench = Bench::start(Mode::Nodes).await;
    for flag in ["--api-key-file", "--proxy-ca"] {
        let (code, _, err) = bench.run(&["acquire", "k", flag, "x"]).await;
        assert_eq!(code, Some(2), "{err}");
        assert!(err.contains(&format!("{flag} has an effect only with a proxy")), "{err}");
    }
    assert_eq!(bench.held_on(), 0);
}

#[tokio::test]
async fn settings_that_a_proxy_cannot_follow_are_refused() {
    let proxy = "acquire k --base-url http://127.0.0.1:1";
    let long = "x".repeat(512);
    let bare = "a proxy always has a global prefix";
    refused(&[
        (&format!("{proxy} --global-prefix="), bare),
        (&format!("{proxy} --drift-factor 0.1"), "--drift-factor has"),
        (&format!("acquire {long} --prefix p"), "514 bytes"),
    ])
    .await;
    let (status, output) = run(&words(proxy), &[("EVERLOCK_GLOBAL_PREFIX", ":none")]).await;
    assert!(status.code() == Some(2) && output.contains(bare), "{output}");
}
