//! Locks over HTTP. Each request goes to a random proxy.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    AcquireRequest, Config, DELAY, GrantData, JITTER, Kind, Locks, Miss, PERMITS, Refusal, holder,
};
use crate::http::Client;
use crate::pauses::Wait;
use crate::{LEASE, micros, now};
use everlock_testkit::Dice;

/// Timeout of a request. The proxy may be stopped or killed.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The same for an acquire with the default retries.
const ALL_RETRIES: Duration = Duration::from_secs(15);
/// A request that takes longer is remembered as a wait.
const SLOW: Duration = Duration::from_millis(50);
/// The number of waits that are remembered.
const WAITS: usize = 5_000;

pub(crate) struct Http {
    client: Client,
    proxies: Vec<String>,
    dice: Dice,
    /// Requests have this much more time, if the proxies have a longer node timeout.
    extra_time: Duration,
    /// Each with its owner.
    waits: Mutex<VecDeque<(Value, Wait)>>,
}

impl Http {
    /// The API releases by owner, so a release ends every grant of the owner. This includes the grant of a
    /// repeated acquire after the first lease had ended.
    pub(crate) const RELEASES_UP_TO: u64 = u64::MAX;

    pub(crate) fn new(config: &Config) -> Self {
        Self {
            client: Client::new(),
            proxies: config.to.clone(),
            dice: Dice::new(!config.seed),
            extra_time: config.node_timeout.unwrap_or_default() * 2,
            waits: Mutex::default(),
        }
    }

    /// The status and the body of the response, or `None` if there was none.
    async fn post(&self, path: &str, body: &Value, within: Duration) -> Option<(u16, Value)> {
        self.post_to(self.dice.index(self.proxies.len()), path, body, within).await
    }

    async fn post_to(
        &self,
        proxy: usize,
        path: &str,
        body: &Value,
        within: Duration,
    ) -> Option<(u16, Value)> {
        let (proxy, from) = (proxy % self.proxies.len(), now());
        let answer = self.client.post(&self.proxies[proxy], path, body);
        let answer = timeout(within + self.extra_time, answer).await.ok().flatten();
        let answer = answer.map(|response| (response.status, response.body));
        // The holder rests before it repeats a request that was refused at once.
        let until = now() + if answer.is_none() { micros(holder::RETRY_AFTER) } else { 0 };
        if until > from + micros(SLOW) {
            let mut waits = self.waits.lock().unwrap();
            waits.truncate(WAITS);
            waits.push_front((body["uuid"].clone(), Wait { proxy, time: from..until }));
        }
        answer
    }
}

impl Locks for Http {
    /// The fields that name the lock and its owner, and the receipt of a single node.
    type Grant = (Value, Option<Value>);

    async fn acquire(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<(Self::Grant, GrantData), Miss> {
        let lock = json!({
            "key": format!("chaos-{}", request.key),
            "uuid": request.owner,
            "permits": (request.kind == Kind::Permit).then_some(PERMITS),
            "shared": request.kind == Kind::Reader,
            "also": (request.kind == Kind::Pair).then(|| [format!("chaos-{}", request.key + 1)]),
        });
        let mut body = lock.clone();
        body["lease"] = json!(millis(request.lease));
        body["fifo"] = json!(request.fifo);
        body["exclusive"] = json!(request.kind == Kind::Exclusive);
        body["retryAttempts"] = json!(request.retries);
        body["retryDelay"] = json!(millis(DELAY));
        body["retryJitter"] = json!(millis(JITTER));
        let asked = now();
        match self.post("/lock/acquire", &body, ANSWER_WITHIN).await {
            Some((200, answer)) => {
                let token = answer["fencingToken"].as_u64().unwrap();
                let data = GrantData {
                    token,
                    valid_until: valid_until(asked, &answer),
                    permit: answer["permit"].as_u64().map(|permit| permit.try_into().unwrap()),
                    next: answer["fencingTokens"][format!("chaos-{}", request.key + 1)].as_u64(),
                };
                Ok(((lock, answer.get("receipt").cloned()), data))
            }
            Some((409, _)) => Err("contended"),
            Some((503, _)) => Err("unavailable"),
            Some((404, _)) if request.kind != Kind::Plain => Err("lost"),
            None => Err("no-answer"),
            Some((status, answer)) => panic!("{status}: {answer}"),
        }
    }

    async fn acquire_free(&self, name: &str, kind: Kind) -> Result<Self::Grant, String> {
        let lock = json!({
            "key": name,
            "uuid": name,
            "permits": (kind == Kind::Permit).then_some(PERMITS),
            "shared": kind == Kind::Reader,
        });
        match self.post("/lock/acquire", &lock, ALL_RETRIES).await {
            Some((200, _)) => Ok((lock, None)),
            answer => Err(format!("{answer:?}")),
        }
    }

    fn waits(&self, owner: &str) -> Vec<Wait> {
        let waits = self.waits.lock().unwrap();
        waits.iter().filter(|(of, _)| of == owner).map(|(_, wait)| wait.clone()).collect()
    }

    async fn extend(&self, (lock, _): &Self::Grant) -> Option<u64> {
        let mut body = lock.clone();
        body["extendBy"] = json!(millis(LEASE));
        let asked = now();
        match self.post("/lock/extend", &body, ANSWER_WITHIN).await {
            Some((200, answer)) => Some(valid_until(asked, &answer)),
            _ => None,
        }
    }

    async fn renew(
        &self,
        (lock, receipt): &Self::Grant,
        lease: Duration,
        until: u64,
    ) -> Result<u64, Refusal> {
        let mut body = lock.clone();
        body["lease"] = json!(millis(lease));
        if let Some(receipt) = receipt {
            body["receipt"] = receipt.clone();
        }
        for proxy in (self.dice.index(self.proxies.len())..).take(self.proxies.len()) {
            let asked = now();
            body["validFor"] = json!(until.saturating_sub(asked).div_ceil(1_000));
            return match self.post_to(proxy, "/lock/extend", &body, holder::ANSWER_WITHIN).await {
                Some((200, _)) if now() >= until => {
                    Err(Refusal::Unavailable("a late response".into()))
                }
                Some((200, answer)) => Ok(valid_until(asked, &answer)),
                Some((503, answer)) => Err(Refusal::Unavailable(answer.to_string())),
                Some((404 | 409, answer)) => Err(Refusal::Gone(answer.to_string())),
                None => continue,
                Some((status, answer)) => panic!("{status}: {answer}"),
            };
        }
        Err(Refusal::NoAnswer)
    }

    async fn release(&self, (lock, _): Self::Grant) {
        let _ = self.post("/lock/release", &lock, ANSWER_WITHIN).await;
    }

    fn released_up_to(_: &Self::Grant) -> u64 {
        Self::RELEASES_UP_TO
    }
}

/// The validity counts from the time of the response, which the client doesn't know. It uses the time of the
/// request, which is earlier, so the result is never too late.
fn valid_until(asked: u64, answer: &Value) -> u64 {
    asked + answer["validity"].as_u64().unwrap() * 1_000
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap()
}
