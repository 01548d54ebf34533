//! Hazard: a response of a balancer or a cache is mistaken for one of the proxy.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use everlock_testkit::Signal;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout_at};

use super::{Bench, Mode};
use crate::support::{Client, Local, SOON, run, timed, words};

/// The grant of another client, as a cache returns it.
const CACHED: &str = r#"{"acquired":true,"message":null,"lockAcquisitionAttempts":1,"fencingToken":1,
    "validity":9000,"config":{"key":"k","uuid":"another","lease":10000}}"#;

/// Responses of balancers, caches and login pages.
const FOREIGN: [(u16, &str); 8] = [
    (200, CACHED),
    (200, "<html>sign in</html>"),
    (200, ""),
    (200, "{}"),
    (200, "[true]"),
    (404, "<html>not found</html>"),
    (520, "<html>unknown error</html>"),
    (530, ""),
];

/// Forwards requests to the proxy, and replaces the first responses.
struct Gateway(SocketAddr);

impl Gateway {
    async fn start(proxy: SocketAddr, (status, body): (u16, &'static str), first: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (client, left) = (Client::new(proxy), Arc::new(AtomicUsize::new(first)));
        let handle = move |request: Request<Incoming>| {
            let (client, left) = (client.clone(), Arc::clone(&left));
            async move {
                let path = request.uri().path().to_owned();
                let sent = request.into_body().collect().await.unwrap().to_bytes();
                let answer = client.post(&path, sent).await;
                let spoil = left
                    .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1))
                    .is_ok();
                let (status, body) = if spoil {
                    (status, Bytes::from_static(body.as_bytes()))
                } else {
                    (answer.status, answer.text.into())
                };
                let response = Response::builder().status(status).body(Full::new(body));
                Ok::<_, Infallible>(response.unwrap())
            }
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = service_fn(handle.clone());
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Self(addr)
    }

    fn url(&self) -> String {
        format!("http://{}", self.0)
    }
}

#[tokio::test]
async fn requests_without_a_valid_response_are_retried() {
    let proxy = Local::start(&[]).await;
    let addr = proxy.addr;
    let all = FOREIGN.map(|foreign| tokio::spawn(sent_again(addr, foreign)));
    for one in all {
        one.await.unwrap();
    }
}

