//! `everlock cluster init` and `everlock cluster status`, and how `serve` handles unusable nodes.

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, RedisCluster, eventually};
use serde_json::Value;

use crate::admin::admin_of;
use crate::support::{BINARY, Client, Proxy, SOON, cluster, init, node_flags, run, timed, words};

#[tokio::test]
async fn init_can_be_repeated() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    let (status, output) = cluster("status", &urls, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("not initialised"), "{output}");

    let (status, output) = cluster("init", &urls, &["--max-lease", "20s"]).await;
    assert!(status.success() && output.contains("initialised now"), "{output}");
    assert!(output.contains("up to 20s"), "{output}");
    let (status, output) = cluster("init", &urls, &[]).await;
    assert!(status.success() && output.contains("initialised before"), "{output}");
    let (status, output) = cluster("init", &urls, &["--max-lease", "30s"]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("20000 ms, as this cluster has"), "{output}");
}

#[tokio::test]
async fn concurrent_inits_create_one_cluster() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    tokio::join!(init(&urls), init(&urls), init(&urls));
    let (status, output) = cluster("status", &urls, &["--json"]).await;
    assert!(status.success(), "{output}");
    let rows: Value = serde_json::from_str(&output).unwrap();
    for row in rows.as_array().unwrap() {
        assert_eq!(row["cluster"], rows[0]["cluster"], "{output}");
        assert_eq!(row["state"], "votes", "{output}");
        assert_eq!(row["votes"], true, "{output}");
    }
}

#[tokio::test]
async fn status_shows_the_state_of_each_node() {
    let nodes = RedisCluster::start_with(3, |index, server| match index {
        0 => server.durable().config("maxmemory-policy", "allkeys-lru"),
        _ => server,
    });
    let urls = nodes.urls();
    let (status, output) = cluster("init", &urls, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("maxmemory-policy is allkeys-lru"), "{output}");
    let (status, output) = cluster("init", &urls, &["--allow-eviction"]).await;
    assert!(status.success(), "{output}");
    nodes.kill(2);
    let (status, output) = cluster("status", &urls, &[]).await;
    assert_eq!(status.code(), Some(1), "clients refuse it: {output}");
    assert!(output.contains("refused: maxmemory-policy"), "{output}");
    let allowed = ["--json", "--allow-eviction"];
    let (status, output) = cluster("status", &urls, &allowed).await;
    assert!(status.success(), "a quorum votes: {output}");
    let rows: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(rows[0]["persistence"], "every write");
    assert_eq!(rows[0]["evictionPolicy"], "allkeys-lru");
    assert_eq!(rows[0]["role"], "primary");
    assert_eq!(rows[0]["maxLease"], 300_000);
    let version = rows[0]["version"].as_str().unwrap();
    let is_known = version.starts_with("redis ") || version.starts_with("valkey ");
    assert!(is_known, "{output}");
    assert!(rows[0]["clockOffsetMicros"].is_i64(), "{output}");
    let warning = rows[0]["warnings"][0].as_str().unwrap();
    assert!(warning.contains("noeviction"), "{output}");
    assert_eq!(rows[1]["persistence"], "not every write");
    assert_eq!(rows[2]["state"], "down");
    assert_eq!(rows[2]["votes"], false);
    let why = rows[2]["why"].as_str().unwrap();
    assert!(why.contains("refused"), "{output}");

    let (_, table) = cluster("status", &urls, &[]).await;
    assert!(table.starts_with("node "), "{table}");
    assert!(table.contains("warning: ") && table.contains("down: it refused"), "{table}");
    nodes.kill(1);
    let (status, output) = cluster("status", &urls, &[]).await;
    assert_eq!(status.code(), Some(1), "no quorum votes: {output}");
}

