//! Hazard: the example of `docs/guides/recipes.md` lets a paused holder overwrite a row.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use everlock_testkit::{PostgresServer, ProcessUnderTest, RedisCluster, TempDir};

use crate::support::{BINARY, SOON, init, run, words};

const PAGE: &str = include_str!("../../../../docs/guides/recipes.md");

/// Adds 10. It pauses until the file in `GATE` exists.
const CALCULATE: &str = r#"#!/bin/sh
echo "read $1" >&2
for _ in $(seq 1200); do [ -e "$GATE" ] && break; sleep 0.05; done
echo $(($1 + 10))
"#;

/// The first block of the section on fencing in this language.
fn block(language: &str) -> &'static str {
    let (_, rest) = PAGE.split_once("\n## Fencing a database write\n").unwrap();
    let section = rest.split("\n## ").next().unwrap();
    section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_paused_holder_cannot_change_the_row() {
    let (postgres, nodes) = (PostgresServer::start(), RedisCluster::start(3));
    init(&nodes.urls()).await;
    postgres.query(block("sql"));
    let dir = TempDir::new("fencing");
    fs::write(dir.path().join("update.sh"), block("sh")).unwrap();
    fs::write(dir.path().join("calculate"), CALCULATE).unwrap();
    fs::set_permissions(dir.path().join("calculate"), fs::Permissions::from_mode(0o755)).unwrap();
    let (urls, database) = (nodes.urls().join(","), postgres.env());
    let start = |line: &str, more: &[(&str, &str)]| {
        let mut env = vec![("EVERLOCK_NODES", urls.as_str())];
        env.extend(database.iter().map(|(name, value)| (*name, value.as_str())));
        env.extend(more);
        let script = format!("cd \"$0\" && exec {}", line.replace("everlock", "\"$1\""));
        ProcessUnderTest::spawn("sh", &["-c", &script, dir.path().to_str().unwrap(), BINARY], &env)
    };
    let open = |gate: &str| fs::write(dir.path().join(gate), "").unwrap();
    let balance = || postgres.query("SELECT balance FROM accounts");

    // Nothing renews this lock, as if its holder were paused.
    let acquire = words("acquire accounts:alice --lease 1s");
    let (_, output) = run(&acquire, &[("EVERLOCK_NODES", &urls)]).await;
    let token = output.lines().find_map(|line| line.strip_prefix("token ")).expect(&output);
    let as_first = [("EVERLOCK_TOKEN", token), ("GATE", "first")];
    let mut first = start("sh update.sh", &as_first);
    first.wait_for_line(|line| line == "read 100", SOON).await;
    let command = block("console").lines().last().unwrap();
    let mut second = start(command, &[("GATE", "second")]);
    second.wait_for_line(|line| line == "read 100", SOON).await;

    // The first holder writes between the read and the write of the second one.
    open("first");
    assert_eq!(first.wait_exit(SOON).await.code(), Some(1));
    assert!(first.output().contains("a later holder"), "{}", first.output());
    assert_eq!(balance(), "100");
    open("second");
    assert!(second.wait_exit(SOON).await.success(), "{}", second.output());
    assert_eq!(balance(), "110");
    let mut late = start("sh update.sh", &as_first);
    assert_eq!(late.wait_exit(SOON).await.code(), Some(1));
    assert_eq!(late.output(), "a later holder has the row\n");

    nodes.kill(0);
    for mut job in [(); 5].map(|()| start(command, &[("GATE", "second")])) {
        assert!(job.wait_exit(SOON).await.success(), "{}", job.output());
    }
    assert_eq!(balance(), "160");
}
