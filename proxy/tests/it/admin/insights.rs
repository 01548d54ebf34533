//! Hazard: the console shows wrong figures.

use std::time::Duration;

use everlock_proxy::{BusyKey, InsightsReport};
use everlock_testkit::eventually;
use serde_json::json;

use crate::support::{Local, SOON};

fn report(proxy: &Local) -> InsightsReport {
    proxy.insights.report().unwrap()
}

fn busy(report: InsightsReport, key: &str) -> BusyKey {
    let mut keys = report.keys.into_iter();
    let found = keys.find(|row| row.key == key);
    found.unwrap_or_else(|| panic!("no {key}"))
}

#[tokio::test]
async fn outcomes_and_holds_are_recorded_by_key() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    for _ in 0..3 {
        assert_eq!(client.try_acquire("order", "first").await.status, 200);
        let refused = client.try_acquire("order", "second").await;
        assert_eq!(refused.status, 409);
        tokio::time::sleep(Duration::from_millis(120)).await;
        assert_eq!(client.release("order", "first").await.status, 200);
    }
    let order = busy(report(&proxy), "order");
    let samples = order.samples;
    assert_eq!((samples.acquired, samples.contended), (3, 3));
    assert_eq!((samples.acquires, samples.attempts), (6, 6));
    assert!((360..=samples.window_ms).contains(&samples.held_ms), "{samples:?}");
    assert_eq!(order.identity, "anonymous");
    assert_eq!((samples.holds, samples.late), (3, 0));
    assert_eq!(client.release("order", "first").await.status, 404);
    assert_eq!(busy(report(&proxy), "order").samples.late, 1);
}

#[tokio::test]
async fn waiting_requests_and_their_waits_are_recorded() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    assert_eq!(client.try_acquire("k", "holder").await.status, 200);
    let waiting = {
        let client = proxy.client();
        let body = json!({"key": "k", "uuid": "waiter", "retryAttempts": 50, "retryDelay": 100});
        tokio::spawn(async move { client.acquire(body).await })
    };
    let waits = || async {
        let seen = report(&proxy);
        seen.waiting == 1 && seen.longest_wait_ms > 200
    };
    assert!(eventually(SOON, waits).await, "the waiter is counted");
    assert_eq!(report(&proxy).keys[0].waiting, 1);
    assert_eq!(client.release("k", "holder").await.status, 200);
    assert_eq!(waiting.await.unwrap().status, 200);
    assert_eq!(report(&proxy).waiting, 0);
    assert!(report(&proxy).load.wait_ms >= 200);
}

#[tokio::test]
async fn a_disconnect_counts_as_an_acquire() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    assert_eq!(client.try_acquire("k", "holder").await.status, 200);
    let waiting = {
        let client = proxy.client();
        let body = json!({"key": "k", "uuid": "waiter", "retryAttempts": 500, "retryDelay": 100});
        tokio::spawn(async move { client.acquire(body).await })
    };
    assert!(eventually(SOON, || async { report(&proxy).waiting == 1 }).await);
    waiting.abort();
    assert!(eventually(SOON, || async { report(&proxy).waiting == 0 }).await);
    let samples = busy(report(&proxy), "k").samples;
    assert_eq!((samples.acquires, samples.acquired), (2, 1));
}
