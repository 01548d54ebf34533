//! Hazard: an operator ends the pause because nothing shows the held locks, or takes it for another outage.

use everlock_testkit::{ProcessUnderTest, RedisCluster, RedisServer, Sentinels, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::exposition::Exposition;
use super::{ADMIN, admin_of};
use crate::support::{Answer, BINARY, Client, Proxy, SOON, cluster, init, run};

const LEASE: u64 = 240_000;

/// A single server that was flushed while locks were held.
struct Paused {
    server: RedisServer,
    urls: [String; 1],
    proxy: Proxy,
    admin: Client,
    /// The bodies of the holders' extensions.
    holders: Vec<Value>,
}

impl Paused {
    async fn with(mut holders: Vec<Value>) -> Self {
        let server = RedisServer::start();
        let urls = [server.url()];
        init(&urls).await;
        let flags = [ADMIN[0], ADMIN[1], "--allow-force-release"];
        let mut proxy = Proxy::over_urls(&urls, &flags).await.ready().await;
        let (admin, client) = (Client::new(admin_of(&mut proxy).await), proxy.client());
        for holder in &mut holders {
            (holder["uuid"], holder["lease"]) = (json!("s3cret#web-1"), json!(LEASE));
            let granted = client.acquire(holder.clone()).await;
            assert_eq!(granted.status, 200, "{granted:?}");
            (holder["receipt"], holder["validFor"]) =
                (granted.json["receipt"].clone(), json!(LEASE / 2));
        }
        server.command(&["FLUSHALL"]);
        let waits =
            || async { client.get("/readyz").await.text.contains("new locks are paused for") };
        assert!(eventually(SOON, waits).await);
        Self { server, urls, proxy, admin, holders }
    }

    /// Renews the locks of the first holders.
    async fn renew(&self, count: usize) {
        let client = &self.proxy.client();
        let all = self.holders[..count].iter().map(|holder| {
            eventually(SOON, move || async move {
                client.post("/lock/extend", holder.to_string()).await.status == 200
            })
        });
        assert!(!join_all(all).await.contains(&false));
    }

    async fn console(&self, route: &str, body: Value) -> Answer {
        let headers = [("content-type", "application/json"), ("x-everlock-console", "1")];
        self.admin.send("POST", &format!("/console/{route}"), &headers, body.to_string()).await
    }
}

/// The first row of `cluster status`, which must fail.
async fn first_row(urls: &[String]) -> Value {
    let (status, output) = cluster("status", urls, &["--json"]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    serde_json::from_str::<Value>(&output).unwrap()[0].take()
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing: {text}");
    }
    for part in ["s3cret", "no marker", "no lock is held"] {
        assert!(!text.contains(part), "{text}");
    }
}

#[tokio::test]
async fn status_and_resume_name_the_reclaimed_locks_of_each_kind() {
    let holders = vec![
        json!({"key": "import"}),
        json!({"key": "pool", "permits": 3}),
        json!({"key": "catalogue", "shared": true}),
        json!({"key": "silent"}),
    ];
    let paused = Paused::with(holders).await;
    let (_, output) = cluster("status", &paused.urls, &[]).await;
    assert_says(
        &output,
        &["paused for", ", until 2", "lost its data", "by renewing", "some may be held"],
    );

    paused.renew(3).await;
    let names =
        ["3 locks are known, and more may be held", ":import", ":pool", ":catalogue", "web-1"];
    assert_says(&cluster("status", &paused.urls, &[]).await.1, &names);
    let row = first_row(&paused.urls).await;
    assert_eq!((&row["state"], &row["pause"]["canRenew"]), (&json!("guarded"), &json!(true)));
    assert!((120_000..=320_000).contains(&row["pause"]["endsIn"].as_u64().unwrap()), "{row}");
    let locks = row["knownLocks"]["locks"].as_array().unwrap();
    let kinds: Vec<_> = locks.iter().map(|lock| lock["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["exclusive", "permits", "shared"]);

    let args = ["cluster", "resume", "--json", "--node", &paused.urls[0]];
    let mut resume = ProcessUnderTest::spawn(BINARY, &args, &[]);
    assert!(resume.wait_exit(SOON).await.success(), "{}", resume.output());
    assert_says(&resume.stderr(), &names);
    assert_eq!(serde_json::from_str::<Value>(&resume.stdout()).unwrap()["ready"], true);
    assert_eq!(paused.proxy.client().try_acquire("import", "rival").await.status, 409);
    for command in ["status", "resume"] {
        let (status, output) = cluster(command, &paused.urls, &[]).await;
        assert!(
            status.success() && !output.contains("paused for") && !output.contains(":import"),
            "{output}"
        );
    }
}

#[tokio::test]
async fn a_list_fails_and_explains_the_pause() {
    let paused = Paused::with(vec![json!({"key": "import"})]).await;
    paused.renew(1).await;
    let endpoint = format!("http://{}", paused.proxy.addr);
    for [flag, url] in [["--node", &paused.urls[0]], ["--base-url", &endpoint]] {
        let (status, output) = run(&["list", flag, url], &[]).await;
        assert_eq!(status.code(), Some(1), "{output}");
        assert_says(&output, &["paused for", "lost its data", "by renewing", "cluster status"]);
    }
    let answer = paused.proxy.client().post("/lock/list", "{}").await;
    assert_eq!((answer.status, answer.code()), (503, "unavailable"));
    assert!(answer.header("retry-after").unwrap().parse::<u32>().unwrap() > 60);
    assert_says(paused.proxy.client().try_acquire("new", "u").await.message(), &["paused"]);
}

#[tokio::test]
async fn many_locks_are_counted_and_the_console_gets_them_on_request() {
    let paused =
        Paused::with((0..60).map(|job| json!({"key": format!("job-{job}")})).collect()).await;
    paused.renew(60).await;
    assert_eq!(paused.proxy.client().release("job-0", "s3cret#web-1").await.status, 200);
    assert_eq!(paused.proxy.client().try_acquire("new", "rival").await.status, 503);
    assert_eq!(paused.console("locks", json!({})).await.status, 503);
    let found = paused.console("locks", json!({"partial": true, "search": "job-17"})).await.json;
    let shown =
        json!([found["partial"], found["canRevoke"], found["total"], found["held"][0]["key"]]);
    assert_eq!(shown, json!([true, false, 59, "job-17"]), "{found}");
    assert_eq!(paused.console("activity", json!({})).await.json["pause"]["canRenew"], true);
    assert_says(
        &cluster("status", &paused.urls, &[]).await.1,
        &["59 locks are known", "and 9 more"],
    );
}

#[tokio::test]
async fn neither_reclaims_nor_new_connections_count_as_a_quorum() {
    const BACK: &str = "a quorum of nodes votes again";
    let mut paused = Paused::with(vec![json!({"key": "import"})]).await;
    for _ in 0..3 {
        for _ in 0..10 {
            paused.renew(1).await;
            let metrics = Exposition::of(&paused.admin).await;
            assert!(metrics.text.contains("\neverlock_quorum_available 0\n"));
            assert!(metrics.sum("everlock_node_guarded", &[]) > 0.0);
        }
        paused.server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    // The log has each change, also between two samples.
    let log = paused.proxy.process.stderr();
    assert!(!log.contains(BACK), "{log}");
    assert!(cluster("resume", &paused.urls, &[]).await.0.success());
    paused.admin.until_ready(200).await;
    paused.proxy.process.wait_for_line(|line| line.contains(BACK), SOON).await;
    assert!(Exposition::of(&paused.admin).await.sum("everlock_quorum_available", &[]) > 0.0);
}

#[tokio::test]
async fn renewals_are_promised_after_a_failover_only_if_it_is_fenced() {
    let servers = Sentinels::builder().down_after(SOON).start();
    init(&[servers.url()]).await;
    assert_eq!(servers.primary().command(&["SET", "copied", "1"]), "OK");
    let is_copied = || async {
        servers.servers().iter().all(|server| server.keys().contains(&"copied".to_owned()))
    };
    assert!(eventually(SOON, is_copied).await);
    let url = servers.servers()[servers.promote()].url();
    for (url, can_renew) in [(format!("{url}?failover=fenced"), true), (url, false)] {
        let row = first_row(&[url]).await;
        assert_eq!(row["pause"]["canRenew"], can_renew, "{row}");
    }
}

#[tokio::test]
async fn the_locks_of_a_surviving_minority_are_shown_once_and_an_outage_is_no_pause() {
    let nodes = RedisCluster::start(5);
    let (urls, proxy) = (nodes.urls(), Proxy::over(&nodes, &[]).await);
    assert_eq!(proxy.client().acquire(json!({"key": "import", "lease": LEASE})).await.status, 200);
    let has_it = |server: &RedisServer| server.keys().iter().any(|key| key.ends_with(":import"));
    assert!(eventually(SOON, || async { nodes.servers().iter().all(has_it) }).await);
    drop(proxy);
    for node in 0..3 {
        nodes[node].command(&["FLUSHALL"]);
    }
    nodes.kill(0);
    let (_, output) = cluster("status", &urls, &[]).await;
    assert_says(&output, &["paused for", "can't renew", "1 lock is known", ":import"]);
    (1..3).for_each(|node| nodes.kill(node));
    assert_eq!(first_row(&urls).await.get("pause"), None);
}
