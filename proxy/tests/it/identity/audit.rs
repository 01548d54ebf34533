//! Hazard: the audit log misses an event, has a secret, can be forged by a name or a note, or stops locks.

use std::path::{Path, PathBuf};

use everlock_testkit::{ProcessUnderTest, RedisCluster, Signal, TempDir, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::setup::{Holder, SECRET, guarded, issue};
use crate::admin::{ADMIN, dev};
use crate::support::{BINARY, Client, Proxy, SOON, init, refused, run};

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

/// The event and the note of each line, once the proxies have written their last ones.
async fn events_at_the_end(proxies: &mut [Proxy], path: &Path) -> Vec<String> {
    for proxy in proxies {
        proxy.process.signal(Signal::TERM);
        proxy.process.wait_exit(SOON).await;
    }
    let event = |line: &Value| ["event", "note"].map(|it| line[it].as_str().unwrap()).join(" ");
    let mut events: Vec<_> = lines(path, 0).await.iter().map(event).collect();
    events.sort();
    events
}

fn named_pipe(dir: &TempDir) -> PathBuf {
    let path = dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    path
}

#[tokio::test]
async fn only_the_releases_of_holders_have_lines() {
    let (nodes, dir) = (RedisCluster::start(1), TempDir::new("audit"));
    let path = dir.path().join("audit.log");
    let flags = ["--audit-log", path.to_str().unwrap(), "--node-timeout", "5s"];
    let first = Proxy::over(&nodes, &flags).await.ready().await;
    let mut proxies = [first, Proxy::over_urls(&nodes.urls(), &flags).await.ready().await];
    let [granting, other] = proxies.each_ref().map(Proxy::client);
    let uuid = |name: &str| format!("id#{name}");
    for name in ["elsewhere", "late", "renewed", "paused"] {
        let body = json!({"key": name, "uuid": uuid(name), "lease": 120_000});
        assert_eq!(granting.acquire(body).await.status, 200);
    }
    assert_eq!(other.extend("renewed", &uuid("renewed"), 1).await.status, 200);

    // A client sends these after it has aborted a wait.
    assert_eq!(granting.release("late", "id#waiter").await.status, 409);
    assert_eq!(granting.release("free", "id#waiter").await.status, 404);
    assert_eq!(other.release("elsewhere", &uuid("elsewhere")).await.status, 200);
    for (name, client) in [("late", &granting), ("renewed", &other)] {
        nodes[0].command(&["PEXPIRE", &format!("Evermind:anonymous:{name}"), "0"]);
        assert_eq!(client.release(name, &uuid(name)).await.status, 404);
    }

    // During the pause, each release succeeds.
    nodes[0].command(&["FLUSHALL"]);
    let succeeds = async || granting.release("paused", "id#waiter").await.status == 200;
    assert!(eventually(SOON, succeeds).await);
    assert_eq!(granting.release("paused", &uuid("paused")).await.status, 200);

    let mut events = events_at_the_end(&mut proxies, &path).await;
    events.retain(|event| !event.starts_with("acquired"));
    let expected = [
        "release_refused late",
        "release_refused renewed",
        "released elsewhere",
        "released paused",
    ];
    assert_eq!(events, expected);
}

#[tokio::test]
async fn the_release_of_an_inspected_holder_by_force_has_a_line() {
    let dir = TempDir::new("audit");
    let path = dir.path().join("audit.log");
    let flags = ["--allow-force-release", "--audit-log", path.to_str().unwrap()];
    let (proxy, admin) = dev(&[&ADMIN[..], &flags].concat(), &[]).await;
    let lock = json!({"key": "job", "uuid": "id#web-1", "lease": 60_000});
    assert_eq!(proxy.client().acquire(lock).await.status, 200);
    let post = async |path: &str, body: Value| {
        admin.send("POST", path, &[("x-everlock-console", "1")], body.to_string()).await
    };
    let seen = post("/console/inspect", json!({"key": "job"})).await.json;
    let body =
        json!({"key": "job", "confirm": "job", "holder": seen["holder"], "token": seen["token"]});
    assert_eq!(post("/console/force-release", body).await.status, 200);
    assert_eq!(
        events_at_the_end(&mut [proxy], &path).await,
        ["acquired web-1", "force_released web-1"]
    );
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

    let granted = shop.post("/lock/acquire", &first).await.json;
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
    let again = json!({"key": TEXT, "uuid": first["uuid"], "step": granted["step"]});
    shop.post("/lock/release", &again).await;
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
    assert!(
        all.iter().all(|line| line["key"] == TEXT) && all[0]["token"] == granted["fencingToken"]
    );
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
async fn a_job_does_not_continue_the_half_line_of_another_process() {
    let (proxy, dir) = (Proxy::dev("", &[]).await, TempDir::new("audit"));
    let (path, half) = (dir.path().join("audit.log"), r#"{"time":"2027-01-01T03:00"#);
    std::fs::write(&path, half).unwrap();
    let url = format!("http://{}", proxy.addr);
    let job = ["lock", "job", "--url", &url, "--audit-log", path.to_str().unwrap(), "--", "true"];
    for _ in 0..2 {
        assert!(run(&job, &[]).await.0.success());
    }
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(text.lines().next(), Some(half));
    let event = |line| serde_json::from_str::<Value>(line).expect(&text)["event"].take();
    let events: Vec<_> = text.lines().skip(1).map(event).collect();
    assert_eq!(events, ["acquired", "released", "acquired", "released"]);
}

#[tokio::test]
async fn a_pipe_keeps_its_reader_and_its_lines_wait_for_the_next_one() {
    let dir = TempDir::new("audit");
    let path = named_pipe(&dir);
    let reader = || ProcessUnderTest::spawn("cat", &[path.to_str().unwrap()], &[]);
    let is_release = |line: &str, key: &str| line.contains("released") && line.contains(key);
    let mut first = reader();
    let mut proxy = Proxy::dev(&format!("--audit-log {}", path.display()), &[]).await;
    for key in ["one", "two"] {
        turn(&proxy.client(), key).await;
        first.wait_for_line(|line| is_release(line, key), SOON).await;
    }
    first.signal(Signal::TERM);
    first.wait_exit(SOON).await;

    turn(&proxy.client(), "three").await;
    proxy.process.wait_for_line(|line| line.contains("the reader of its pipe"), SOON).await;
    let mut second = reader();
    second.wait_for_line(|line| is_release(line, "three"), SOON).await;
    assert_eq!([first, second].map(|it| it.stdout().lines().count()), [4, 2]);
}

#[tokio::test]
async fn a_file_that_hangs_stops_neither_locks_nor_the_shutdown() {
    let dir = TempDir::new("audit");
    let path = named_pipe(&dir);
    let mut proxy = Proxy::dev(&format!("--audit-log {}", path.display()), &[]).await;
    turn(&proxy.client(), "k").await;
    let url = format!("http://{}", proxy.addr);
    let job = ["lock", "job", "--url", &url, "--audit-log", path.to_str().unwrap(), "--", "true"];
    let (status, said) = run(&job, &[]).await;
    assert!(status.success(), "{said}");
    proxy.process.signal(Signal::TERM);
    assert!(proxy.process.wait_exit(SOON).await.success());
    for output in [said, proxy.process.output()] {
        assert_eq!(output.matches("the last ones are lost").count(), 1, "{output}");
    }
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

#[tokio::test]
async fn a_link_to_itself_and_a_socket_are_refused_at_the_start() {
    let dir = TempDir::new("audit");
    let (link, socket) = (dir.path().join("link"), dir.path().join("socket"));
    std::os::unix::fs::symlink(&link, &link).unwrap();
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    for path in [link, socket] {
        let serve = format!("serve --dev --listen 127.0.0.1:0 --audit-log {}", path.display());
        refused(&[(&serve, "Name a file in a folder that this user may write to")]).await;
    }
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn a_read_only_file_system_is_refused_and_standard_output_works_there() {
    let dir = TempDir::new("audit");
    let env =
        [("PATH", "/usr/bin:/bin"), ("DIR", dir.path().to_str().unwrap()), ("BINARY", BINARY)];
    let start = |command: &str| {
        let line =
            format!(r#"mount -t tmpfs -o ro none "$DIR" && cd "$DIR" && exec "$BINARY" {command}"#);
        ProcessUnderTest::spawn("unshare", &["--map-root-user", "--mount", "sh", "-c", &line], &env)
    };
    let serve = |log: &str| format!("serve --dev --listen 127.0.0.1:0 --audit-log {log}");
    let mut remedy = String::new();
    let other = Proxy::dev("", &[]).await;
    let job = format!("lock job --url http://{} --audit-log audit.log -- true", other.addr);
    for command in [serve("audit.log"), job] {
        let mut process = start(&command);
        assert_eq!(process.wait_exit(SOON).await.code(), Some(2), "{}", process.output());
        let output = process.output();
        assert!(output.contains("audit.log can't be written: Read-only file system"), "{output}");
        output.rsplit_once("--audit-log ").unwrap().1.trim().clone_into(&mut remedy);
    }
    let mut proxy = Proxy::listening(start(&serve(&remedy))).await;
    turn(&proxy.client(), "job").await;
    proxy.process.wait_for_line(|line| line.contains(r#""event":"released""#), SOON).await;
}
