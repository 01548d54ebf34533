//! Hazard: an ordinary event gives a lock a second holder, although the URL has no word that accepts this.

mod addresses;
mod balancers;
mod clock_jumps;
mod deployments;
mod evidence;
mod lock;
mod old_servers;
mod planned_changes;
mod restarts;
mod site;
mod stale_dns;
mod successors;
mod trust;

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, RedisServer, eventually};
use serde_json::json;

use crate::support::{Answer, BINARY, Proxy, SOON, words};

/// The exit code, and all output of a command.
async fn everlock(line: &str, env: &[(&str, &str)]) -> (i32, String) {
    let mut process = ProcessUnderTest::spawn(BINARY, &words(line), env);
    (process.wait_exit(2 * SOON).await.code().unwrap(), process.output())
}

async fn succeeds(line: &str) -> String {
    let (code, output) = everlock(line, &[]).await;
    assert_eq!(code, 0, "{line}: {output}");
    output
}

async fn ask(proxy: &Proxy, uuid: &str, lease: Duration) -> Answer {
    let body = json!({"key": "job", "uuid": uuid, "lease": lease.as_millis(), "retryAttempts": 0});
    proxy.client().post("/lock/acquire", body.to_string()).await
}

/// The rest of the pause in seconds, as a new client with this environment sees it.
async fn pause(url: &str, env: &[(&str, &str)]) -> u64 {
    let (_, output) = everlock(&format!("cluster status --node {url}"), env).await;
    let (_, rest) = output.split_once("new locks are paused for ").expect(&output);
    rest.split(' ').next().unwrap().parse().unwrap()
}

async fn replica_of(primary: &RedisServer) -> RedisServer {
    primary.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    let replica = RedisServer::start();
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let is_up = async || replica.info("master_link_status").as_deref() == Some("up");
    assert!(eventually(SOON, is_up).await);
    replica
}