#[tokio::test]
async fn an_unusable_minority_is_reported_and_tolerated() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    init(&urls).await;
    let becomes_a_replica = |node: usize| nodes[node].command(&["REPLICAOF", "127.0.0.1", "1"]);
    becomes_a_replica(1);
    let (status, output) = cluster("init", &urls, &[]).await;
    assert!(status.success(), "{output}");
    assert!(output.contains("is not used: it is a replica"), "{output}");
    let proxy = Proxy::over_urls(&urls, &[]).await.ready().await;
    let joined = urls.join(",");
    let env = [("EVERLOCK_NODES", joined.as_str())];
    let (status, output) = run(&words("lock k -- true"), &env).await;
    assert!(status.success(), "{output}");
    assert!(output.contains("is not used: it is a replica"), "{output}");
    let (status, output) = cluster("status", &urls, &[]).await;
    assert!(status.success(), "{output}");
    assert!(output.contains("refused: it is a replica"), "{output}");

    becomes_a_replica(2);
    let (status, output) = cluster("status", &urls, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    proxy.client().until_ready(503).await;
    let (status, output) = run(&words("lock k -- true"), &env).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert_eq!(["127.", "is a replica"].map(|it| output.matches(it).count()), [2, 1], "{output}");
}

#[tokio::test]
async fn short_commands_do_not_wait_for_failed_nodes() {
    let nodes = RedisCluster::start(5);
    init(&nodes.urls()).await;
    let urls = nodes.urls().join(",");
    let env = [("EVERLOCK_NODES", urls.as_str())];
    let lock = async || {
        let ((status, output), took) = timed(run(&words("lock k -- true"), &env)).await;
        assert!(status.success(), "{output}");
        took
    };
    let before = lock().await;
    nodes.kill(0);
    let down = lock().await;
    nodes.pause(3);
    let hung = lock().await;
    // A wait for either of them would take at least a second.
    let most = 2 * before + Duration::from_millis(700);
    assert!(down < most && hung < most, "{before:?}, {down:?}, {hung:?}");
}

#[tokio::test]
async fn init_needs_all_nodes_and_prints_no_password() {
    let nodes = RedisCluster::start(2);
    let mut urls = nodes.urls();
    urls.push("redis://:s3cret@127.0.0.1:1".into());
    let (status, output) = cluster("init", &urls, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("127.0.0.1:1 does not answer"), "{output}");
    urls[0] = "http://:s3cret@a".into();
    let (status, output) = cluster("init", &urls, &[]).await;
    assert_eq!(status.code(), Some(2), "{output}");
    assert!(output.contains("node 1: not the URL"), "{output}");
    assert!(!output.contains("s3cret"), "{output}");
    let env = [("EVERLOCK_NODES", "redis://:s3cret@a")];
    let (status, output) = run(&["cluster", "init", "--help"], &env).await;
    assert!(status.success() && !output.contains("s3cret"), "{output}");
}

#[tokio::test]
async fn serve_refuses_uninitialised_nodes() {
    let nodes = RedisCluster::start(3);
    let serve = format!("serve --listen 127.0.0.1:0 {}", node_flags(&nodes.urls()).join(" "));
    let (status, output) = run(&words(&serve), &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("everlock cluster init"), "{output}");
    assert!(!output.contains("initialise(None)"), "{output}");
}

#[tokio::test]
async fn serve_refuses_a_maximum_lease_above_that_of_the_cluster() {
    let nodes = RedisCluster::start(1);
    let urls = nodes.urls();
    let (status, output) = cluster("init", &urls, &["--max-lease", "20s"]).await;
    assert!(status.success(), "{output}");
    let serve = format!("serve --listen 127.0.0.1:0 --max-lease 21s --node {}", urls[0]);
    let (status, output) = run(&words(&serve), &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("20000 ms"), "{output}");
}

