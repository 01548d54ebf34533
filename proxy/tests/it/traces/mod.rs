//! Hazard: traces that are wrong, contain secrets or delay requests.

mod collector;
mod counts;
mod outage;
mod recipe;
mod settings;

use everlock_testkit::{RedisCluster, RedisServer, Signal, eventually};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use serde_json::json;

use self::collector::{Collector, Manner, Span};
use crate::admin::{ADMIN, admin_of};
use crate::support::{Client, Proxy, SOON, Wire, init};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";
const DEV: [&str; 4] = ["serve", "--dev", "--listen", "127.0.0.1:0"];
/// Spans are sent after 50 ms.
const PROMPT: (&str, &str) = ("OTEL_BSP_SCHEDULE_DELAY", "50");

fn traceparent(flags: &str) -> String {
    format!("00-{TRACE}-{PARENT}-{flags}")
}

/// Starts a proxy that sends its traces to the collector.
async fn traced(
    nodes: &RedisCluster,
    collector: &Collector,
    flags: &[&str],
    env: &[(&str, &str)],
) -> Proxy {
    init(&nodes.urls()).await;
    let endpoint = collector.endpoint();
    let own = [("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()), PROMPT];
    let proxy = Proxy::over_with(&nodes.urls(), flags, &[&own, env].concat()).await;
    proxy.ready().await
}

/// Waits until this number of acquires wait.
async fn until_waiting(admin: &Client, count: usize) {
    let line = format!("\neverlock_lock_waiters {count}\n");
    let waiting = eventually(SOON, || async { admin.get("/metrics").await.text.contains(&line) });
    assert!(waiting.await, "{count} wait");
}

fn is(name: &'static str) -> impl Fn(&Span) -> bool {
    move |span| span.name == name
}

#[tokio::test]
async fn a_request_is_one_trace_with_a_span_for_each_node() {
    let nodes = RedisCluster::start(3);
    let collector = Collector::start(Manner::Takes).await;
    let proxy = traced(&nodes, &collector, &[], &[]).await;
    let headers = [("content-type", "application/json"), ("traceparent", &traceparent("01"))];
    let body = json!({"key": "k", "uuid": "u"}).to_string();
    let client = proxy.client();
    let answer = client.send("POST", "/lock/acquire", &headers, body).await;
    assert_eq!(answer.status, 200, "{answer:?}");

    let calls = collector.wait(3, is("acquire")).await;
    let server = collector.one(is("POST /lock/acquire")).await;
    assert_eq!((server.kind, server.trace.as_str()), (SpanKind::Server, TRACE));
    assert_eq!(server.parent, PARENT);
    for (name, value) in [
        ("http.request.method", "POST"),
        ("http.route", "/lock/acquire"),
        ("http.response.status_code", "200"),
        ("url.path", "/lock/acquire"),
        ("url.scheme", "http"),
        ("error.type", ""),
        ("everlock.outcome", "acquired"),
        ("everlock.attempts", "1"),
        ("everlock.waited", "false"),
    ] {
        assert_eq!(server.get(name), value, "{name} of {server:#?}");
    }
    assert!(!server.is_error);

    let mut ports = Vec::new();
    for call in &calls {
        assert_eq!((call.kind, call.trace.as_str()), (SpanKind::Client, TRACE));
        assert_eq!(call.parent, server.id);
        for (name, value) in [
            ("db.system.name", "redis"),
            ("server.address", "127.0.0.1"),
            ("everlock.command", "acquire"),
            ("everlock.answer", "granted"),
            ("error.type", ""),
        ] {
            assert_eq!(call.get(name), value, "{name} of {call:#?}");
        }
        assert_eq!(call.events, ["sent"]);
        assert!(server.from <= call.from && call.from <= call.until);
        ports.push(call.get("server.port").to_owned());
    }
    ports.sort_unstable();
    let mut expected: Vec<_> = nodes.servers().iter().map(RedisServer::port).collect();
    expected.sort_unstable();
    let expected: Vec<_> = expected.iter().map(ToString::to_string).collect();
    assert_eq!(ports, expected, "one call to each node");

    let resource = &server.resource;
    assert_eq!(resource["service.name"], "everlock");
    assert_eq!(resource["service.version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(resource["service.instance.id"].len(), 36);
    assert_eq!(resource["telemetry.sdk.language"], "rust");
    assert_eq!(server.scope, "everlock");
    let (path, head) = collector.heads().remove(0);
    assert_eq!(path, "/v1/traces");
    assert_eq!(head["content-type"], "application/x-protobuf");
}

#[tokio::test]
async fn spans_contain_the_outcome() {
    let nodes = RedisCluster::start(3);
    let collector = Collector::start(Manner::Takes).await;
    let proxy = traced(&nodes, &collector, &[], &[]).await;
    let client = proxy.client();
    client.try_acquire("k", "u").await;
    let other =
        json!({"key": "k", "uuid": "v", "retryAttempts": 1, "retryDelay": 10, "softFail": true});
    assert_eq!(client.acquire(other).await.status, 200);
    client.extend("k", "u", 1_000).await;
    client.extend("k", "v", 1_000).await;
    client.release("k", "u").await;
    client.release("k", "u").await;
    client.get("/lock/canary-path").await;

    let contended = |span: &Span| span.get("everlock.outcome") == "contended";
    let span = collector.one(contended).await;
    assert_eq!(span.get("http.response.status_code"), "200");
    assert_eq!(span.get("everlock.attempts"), "2");
    assert_eq!(span.get("everlock.waited"), "true");
    assert_eq!(span.events, ["waiting"]);
    // A failed attempt is undone in the background, in the trace of the same request.
    for (verb, outcomes) in [
        ("POST /lock/extend", ["done", "held_by_another"]),
        ("POST /lock/release", ["done", "not_held"]),
    ] {
        let spans = collector.wait(2, is(verb)).await;
        let found = spans.iter().map(|span| span.get("everlock.outcome"));
        assert_eq!(found.collect::<Vec<_>>(), outcomes);
        assert!(spans.iter().all(|span| !span.is_error), "{spans:#?}");
    }
    let nowhere = collector.one(is("GET")).await;
    assert_eq!(nowhere.get("http.response.status_code"), "404");
    assert_eq!(nowhere.get("http.route"), "");
    assert_eq!(nowhere.get("url.path"), "");
    assert_eq!(nowhere.parent, "");
}

#[tokio::test]
async fn proposals_for_a_waiter_are_in_its_own_trace() {
    let nodes = RedisCluster::start(3);
    let collector = Collector::start(Manner::Takes).await;
    let mut proxy = traced(&nodes, &collector, &ADMIN, &[]).await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let client = proxy.client();
    client.try_acquire("k", "holder").await;
    let mut waiters = tokio::task::JoinSet::new();
    for _ in 0..3 {
        let client = client.clone();
        // No waiter retries by itself during the test.
        let wait = json!({"key": "k", "lease": 60_000, "retryAttempts": 3, "retryDelay": 15_000});
        waiters.spawn(async move { client.acquire(wait).await });
    }
    until_waiting(&admin, 3).await;
    let mut uuid = "holder".to_owned();
    for _ in 0..3 {
        assert_eq!(client.release("k", &uuid).await.status, 200);
        let answer = waiters.join_next().await.unwrap().unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.json["config"]["uuid"].as_str().unwrap().clone_into(&mut uuid);
    }
    let won = |span: &Span| {
        span.get("everlock.outcome") == "acquired" && span.get("everlock.waited") == "true"
    };
    let won = collector.wait(3, won).await;
    let granted = |span: &Span| span.get("everlock.answer") == "granted";
    // A quorum for the first holder and for each waiter.
    let granted = collector.wait(4 * 2, granted).await;
    for request in &won {
        let own = granted.iter().filter(|call| call.parent == request.id);
        assert!(own.count() >= 2, "{request:#?} of {granted:#?}");
    }
    for release in collector.wait(3, is("POST /lock/release")).await {
        let foreign = granted.iter().filter(|call| call.parent == release.id);
        assert_eq!(foreign.count(), 0, "{release:#?}");
    }
}

#[tokio::test]
async fn batched_commands_have_one_span_for_each_request() {
    let nodes = RedisCluster::start(1);
    let collector = Collector::start(Manner::Takes).await;
    let queue = ("OTEL_BSP_MAX_QUEUE_SIZE", "20000");
    let patient = ["--node-timeout", "10s"];
    let proxy = traced(&nodes, &collector, &patient, &[queue]).await;
    let client = proxy.client();
    let asking = (0..200).map(|number| {
        let client = client.clone();
        tokio::spawn(async move { client.try_acquire(&format!("k{number}"), "u").await })
    });
    for asked in asking.collect::<Vec<_>>() {
        assert_eq!(asked.await.unwrap().status, 200);
    }
    let calls = collector.wait(200, is("acquire")).await;
    let requests = collector.wait(200, is("POST /lock/acquire")).await;
    for request in &requests {
        let own = calls.iter().filter(|call| call.parent == request.id);
        assert_eq!(own.count(), 1, "{request:#?}");
    }
    let sizes = calls.iter().map(|call| call.get("db.operation.batch.size"));
    let shared = sizes.filter(|size| !["", "0", "1"].contains(size)).count();
    assert!(shared > 1, "no two of 200 commands shared a call");
    let mut sizes = calls.iter().map(|call| call.get("db.operation.batch.size"));
    assert!(sizes.all(|size| size != "1"), "a single command is no batch");
}

#[tokio::test]
async fn failed_nodes_and_disconnects_are_traced() {
    let nodes = RedisCluster::start(3);
    let collector = Collector::start(Manner::Takes).await;
    let mut proxy = traced(&nodes, &collector, &ADMIN, &[]).await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let client = proxy.client();
    nodes.kill(2);
    client.try_acquire("k", "u").await;
    let failed = collector.one(|span| span.kind == SpanKind::Client && span.is_error).await;
    assert!(!failed.get("error.type").is_empty(), "{failed:#?}");
    assert_eq!(failed.get("everlock.answer"), "");
    let server = collector.one(is("POST /lock/acquire")).await;
    assert!(!server.is_error, "{server:#?}");

    let mut wire = Wire::open(proxy.addr).await;
    let wait = json!({"key": "k", "retryAttempts": 50, "retryDelay": 1_000}).to_string();
    wire.post("/lock/acquire", &wait).await;
    until_waiting(&admin, 1).await;
    drop(wire);
    let gone = collector.one(|span| span.get("error.type") == "client_gone").await;
    assert_eq!(gone.get("http.response.status_code"), "");
    assert_eq!(gone.get("everlock.outcome"), "cancelled");

    nodes.kill(1);
    let refused = client.try_acquire("l", "u").await;
    assert_eq!(refused.status, 503, "{refused:?}");
    let refused = collector.one(|span| span.get("error.type") == "503").await;
    assert!(refused.is_error);
    assert_eq!(refused.get("everlock.outcome"), "unavailable");
}

#[tokio::test]
async fn spans_and_logs_contain_no_secrets() {
    const CANARY: &str = "canary";
    let nodes = RedisCluster::start(3);
    let collector = Collector::start(Manner::Takes).await;
    let flags = ["--log-level", "trace"];
    let headers = ("OTEL_EXPORTER_OTLP_HEADERS", "x-token=canary-otlp%2Ctoken,b=2");
    let mut proxy = traced(&nodes, &collector, &flags, &[headers]).await;
    let client = proxy.client();
    client.try_acquire("canary-key", "canary-uuid").await;
    client.try_acquire("canary-key", "canary-other").await;
    client.extend("canary-key", "canary-uuid", 1_000).await;
    let given = [
        ("authorization", "Bearer canary-api-key"),
        ("user-agent", "canary-agent"),
        ("x-request-id", "id-of-the-client"),
    ];
    for path in ["/canary-path?canary-query", "/usage?canary-query"] {
        client.send("CANARY", path, &given, "canary-body").await;
        client.send("GET", path, &given, "canary-body").await;
    }
    client.release("canary-key", "canary-uuid").await;
    proxy.process.signal(Signal::TERM);
    assert!(proxy.process.wait_exit(SOON).await.success());
    // All spans were sent before the process ended.
    let spans = collector.spans();
    for name in ["GET /usage", "HTTP /usage", "POST /lock/release"] {
        let count = spans.iter().filter(|span| span.name == name).count();
        assert_eq!(count, 1, "{name}");
    }
    let sent = collector.bytes();
    let sent = String::from_utf8_lossy(&sent);
    assert!(sent.contains("everlock.outcome"), "{spans:#?}");
    assert!(!sent.contains(CANARY), "{spans:#?}");
    let output = proxy.process.output();
    assert!(output.contains("trace_id") && !output.contains(CANARY), "{output}");
    let (_, head) = collector.heads().remove(0);
    assert_eq!(head["x-token"], "canary-otlp,token");
    assert_eq!(head["b"], "2");
}
