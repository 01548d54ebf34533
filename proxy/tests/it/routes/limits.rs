//! Limits on sizes, times and numbers are enforced and reported.

use std::time::Duration;

use everlock_testkit::{Signal, eventually};
use serde_json::json;

use crate::support::{Client, Local, Proxy, SOON, Wire, timed};

#[tokio::test]
async fn too_large_bodies_get_a_413_while_they_are_sent() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let fits = format!(r#"{{"key":"k","pad":"{}"}}"#, "x".repeat(16 * 1024 - 20));
    assert_eq!(fits.len(), 16 * 1024);
    assert_eq!(client.post("/lock/acquire", fits).await.status, 200);
    for size in [16 * 1024 + 1, 100_000, 800_000] {
        let answer = client.post("/lock/acquire", vec![b' '; size]).await;
        assert_eq!(answer.status, 413, "{size}");
        assert_eq!(answer.json["acquired"], false);
        assert!(answer.message().contains("16384 bytes"), "{answer:?}");
    }
    // A client that keeps writing can still read the response.
    let mut wire = Wire::open(proxy.addr).await;
    wire.send("POST /lock/release HTTP/1.1\r\nHost: x\r\nContent-Length: 500000\r\n\r\n").await;
    for part in 0..10 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(wire.try_send(&vec![b' '; 50_000]).await, "part {part} is accepted");
    }
    let answer = wire.read_to_end().await;
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
    // The same with a chunked body.
    let mut wire = Wire::open(proxy.addr).await;
    wire.send("POST /lock/extend HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n").await;
    let chunk = format!("1000\r\n{}\r\n", "x".repeat(0x1000));
    for _ in 0..8 {
        wire.send(&chunk).await;
    }
    wire.send("0\r\n\r\n").await;
    let answer = wire.read_to_end().await;
    assert!(
        answer.starts_with("HTTP/1.1 413 ") && answer.contains(r#""extended":false"#),
        "{answer}"
    );
}

