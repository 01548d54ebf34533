//! Hazard: clients that follow the advice don't get what it has predicted.

use std::cell::Cell;
use std::time::Duration;

use everlock_testkit::{RedisCluster, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::admin::{ADMIN, admin_of};
use crate::support::{Client, Proxy, SOON};

const KEYS: u64 = 12;
const CLIENTS_PER_KEY: u64 = 4;
const TURNS: u64 = 6;
const HOLD: Duration = Duration::from_millis(200);

struct Site {
    _nodes: RedisCluster,
    proxy: Proxy,
    admin: Client,
}

impl Site {
    async fn start() -> Self {
        let nodes = RedisCluster::start(1);
        let flags = [ADMIN[0], ADMIN[1], "--node-timeout", "5s"];
        let mut proxy = Proxy::over(&nodes, &flags).await.ready().await;
        let admin = Client::new(admin_of(&mut proxy).await);
        Self { _nodes: nodes, proxy, admin }
    }

    /// Lets clients compete for the keys of a group, with the same pauses in each call. Returns the group's advice.
    async fn compete(&self, group: &str, setting: &Value) -> Value {
        let (client, acquires) = (self.proxy.client(), KEYS * CLIENTS_PER_KEY * TURNS);
        join_all((0..KEYS * CLIENTS_PER_KEY).map(async |number| {
            for turn in 0..TURNS {
                sleep(Duration::from_millis((number * TURNS + turn).pow(2) * 7_919 % 1_201)).await;
                let (key, uuid) =
                    (format!("{group}:{}", number % KEYS), format!("{number}-{turn}"));
                let body = json!({
                    "key": key, "uuid": uuid, "lease": 60_000, "retryAttempts": setting["retries"],
                    "retryDelay": setting["delayMs"], "retryJitter": setting["jitterMs"],
                });
                if client.acquire(body).await.status == 200 {
                    sleep(HOLD).await;
                    assert_eq!(client.release(&key, &uuid).await.status, 200);
                }
            }
        }))
        .await;
        let advice = Cell::new(Value::Null);
        let is_complete = async || {
            let groups = self.admin.get("/insights").await.json["groups"].take();
            let name = format!("{group}:#");
            let own = groups.as_array().unwrap().iter().find(|it| it["group"] == name).unwrap();
            advice.set(own["advice"].clone());
            own["advice"]["acquires"] == acquires
                && own["advice"]["utilisation"]["saturated"] == false
        };
        assert!(eventually(SOON, is_complete).await, "{}", advice.take());
        advice.take()
    }

    /// The advice for a setting, and that after it was followed.
    async fn follow(&self, delay: u64, retries: u64) -> [Value; 2] {
        let setting = json!({"delayMs": delay, "jitterMs": 0, "retries": retries});
        let before = self.compete("before", &setting).await;
        assert!(before["polling"].is_object(), "{before}");
        let after = self.compete("after", &before["polling"]["advised"]).await;
        [before, after]
    }
}

fn cost(advice: &Value, name: &str) -> f64 {
    advice["cost"][name].as_f64().unwrap()
}

#[tokio::test]
async fn more_retries_end_the_failures_and_are_not_said_to_be_free() {
    let [before, after] = Site::start().await.follow(100, 1).await;
    assert!(cost(&after, "failureShare") < cost(&before, "failureShare") / 2.0, "{before} {after}");
    let findings = before["findings"].to_string();
    assert!(
        before["polling"]["expected"].is_null() && !findings.contains("That gives"),
        "{before}"
    );
    assert!(findings.contains("the longest waits will grow"), "{findings}");
}

#[tokio::test]
async fn a_longer_delay_gives_the_predicted_attempts() {
    let [before, after] = Site::start().await.follow(10, 1_000).await;
    let predicted = before["polling"]["expected"]["attempts"].as_f64().unwrap();
    let [old, new] = [&before, &after].map(|advice| cost(advice, "attemptsPerAcquire"));
    assert!(new < old && (predicted / 2.0..predicted * 2.0).contains(&new), "{before} {after}");
    assert!(!before["findings"].to_string().contains("p99"), "{before}");
}

#[tokio::test]
async fn waiters_that_releases_wake_keep_their_long_delay() {
    let setting = json!({"delayMs": 2_000, "jitterMs": 0, "retries": 10});
    let advice = Site::start().await.compete("job", &setting).await;
    assert_eq!(advice["polling"]["advised"]["delayMs"], 2_000, "{advice}");
}
