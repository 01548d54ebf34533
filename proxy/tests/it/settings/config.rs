//! Settings from flags, variables and a file. All problems are reported before a port is bound.

use everlock_testkit::{RedisCluster, TempDir};
use serde_json::{Value, json};

use crate::support::{Proxy, SOON, cluster, refused, run, words};

/// Creates a configuration file. The directory is deleted on drop.
fn file(text: &str) -> (TempDir, String) {
    let dir = TempDir::new("config");
    let path = dir.path().join("everlock.toml");
    std::fs::write(&path, text).unwrap();
    (dir, path.to_str().unwrap().to_owned())
}

#[tokio::test]
async fn all_problems_are_reported_with_their_source() {
    let text = "max-wait = \"a while\"\nmax-waiters = [1, 2]\nno-such = 1\nnode-timeout = 3\n";
    let (_dir, path) = file(text);
    let env = [
        ("EVERLOCK_DRIFT_FACTOR", "0.6"),
        (
            "EVERLOCK_NODES",
            "redis://:s3cret@a:1,http://user:s3cret@b, redis://:s3cret@a:1,redis://",
        ),
        ("EVERLOCK_MAX_BODY", "9GiB"),
        ("EVERLOCK_DEV", "maybe"),
    ];
    let serve =
        format!("serve --config {path} --listen nowhere --global-prefix a:b --max-lease 1ms");
    let (status, output) = run(&words(&serve), &env).await;
    assert_eq!(status.code(), Some(2), "{output}");
    for problem in [
        "everlock: flag --listen: \"nowhere\" is not an address".to_owned(),
        "everlock: flag --global-prefix: \"a:b\" is not a valid prefix".to_owned(),
        "everlock: flag --max-lease: 1ms is out of bounds: it takes 10ms to 7days".to_owned(),
        "everlock: variable EVERLOCK_DRIFT_FACTOR: \"0.6\" is out of bounds".to_owned(),
        "everlock: variable EVERLOCK_NODES: node 2: not the URL".to_owned(),
        "everlock: variable EVERLOCK_NODES: node 3: the same server as node 1".to_owned(),
        "everlock: variable EVERLOCK_NODES: node 4: not the URL of a Redis server".to_owned(),
        "everlock: variable EVERLOCK_MAX_BODY: \"9GiB\"".to_owned(),
        "everlock: variable EVERLOCK_DEV: \"maybe\" is neither yes nor no".to_owned(),
        format!("everlock: file {path}, key max-wait: \"a while\" is not a duration"),
        format!("everlock: file {path}, key max-waiters: takes one value"),
        format!("everlock: file {path}, key no-such: there is no such setting"),
        format!("everlock: file {path}, key node-timeout: \"3\" is not a duration"),
    ] {
        assert!(output.contains(&problem), "{problem:?} in:\n{output}");
    }
    assert!(!output.contains("s3cret") && !output.contains("listening"), "{output}");
}

#[tokio::test]
async fn a_failed_admin_listener_does_not_stop_the_service() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let admin = taken.local_addr().unwrap();
    let mut proxy = Proxy::dev(&format!("--admin-listen {admin}"), &[]).await;
    assert_eq!(proxy.client().try_acquire("k", "a").await.status, 200);
    let says = |line: &str| line.contains("ERROR") && line.contains("--admin-listen");
    proxy.process.wait_for_line(says, SOON).await;
}

#[tokio::test]
async fn serve_needs_nodes_or_dev() {
    let output = refused(&[("serve", "--node URL")]).await;
    let names_both = output.contains("EVERLOCK_NODES") && output.contains("--dev");
    assert!(names_both, "{output}");
}

#[tokio::test]
async fn an_image_without_nodes_advises_a_command_that_serves_its_published_port() {
    let of_image = "serve --listen 0.0.0.0:0";
    let output = refused(&[(of_image, "run `serve --dev")]).await;
    let variables = [("EVERLOCK_DEV", "yes"), ("EVERLOCK_ALLOW_UNAUTHENTICATED", "yes")];
    for (line, env) in [(output.split('`').nth(1).unwrap(), &[][..]), (of_image, &variables)] {
        let mut proxy = Proxy::spawn(&words(line), env).await;
        assert!(proxy.addr.ip().is_unspecified());
        assert!(proxy.process.output().contains("for tests only"));
        proxy.addr.set_ip([127, 0, 0, 1].into());
        assert_eq!(proxy.client().try_acquire("k", "a").await.status, 200);
        assert_eq!(proxy.client().try_acquire("k", "b").await.status, 409);
    }
}

#[tokio::test]
async fn unsafe_combinations_are_refused() {
    let loopback = "flag --dev: serves on loopback only";
    refused(&[
        ("serve --dev --listen 0.0.0.0:0", loopback),
        ("serve --dev --listen 0.0.0.0:0 --allow-unauthenticated=no", loopback),
        (
            "serve --dev --node redis://127.0.0.1:1",
            "flag --dev: can't be combined with nodes, which come from flag --node",
        ),
        (
            "serve --node redis://127.0.0.1:1 --listen [::]:0",
            "flag --listen: [::]:0 is not a loopback address",
        ),
    ])
    .await;
}

