//! What a client can't check, it does not assume unless its URL or its operator states it.

use std::process::Command;

use everlock_testkit::hosted::Hosted;
use everlock_testkit::{RedisCluster, RedisServer, TempDir, Terminal};

use super::{everlock, pause, replica_of, succeeds};
use crate::support::{BINARY, SOON};

const UNAVAILABLE: i32 = 1;

async fn try_lock(url: &str) -> (i32, String) {
    everlock(
        &format!("acquire job --lease 30s --wait 0s --patience 0s --node-timeout 2s --node {url}"),
        &[],
    )
    .await
}

#[tokio::test]
async fn a_server_that_syncs_every_write_pauses_after_a_restore_of_its_disk() {
    let (server, backup) = (RedisServer::builder().durable().start(), TempDir::new("backup"));
    let url = format!("{}?init=30s", server.url());
    succeeds(&format!("cluster init --new --node {url}")).await;
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        assert!(
            Command::new("cp").arg("-R").arg(from.join(".")).arg(to).status().unwrap().success()
        );
    };
    copy(server.dir(), backup.path());
    assert_eq!(try_lock(&url).await.0, 0);
    server.kill();
    copy(backup.path(), server.dir());
    server.restart();
    let (code, output) = try_lock(&url).await;
    assert!(code == UNAVAILABLE && output.contains("pause"), "{output}");
}

#[tokio::test]
async fn with_aof_trusted_its_restart_keeps_the_locks_and_has_no_pause() {
    let server = RedisServer::builder().durable().start();
    let url = format!("{}?init=30s&aof=trusted", server.url());
    let output = succeeds(&format!("cluster init --new --node {url}")).await;
    assert!(output.contains("survives: a restart, with all locks"), "{output}");
    assert_eq!(try_lock(&url).await.0, 0);
    server.restart();
    assert_eq!(try_lock(&url).await.0, 75);
}

#[tokio::test]
async fn cluster_init_in_a_start_script_pauses_after_an_empty_restart() {
    for count in [1, 3] {
        let servers = RedisCluster::start(count);
        let urls = servers.urls().join(",");
        succeeds(&format!("cluster init --new --max-lease 30s --node {urls}")).await;
        assert_eq!(try_lock(&urls).await.0, 0);
        (0..count).for_each(|node| servers.restart(node));
        let output = succeeds(&format!("cluster init --max-lease 30s --node {urls}")).await;
        assert_eq!(try_lock(&urls).await.0, UNAVAILABLE);
        assert!(
            pause(&urls, &[]).await > 20 && output.contains("`everlock cluster resume`"),
            "{output}"
        );
        // Holders can outlive a flush of a single server only from format 4 on.
        assert_eq!(output.contains("format 5"), count == 1, "{output}");
    }
}

#[tokio::test]
async fn at_a_terminal_cluster_init_asks_whether_empty_servers_are_new() {
    for (answer, code) in [("y\n", 0), ("\n", UNAVAILABLE)] {
        let server = RedisServer::start();
        let args = ["cluster", "init", "--max-lease", "30s", "--node", &server.url()];
        let mut terminal = Terminal::start(BINARY, &args, &[]);
        terminal.until_shown("[y/N]", SOON).await;
        terminal.type_keys(answer);
        assert!(terminal.wait_exit(SOON).await.success());
        let url = format!("{}?init=30s", server.url());
        terminal.until_shown(&format!("URL for all clients: '{url}'"), SOON).await;
        assert_eq!(try_lock(&url).await.0, code);
        // Initialised servers need no question.
        assert!(Terminal::start(BINARY, &args, &[]).wait_exit(SOON).await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_a_replica_and_no_replication_id_votes_only_with_replica_unchecked() {
    let server = RedisServer::start();
    let hosted = Hosted::start(server.addr(), &[("master_replid", "")]).await;
    succeeds(&format!("cluster init --new --node {}", hosted.url())).await;
    let _replica = replica_of(&server).await;
    let (code, output) = try_lock(&hosted.url()).await;
    assert!(code == UNAVAILABLE && output.contains("add replica=unchecked"), "{output}");
    assert_eq!(try_lock(&format!("{}?replica=unchecked", hosted.url())).await.0, 0);
}

#[tokio::test]
async fn init_test_takes_the_pause_only_from_clients_that_accept_that() {
    let server = RedisServer::start();
    let url = server.url();
    succeeds(&format!("lock other --node {url}?init=test -- true")).await;
    let (code, output) = try_lock(&url).await;
    assert!(code == UNAVAILABLE && output.contains("add pause=0s"), "{output}");
    for query in ["pause=0s", "init=5m&pause=0s"] {
        assert_eq!(succeeds(&format!("lock other --node {url}?{query} -- true")).await, "");
    }
    let advice = output.split('`').nth(1).unwrap().strip_prefix("everlock ").unwrap();
    succeeds(&format!("{advice} --node {url}")).await;
    assert_eq!(try_lock(&url).await.0, 0);
}

#[tokio::test]
async fn the_first_error_of_a_bare_url_leads_to_a_lock_with_one_command() {
    let server = RedisServer::start();
    let (code, output) = try_lock(&server.url()).await;
    let (safe, for_tests) = output.split_once("init=test").expect(&output);
    assert!(code == UNAVAILABLE && for_tests.contains("not safe in production"), "{output}");
    let command = safe.split('`').find_map(|it| it.strip_prefix("everlock ")).unwrap();
    succeeds(&command.replace('\'', "")).await;
    assert_eq!(try_lock(&server.url()).await.0, 0);
}
