//! `GET /healthz` and `GET /readyz`

use everlock_testkit::{ProcessUnderTest, RedisCluster, RedisServer, eventually};
use serde_json::json;

use crate::admin::{TOKEN, admin_of};
use crate::support::{BINARY, Client, Local, Proxy, SOON, Wire, init, run, timed};

#[tokio::test]
async fn get_and_head_probes_work() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let answer = client.get("/healthz").await;
    assert_eq!((answer.status, answer.text.as_str()), (200, r#"{"status":"ok"}"#));
    let answer = client.get("/readyz?verbose").await;
    let ready = json!({"ready": true, "quorum": 3});
    assert_eq!((answer.status, answer.json), (200, ready));
    let answer = client.send("HEAD", "/readyz", &[], "").await;
    assert_eq!((answer.status, answer.text.as_str()), (200, ""));
}

#[tokio::test]
async fn only_operators_see_the_nodes() {
    let nodes = RedisCluster::start(3);
    let flags = ["--admin-listen", "127.0.0.1:0"];
    let token = [("EVERLOCK_ADMIN_TOKEN", TOKEN)];
    init(&nodes.urls()).await;
    let mut proxy = Proxy::over_with(&nodes.urls(), &flags, &token).await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let proxy = proxy.ready().await;
    nodes.kill(1);
    nodes.kill(2);
    proxy.client().until_ready(503).await;
    let verdict = json!({"ready": false, "code": "unavailable", "quorum": 2});
    // Health checks on the admin listener need no token, so they don't show the nodes either.
    for client in [proxy.client(), admin.clone()] {
        let mut answer = client.get("/readyz").await;
        let message = answer.json.as_object_mut().unwrap().remove("message").unwrap().to_string();
        assert!(message.contains("a Redis node") && !message.contains("127."), "{message}");
        assert_eq!((answer.status, &answer.json), (503, &verdict));
    }
    let bearer = format!("Bearer {TOKEN}");
    let headers = [("authorization", bearer.as_str())];
    let answer = admin.send("GET", "/readyz", &headers, "").await;
    assert_eq!((answer.status, answer.code()), (503, "unavailable"));
    assert_eq!(answer.json["quorum"], 2);
    let first = format!("127.0.0.1:{}", nodes.servers()[0].port());
    assert_eq!(answer.json["nodes"][0], json!({"node": first, "state": "up"}));
    assert_eq!(answer.json["nodes"][1]["state"], "down");
}

/// Uses all connections and all slots for waiters, with few file descriptors.
#[tokio::test]
async fn a_full_proxy_responds_to_health_checks() {
    let script = format!(
        "ulimit -n 256 && exec {BINARY} serve --dev --listen 127.0.0.1:0 \
         --admin-listen 127.0.0.1:0 --max-waiters 2"
    );
    let process = ProcessUnderTest::spawn("sh", &["-c", &script], &[]);
    let mut proxy = Proxy::listening(process).await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let client = proxy.client();
    let held = json!({"key": "k", "uuid": "holder", "lease": 60_000});
    assert_eq!(client.acquire(held).await.status, 200);
    let mut busy = Vec::new();
    for _ in 0..2 {
        let mut wire = Wire::open(proxy.addr).await;
        wire.post("/lock/acquire", r#"{"key":"k","wait":60000}"#).await;
        busy.push(wire);
    }
    // More connections than file descriptors. Half of them send nothing.
    for addr in [proxy.addr, admin.addr()] {
        for number in 0..300 {
            let mut wire = Wire::open(addr).await;
            if number % 2 == 0 {
                wire.try_send(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
            }
            busy.push(wire);
        }
    }
    for addr in [proxy.addr, admin.addr()] {
        for path in ["/healthz", "/readyz"] {
            let url = format!("http://{addr}{path}");
            let (status, output) = run(&["health", "--url", &url], &[]).await;
            assert!(status.success(), "{url}: {output}");
        }
    }
    let refused = Client::new(proxy.addr).try_acquire("other", "u").await;
    assert_eq!((refused.status, refused.code()), (429, "too_many_requests"));
    assert_eq!(refused.header("retry-after"), Some("1"));
    assert_eq!(Client::new(admin.addr()).get("/version").await.status, 429);
    drop(busy);
    let client = Client::new(proxy.addr);
    let served =
        eventually(SOON, || async { client.try_acquire("other", "u").await.status == 200 });
    assert!(served.await, "connections are served again");
}

#[tokio::test]
async fn probes_cause_no_commands_on_the_nodes() {
    let nodes = RedisCluster::start(1);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let flood = async |path: &'static str| {
        let before = commands(&nodes[0]);
        let ((), took) = timed(async {
            let probe = || {
                let client = proxy.client();
                tokio::spawn(async move { client.get(path).await.status })
            };
            let probes: Vec<_> = (0..400).map(|_| probe()).collect();
            for probe in probes {
                assert_eq!(probe.await.unwrap(), 200);
            }
        })
        .await;
        (commands(&nodes[0]) - before, took.as_millis())
    };
    // The proxy also sends periodic commands, and those of this test count, too.
    let (asked, millis) = flood("/healthz").await;
    assert!(asked < 20 + millis / 50, "{asked} commands in {millis} ms");
    let (asked, millis) = flood("/readyz").await;
    assert!(asked < 20 + millis / 50, "{asked} commands in {millis} ms");
}

/// The number of commands that the server has executed.
fn commands(server: &RedisServer) -> u128 {
    let info = server.command(&["INFO", "stats"]);
    let mut lines = info.lines();
    let count = lines.find_map(|line| line.strip_prefix("total_commands_processed:"));
    count.unwrap().trim().parse().unwrap()
}
