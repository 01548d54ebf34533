//! Hazard: the commands for moves and backups in docs/guides/maintenance.md don't work as written, or give a lock a
//! second holder.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use everlock_testkit::{
    ClusterMode, ProcessUnderTest, RedisCluster, Sentinels, Signal, TempDir, eventually,
};
use serde_json::json;

use super::{PATIENT, operate};
use crate::identity::setup::{Holder, SECRET, guarded, issue, revoke};
use crate::support::{BINARY, SOON, cluster};

const PAGE: &str = include_str!("../../../../docs/guides/maintenance.md");
const SERVERS: &str = include_str!("../../../../docs/reference/redis.md");

/// The blocks of commands in a section.
fn blocks<const N: usize>(heading: &str) -> [&'static str; N] {
    let section = PAGE.split("\n## ").find(|it| it.starts_with(heading)).unwrap();
    let blocks = section.split("```").filter_map(|it| it.strip_prefix("console\n"));
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

/// Runs commands in a folder. All must succeed.
async fn follow(commands: &str, folder: &Path, variables: &[(&str, &str)]) -> String {
    let programs = Path::new(BINARY).parent().unwrap().display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
    let script = format!("cd '{}'\n{commands}", folder.display());
    let env = [variables, &[("PATH", &path)]].concat();
    let mut shell = ProcessUnderTest::spawn("/bin/sh", &["-ec", &script], &env);
    assert!(shell.wait_exit(2 * SOON).await.success(), "{commands}{}", shell.output());
    shell.output()
}

/// Acquires `k`, and returns its token.
async fn acquire(holder: &Holder, uuid: &str) -> u64 {
    let body = json!({"key": "k", "uuid": uuid, "lease": 240_000, "wait": 5_000});
    let answer = holder.post("/lock/acquire", &body).await;
    answer.json["fencingToken"].as_u64().unwrap_or_else(|| panic!("{answer:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_keeps_its_lock_through_a_move_from_sentinel_to_the_documented_user() {
    let rules = SERVERS.lines().find_map(|it| it.strip_prefix("user everlock on >PASSWORD "));
    let sentinels = Sentinels::builder().replicas(0).start();
    let servers = RedisCluster::start_with(3, |_, it| it.acl_user("u", "p", rules.unwrap()));
    let old = [sentinels.url()];
    let new: Vec<_> = servers.servers().iter().map(|it| it.url_as("u", "p")).collect();
    operate("init", &old, &[]).await;
    let (key, deleted) = (issue("acme", SECRET).await, issue("acme", SECRET).await);
    let mut proxy = guarded(&old, SECRET, &PATIENT).await.ready().await;
    acquire(&Holder::new(proxy.client(), &key), "u").await;

    let (folder, to) = (TempDir::new("runbook"), new.join(","));
    let (folder, variables) = (folder.path(), [("OLD", &*old[0]), ("NEW", &*to)]);
    let [prepare, finish] = blocks("Moving");
    follow(prepare, folder, &variables).await;
    let next = guarded(&new, SECRET, &PATIENT).await;
    let script = folder.join("stop-old-clients");
    fs::write(&script, "touch asked; until [ -e stopped ]; do sleep 0.1; done").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let stop = async {
        assert!(eventually(SOON, async || folder.join("asked").exists()).await);
        // What happens at the last moment must move, too.
        assert_eq!(revoke(&old, &deleted).await.0, Some(0));
        proxy.process.signal(Signal::TERM);
        proxy.process.wait_exit(SOON).await;
        fs::write(folder.join("stopped"), "").unwrap();
    };
    let (output, ()) = tokio::join!(follow(finish, folder, &variables), stop);
    assert!(output.contains("has moved, with 1 held lock"), "{output}");

    // The proxy closes its connections when the move has ended, so a request may get no response.
    let readiness = async || next.client().try_send("GET", "/readyz", &[], "").await;
    assert!(eventually(SOON, async || readiness().await.is_some_and(|it| it.status == 200)).await);
    let holder = Holder::new(next.client(), &key);
    assert_eq!(holder.try_acquire("k", "rival").await.status, 409);
    let renewal = json!({"key": "k", "uuid": "u", "lease": 10_000});
    assert_eq!(holder.post("/lock/extend", &renewal).await.status, 200);
    assert_eq!(Holder::new(next.client(), &deleted).release("k", "u").await.status, 401);
}

async fn back_up_and_restore(count: usize) {
    let (nodes, folder) = (RedisCluster::start_durable(count), TempDir::new("runbook"));
    let (urls, folder) = (nodes.urls(), folder.path());
    operate("init", &urls, &[]).await;
    let (key, deleted) = (issue("acme", SECRET).await, issue("acme", SECRET).await);
    assert_eq!(revoke(&urls, &deleted).await.0, Some(0));
    let ([backup], [copy, restored]) = (blocks("Backup"), blocks("Restore"));
    for (node, server) in nodes.servers().iter().enumerate() {
        server.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        follow(backup, folder, &[("SERVER", &server.url()), ("BACKUP", &node.to_string())]).await;
    }
    let mut proxy = guarded(&urls, SECRET, &PATIENT).await.ready().await;
    let before = acquire(&Holder::new(proxy.client(), &key), "u").await;
    proxy.process.signal(Signal::TERM);
    proxy.process.wait_exit(SOON).await;

    for (node, server) in nodes.servers().iter().enumerate() {
        server.kill();
        let dir = server.dir().to_str().unwrap();
        follow(copy, folder, &[("DIR", dir), ("BACKUP", &node.to_string())]).await;
        server.restart();
    }
    let output = follow(restored, folder, &[("EVERLOCK_NODES", &urls.join(","))]).await;
    assert!(output.contains("get locks in 5m"), "{output}");
    let proxy = guarded(&urls, SECRET, &PATIENT).await;
    // The first requests fail for another reason: the proxy has not read the deleted API keys yet.
    let waits = async || {
        let answer = Holder::new(proxy.client(), &key).try_acquire("k", "rival").await;
        assert_eq!(answer.status, 503, "{answer:?}");
        answer.message().contains("new locks are paused for")
    };
    assert!(eventually(SOON, waits).await);

    operate("resume", &urls, &[]).await;
    let proxy = proxy.ready().await;
    assert!(acquire(&Holder::new(proxy.client(), &key), "next").await > before);
    assert_eq!(Holder::new(proxy.client(), &deleted).release("k", "u").await.status, 401);
    nodes.kill(0);
    assert!(!cluster("restored", &urls, &[]).await.0.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_nodes_wait_and_then_grant_higher_tokens() {
    tokio::join!(Box::pin(back_up_and_restore(1)), Box::pin(back_up_and_restore(3)));
}

#[tokio::test]
async fn the_advice_for_a_new_node_that_has_returned_to_its_prepared_state_works() {
    let (old, new) = (RedisCluster::start(1), RedisCluster::start(1));
    let to = ["--to", &new.urls()[0]];
    operate("init", &old.urls(), &["--max-lease", "90s"]).await;
    operate("move", &old.urls(), &[to[0], to[1], "--prepare"]).await;
    new[0].command(&["SAVE"]);
    operate("move", &old.urls(), &to).await;
    new.restart(0);
    assert!(new[0].get("everlock~marker").unwrap().contains("prepared"));

    let (_, advice) = cluster("move", &old.urls(), &to).await;
    assert!(advice.contains("another ?prefix="), "{advice}");
    let command = advice.split('`').find(|it| it.contains("cluster init")).unwrap();
    let url = format!("{}?prefix=again:", to[1]);
    let output = follow(command, new[0].dir(), &[("EVERLOCK_NODES", &url)]).await;
    assert!(
        output.contains("format 5, recovery wait 1m") && output.contains("votes in"),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redis_cluster_is_restored_with_its_slots() {
    let (redis, folder) = (ClusterMode::start(3, 0), TempDir::new("runbook"));
    let (urls, folder) = ([redis.url()], folder.path());
    operate("init", &urls, &[]).await;
    let ([backup], [copy, restored]) = (blocks("Backup"), blocks("Restore"));
    for server in redis.servers() {
        server.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        follow(backup, folder, &[("SERVER", &server.url()), ("BACKUP", "copy")]).await;
        server.kill();
        follow(copy, folder, &[("DIR", server.dir().to_str().unwrap()), ("BACKUP", "copy")]).await;
    }
    redis.servers().iter().for_each(|server| server.restart());
    redis.settle();
    let output = follow(restored, folder, &[("EVERLOCK_NODES", &urls[0])]).await;
    assert!(output.contains("get locks in 5m"), "{output}");
    operate("resume", &urls, &[]).await;
}
