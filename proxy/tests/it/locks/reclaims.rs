//! Hazard: jobs end, or run twice, when a single server restarts or fails over.
//!
//! The long form has 50 jobs and 30 failures, and prints when new locks return:
//!
//! ```console
//! EVERLOCK_OUTAGES=30 cargo nextest run -P long --workspace --all-features --test it reclaims::jobs --no-capture
//! ```

use std::time::Duration;

use everlock_testkit::{FaultProxy, HaProxy, ProcessUnderTest, RedisServer, Sentinels, eventually};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::support::{BINARY, Client, Proxy, SOON, cluster};

const KINDS: [&[&str]; 5] =
    [&[], &["--shared"], &["--permits", "3", "--take", "2"], &["--min-hold", "1h"], &["--also"]];

/// Fails in the way that this number chooses. Returns when a primary runs again.
async fn fail(servers: &Sentinels, address: &FaultProxy, number: usize) {
    let index = servers.primary_index();
    let primary = &servers.servers()[index];
    match number % 3 {
        // The old primary keeps answering.
        0 => {
            address.move_to(&servers.servers()[servers.promote()]);
            address.reset_connections();
        }
        kind => {
            if kind == 1 {
                assert_eq!(primary.command(&["SAVE"]), "OK");
            } else {
                let _ = std::fs::remove_file(primary.dir().join("dump.rdb"));
            }
            primary.kill();
            sleep(Duration::from_secs(3)).await;
            primary.restart();
        }
    }
}

