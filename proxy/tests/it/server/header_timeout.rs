//! `--header-timeout` limits headers, and nothing else.

use std::time::Duration;

use serde_json::json;

use crate::support::{Client, Proxy, Wire};

const BEGINNING: &str = "GET /healthz HTTP/1.1\r\nHost: x\r\n";
/// Longer than the timeout.
const PAUSE: Duration = Duration::from_millis(600);

async fn proxy() -> Proxy {
    Proxy::dev("--header-timeout 300ms", &[]).await
}

#[tokio::test]
async fn an_incomplete_header_ends_the_connection() {
    let proxy = proxy().await;
    for earlier_requests in 0..2 {
        let mut wire = Wire::open(proxy.addr).await;
        for _ in 0..earlier_requests {
            wire.send(format!("{BEGINNING}\r\n")).await;
            wire.read_until("ok").await;
        }
        wire.send(BEGINNING).await;
        wire.ended().await;
    }
}

#[tokio::test]
async fn idle_connections_and_waiting_requests_stay_open() {
    let proxy = proxy().await;
    let mut wire = Wire::open(proxy.addr).await;
    for _ in 0..2 {
        tokio::time::sleep(PAUSE).await;
        wire.send(format!("{BEGINNING}\r\n")).await;
        wire.read_until("ok").await;
    }
    for (key, client) in [("a", proxy.client()), ("b", Client::h2(proxy.addr))] {
        assert_eq!(client.acquire(json!({"key": key, "lease": 600})).await.status, 200);
        assert_eq!(client.acquire(json!({"key": key, "wait": 10_000})).await.status, 200);
    }
}

#[tokio::test]
async fn an_http2_connection_may_be_idle_before_its_first_request() {
    let proxy = proxy().await;
    let stream = tokio::net::TcpStream::connect(proxy.addr).await.unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    tokio::time::sleep(PAUSE).await;
    let request = hyper::Request::get("http://x/healthz").body(()).unwrap();
    let (response, _) = client.ready().await.unwrap().send_request(request, true).unwrap();
    assert_eq!(response.await.unwrap().status(), 200);
}