#[tokio::test]
async fn too_large_bodies_with_expect_get_a_413_at_once() {
    let proxy = Local::start(&[]).await;
    let mut wire = Wire::open(proxy.addr).await;
    wire.send("POST /lock/acquire HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000\r\nExpect: 100-continue\r\n\r\n").await;
    let answer = wire.read_until("\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
}

#[tokio::test]
async fn incomplete_bodies_time_out() {
    let proxy = Local::start(&[("body-timeout", "300ms")]).await;
    let mut wire = Wire::open(proxy.addr).await;
    wire.send("POST /lock/release HTTP/1.1\r\nHost: x\r\nContent-Length: 50\r\n\r\n{").await;
    let (answer, took) = timed(wire.read_to_end()).await;
    assert!(
        answer.starts_with("HTTP/1.1 408 ") && answer.contains(r#""released":false"#),
        "{answer}"
    );
    assert!(took >= Duration::from_millis(250), "{took:?}");
}

#[tokio::test]
async fn idle_connections_and_endless_headers_time_out() {
    let proxy = Local::start(&[("idle-timeout", "600ms")]).await;
    let ask = "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n";
    for end in ["", "GET /healthz HTTP/1.1\r\nA: "] {
        let mut wire = Wire::open(proxy.addr).await;
        wire.send(ask).await;
        wire.read_until("ok").await;
        wire.send(end).await;
        let ((), took) = timed(wire.closed()).await;
        assert!(took > Duration::from_millis(500), "{took:?}");
    }
}

#[tokio::test]
async fn requests_that_arrive_while_the_process_is_stopped_are_served() {
    let mut proxy = Proxy::dev("--idle-timeout 4s", &[]).await;
    let ask = "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n";
    let mut wires = Vec::new();
    for _ in 0..30 {
        let mut wire = Wire::open(proxy.addr).await;
        wire.send(ask).await;
        wire.read_until("ok").await;
        wires.push(wire);
    }
    // No connection reaches the idle timeout before the stop. All reach it during the stop.
    for wire in &mut wires {
        wire.send(ask).await;
        wire.read_until("ok").await;
    }
    proxy.process.signal(Signal::STOP);
    tokio::time::sleep(Duration::from_secs(5)).await;
    for wire in &mut wires {
        wire.send(ask).await;
    }
    proxy.process.signal(Signal::CONT);
    for wire in &mut wires {
        wire.read_until("ok").await;
    }
}

#[tokio::test]
async fn the_idle_timeout_does_not_limit_bodies_and_waits() {
    let proxy = Local::start(&[("idle-timeout", "200ms")]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "lease": 1_000})).await;
    let mut wire = Wire::open(proxy.addr).await;
    wire.send("POST /lock/acquire HTTP/1.1\r\nHost: x\r\nContent-Length: 47\r\n\r\n").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    wire.send(r#"{"key":"k","retryAttempts":50,"retryDelay":100}"#).await;
    let answer = wire.read_until("config").await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
}

#[tokio::test]
async fn two_hundred_headers_are_accepted() {
    let proxy = Local::start(&[]).await;
    for client in [proxy.client(), Client::h2(proxy.addr)] {
        let names: Vec<_> = (0..200).map(|number| format!("x-{number}")).collect();
        let value = "v".repeat(120);
        let many: Vec<_> = names.iter().map(|name| (name.as_str(), &*value)).collect();
        let answer = client.send("GET", "/healthz", &many, "").await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }
}

#[tokio::test]
async fn too_large_headers_are_refused_and_the_limit_is_configurable() {
    let names: Vec<_> = (0..300).map(|number| format!("x-{number}")).collect();
    let many: Vec<_> = names.iter().map(|name| (name.as_str(), "y")).collect();
    let value = "x".repeat(33 * 1024);
    let large = [("x-large", value.as_str())];
    let proxy = Local::start(&[]).await;
    let generous = Local::start(&[("max-header", "64KiB")]).await;
    for (proxy, status) in [(&proxy, 431), (&generous, 200)] {
        for client in [proxy.client(), Client::h2(proxy.addr)] {
            for headers in [&many[..], &large] {
                let body = r#"{"key":"k","uuid":"u"}"#;
                let answer = client.send("POST", "/lock/acquire", headers, body).await;
                assert_eq!(answer.status, status, "{answer:?}");
                if status == 431 {
                    assert_eq!(answer.json["acquired"], false);
                    assert_eq!(answer.code(), "headers_too_large");
                    let message = answer.message();
                    assert!(message.contains("256 lines and 32768 bytes"), "{message}");
                }
            }
        }
    }
    // Hyper itself refuses much larger headers.
    let mut wire = Wire::open(proxy.addr).await;
    let endless = format!("GET /healthz HTTP/1.1\r\nHost: x\r\nA: {}", "x".repeat(200_000));
    wire.try_send(endless.as_bytes()).await;
    let answer = wire.read_until("\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
}

#[tokio::test]
async fn acquires_above_the_limit_get_a_429() {
    let proxy = Local::start(&[("max-waiters", "2")]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "holder", "lease": 60_000})).await;
    let wait = json!({"key": "k", "retryAttempts": 100, "retryDelay": 1_000});
    let waiters: Vec<_> = (0..2)
        .map(|_| {
            let (client, wait) = (client.clone(), wait.clone());
            tokio::spawn(async move { client.acquire(wait).await })
        })
        .collect();
    let refused =
        eventually(SOON, || async { client.try_acquire("other", "me").await.status == 429 });
    assert!(refused.await, "both slots are taken");
    let answer = client.acquire(json!({"key": "other", "softFail": true})).await;
    assert_eq!((answer.status, answer.header("retry-after")), (429, Some("1")));
    assert_eq!(answer.json["acquired"], false);
    assert_eq!(client.release("k", "holder").await.status, 200, "holders are still served");
    for waiter in waiters {
        waiter.abort();
        let _ = waiter.await;
    }
    let served =
        eventually(SOON, || async { client.try_acquire("other", "me").await.status == 200 });
    assert!(served.await, "the slots are free again");
}
