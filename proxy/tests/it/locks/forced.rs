//! Hazard: `everlock release --force` leaves a name blocked, or frees it without consent or permission.

use everlock_testkit::{Terminal, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{Bench, MODES, Mode};
use crate::support::{BINARY, Proxy, SOON, run, words};

const KEY: &str = "Evermind:anonymous:k";

async fn allowing(mode: Mode) -> Bench {
    let mut bench = Bench::start(Mode::Nodes).await;
    if mode == Mode::Proxy {
        let proxy = Proxy::over_urls(&bench.nodes.urls(), &["--allow-force-release"]).await;
        bench.proxy = Some(proxy.ready().await);
    }
    bench
}

async fn hold(bench: &Bench, uuid: &str) {
    let (code, _, said) = bench.run(&["acquire", "k", "--lease", "5m", "--uuid", uuid]).await;
    assert_eq!(code, Some(0), "{said}");
    assert!(eventually(SOON, async || bench.nodes.count(KEY, uuid) == 3).await);
}

#[tokio::test]
async fn it_shows_the_holder_and_needs_consent() {
    join_all(MODES.map(async |mode| {
        let bench = allowing(mode).await;
        let run = async |line: &str| bench.run(&words(line)).await;
        hold(&bench, "s3cret#ci-17").await;
        for (line, code, why) in [
            ("release k --force", 2, "needs --yes"),
            ("release k --force --yes --uuid u", 2, "can't be combined with --uuid"),
            ("release k --yes --uuid u", 2, "--force"),
            ("release k", 2, "--uuid"),
            ("release k --force=no", 2, "--uuid"),
            ("release other --force --yes", 76, "nothing was released"),
        ] {
            let (found, _, said) = run(line).await;
            assert!(found == Some(code) && said.contains(why), "{mode:?} {line}: {said}");
        }
        let env = bench.env();
        let ask = async || {
            let env = [(env[0].0, &*env[0].1)];
            let terminal = Terminal::start(BINARY, &words("release k --force"), &env);
            terminal.until_shown("[y/N]", SOON).await;
            terminal
        };
        let (mut refusing, mut late) = (ask().await, ask().await);
        let shown = refusing.shown();
        assert!(shown.contains("held by ci-17") && shown.contains("overlap"), "{shown}");
        assert!(!shown.contains("s3cret"), "{shown}");
        refusing.type_keys("\n");
        assert_eq!(refusing.wait_exit(SOON).await.code(), Some(1));
        assert_eq!(bench.held_on(), 3);

        let (code, output, said) = run("release k --force --yes --json").await;
        let released: Value = serde_json::from_str(&output).unwrap();
        assert!(code == Some(0) && said.contains("overlap"), "{output}{said}");
        assert_eq!((&released["released"], bench.held_on()), (&json!(true), 0));
        assert_eq!(released["holders"][0]["note"], "ci-17");
        let acquisition = released["holders"][0]["acquisition"].as_str().unwrap();
        assert!(bench.nodes[0].log().contains(&format!("{acquisition} is released by force")));

        hold(&bench, "next").await;
        late.type_keys("y\n");
        assert_eq!((late.wait_exit(SOON).await.code(), bench.held_on()), (Some(76), 3));
        let mut agreeing = ask().await;
        agreeing.type_keys("y\n");
        assert_eq!((agreeing.wait_exit(SOON).await.code(), bench.held_on()), (Some(0), 0));
        if let Some(proxy) = &bench.proxy {
            let log = proxy.process.output();
            assert!(log.contains("was ended by force") && log.contains(acquisition), "{log}");
            assert!(!log.contains("s3cret"), "{log}");
        }
    }))
    .await;
}

#[tokio::test]
async fn leftovers_that_block_a_name_are_shown_and_deleted() {
    join_all(MODES.map(async |mode| {
        let bench = allowing(mode).await;
        let run = async |line: &str| bench.run(&words(line)).await.1;
        hold(&bench, "s3cret#old").await;
        let value = bench.nodes[0].get(KEY).unwrap();
        bench.nodes[0].command(&["DEL", KEY]);
        bench.nodes[1].command(&["SET", KEY, &format!("{value}er"), "PX", "100000"]);

        let (status, table) = (run("status k").await, run("list").await);
        assert!(status.starts_with("blocked without a holder"), "{status}");
        assert!(status.contains("leftover of older on 1 node"), "{status}");
        assert_eq!(table.matches(" leftover ").count(), 2, "{table}");
        assert_eq!(run("list --json").await, "");
        let lock: Value = serde_json::from_str(&run("list --json --leftovers").await).unwrap();
        assert_eq!((&lock["kind"], &lock["holders"]), (&json!("leftover"), &json!([])));

        assert_eq!(run("release k --force --yes").await, "released by force\n");
        assert_eq!(run("status k").await + &run("list").await, "free\nno lock is held\n");
    }))
    .await;
}

#[tokio::test]
async fn a_proxy_needs_the_setting_and_its_admin_token() {
    let token = ("EVERLOCK_ADMIN_TOKEN", "an-admin-token-that-is-long-enough-0123456789");
    for (flags, env, why) in [
        ("", &[][..], "--allow-force-release"),
        ("--allow-force-release --forbid-revoke", &[], "--forbid-revoke"),
        ("--allow-force-release", &[token], "EVERLOCK_ADMIN_TOKEN"),
    ] {
        let proxy = Proxy::dev(flags, env).await;
        assert_eq!(proxy.client().acquire(json!({"key": "k", "lease": 60_000})).await.status, 200);
        let line = format!("release k --force --yes --url http://{}", proxy.addr);
        let (status, said) = run(&words(&line), &[(token.0, &token.1[1..])]).await;
        assert!(status.code() == Some(1) && said.contains(why), "{flags}: {said}");
        if !env.is_empty() {
            let misspelt = json!({"key": "k", "adminToken": token.1, "dry_run": true});
            let answer = proxy.client().post("/lock/force-release", misspelt.to_string()).await;
            assert_eq!(answer.status, 400, "{answer:?}");
            let (status, said) = run(&words(&line), env).await;
            assert!(status.success(), "{said}");
        }
    }
}
