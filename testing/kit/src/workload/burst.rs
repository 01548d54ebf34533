//! A burst of acquires of free names, as a fault. It excuses no lost lock.

use futures_util::future::join_all;
use serde_json::json;

use super::Proxies;
use super::caller::ACQUIRE;
use crate::history::Event;

/// Sends this many acquires to one proxy at once, and returns the number of grants. Their locks expire.
pub async fn burst(proxies: &impl Proxies, proxy: usize, size: u64) -> usize {
    let from = proxies.now();
    let acquire = async |number: u64| {
        let key = format!("burst{from}-{proxy}-{number}");
        let body = json!({"key": key, "lease": 1_000, "wait": number % 2 * 500});
        proxies.send(proxy, ACQUIRE, &body).await.is_some_and(|response| response.is_success())
    };
    let results = join_all((0..size).map(acquire)).await;
    proxies.record(Event::Burst { from, until: proxies.now() });
    results.into_iter().filter(|is_granted| *is_granted).count()
}