#[tokio::test]
async fn serve_starts_without_nodes_and_recovers() {
    let nodes = RedisCluster::start_durable(3);
    init(&nodes.urls()).await;
    (0..3).for_each(|node| nodes.kill(node));
    let proxy = Proxy::over_urls(&nodes.urls(), &[]).await;
    let client = proxy.client();
    assert_eq!(client.get("/healthz").await.status, 200);
    let answer = client.get("/readyz").await;
    assert_eq!((answer.status, answer.header("retry-after")), (503, Some("1")));
    assert_eq!(answer.code(), "unavailable", "{answer:?}");
    (0..3).for_each(|node| nodes.restart(node));
    client.until_ready(200).await;
    let acquired = eventually(SOON, || async { client.try_acquire("k", "u").await.status == 200 });
    assert!(acquired.await);
}

#[tokio::test]
async fn the_status_after_restarts_is_that_of_the_next_client() {
    let nodes = RedisCluster::start_durable(3);
    let urls = nodes.urls();
    init(&urls).await;
    for node in 0..3 {
        nodes.kill(node);
        nodes.restart(node);
    }
    let (status, output) = cluster("status", &urls, &[]).await;
    assert!(status.success(), "{output}");
    Proxy::over_urls(&urls, &[]).await.ready().await;
}

#[tokio::test]
async fn serve_refuses_nodes_with_eviction_unless_it_is_allowed() {
    let nodes =
        RedisCluster::start_with(1, |_, server| server.config("maxmemory-policy", "allkeys-lru"));
    let urls = nodes.urls();
    let (status, output) = cluster("init", &urls, &["--allow-eviction"]).await;
    assert!(status.success(), "{output}");
    let args = ["serve", "--listen", "127.0.0.1:0", "--node", &urls[0]];
    let (status, output) = run(&args, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("maxmemory-policy is allkeys-lru"), "{output}");
    let proxy = Proxy::spawn(&args, &[("EVERLOCK_ALLOW_EVICTION", "true")]).await;
    let proxy = proxy.ready().await;
    assert_eq!(proxy.client().try_acquire("k", "u").await.status, 200);
}

#[tokio::test]
async fn init_waits_for_late_nodes_and_reports_them() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    nodes.kill(1);
    let init = format!("cluster init --new --wait 60s {}", node_flags(&urls).join(" "));
    let mut waiting = ProcessUnderTest::spawn(BINARY, &words(&init), &[]);
    let line = |line: &str| line.contains("waiting for") && line.contains("does not answer");
    waiting.wait_for_line(line, SOON).await;
    nodes.restart(1);
    let status = waiting.wait_exit(SOON).await;
    let output = waiting.output();
    assert!(status.success(), "{output}");
    assert!(output.contains("initialised now"), "{output}");
    assert!(waiting.stderr().contains("waiting for"), "{output}");
}

#[tokio::test]
async fn init_waits_only_for_temporary_problems() {
    let nodes = RedisCluster::start(2);
    let mut urls = nodes.urls();
    urls.push(urls[0].replace("127.0.0.1", "localhost"));
    // The same server under another name is a permanent error.
    let (status, output) = cluster("init", &urls, &["--wait", "10m"]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("the same server"), "{output}");
    urls[2] = "redis://127.0.0.1:1".into();
    let ((status, output), took) = timed(cluster("init", &urls, &["--wait", "1999ms"])).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("waiting for 2 s more"), "{output}");
    assert!(took >= Duration::from_millis(1_999), "{took:?}");
    for wait in ["25h", "a while"] {
        let (status, _) = cluster("init", &urls, &["--wait", wait]).await;
        assert_eq!(status.code(), Some(2), "{wait}");
    }
}