async fn acquire(client: &Client, body: &Value) -> Option<Value> {
    let answer = client.post("/lock/acquire", body.to_string()).await;
    assert!([200, 409, 503].contains(&answer.status), "{answer:?}");
    (answer.status == 200).then_some(answer.json)
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_outlive_restarts_and_failovers() {
    jobs_outlive(|servers, _| servers.url()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_outlive_restarts_and_fenced_failovers() {
    jobs_outlive(|_, address| format!("{}?failover=fenced", address.url())).await;
}

/// `url` chooses between the Sentinels, and an address that always leads to their primary.
async fn jobs_outlive(url: fn(&Sentinels, &FaultProxy) -> String) {
    let outages = std::env::var("EVERLOCK_OUTAGES").map_or(1, |it| it.parse().unwrap());
    let count = if outages > 1 { 50 } else { 2 * KINDS.len() };
    let servers = Sentinels::builder().sentinels(3).down_after(SOON).start();
    let address = FaultProxy::in_front_of(servers.primary()).await;
    let urls = [url(&servers, &address)];
    let (_, output) = cluster("init", &urls, &["--max-lease", "15s"]).await;
    assert!(output.contains("format 5"), "{output}");
    let proxies = [Proxy::over_urls(&urls, &[]).await, Proxy::over_urls(&urls, &[]).await];
    let balancer = HaProxy::start(&proxies.each_ref().map(|proxy| proxy.addr));
    let (rival, endpoint) = (proxies[1].client(), format!("http://{}", balancer.addr()));
    Client::new(balancer.addr()).until_ready(200).await;

    let mut jobs = Vec::new();
    for job in 0..count {
        let (key, other) = (format!("job-{job}"), format!("other-{job}"));
        let mut args = [&["lock", &key], KINDS[job % KINDS.len()]].concat();
        args.extend((args.last() == Some(&"--also")).then_some(&*other));
        args.extend(if job % 2 == 0 { ["--node", &urls[0]] } else { ["--base-url", &endpoint] });
        args.extend(["--lease", "15s", "--", "sh", "-c", "echo running; exec sleep 3600"]);
        let mut process = ProcessUnderTest::spawn(BINARY, &args, &[]);
        process.wait_for_line(|line| line == "running", SOON).await;
        jobs.push(process);
    }

    let once = |key: String| json!({"key": key, "lease": 1_000, "retryAttempts": 0});
    for outage in 0..outages {
        fail(&servers, &address, outage).await;
        let back = Instant::now();
        rival.until_ready(503).await;
        let mut next = 0;
        while acquire(&rival, &once(format!("new-{outage}"))).await.is_none() {
            next = (next + 1) % count;
            assert_eq!(
                acquire(&rival, &once(format!("job-{next}"))).await,
                None,
                "outage {outage}"
            );
            assert!(back.elapsed() < 3 * SOON, "new locks don't return");
            sleep(Duration::from_millis(20)).await;
        }
        println!("outage {outage}: new locks returned after {:.2?}", back.elapsed());
        for (job, process) in jobs.iter().enumerate() {
            assert_eq!(process.stderr(), "", "job {job} in outage {outage}");
            let answer = rival.post("/lock/acquire", once(format!("job-{job}")).to_string()).await;
            assert_eq!(answer.status, 409, "job {job} in outage {outage}: {answer:?}");
        }
        if outage + 1 < outages {
            servers.settle();
        }
    }
}

#[tokio::test]
async fn a_client_reclaims_each_kind_of_lock_with_its_receipt_on_another_proxy() {
    let server = RedisServer::start();
    let urls = [server.url()];
    cluster("init", &urls, &["--max-lease", "1m"]).await;
    let proxies = [Proxy::over_urls(&urls, &[]).await, Proxy::over_urls(&urls, &[]).await];
    let [first, second] = proxies.each_ref().map(Proxy::client);
    first.until_ready(200).await;
    second.until_ready(200).await;
    let mut held = Vec::new();
    let reader = json!({"key": "upgraded", "uuid": "u", "upgradable": true, "shared": true});
    acquire(&first, &reader).await.unwrap();
    for kind in [
        json!({"key": "whole"}),
        json!({"key": "b", "also": ["c", "a"]}),
        json!({"key": "read", "shared": true}),
        json!({"key": "permits", "permits": 5, "take": 4}),
        json!({"key": "upgraded", "uuid": "u", "upgrade": true}),
    ] {
        let answer = acquire(&first, &kind).await.unwrap();
        let mut body = answer["config"].clone();
        for (field, from) in [("receipt", "receipt"), ("step", "step"), ("validFor", "validity")] {
            body[field] = answer[from].clone();
        }
        held.push(body);
    }

    server.restart();
    second.until_ready(503).await;
    let extends = async |body: &Value| second.post("/lock/extend", body.to_string()).await.status;
    assert!(eventually(SOON, async || extends(&held[0]).await == 200).await);
    assert!(eventually(SOON, async || second.get("/readyz?for=holders").await.status == 200).await);
    assert_eq!(second.get("/readyz").await.status, 503);
    for (field, value, status) in [
        ("receipt", Value::Null, 503),
        ("validFor", Value::Null, 503),
        ("validFor", json!(0), 404),
        ("receipt", json!("9007199254740991"), 503),
        ("receipt", json!("token"), 400),
    ] {
        let mut body = held[0].clone();
        body[field] = value;
        assert_eq!(extends(&body).await, status, "{body}");
    }
    for body in &mut held {
        let answer = second.post("/lock/extend", body.to_string()).await;
        assert!(answer.status == 200 && answer.json["warnings"].is_null(), "{body}: {answer:?}");
        body["step"] = answer.json["step"].clone();
        assert_eq!(first.post("/lock/release", body.to_string()).await.status, 200, "{body}");
    }
    assert!(!server.keys().iter().any(|key| key.starts_with("Evermind:")), "{:?}", server.keys());
}

#[tokio::test]
async fn a_reader_outlives_a_restart_after_the_response_to_its_upgrade_was_lost() {
    let server = RedisServer::start();
    let urls = [server.url()];
    cluster("init", &urls, &["--max-lease", "1m"]).await;
    let proxy = Proxy::over_urls(&urls, &[]).await;
    let client = proxy.client();
    client.until_ready(200).await;
    let succeeds = async |route: &str, body: &Value| {
        client.post(&format!("/lock/{route}"), body.to_string()).await.status == 200
    };
    let lock = |kind: &str| json!({"key": "k", "uuid": "u", "lease": 60_000, kind: true});
    let granted = acquire(&client, &lock("upgradable")).await.unwrap();
    acquire(&client, &lock("upgrade")).await.unwrap();
    // The proxy also sends this extension, but in the background. It deletes the reader's entry.
    let writer = json!({"key": "k", "uuid": "u", "lease": 60_000});
    assert!(succeeds("extend", &writer).await);

    assert_eq!(server.command(&["SAVE"]), "OK");
    server.restart();
    client.until_ready(503).await;
    let mut renewal = lock("shared");
    for (field, from) in [("receipt", "receipt"), ("step", "step"), ("validFor", "validity")] {
        renewal[field] = granted[from].clone();
    }
    assert!(eventually(SOON, async || succeeds("extend", &renewal).await).await);
    assert!(eventually(SOON, async || succeeds("extend", &renewal).await).await, "a second time");
    // If the renewal was only late, the owner relies on the writer's entry.
    assert_eq!(server.command(&["HEXISTS", "Evermind~holders:anonymous:k", "xu"]), "1");
    assert!(succeeds("release", &lock("shared")).await && succeeds("release", &writer).await);
    assert_eq!(server.command(&["EXISTS", "Evermind:anonymous:k"]), "0");
}

#[tokio::test]
async fn a_single_node_gets_format_5_when_it_is_new_or_upgraded() {
    let server = RedisServer::start();
    let urls = [server.url()];
    let (_, output) = cluster("init", &urls, &["--format", "3"]).await;
    assert!(output.contains("format 3"), "{output}");
    let (status, output) = cluster("init", &urls, &[]).await;
    assert!(status.success() && output.contains("format 3"), "{output}");
    for flags in [&["--format", "3"][..], &["--format", "4", "--dry-run"]] {
        let (status, output) = cluster("upgrade", &urls, flags).await;
        assert!(status.success(), "{output}");
        assert!(server.get("everlock~marker").unwrap().starts_with("3 "), "{output}");
    }
    let (status, output) = cluster("upgrade", &urls, &[]).await;
    assert!(status.success() && output.contains("upgraded from format 3"), "{output}");
    assert!(output.contains("it has format 5"), "{output}");
    let (status, output) = cluster("upgrade", &urls, &[]).await;
    assert!(status.success() && output.contains("has format 5 already"), "{output}");
    server.command(&["FLUSHALL"]);
    let (_, output) = cluster("init", &urls, &["--unattended"]).await;
    assert!(output.contains("format 5"), "{output}");
}
