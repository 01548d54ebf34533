//! Hazard: a frequent request waits for its nodes more often than it must.

use std::time::Duration;

use everlock_testkit::{FaultProxy, Flow, RedisCluster};
use futures_util::future::join_all;
use serde_json::json;

use super::PATIENT;
use crate::support::{Proxy, init, node_flags, run};

/// Initialised nodes, and the slow links to them.
async fn far_nodes(count: usize) -> (RedisCluster, Vec<FaultProxy>, Vec<String>) {
    let nodes = RedisCluster::start(count);
    let links = join_all(nodes.servers().iter().map(FaultProxy::in_front_of)).await;
    let urls: Vec<_> = links.iter().map(FaultProxy::url).collect();
    init(&urls).await;
    for link in &links {
        link.replies(Flow::Delay(Duration::from_millis(60)));
    }
    (nodes, links, urls)
}

/// The checks of a client can fall into the same time, so one of several tries is enough.
async fn assert_takes(most: u64, link: &FaultProxy, work: impl AsyncFn()) {
    let mut counts = Vec::new();
    while counts.last().is_none_or(|last| !(1..=most).contains(last)) {
        assert!(counts.len() < 12, "{counts:?} round trips, instead of {most}");
        counts.push(link.round_trips(work()).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_with_a_step_takes_one() {
    for count in [1, 3] {
        let (_nodes, links, urls) = far_nodes(count).await;
        let proxy = Proxy::over_urls(&urls, &PATIENT).await.ready().await;
        for mut lock in [json!({"key": "a"}), json!({"key": "b", "permits": 3})] {
            (lock["uuid"], lock["lease"]) = ("me".into(), 60_000.into());
            let acquired = proxy.client().acquire(lock.clone()).await;
            lock["step"] = acquired.json["step"].as_str().unwrap().into();
            assert_takes(1, &links[0], async || {
                assert_eq!(proxy.client().post("/lock/extend", lock.to_string()).await.status, 200);
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_single_attempt_takes_one() {
    let (_nodes, links, urls) = far_nodes(1).await;
    let proxy = Proxy::over_urls(&urls, &PATIENT).await.ready().await;
    assert_eq!(proxy.client().acquire(json!({"key": "k", "lease": 60_000})).await.status, 200);
    for once in [json!({"key": "k", "wait": 0}), json!({"key": "k", "retryAttempts": 0})] {
        assert_takes(1, &links[0], async || {
            assert_eq!(proxy.client().acquire(once.clone()).await.code(), "contended");
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_command_takes_five() {
    for count in [1, 3] {
        let (_nodes, links, urls) = far_nodes(count).await;
        let nodes = node_flags(&urls);
        let nodes: Vec<_> = nodes.iter().map(String::as_str).collect();
        let line = [&["lock"], &PATIENT[..], &nodes, &["k", "--", "true"]].concat();
        assert_takes(5, &links[0], async || {
            let (status, output) = run(&line, &[]).await;
            assert!(status.success(), "{output}");
        })
        .await;
    }
}
