//! Hazard: the audit log misses an event, has a secret, can be forged by a name or a note, or stops locks.

use std::path::Path;

use everlock_testkit::{RedisCluster, Signal, TempDir, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::setup::{Holder, SECRET, guarded, issue};
use crate::support::{Client, Proxy, SOON, init, refused, run};

const TEXT: &str = "a\n{\"event\":\"released\"}\u{1b}[2J\u{202e}\u{2028}<b>";

/// The lines of a log, once it has so many.
async fn lines(path: &Path, count: usize) -> Vec<Value> {
    let read = || std::fs::read_to_string(path).unwrap_or_default();
    assert!(eventually(SOON, async || read().matches('\n').count() >= count).await, "{}", read());
    assert!(
        read().replace('\n', "").bytes().all(|byte| (b' '..=b'~').contains(&byte)),
        "{}",
        read()
    );
    read().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn turn(client: &Client, key: &str) {
    let body = json!({"key": key, "uuid": "u", "lease": 60_000});
    assert_eq!(client.acquire(body).await.status, 200);
    assert_eq!(client.release(key, "u").await.status, 200);
}

#[tokio::test]
async fn each_event_is_one_line_without_secrets_and_no_identity_sees_the_notes_of_another() {
    let (nodes, dir) = (RedisCluster::start(3), TempDir::new("audit"));
    init(&nodes.urls()).await;
    let path = dir.path().join("audit.log");
    let flags =
        ["--audit-log", path.to_str().unwrap(), "--allow-force-release", "--node-timeout", "5s"];
    let proxy = guarded(&nodes.urls(), SECRET, &flags).await.ready().await;
    let (key, other) = (issue("shop", SECRET).await, issue("other", SECRET).await);
    let (shop, other) = (Holder::new(proxy.client(), &key), Holder::new(proxy.client(), &other));
    let body = |uuid: &str| json!({"key": TEXT, "uuid": uuid, "lease": 60_000, "wait": 0});
    let first = body(&format!("secret-1#{TEXT}"));

    let token = shop.post("/lock/acquire", &first).await.json["fencingToken"].clone();
    let busy = shop.post("/lock/acquire", &body("secret-2#web-2")).await;
    assert!(busy.json["holder"] == TEXT && !busy.text.contains("secret-1"), "{busy:?}");
    let (url, env) = (format!("http://{}", proxy.addr), [("EVERLOCK_API_KEY", key.as_str())]);
    let (_, said) =
        run(&["acquire", TEXT, "--url", &url, "--wait", "0s", "--note", "cli"], &env).await;
    assert!(said.contains(&format!("the holder is {TEXT:?}: its lease ends in ")), "{said}");
    assert!(
        said.lines().count() == 2
            && said.lines().flat_map(str::bytes).all(|it| (b' '..=b'~').contains(&it)),
        "{said}"
    );
    other.post("/lock/acquire", &body("secret-3")).await;
    assert!(other.post("/lock/acquire", &body("secret-4")).await.json["holder"].is_null());
    shop.post("/lock/revoke", &json!({"key": TEXT})).await;
    shop.post("/lock/extend", &first).await;
    shop.post("/lock/release", &first).await;
    shop.post("/lock/release", &first).await;
    other.post("/lock/force-release", &json!({"key": TEXT})).await;

    let all = lines(&path, 10).await;
    let fields = ["event", "identity", "note", "reason", "holder"];
    let summary = |line: &Value| {
        let shown: Vec<_> = fields.iter().filter_map(|field| line[field].as_str()).collect();
        shown.join(" ").replace(TEXT, "TEXT")
    };
    let expected = [
        "acquired shop TEXT",
        "refused shop web-2 contended TEXT",
        "refused shop cli contended TEXT",
        "acquired other",
        "refused other contended",
        "revoked shop TEXT",
        "renewal_refused shop TEXT revoked",
        "released shop TEXT",
        "release_refused shop TEXT not_held",
        "force_released other",
    ];
    assert_eq!(all.iter().map(summary).collect::<Vec<_>>(), expected);
    assert!(all.iter().all(|line| line["key"] == TEXT) && all[0]["token"] == token);
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(!text.contains("secret-") && !text.contains(&key), "{text}");
}

#[tokio::test]
async fn two_proxies_share_a_file_that_is_rotated_and_write_their_last_lines_at_the_end() {
    let dir = TempDir::new("audit");
    let (path, old) = (dir.path().join("audit.log"), dir.path().join("audit.log.1"));
    let flags = format!("--audit-log {}", path.display());
    let mut proxies = [Proxy::dev(&flags, &[]).await, Proxy::dev(&flags, &[]).await];
    let clients = proxies.each_ref().map(Proxy::client);
    turn(&clients[0], "before").await;
    assert_eq!(lines(&path, 2).await.len(), 2);
    std::fs::rename(&path, &old).unwrap();
    let clients = &clients;
    join_all((0..50).map(async |number| {
        for _ in 0..=number % 3 {
            turn(&clients[number % 2], &format!("k{number}")).await;
        }
    }))
    .await;
    for proxy in &mut proxies {
        proxy.process.signal(Signal::TERM);
    }
    join_all(proxies.iter_mut().map(|proxy| proxy.process.wait_exit(SOON))).await;
    assert_eq!((lines(&old, 0).await.len(), lines(&path, 0).await.len()), (2, 2 * 99));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_full_disk_stops_no_lock_and_the_gap_is_shown() {
    let dir = TempDir::new("audit");
    let path = dir.path().join("audit.log");
    std::os::unix::fs::symlink("/dev/full", &path).unwrap();
    let mut proxy = Proxy::dev(&format!("--audit-log {}", path.display()), &[]).await;
    assert_eq!(proxy.client().try_acquire("lost", "u").await.status, 200);
    proxy.process.wait_for_line(|line| line.contains("No space left"), SOON).await;
    let url = format!("http://{}", proxy.addr);
    let job = ["lock", "job", "--url", &url, "--audit-log", "/dev/full", "--", "true"];
    let (status, said) = run(&job, &[]).await;
    assert!(status.success() && said.matches("No space left").count() == 1, "{said}");

    std::fs::remove_file(&path).unwrap();
    turn(&proxy.client(), "kept").await;
    proxy.process.signal(Signal::TERM);
    proxy.process.wait_exit(SOON).await;
    let all = lines(&path, 3).await;
    assert!(all[0]["event"] == "lines_lost" && all[all.len() - 1]["key"] == "kept", "{all:?}");
    // The job's lines may have come before or after the disk had room.
    assert_eq!(all[0]["count"], 1 + 2 + 2 - (all.len() - 1), "{all:?}");
}

#[tokio::test]
async fn a_file_that_hangs_stops_neither_locks_nor_the_shutdown() {
    let dir = TempDir::new("audit");
    let path = dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut proxy = Proxy::dev(&format!("--audit-log {}", path.display()), &[]).await;
    turn(&proxy.client(), "k").await;
    proxy.process.signal(Signal::TERM);
    assert!(proxy.process.wait_exit(SOON).await.success());
}

#[tokio::test]
async fn a_wrong_path_is_refused_at_the_start() {
    let problem = "--audit-log: /no/such/audit.log can't be written: No such file or directory";
    refused(&[
        ("serve --dev --listen 127.0.0.1:0 --audit-log /no/such/audit.log", problem),
        ("lock k --audit-log /no/such/audit.log -- true", problem),
    ])
    .await;
}
