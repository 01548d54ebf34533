//! Hazard: operators can't bring back nodes that have lost data, or commands and responses misreport their wait.

use everlock_testkit::{RedisCluster, eventually};
use serde_json::{Value, json};

use crate::admin::admin_of;
use crate::support::{Client, Proxy, SOON, cluster, init, run, words};

const WEEK: u64 = 7 * 24 * 3_600_000;

/// Runs `everlock cluster COMMAND --json`, and returns its output if it has this exit code.
async fn json_of(line: &str, nodes: &RedisCluster, code: i32) -> Value {
    let line = format!("{line} --json");
    let line = words(&line);
    let (status, output) = cluster(line[0], &nodes.urls(), &line[1..]).await;
    assert_eq!(status.code(), Some(code), "{line:?}: {output}");
    let lines = output.lines().filter(|line| !line.starts_with("everlock: "));
    serde_json::from_str(&lines.collect::<String>()).unwrap()
}

/// Runs a command for locks on the nodes. Returns its exit code and output.
async fn on_nodes(line: &str, nodes: &RedisCluster) -> (Option<i32>, String) {
    let (status, output) = run(&words(line), &[("EVERLOCK_NODES", &nodes.urls().join(","))]).await;
    (status.code(), output)
}

#[tokio::test]
async fn repair_keeps_a_lock_while_all_nodes_are_emptied_in_turn() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    assert_eq!(on_nodes("acquire k --uuid u --lease 4m", &nodes).await.0, Some(0));
    for node in 0..3 {
        nodes.kill(node);
        assert_eq!(json_of("repair", &nodes, 1).await["nodes"][node]["state"], "down");
        nodes.restart(node);
        let row = &json_of("status", &nodes, 0).await[node];
        assert_eq!((&row["state"], &row["format"]), (&json!("guarded"), &json!(3)), "{row}");
        assert!(row["remedy"].as_str().unwrap().contains("cluster repair"), "{row}");
        let (status, output) = cluster("repair", &nodes.urls(), &["--wait", "15s"]).await;
        assert!(status.success() && output.contains("is rebuilt: 1 locks"), "{output}");
    }
    assert_eq!(on_nodes("acquire k --wait 0s", &nodes).await.0, Some(75));
    assert_eq!(on_nodes("release k --uuid u", &nodes).await.0, Some(0));
}

#[tokio::test]
async fn an_unattended_start_waits_until_it_is_resumed() {
    let nodes = RedisCluster::start(3);
    let done = json_of("init --unattended --recovery-wait 2m", &nodes, 0).await;
    assert_eq!((&done["format"], &done["recoveryWait"]), (&json!(3), &json!(120_000)), "{done}");
    assert_eq!(done["guarded"].as_array().unwrap().len(), 3, "{done}");
    for row in json_of("status", &nodes, 1).await.as_array().unwrap() {
        assert!((100_000..=136_000).contains(&row["votesIn"].as_u64().unwrap()), "{row}");
        assert!(row["remedy"].as_str().unwrap().contains("cluster resume"), "{row}");
    }
    assert_eq!(json_of("repair", &nodes, 1).await["ready"], false);

    let proxy = Proxy::over_urls(&nodes.urls(), &[]).await;
    let client = proxy.client();
    for answer in [client.try_acquire("k", "u").await, client.get("/readyz").await] {
        let seconds: u64 = answer.header("retry-after").unwrap().parse().unwrap();
        assert!(answer.status == 503 && (60..=136).contains(&seconds), "{answer:?}");
        for part in ["lost data", &format!("paused for {seconds} s")] {
            assert!(answer.message().contains(part), "{answer:?}");
        }
        assert!(!answer.text.contains("127.0.0.1"), "{answer:?}");
    }
    assert_eq!(json_of("resume", &nodes, 0).await["complete"], true);
    assert_eq!(client.acquire(json!({"key": "k"})).await.status, 200);
    // The next start of a deployment changes nothing.
    assert_eq!(json_of("init --unattended", &nodes, 0).await["guarded"], json!([]));
}

#[tokio::test]
async fn locks_return_after_a_majority_was_emptied_with_short_commands_only() {
    let nodes = RedisCluster::start(3);
    json_of("init --max-lease 1s", &nodes, 0).await;
    (0..2).for_each(|node| nodes.restart(node));
    let rows = json_of("status", &nodes, 1).await;
    assert!((0..2).all(|node| rows[node]["state"] == "guarded"), "{rows}");
    let acquired =
        || async { on_nodes("acquire k --wait 0s --patience 0s", &nodes).await.0 == Some(0) };
    assert!(eventually(2 * SOON, acquired).await);
}

