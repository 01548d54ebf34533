//! Hazard: the stream of events stops, misses an outage, or uses up the admin listener.

use std::net::SocketAddr;
use std::time::Duration;

use everlock_testkit::{RedisCluster, eventually};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;

use super::{ADMIN, admin_of, dev};
use crate::support::{Proxy, SOON, timed};

struct Stream(Lines<BufReader<TcpStream>>);

impl Stream {
    /// Returns `None` if the request is refused. With HTTP/1.0, the body has no chunks.
    async fn open(admin: SocketAddr) -> Option<Self> {
        let mut stream = TcpStream::connect(admin).await.unwrap();
        stream.write_all(b"GET /events HTTP/1.0\r\n\r\n").await.unwrap();
        let mut lines = BufReader::new(stream).lines();
        let status = lines.next_line().await.unwrap().unwrap();
        assert!(status.contains("200") || status.contains("429"), "{status}");
        status.contains("200").then_some(Self(lines))
    }

    async fn until(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let reading = async {
            loop {
                let line = self.0.next_line().await.unwrap().expect("the stream continues");
                let event =
                    line.strip_prefix("data: ").map(|json| serde_json::from_str(json).unwrap());
                if let Some(event) = event.filter(&is_wanted) {
                    return event;
                }
            }
        };
        tokio::time::timeout(SOON, reading).await.expect("the event arrives")
    }
}

#[tokio::test]
async fn the_stream_shows_requests_and_the_outage_of_a_node() {
    let nodes = RedisCluster::start(3);
    let mut proxy = Proxy::over(&nodes, &ADMIN).await.ready().await;
    let mut stream = Stream::open(admin_of(&mut proxy).await).await.unwrap();
    let first = stream.until(|event| event["quorum"]["nodes"][0]["version"].is_string()).await;
    assert_eq!((&first["quorum"]["needed"], &first["forceRelease"]), (&json!(2), &json!(false)));
    assert!(first["quorum"]["nodes"][0]["latencyMicros"].is_u64(), "{first}");
    assert_eq!(proxy.client().try_acquire("k", "a").await.status, 200);
    assert_eq!(proxy.client().try_acquire("k", "b").await.status, 409);
    nodes.kill(2);
    let later = stream.until(|event| {
        let seen = &event["seen"];
        seen["minute"]["counts"]["contended"] == 1
            && seen["troubles"][0]["kind"] == "nodeDown"
            && event["quorum"]["nodes"][2]["state"] == "down"
    });
    let seen = later.await["seen"].take();
    assert_eq!(
        (&seen["hotKeys"][0]["key"], &seen["hotKeys"][0]["acquired"]),
        (&json!("k"), &json!(1))
    );
    assert_eq!(seen["usage"][0]["identity"], "anonymous");
}

#[tokio::test]
async fn one_hung_node_of_three_is_the_only_one_down_whatever_the_node_timeout() {
    let nodes = RedisCluster::start(3);
    let flags = [ADMIN, ["--node-timeout", "10s"]].concat();
    let mut proxy = Proxy::over(&nodes, &flags).await.ready().await;
    let (admin, client) = (admin_of(&mut proxy).await, proxy.client());
    let mut stream = Stream::open(admin).await.unwrap();
    let has = |states: [&'static str; 3]| {
        move |event: &Value| (0..3).all(|it| event["quorum"]["nodes"][it]["state"] == states[it])
    };
    stream.until(has(["up"; 3])).await;

    nodes.pause(2);
    // HAProxy gives a check as much time as lies between two, which is a second in deploy/haproxy.cfg.
    let mut fastest = Duration::MAX;
    for path in ["/readyz", "/readyz?for=holders"].repeat(3) {
        // The proxy shares the result of a probe for 200 ms.
        tokio::time::sleep(Duration::from_millis(250)).await;
        let (answer, took) = timed(client.get(path)).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        fastest = fastest.min(took);
    }
    assert!(fastest < Duration::from_secs(1), "{fastest:?}");
    stream.until(has(["up", "up", "down"])).await;
    assert_eq!(client.try_acquire("k", "a").await.status, 200);

    nodes.pause(1);
    client.until_ready(503).await;
    stream.until(has(["up", "down", "down"])).await;
    (1..3).for_each(|node| nodes.resume(node));
    client.until_ready(200).await;
}

#[tokio::test]
async fn streams_leave_connections_for_other_requests() {
    let (_proxy, admin) = dev(&ADMIN, &[]).await;
    let mut streams = Vec::new();
    for _ in 0..50 {
        streams.extend(Stream::open(admin.addr()).await);
    }
    assert_eq!(streams.len(), 32);
    for stream in &mut streams {
        stream.until(|event| event["instance"]["draining"] == false).await;
    }
    assert_eq!(admin.get("/metrics").await.status, 200);
    drop(streams);
    assert!(eventually(SOON, || async { Stream::open(admin.addr()).await.is_some() }).await);
}
