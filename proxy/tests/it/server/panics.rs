//! Hazard: a panic in one request handler affects other requests.

use std::io::Write;
use std::sync::{Arc, Mutex};

use everlock::Redlock;
use everlock::clock::SystemClock;
use everlock::testing::prelude::*;
use everlock::testing::{MemoryNode, Node};
use everlock_proxy::admin::{self, AdminState};
use everlock_proxy::http::server;
use everlock_proxy::{App, Authenticator, Metrics, Recorders};
use everlock_testkit::InitialiseNew;
use everlock_testkit::nodes::faulty::FaultyNode;
use tokio::net::TcpListener;

use crate::admin::{exposition::Exposition, settings};
use crate::support::Client;

/// A node that panics when it gets its first release.
fn fragile_node() -> Arc<dyn Node> {
    let node = FaultyNode::new(Arc::new(MemoryNode::new("fragile", Arc::new(SystemClock))));
    let mut has_panicked = false;
    node.plan(move |command| {
        let is_release = command.name() == "release";
        assert!(!is_release || std::mem::replace(&mut has_panicked, true), "a release");
        None
    });
    Arc::new(node)
}

/// Stores the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(line)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_panic_is_a_500_and_is_logged_with_the_request_id() {
    // The subscriber applies only to this thread, and the server runs on it.
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone());
    let _logging = tracing::subscriber::set_default(subscriber.with_ansi(false).finish());
    let settings = settings();
    let redlock = Redlock::builder().nodes([fragile_node()]).initialise_new(None);
    let recorders = Recorders { metrics: Metrics::on(), ..Recorders::default() };
    let app = App::new(
        redlock.connect().await.unwrap(),
        "t",
        settings.limits.clone(),
        Authenticator::open(),
        recorders,
    );
    let state = AdminState::new(&app, &settings).unwrap();
    let operators = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let admin = Client::new(operators.local_addr().unwrap());
    let running = admin::start(operators, state).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(listener.local_addr().unwrap());
    let serving = tokio::spawn(server::run(listener, app, std::future::pending()));

    assert_eq!(client.try_acquire("k", "u").await.status, 200);
    let body = r#"{"key":"k","uuid":"u"}"#;
    let id = [("x-request-id", "the-one")];
    let answer = client.send("POST", "/lock/release", &id, body).await;
    assert_eq!((answer.status, answer.code()), (500, "internal"));
    assert_eq!(answer.json["released"], false);
    assert_eq!(answer.header("x-request-id"), Some("the-one"));
    assert_eq!(client.try_acquire("l", "u").await.status, 200);
    let seen = Exposition::of(&admin).await;
    let count = |status| {
        let labels = [("http_route", "/lock/release"), ("http_response_status_code", status)];
        seen.sum("http_server_request_duration_seconds_count", &labels)
    };
    assert!(count("500") > 0.5 && count("499") < 0.5, "{}", seen.text);
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let panics: Vec<_> = log.lines().filter(|line| line.contains("panicked")).collect();
    let [line] = panics[..] else {
        panic!("{log}");
    };
    for words in ["ERROR", "a release", "the-one", "panics.rs"] {
        assert!(line.contains(words), "{words}: {line}");
    }
    serving.abort();
    running.stop().await;
}
