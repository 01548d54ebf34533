//! Measures the CPU time that authentication, logs, metrics and traces need in the proxy.
//!
//! Each proxy has other settings. One cycle is an acquire and a release on five Redis nodes. The proxies take
//! turns, so that other load on the machine affects all of them. The output has the median and the quartiles
//! of all rounds.
//!
//! `cargo bench -p everlock-proxy --bench authentication`

#![allow(clippy::unwrap_used, missing_docs, reason = "errors end the benchmark")]

use std::path::Path;
use std::time::Duration;

use everlock_testkit::{
    FakePolar, PolarLicence, ProcessUnderTest, RedisCluster, ReservedPort, eventually,
};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};

const BINARY: &str = env!("CARGO_BIN_EXE_everlock");
const SECRETS: (&str, &str) = ("EVERLOCK_API_KEY_SECRETS", "the signing secret of a benchmark");
const SOON: Duration = Duration::from_secs(20);
const ROUNDS: usize = 60;
const CYCLES: usize = 1_000;
const TASKS: usize = 8;

const LICENCE: &str = "a licence";

struct Proxy {
    name: &'static str,
    process: ProcessUnderTest,
    _port: ReservedPort,
    base: String,
    authorization: String,
    rounds: Vec<f64>,
}

#[tokio::main]
async fn main() {
    // `cargo bench -- --test` compiles the benchmark, but measures nothing.
    if std::env::args().any(|arg| arg == "--test") {
        return;
    }
    let nodes = RedisCluster::start(5);
    let urls = nodes.urls().join(",");
    let env = [("EVERLOCK_NODES", urls.as_str()), SECRETS];
    let status =
        ProcessUnderTest::spawn(BINARY, &["cluster", "init", "--new"], &env).wait_exit(SOON).await;
    assert!(status.success());
    let polar = FakePolar::start([PolarLicence {
        key: LICENCE.to_owned(),
        id: "licence".to_owned(),
        customer_id: "customer".to_owned(),
        benefit_id: FakePolar::BENEFIT.to_owned(),
        status: "granted".to_owned(),
        limit_usage: Some(1_000_000_000),
        usage: 0,
        expires_at: None,
    }]);
    let polar = polar.await;
    let issued = output(&["keys", "issue", "--identity", "bench"], &[SECRETS]).await;
    let mut proxies = vec![
        start("without", &[], &env[..1], "none").await,
        start("API keys", &["--auth", "keys"], &env, &issued).await,
        licensed(&env, &polar).await,
    ];
    proxies.extend(observed(&env, &issued).await);
    for round in 0..=ROUNDS {
        for proxy in &mut proxies {
            let took = measure(proxy).await;
            // The first round warms up.
            if round > 0 {
                proxy.rounds.push(took);
            }
        }
    }
    for proxy in &proxies {
        // Compares measurements of the same round, since the speed of the machine varies between rounds.
        let pairs = proxy.rounds.iter().zip(&proxies[0].rounds);
        let percent = pairs.map(|(own, first)| (own / first - 1.0) * 100.0);
        let [low, median, high] = quartiles(percent.collect());
        let [_, micros, _] = quartiles(proxy.rounds.clone());
        println!(
            "{:<18} {micros:>7.1} µs of CPU per cycle   {median:>+5.1} % ({low:+.1} to {high:+.1})",
            proxy.name
        );
    }
}

/// A proxy with a licence, which counts attempts.
async fn licensed(env: &[(&str, &str)], polar: &FakePolar) -> Proxy {
    let (url, ca) = (polar.url(), polar.ca());
    let flags = [
        ["--auth", "licence"],
        ["--polar-organization", FakePolar::ORGANISATION],
        ["--polar-url", &url],
        ["--polar-ca", ca.to_str().unwrap()],
    ];
    let env = [env, &[("EVERLOCK_POLAR_TOKEN", FakePolar::TOKEN)]].concat();
    let mut proxy = start("licence, counted", flags.as_flattened(), &env, "").await;
    let create = ["keys", "create", "-l", LICENCE, "--base-url", &proxy.base];
    proxy.authorization = format!("Bearer {}", output(&create, &[]).await);
    proxy
}

/// Proxies that log only errors, with metrics, with traces, and with API keys, metrics and traces.
async fn observed(env: &[(&str, &str)], issued: &str) -> [Proxy; 4] {
    let endpoint = collector().await;
    let sending = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        // Larger than the number of spans in a round, so that no span is dropped.
        ("OTEL_BSP_MAX_QUEUE_SIZE", "100000"),
    ];
    let errors = ["--log-level", "error"];
    let quiet = start("log of errors", &errors, &env[..1], "none").await;
    let admin = ["--admin-listen", "127.0.0.1:0"];
    let mut metrics = start("metrics, scraped", &admin, &env[..1], "none").await;
    scrape(&mut metrics).await;
    let own = [&env[..1], &sending].concat();
    let traces = start("traces of all", &[], &own, "none").await;
    let flags = [&["--auth", "keys"], &admin[..]].concat();
    let mut all = start("keys and both", &flags, &[env, &sending].concat(), issued).await;
    scrape(&mut all).await;
    [quiet, metrics, traces, all]
}