#[tokio::test]
async fn clock_jumps_are_reported() {
    let nodes = RedisCluster::start_with_clocks(3);
    let urls = nodes.urls();
    // A rebuild would end the wait.
    for server in nodes.servers() {
        server.command(&["ACL", "SETUSER", "default", "-zscan"]);
    }
    let flags = ["--admin-listen", "127.0.0.1:0"];
    let mut proxy = Proxy::over(&nodes, &flags).await.ready().await;
    let client = Client::new(admin_of(&mut proxy).await);
    nodes.set_clock_offset(1, 60_000);
    // The proxy checks the clocks even without requests.
    let reported = || async {
        let answer = client.get("/readyz").await;
        let node = &answer.json["nodes"][1];
        node["state"] == "guarded" && node["why"].to_string().contains("jumped by")
    };
    assert!(eventually(2 * SOON, reported).await);
    let answer = client.get("/readyz").await;
    assert_eq!(answer.status, 200, "{}", answer.text);
    let why = answer.json["nodes"][1]["why"].as_str().unwrap();
    let jumped = |text: &str| {
        text.contains("its clock jumped by +59.9") || text.contains("its clock jumped by +60.")
    };
    assert!(jumped(why), "{why}");
    let (status, output) = cluster("status", &urls, &[]).await;
    assert!(status.success() && jumped(&output), "{output}");
    let (_, output) = cluster("status", &urls, &["--json"]).await;
    let rows: Value = serde_json::from_str(&output).unwrap();
    assert!(jumped(rows[1]["why"].as_str().unwrap()), "{output}");
    let ahead = rows[1]["clockAheadOfOthersMicros"].as_i64().unwrap();
    assert!(ahead.abs_diff(60_000_000) < 500_000, "{output}");
    assert_eq!(rows[0]["compensatedDriftPpm"], 10_000);
}

#[tokio::test]
async fn nodes_that_refuse_writes_do_not_vote() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    nodes[0].command(&["CONFIG", "SET", "maxmemory", "1"]);
    nodes[1].command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    proxy.client().until_ready(503).await;
    let (status, output) = cluster("status", &urls, &["--json"]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    let rows: Value = serde_json::from_str(&output).unwrap();
    let votes: Vec<_> = (0..3).map(|node| rows[node]["votes"] == true).collect();
    assert_eq!(votes, [false, false, true], "{output}");
    let why = |node: usize| rows[node]["why"].as_str().unwrap_or_default();
    assert!(why(0).contains("out of memory"), "{output}");
    assert!(why(1).contains("replicas"), "{output}");
}

#[tokio::test]
async fn default_leases_are_within_the_maximum_of_the_cluster() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    let (status, output) = cluster("init", &urls, &["--max-lease", "5s"]).await;
    assert!(status.success(), "{output}");
    let proxy = Proxy::over_urls(&urls, &[]).await.ready().await;
    let (joined, url) = (urls.join(","), format!("http://{}", proxy.addr));
    for env in [("EVERLOCK_NODES", joined.as_str()), ("EVERLOCK_ENDPOINT", url.as_str())] {
        for args in [&["lock", "k", "--", "true"][..], &["acquire", env.0]] {
            let (status, output) = run(args, &[env]).await;
            assert!(status.success(), "{env:?} {output}");
        }
        let (status, output) = run(&words("lock k --lease 15s -- true"), &[env]).await;
        assert_eq!(status.code(), Some(2), "{env:?} {output}");
    }
    let redlock = everlock::Redlock::builder().node_urls(&urls);
    let redlock = redlock.connect().await.unwrap();
    let options = everlock::AcquireOptions::new();
    let guard = redlock.lock("library", options).await.unwrap();
    guard.release().await.unwrap();
    let options = everlock::lease::LeaseOptions::builder("election", "node-a");
    redlock.lease(options.build().unwrap()).unwrap();
}

#[tokio::test]
async fn an_outage_is_not_blamed_on_responding_nodes() {
    let nodes = RedisCluster::start(5);
    init(&nodes.urls()).await;
    (2..5).for_each(|node| nodes.pause(node));
    let urls = nodes.urls().join(",");
    let env = [("EVERLOCK_NODES", urls.as_str())];
    let (status, output) = run(&words("lock k --patience 1s -- true"), &env).await;
    assert_eq!(status.code(), Some(1), "{output}");
    let named = [0, 1, 2, 3, 4].map(|node| output.contains(&nodes[node].addr().to_string()));
    assert!(named[..2] == [false; 2] && named.contains(&true), "{output}");
}
