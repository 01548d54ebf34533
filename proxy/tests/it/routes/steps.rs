//! Requests that name the `step` that they follow. Each goes to another proxy than the one before.

use std::sync::atomic::{AtomicUsize, Ordering};

use everlock_testkit::{RedisCluster, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::{Answer, Proxy, SOON};

struct Proxies {
    nodes: RedisCluster,
    all: [Proxy; 2],
    turn: AtomicUsize,
}

impl Proxies {
    async fn start() -> Self {
        let nodes = RedisCluster::start(3);
        let flags = ["--node-timeout", "10s"];
        let first = Proxy::over(&nodes, &flags).await.ready().await;
        let second = Proxy::over_urls(&nodes.urls(), &flags).await.ready().await;
        Self { nodes, all: [first, second], turn: AtomicUsize::new(0) }
    }

    /// Sends the fields of all of these objects, by default for the key `k` and the uuid `u`.
    async fn send(&self, route: &str, parts: &[&Value]) -> Answer {
        let mut body = json!({"key": "k", "uuid": "u", "lease": 60_000, "wait": 0});
        for part in parts {
            body.as_object_mut().unwrap().extend(part.as_object().unwrap().clone());
        }
        let proxy = &self.all[self.turn.fetch_add(1, Ordering::Relaxed) % 2];
        proxy.client().post(&format!("/lock/{route}"), body.to_string()).await
    }

    /// Sends a request that must succeed, and returns the field with its step.
    async fn step(&self, route: &str, parts: &[&Value]) -> Value {
        let answer = self.send(route, parts).await;
        assert!(answer.status == 200 && answer.json["config"]["step"].is_null(), "{answer:?}");
        step_of(&answer)
    }

    /// Releases as a client does: it repeats the request while the response has a step.
    async fn release(&self, parts: &[&Value]) {
        let mut answers = vec![self.send("release", parts).await];
        while let Some(last) = answers.last().filter(|it| it.json["step"].is_string()) {
            assert!(answers.len() < 4, "{answers:?}");
            answers.push(self.send("release", &[parts, &[&step_of(last)]].concat()).await);
        }
        assert!(answers.iter().any(|answer| answer.status == 200), "{answers:?}");
    }

    async fn is_locked(&self) -> bool {
        self.send("acquire", &[&json!({"uuid": "rival", "lease": 100})]).await.code() == "contended"
    }

    /// Waits until these nodes have no key of a lock.
    async fn are_empty(&self, nodes: usize) {
        let has_lock =
            |node: usize| self.nodes[node].keys().iter().any(|key| key.starts_with("Evermind:"));
        assert!(eventually(SOON, async || !(0..nodes).any(has_lock)).await);
    }
}

fn step_of(answer: &Answer) -> Value {
    assert!(answer.json["step"].is_string(), "{answer:?}");
    json!({"step": answer.json["step"]})
}

fn kinds() -> [Value; 4] {
    [
        json!({}),
        json!({"shared": true}),
        json!({"permits": 3, "take": 2}),
        json!({"also": ["j", "l"]}),
    ]
}

#[tokio::test]
async fn a_request_that_names_an_acquisition_that_has_ended_changes_nothing() {
    let proxies = Proxies::start().await;
    proxies.nodes.kill(2);
    for kind in &kinds() {
        let ended = proxies.step("acquire", &[kind]).await;
        proxies.release(&[kind, &ended]).await;
        let present = proxies.step("acquire", &[kind]).await;
        for route in ["release", "extend"] {
            let answer = proxies.send(route, &[kind, &ended, &json!({"lease": 200_000})]).await;
            assert_eq!((answer.code(), &answer.json["step"]), ("not_held", &Value::Null), "{kind}");
        }
        assert!(
            proxies.nodes[0].ttl_ms("Evermind:anonymous:k") <= 60_000 && proxies.is_locked().await
        );
        let extended = proxies.step("extend", &[kind, &present]).await;
        let released = proxies.send("release", &[kind, &extended]).await;
        assert_eq!((released.status, &released.json["step"]), (200, &Value::Null), "{kind}");
        proxies.are_empty(2).await;
    }
}

#[tokio::test]
async fn a_release_after_a_lost_response_gets_the_present_step() {
    let proxies = Proxies::start().await;
    for (kind, lost) in kinds().iter().flat_map(|kind| [(kind, "acquire"), (kind, "extend")]) {
        let known = proxies.step("acquire", &[kind]).await;
        // An extension through a proxy whose clock is behind keeps the step.
        let is_later = async || proxies.step(lost, &[kind]).await != known;
        assert!(eventually(SOON, is_later).await, "{kind} {lost}");
        for step in [&known, &json!({"step": "0"})] {
            let answer = proxies.send("release", &[kind, step]).await;
            assert_eq!((answer.status, answer.code()), (409, "step_outdated"), "{kind} {lost}");
            assert!(proxies.is_locked().await);
        }
        proxies.release(&[kind, &known]).await;
        assert!(!proxies.is_locked().await, "{kind} {lost}");
        proxies.are_empty(3).await;
    }
}

#[tokio::test]
async fn a_late_conversion_leaves_a_later_acquisition() {
    let proxies = Proxies::start().await;
    let [upgradable, upgrade, downgrade, shared] =
        ["upgradable", "upgrade", "downgrade", "shared"].map(|field| json!({field: true}));
    proxies.nodes.kill(2);
    let read = proxies.step("acquire", &[&upgradable]).await;
    let written = proxies.step("acquire", &[&upgrade, &read]).await;
    proxies.release(&[&written]).await;

    let reader = proxies.step("acquire", &[&upgradable]).await;
    assert_eq!(proxies.send("acquire", &[&upgrade, &read]).await.code(), "not_held");
    let writer = proxies.step("acquire", &[&upgrade, &reader]).await;
    assert_eq!(proxies.send("acquire", &[&downgrade, &written]).await.code(), "not_held");
    proxies.step("extend", &[&writer]).await;
    let outdated = proxies.send("acquire", &[&downgrade, &writer]).await;
    assert_eq!(outdated.code(), "step_outdated");
    let rival = json!({"uuid": "rival"});
    assert_eq!(proxies.send("acquire", &[&shared, &rival]).await.code(), "contended");

    let reader = proxies.step("acquire", &[&downgrade, &step_of(&outdated)]).await;
    assert!(proxies.is_locked().await);
    proxies.release(&[&shared, &reader]).await;
    proxies.are_empty(2).await;
}

#[tokio::test]
async fn a_reader_whose_upgrade_got_no_response_stays_safe() {
    let proxies = Proxies::start().await;
    let shared = json!({"shared": true});
    let reader = proxies.step("acquire", &[&json!({"upgradable": true})]).await;
    proxies.step("acquire", &[&json!({"upgrade": true, "lease": 20_000}), &reader]).await;
    let has_no_reader = |node: usize| {
        proxies.nodes[node].command(&["HEXISTS", "Evermind~holders:anonymous:k", "su"]) == "0"
    };
    assert!(eventually(SOON, async || (0..3).all(has_no_reader)).await);
    assert!(proxies.nodes[0].ttl_ms("Evermind:anonymous:k") > 20_000);
    proxies.step("extend", &[&shared, &reader]).await;
    proxies.release(&[&json!({"step": "0"})]).await;
    proxies.are_empty(3).await;
}

#[tokio::test]
async fn a_minimum_hold_counts_from_the_acquire_whichever_step_ends_the_job() {
    let proxies = Proxies::start().await;
    let job = json!({"minHold": 30_000, "lease": 100_000});
    let step = proxies.step("acquire", &[&job]).await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    proxies.release(&[&job, &step]).await;
    let remaining = proxies.send("status", &[]).await.json["remaining"].as_u64().unwrap();
    assert!((1..29_500).contains(&remaining), "{remaining}");
}

#[tokio::test]
async fn fifty_owners_reuse_their_uuids_and_leave_nothing() {
    let proxies = Proxies::start().await;
    let kinds = kinds();
    let owners = (0..50).map(async |owner| {
        let (kind, own) =
            (&kinds[owner % 3], json!({"uuid": format!("u{owner}"), "wait": 120_000}));
        for _ in 0..3 {
            let acquired = proxies.step("acquire", &[kind, &own]).await;
            let extended = proxies.step("extend", &[kind, &own, &acquired]).await;
            proxies.release(&[kind, &own, &extended]).await;
        }
    });
    join_all(owners).await;
    assert!(!proxies.is_locked().await);
}

#[tokio::test]
async fn a_step_that_no_response_had_is_refused_or_ends_nothing_later() {
    let proxies = Proxies::start().await;
    let answer = proxies.send("release", &[&json!({"step": "yesterday"})]).await;
    assert!(
        answer.status == 400 && answer.message().starts_with("step is not valid"),
        "{answer:?}"
    );
    let answer = proxies.send("release", &[&json!({"step": "9000000000000000"})]).await;
    assert_eq!(answer.code(), "not_held");
    let token = proxies.send("acquire", &[]).await.json["fencingToken"].as_u64().unwrap();
    let seconds: u64 =
        proxies.nodes[0].command(&["TIME"]).split_whitespace().next().unwrap().parse().unwrap();
    assert!(token / 1_000_000 <= seconds + 1, "{token} at {seconds}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_passes_on_the_whole_response_to_its_acquire_names_no_step() {
    let proxies = Proxies::start().await;
    let downgrade = json!({"downgrade": true});
    let releases = kinds().map(|kind| (kind, "release", json!({})));
    let ends = releases.into_iter().chain([(json!({}), "acquire", downgrade)]);
    for (number, (kind, route, more)) in ends.enumerate() {
        let key = json!({"key": format!("k{number}")});
        let granted = proxies.send("acquire", &[&kind, &key]).await.json;
        proxies.step("extend", &[&granted, &granted["config"]]).await;
        let ended = proxies.send(route, &[&granted, &granted["config"], &more]).await;
        assert_eq!(ended.status, 200, "{kind}: {ended:?}");
    }

    // A program that also passes on the responses to its extensions has the last step.
    let granted = proxies.send("acquire", &[]).await.json;
    let extended = proxies.send("extend", &[&granted]).await.json;
    proxies.step("acquire", &[]).await;
    assert_eq!(proxies.send("release", &[&granted, &extended]).await.code(), "step_outdated");
}