#[tokio::test]
async fn errors_about_an_invalid_file_do_not_print_its_content() {
    let (_dir, path) = file("max-wait = \"3s\"\nnodes = [\"redis://:s3cret@a\"");
    refused(&[
        ("serve --dev --config /nowhere/x.toml", "flag --config: /nowhere/x.toml can't be read"),
        (&format!("serve --config {path}"), "is not TOML, line 2"),
    ])
    .await;
}

#[tokio::test]
async fn flags_override_variables_and_variables_override_the_file() {
    let text = "dev = true\nmax-lease = \"11s\"\nmax-wait = \"22s\"\nmax-body = 2048\n";
    let (_dir, path) = file(text);
    let serve = words("serve --listen 127.0.0.1:0 --max-lease 13s");
    let env = [
        ("EVERLOCK_MAX_LEASE", "12s"),
        ("EVERLOCK_MAX_WAIT", "21s"),
        ("EVERLOCK_LISTEN", ""),
        ("EVERLOCK_CONFIG", &path),
    ];
    let proxy = Proxy::spawn(&serve, &env).await;
    let client = proxy.client();
    let answer = client.acquire(json!({"key": "k", "lease": 1})).await;
    assert!(answer.message().ends_with("from 10 to 13000"), "{answer:?}");
    let ask = json!({"key": "k", "retryAttempts": 100});
    let answer = client.acquire(ask).await;
    assert!(answer.message().ends_with("up to 21000 ms"), "{answer:?}");
    let answer = client.post("/lock/acquire", vec![b' '; 2049]).await;
    assert!(answer.message().ends_with("up to 2048 bytes"), "{answer:?}");
}

#[tokio::test]
async fn the_number_of_threads_is_configurable() {
    let with = async |flags: &str| {
        let proxy = Proxy::dev(flags, &[]).await;
        assert_eq!(proxy.client().try_acquire("k", "a").await.status, 200);
        let tasks = format!("/proc/{}/task", proxy.process.pid());
        std::fs::read_dir(tasks).expect("it runs").count()
    };
    let (one, five) = (with("--threads 1").await, with("--threads 5").await);
    assert!(one + 4 <= five, "{one}, {five}");
}

#[tokio::test]
async fn development_mode_and_unknown_variables_are_logged() {
    let mut proxy = Proxy::dev("", &[("EVERLOCK_MAX_LEESE", "3s")]).await;
    // The log is complete up to the line that reports the listener.
    let log = proxy.process.output();
    assert!(!log.contains("quorum"), "no outage: {log}");
    let curl = |route| format!("curl http://{}/lock/{route}", proxy.addr);
    let expected = [
        "all locks are in the memory of this process".to_owned(),
        curl("acquire"),
        curl("extend"),
        curl("release"),
        "EVERLOCK_MAX_LEESE is not a setting".to_owned(),
    ];
    for words in expected {
        let says = |line: &str| line.contains(&words);
        proxy.process.wait_for_line(says, SOON).await;
    }
}

#[tokio::test]
async fn json_logs_contain_no_key_and_no_uuid() {
    let mut proxy = Proxy::dev("--log-format json --log-level trace", &[]).await;
    let client = proxy.client();
    client.try_acquire("canary-key", "canary-uuid").await;
    client.try_acquire("canary-key", "canary-other").await;
    client.get("/canary-path?canary-query").await;
    client.release("canary-key", "canary-uuid").await;
    // The banner contains the path, too, so this matches the JSON.
    let last = |line: &str| line.contains(r#""route":"/lock/release""#);
    let line = proxy.process.wait_for_line(last, SOON).await;
    serde_json::from_str::<Value>(&line).unwrap();
    let log = proxy.process.stderr();
    assert!(log.contains(r#""route":"/lock/acquire","status":409"#), "{log}");
    assert!(log.contains(r#""attempts":1"#), "{log}");
    assert!(!log.contains("canary"), "{log}");
}

#[tokio::test]
async fn node_passwords_are_in_no_log_and_no_response() {
    let nodes = RedisCluster::start_with(3, |_, server| server.password("s3cret"));
    let flags = ["--log-level", "trace"];
    let mut proxy = Proxy::over(&nodes, &flags).await.ready().await;
    let client = proxy.client();
    let mut answers = vec![client.try_acquire("k", "u").await];
    assert_eq!(answers[0].status, 200, "the password is accepted");
    nodes.kill(0);
    nodes.kill(1);
    client.until_ready(503).await;
    answers.push(client.get("/readyz").await);
    answers.push(client.try_acquire("l", "u").await);
    answers.push(client.release("k", "u").await);
    for answer in answers {
        assert!(!answer.text.contains("s3cret"), "{answer:?}");
    }
    // Log lines arrive with a delay. The line of the release is the last one.
    for words in ["node is down", "no quorum", r#"route="/lock/release""#] {
        let says = |line: &str| line.contains(words);
        proxy.process.wait_for_line(says, SOON).await;
    }
    let log = proxy.process.output();
    assert!(!log.contains("s3cret"), "{log}");
    let (_, status) = cluster("status", &nodes.urls(), &[]).await;
    assert!(status.contains("votes") && !status.contains("s3cret"), "{status}");
}