async fn sent_again(proxy: SocketAddr, foreign: (u16, &'static str)) {
    let key = format!("{foreign:?}");
    let gateway = Gateway::start(proxy, foreign, 1).await;
    let acquire = ["acquire", &key, "--json", "--base-url", &gateway.url()];
    let (status, output) = run(&acquire, &[]).await;
    assert!(status.success(), "{key} {output}");
    let answer: Value = serde_json::from_str(&output).unwrap();
    let uuid = answer["uuid"].as_str().unwrap();
    let gateway = Gateway::start(proxy, foreign, 1).await;
    let url = gateway.url();
    let flags = ["--uuid", uuid, "--base-url", &url];
    let extend = [&["extend", &key, "--lease", "20s"][..], &flags].concat();
    let (status, output) = run(&extend, &[]).await;
    assert!(status.success(), "{key} {output}");
    // The first release succeeds, but its response is lost. The second one finds no lock.
    let gateway = Gateway::start(proxy, foreign, 1).await;
    let url = gateway.url();
    let release = ["release", &key, "--uuid", uuid, "--base-url", &url];
    let (status, output) = run(&release, &[]).await;
    assert!(status.success(), "{key} {output}");
}

#[tokio::test]
async fn time_is_added_once_if_the_response_is_lost() {
    let proxy = Local::start(&[]).await;
    let lock = json!({"key": "k", "uuid": "u", "lease": 60_000});
    assert_eq!(proxy.client().acquire(lock).await.status, 200);
    let url = Gateway::start(proxy.addr, (530, ""), 1).await.url();
    let extend = format!("extend k --uuid u --by 100s --base-url {url}");
    let (status, output) = run(&words(&extend), &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    let answer = proxy.client().extend("k", "u", 1).await;
    assert!((60_000..160_000).contains(&answer.json["validity"].as_u64().unwrap()), "{answer:?}");
}

#[tokio::test]
async fn a_lock_that_may_have_been_acquired_is_released() {
    let proxy = Local::start(&[]).await;
    for foreign in [(200, CACHED), FOREIGN[1]] {
        released(&proxy, foreign).await;
    }
}

async fn released(proxy: &Local, foreign: (u16, &'static str)) {
    let gateway = Gateway::start(proxy.addr, foreign, usize::MAX).await;
    let url = gateway.url();
    let acquire = format!("acquire k --json --patience 300ms --base-url {url}");
    let (status, output) = run(&words(&acquire), &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    let answer: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(answer["code"], "unexpected_response", "{output}");
    assert_eq!(answer["acquired"], false, "{output}");
    let other = proxy.client().try_acquire("k", "other").await;
    assert_eq!(other.status, 200, "{other:?}");
    let released = proxy.client().release("k", "other").await;
    assert_eq!(released.status, 200, "{released:?}");
}

#[tokio::test]
async fn patience_limits_the_wait_for_a_hung_proxy() {
    let mut bench = Bench::start(Mode::Proxy).await;
    let proxy = bench.proxy.as_mut().unwrap();
    proxy.process.signal(Signal::STOP);
    let run = async |line: &str| {
        let ((code, _, err), took) = timed(bench.run(&words(line))).await;
        assert_eq!(code, Some(1), "{line}: {err}");
        assert!(err.contains("no response in time"), "{line}: {err}");
        assert!(took < Duration::from_secs(12), "{line} took {took:?}");
    };
    tokio::join!(
        run("lock k --patience 1s -- true"),
        run("lock k --patience 1s --fifo -- true"),
        run("lock k --patience 1s --if-held skip -- true"),
        run("acquire k --patience 1s --wait 1s"),
    );
}

#[tokio::test]
async fn a_wait_ends_if_the_proxy_hangs() {
    let mut bench = Bench::start(Mode::Proxy).await;
    let (code, ..) = bench.run(&words("acquire k --lease 60s")).await;
    assert_eq!(code, Some(0));
    let mut waiting = bench.lock(&["--patience", "1s"], "true");
    // By now the request is waiting, and the proxy has responded before.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    bench.proxy.as_mut().unwrap().process.signal(Signal::STOP);
    let status = waiting.wait_exit(SOON).await;
    assert_eq!(status.code(), Some(1), "{}", waiting.output());
}

#[tokio::test]
async fn a_wait_continues_through_the_restarts_of_several_proxies() {
    let proxy = Local::start(&[]).await;
    let lock = json!({"key": "k", "lease": 60_000});
    assert_eq!(proxy.client().acquire(lock).await.status, 200);
    // All connections end every few seconds, as if proxies were restarted in turn.
    let (started, cycle) = (Instant::now(), Duration::from_millis(3_500));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, addr) = (listener.local_addr().unwrap(), proxy.addr);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut server = TcpStream::connect(addr).await.unwrap();
                let copying = copy_bidirectional(&mut client, &mut server);
                let restarts = started.elapsed().div_duration_f64(cycle).ceil();
                let _ = timeout_at(started + cycle.mul_f64(restarts), copying).await;
            });
        }
    });
    let acquire = format!("acquire k --wait 9s --patience 1s --base-url http://{url}");
    let (status, output) = run(&words(&acquire), &[]).await;
    assert_eq!(status.code(), Some(75), "{output}");
}

#[tokio::test]
async fn errors_name_a_url_with_a_wrong_path() {
    let proxy = Local::start(&[]).await;
    let url = format!("http://{}/elsewhere", proxy.addr);
    let (status, output) = run(&["acquire", "k", "--base-url", &url], &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains(&url), "{output}");
}
