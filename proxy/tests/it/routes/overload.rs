//! Hazard: acquires use up what holders need, or a limit is reached without a sign.

use std::net::SocketAddr;

use everlock_testkit::{HaProxy, RedisCluster, eventually};
use futures_util::future::join_all;
use serde_json::json;

use crate::admin::exposition::Exposition;
use crate::admin::{ADMIN, dev};
use crate::support::{Client, Proxy, SOON, Wire, run};

const HELD: &str = r#"{"key":"k","uuid":"holder","lease":120000}"#;
const WAITING: &str = r#"{"key":"k","wait":120000}"#;

/// Sends a request on a new connection.
async fn send(addr: SocketAddr, path: &str, body: &str) -> Wire {
    let mut wire = Wire::open(addr).await;
    wire.post(path, body).await;
    wire
}

async fn holder_gets_through(addr: SocketAddr, path: &str) {
    let answer = send(addr, path, HELD).await.read_until("}").await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{path}: {answer}");
}

async fn shows(admin: &Client, name: &str, value: u32) -> bool {
    let is_shown =
        async || (Exposition::of(admin).await.sum(name, &[]) - f64::from(value)).abs() < 0.5;
    eventually(SOON, is_shown).await
}

fn assert_overloaded(answer: &str) {
    let answer = answer.to_lowercase();
    let parts = ["http/1.1 429 ", "retry-after: 1\r", "too_many_requests", "overloaded"];
    assert!(parts.iter().all(|part| answer.contains(part)), "{answer}");
}

#[tokio::test]
async fn holders_get_through_on_new_connections_while_waiters_have_all_others() {
    for (connections, is_closed) in [("4", false), ("5", true)] {
        let flags = [ADMIN[0], ADMIN[1], "--max-waiters", "4", "--max-connections", connections];
        let (proxy, admin) = dev(&flags, &[]).await;
        holder_gets_through(proxy.addr, "/lock/acquire").await;
        assert!(shows(&admin, "everlock_connections", 0).await);
        let _waiters = join_all((0..4).map(|_| send(proxy.addr, "/lock/acquire", WAITING))).await;
        assert!(shows(&admin, "everlock_acquires_in_progress", 4).await);
        let mut refused = Vec::new();
        for _ in 0..50 {
            let mut wire = send(proxy.addr, "/lock/acquire", WAITING).await;
            assert_overloaded(&wire.read_until("}").await);
            if is_closed && refused.is_empty() {
                wire.closed().await;
            }
            refused.push(wire);
        }
        assert!(shows(&admin, "everlock_lock_overloaded_total", 50).await);
        join_all((0..16).map(|_| holder_gets_through(proxy.addr, "/lock/extend"))).await;
        holder_gets_through(proxy.addr, "/lock/release").await;
    }
}

#[tokio::test]
async fn holders_get_through_the_load_balancer_while_more_clients_wait_than_it_has_connections() {
    let proxy = Proxy::dev("--node-timeout 10s", &[]).await;
    let balancer = HaProxy::start(&[proxy.addr]);
    Client::new(balancer.addr()).until_ready(200).await;
    holder_gets_through(proxy.addr, "/lock/acquire").await;
    let mut waiters = Vec::new();
    for number in 0..500 {
        if number % 10 == 0 {
            // On a busy machine, a burst would delay the health checks.
            proxy.client().until_ready(200).await;
        }
        waiters.push(send(balancer.addr(), "/lock/acquire", WAITING).await);
    }
    holder_gets_through(balancer.addr(), "/lock/extend").await;
    assert_overloaded(&waiters[499].read_to_end().await);
    holder_gets_through(balancer.addr(), "/lock/release").await;
}

#[tokio::test]
async fn the_room_of_an_identity_is_shown_before_it_ends_and_refusals_say_when_it_returns() {
    let (mut proxy, admin) =
        dev(&[ADMIN[0], ADMIN[1], "--identity-max-stored", "64KiB"], &[]).await;
    let client = proxy.client();
    let acquire = async |number: u32| client.try_acquire(&format!("{number:0312}"), "u").await;
    for number in 0..64 {
        assert_eq!(acquire(number).await.status, 200);
        if number == 55 {
            proxy
                .process
                .wait_for_line(|it| it.contains("close to --identity-max-stored"), SOON)
                .await;
            assert!(shows(&admin, "everlock_identity_stored_bytes", 56 << 10).await);
            assert!(shows(&admin, "everlock_identity_stored_limit_bytes", 64 << 10).await);
        }
    }
    let refused = acquire(64).await;
    let seconds: u32 = refused.header("retry-after").unwrap().parse().unwrap();
    assert!(refused.status == 429 && (3_400..3_610).contains(&seconds), "{refused:?}");
}

#[tokio::test]
async fn the_command_shows_a_status_that_is_larger_than_other_responses() {
    let nodes = RedisCluster::start(1);
    let proxy = Proxy::over(&nodes, &["--node-timeout", "10s"]).await.ready().await;
    let mut wires = join_all((0..50).map(|_| Wire::open(proxy.addr))).await;
    join_all(wires.iter_mut().enumerate().map(async |(first, wire)| {
        for number in (first..1_000).step_by(50) {
            // Each quote takes two bytes of the response.
            let uuid = format!("{number}#{}", "\"".repeat(120));
            let body = json!({"key": "k", "uuid": uuid, "shared": true, "lease": 300_000});
            wire.post("/lock/acquire", &body.to_string()).await;
            wire.read_until(r#""acquired":true"#).await;
        }
    }))
    .await;
    let url = format!("http://{}", proxy.addr);
    let (status, output) = run(&["status", "k", "--json", "--base-url", &url], &[]).await;
    assert!(status.success() && output.len() > 256 << 10, "{status} {output:.300}");
}

#[tokio::test]
async fn a_connection_that_ignores_retry_after_waits_for_its_refusals() {
    let (proxy, admin) = dev(&[ADMIN[0], ADMIN[1], "--max-waiters", "1"], &[]).await;
    holder_gets_through(proxy.addr, "/lock/acquire").await;
    let _waiter = send(proxy.addr, "/lock/acquire", WAITING).await;
    assert!(shows(&admin, "everlock_acquires_in_progress", 1).await);
    let (mut wire, started) = (Wire::open(proxy.addr).await, tokio::time::Instant::now());
    for _ in 0..3 {
        wire.post("/lock/acquire", WAITING).await;
        assert_overloaded(&wire.read_until("}").await);
    }
    assert!(started.elapsed().as_secs() >= 2);
}

#[tokio::test]
async fn clients_of_the_load_balancer_share_no_connection_and_so_no_delay() {
    let (proxy, admin) = dev(&ADMIN, &[]).await;
    let balancer = HaProxy::start(&[proxy.addr]);
    holder_gets_through(proxy.addr, "/lock/acquire").await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        let mut wire = send(balancer.addr(), "/lock/extend", HELD).await;
        wire.read_until(r#""extended":true"#).await;
        clients.push(wire);
    }
    assert!(shows(&admin, "everlock_connections", 4).await);
    // Otherwise the balancer would keep them for other clients, longer than this.
    clients.truncate(1);
    let is_alone = async || Exposition::of(&admin).await.sum("everlock_connections", &[]) < 1.5;
    assert!(eventually(SOON / 5, is_alone).await);
}
