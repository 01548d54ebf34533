//! Hazard: a collector that is down or hung delays the proxy.

use std::time::Duration;

use everlock_testkit::{ReservedPort, Signal, eventually};

use super::collector::{Collector, Manner};
use super::{DEV, PROMPT, is};
use crate::support::{Proxy, SOON, timed};

const FAILED: &str = "HTTP export failed";
/// Several times the size of the queue below.
const REQUESTS: usize = 300;
/// The limit for all requests together. It is shorter than the timeout of one export.
const QUICK: Duration = Duration::from_secs(25);
/// The limit for the flush and the shutdown, on a busy machine.
const END_WITHIN: Duration = Duration::from_secs(8);

async fn proxy(endpoint: &str) -> Proxy {
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "30000"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "64"),
        ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "16"),
        PROMPT,
    ];
    Proxy::spawn(&DEV, &env).await
}

/// Sends all requests. Returns how long they took.
async fn ask(proxy: &Proxy) -> Duration {
    let client = proxy.client();
    let asking = async {
        for number in 0..REQUESTS {
            let key = format!("k{number}");
            assert_eq!(client.try_acquire(&key, "u").await.status, 200);
        }
    };
    timed(asking).await.1
}

#[tokio::test]
async fn a_hung_collector_delays_no_request_and_no_shutdown() {
    let collector = Collector::start(Manner::NeverAnswers).await;
    let mut proxy = proxy(&collector.endpoint()).await;
    let took = ask(&proxy).await;
    assert!(took < QUICK, "{took:?}");
    assert!(eventually(SOON, || async { collector.connections() > 0 }).await);
    proxy.process.signal(Signal::TERM);
    let (status, took) = timed(proxy.process.wait_exit(SOON)).await;
    assert!(status.success() && took < END_WITHIN, "{took:?}");
    let output = proxy.process.output();
    assert!(output.contains("shutdown timing out"), "{output}");
}

#[tokio::test]
async fn export_errors_are_logged_and_exports_resume() {
    let port = ReservedPort::take();
    let mut down = proxy(&format!("http://127.0.0.1:{}", port.port())).await;
    let took = ask(&down).await;
    assert!(took < QUICK, "{took:?}");
    down.process.wait_for_line(|line| line.contains(FAILED), SOON).await;
    down.process.signal(Signal::TERM);
    let (status, took) = timed(down.process.wait_exit(SOON)).await;
    assert!(status.success() && took < END_WITHIN, "{took:?}");

    let collector = Collector::start(Manner::Refuses(503)).await;
    let mut proxy = proxy(&collector.endpoint()).await;
    let client = proxy.client();
    client.try_acquire("k", "u").await;
    let refused = proxy.process.wait_for_line(|line| line.contains(FAILED), SOON).await;
    assert!(refused.contains("503"), "{refused}");
    collector.set(Manner::Takes);
    client.release("k", "u").await;
    collector.one(is("POST /lock/release")).await;
}