async fn start(name: &'static str, flags: &[&str], env: &[(&str, &str)], key: &str) -> Proxy {
    let port = ReservedPort::take();
    let listen = port.addr().to_string();
    // A long timeout, so that no command fails on a busy machine.
    let fixed = ["serve", "--listen", &listen, "--node-timeout", "5s"];
    let args: Vec<_> = fixed.iter().chain(flags).copied().collect();
    let process = ProcessUnderTest::spawn(BINARY, &args, env);
    let base = format!("http://{listen}");
    let ready = eventually(SOON, || async { get(&format!("{base}/readyz")).await.0 == 200 });
    assert!(ready.await, "{}", process.output());
    Proxy {
        name,
        process,
        _port: port,
        base,
        authorization: format!("Bearer {key}"),
        rounds: Vec::new(),
    }
}

/// The lower quartile, the median and the upper quartile.
fn quartiles(mut figures: Vec<f64>) -> [f64; 3] {
    figures.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| figures[figures.len() * quarter / 4])
}

/// Reads the metrics of the proxy every second, in the background.
async fn scrape(proxy: &mut Proxy) {
    let served = |line: &str| line.contains("the admin listener is open");
    let line = proxy.process.wait_for_line(served, SOON).await;
    let addr = line.split_once("admin=").unwrap().1;
    let url = format!("http://{}/metrics", addr.split(' ').next().unwrap());
    assert_eq!(get(&url).await.0, 200);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            get(&url).await;
        }
    });
}

/// Starts a server that accepts and discards traces.
async fn collector() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let service = service_fn(|request: Request<Incoming>| async move {
                request.into_body().collect().await?;
                Ok::<_, hyper::Error>(Response::new(Full::<Bytes>::default()))
            });
            let serving = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            tokio::spawn(async move {
                let _ = serving.await;
            });
        }
    });
    endpoint
}

async fn output(args: &[&str], env: &[(&str, &str)]) -> String {
    let mut process = ProcessUnderTest::spawn(BINARY, args, env);
    assert!(process.wait_exit(SOON).await.success(), "{}", process.output());
    process.stdout().trim().to_owned()
}

/// The status and the body of the response. The status is 0 if the request failed.
async fn get(url: &str) -> (u16, String) {
    let client = Client::builder(TokioExecutor::new()).build_http::<Full<Bytes>>();
    let request = Request::get(url).body(Full::default()).unwrap();
    let Ok(response) = client.request(request).await else {
        return (0, String::new());
    };
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// The proxy's CPU time for one cycle, in microseconds.
async fn measure(proxy: &Proxy) -> f64 {
    let before = cpu_nanos(proxy.process.pid());
    let tasks = (0..TASKS).map(|task| {
        let (base, authorization) = (proxy.base.clone(), proxy.authorization.clone());
        tokio::spawn(async move {
            let client = Client::builder(TokioExecutor::new()).build_http();
            for cycle in 0..CYCLES / TASKS {
                let body = format!(r#"{{"key":"{task}-{cycle}","uuid":"u","retryAttempts":0}}"#);
                for path in ["/lock/acquire", "/lock/release"] {
                    let request = Request::post(format!("{base}{path}"))
                        .header("authorization", &authorization)
                        .body(Full::new(Bytes::from(body.clone())))
                        .unwrap();
                    let response = client.request(request).await;
                    let response = response
                        .unwrap_or_else(|error| panic!("{base}{path} in cycle {cycle}: {error:?}"));
                    assert_eq!(response.status().as_u16(), 200);
                    response.into_body().collect().await.unwrap();
                }
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.unwrap();
    }
    let nanos = cpu_nanos(proxy.process.pid()) - before;
    #[allow(clippy::cast_precision_loss, reason = "the precision is sufficient for the output")]
    let micros = nanos as f64 / 1_000.0 / CYCLES as f64;
    micros
}

/// The CPU time of all threads of a process, in nanoseconds.
fn cpu_nanos(pid: u32) -> u64 {
    let tasks = std::fs::read_dir(Path::new("/proc").join(pid.to_string()).join("task")).unwrap();
    let nanos = tasks.filter_map(|task| {
        let text = std::fs::read_to_string(task.ok()?.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<u64>().ok()
    });
    nanos.sum()
}