#[tokio::test]
async fn leases_of_a_week_work_after_set_without_a_restart() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let (client, long) = (proxy.client(), json!({"key": "k", "uuid": "u", "lease": WEEK}));
    let refused = client.acquire(long.clone()).await;
    assert!(
        refused.status == 400 && refused.message().contains("need not cover the work"),
        "{refused:?}"
    );
    let (code, output) = on_nodes("acquire l --lease 7d", &nodes).await;
    assert!(code == Some(2) && output.contains("need not cover the work"), "{output}");

    for (flags, note) in
        [("--max-lease 7d", "no locks for 7days"), ("--recovery-wait 1m", "up to 1m")]
    {
        let set = json_of(&format!("set {flags}"), &nodes, 0).await;
        assert!(
            set["maxLease"] == WEEK && set["notes"][0].as_str().unwrap().contains(note),
            "{set}"
        );
    }
    assert!(eventually(SOON, || async { client.acquire(long.clone()).await.status == 200 }).await);
    assert_eq!(client.post("/lock/extend", long.to_string()).await.status, 200);
    assert!(nodes[0].ttl_ms("Evermind:anonymous:k").unsigned_abs() > WEEK - 60_000);
    for line in [
        "acquire l --uuid u --lease 7d",
        "extend l --uuid u --lease 7d",
        "lock m --lease 7d -- true",
    ] {
        let (code, output) = on_nodes(line, &nodes).await;
        assert_eq!(code, Some(0), "{line}: {output}");
    }
    assert_eq!(json_of("status", &nodes, 0).await[0]["recoveryWait"], 60_000);
    for wrong in ["set", "set --max-lease 1m --recovery-wait 2m"] {
        assert_eq!(json_of(wrong, &nodes, 2).await["code"], "configuration");
    }
    nodes.kill(0);
    assert_eq!(json_of("set --max-lease 1m", &nodes, 1).await["code"], "unavailable");
}

#[tokio::test]
async fn set_and_status_say_that_a_shortened_wait_does_not_apply_yet() {
    let nodes = RedisCluster::start(3);
    let pauses = async || json_of("status", &nodes, 0).await[0]["deployment"]["pauses"].to_string();
    json_of("init --max-lease 10s", &nodes, 0).await;
    let lowered = json_of("set --max-lease 1s", &nodes, 0).await;
    assert!(lowered["notes"].to_string().contains("earlier leases"), "{lowered}");
    assert!(eventually(2 * SOON, || async { !pauses().await.contains("earlier leases") }).await);

    let raised = json_of("set --max-lease 7d", &nodes, 0).await;
    assert!(!raised["notes"].to_string().contains("earlier leases"), "{raised}");
    let set = json_of("set --recovery-wait 1m", &nodes, 0).await;
    for said in [set["notes"].to_string(), pauses().await] {
        assert!(said.contains("earlier leases") && said.contains("6days 23h 5"), "{said}");
    }
    (0..2).for_each(|node| nodes.restart(node));
    let rows = json_of("status", &nodes, 1).await;
    assert!(rows[0]["votesIn"].as_u64().unwrap() > WEEK - 600_000, "{rows}");
}

#[tokio::test]
async fn the_log_and_the_metrics_show_rebuilds_and_their_failures() {
    let nodes = RedisCluster::start(3);
    let mut proxy = Proxy::over(&nodes, &["--admin-listen", "127.0.0.1:0"]).await.ready().await;
    let admin = Client::new(admin_of(&mut proxy).await);
    assert_eq!(proxy.client().acquire(json!({"key": "k", "lease": 200_000})).await.status, 200);
    let node = nodes[0].addr();
    let until = async |name: &str, labels: &str, is_wanted: fn(&str) -> bool| {
        let series = format!("everlock_node_{name}{{node=\"{node}\"{labels}}} ");
        let is_there = || async {
            let text = admin.get("/metrics").await.text;
            text.lines().filter_map(|line| line.strip_prefix(&series)).any(is_wanted)
        };
        assert!(eventually(SOON, is_there).await, "{series}: {}", admin.get("/metrics").await.text);
    };
    nodes[1].command(&["ACL", "SETUSER", "default", "-zscan"]);
    nodes.restart(0);
    let line =
        proxy.process.wait_for_line(|line| line.contains("rebuild of a node failed"), SOON).await;
    assert!(line.contains("WARN") && line.contains("ZSCAN"), "{line}");
    until("rebuilds_total", ",outcome=\"failed\"", |value| value != "0").await;

    nodes[1].command(&["ACL", "SETUSER", "default", "+zscan"]);
    let line = proxy.process.wait_for_line(|line| line.contains("node is rebuilt"), SOON).await;
    assert!(line.contains("locks=1"), "{line}");
    until("rebuilds_total", ",outcome=\"done\"", |value| value == "1").await;
    until("rebuild_locks", "", |value| value == "1").await;
    until("rebuilding", "", |value| value == "0").await;
    until("guarded", "", |value| value == "0").await;
}

#[test]
fn deployment_files_initialise_nodes_unattended() {
    let kubernetes = include_str!("../../../../deploy/kubernetes/proxy.yaml");
    assert!(kubernetes.contains("args: [cluster, init, --unattended,"));
    let compose = include_str!("../../../../docker-compose.yml");
    assert!(words(compose).join(" ").contains("- cluster - init - --unattended "));
}
