//! Locks over HTTP. Each request goes to a random proxy.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    AcquireRequest, Config, DELAY, GrantData, JITTER, Kind, Locks, Miss, PERMITS, Refusal, holder,
};
use crate::{LEASE, LONG_LEASE, now};
use everlock_testkit::Dice;

/// Timeout of a request. The proxy may be stopped or killed.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The same for an acquire with the default retries.
const ALL_RETRIES: Duration = Duration::from_secs(15);

pub(crate) struct Http {
    client: Client<HttpConnector, Full<Bytes>>,
    proxies: Vec<String>,
    dice: Dice,
}

impl Http {
    /// The API releases by owner, so a release ends every grant of the owner. This includes the grant of a
    /// repeated acquire after the first lease had ended.
    pub(crate) const RELEASES_UP_TO: u64 = u64::MAX;

    pub(crate) fn new(config: &Config) -> Self {
        Self {
            client: Client::builder(TokioExecutor::new()).build_http(),
            proxies: config.to.clone(),
            dice: Dice::new(!config.seed),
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
        let proxy = &self.proxies[proxy % self.proxies.len()];
        let request = Request::post(format!("http://{proxy}{path}"))
            .body(Full::new(body.to_string().into()))
            .unwrap();
        let answer = async {
            let response = self.client.request(request).await.ok()?;
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.ok()?.to_bytes();
            Some((status, serde_json::from_slice(&body).ok()?))
        };
        timeout(within, answer).await.ok()?
    }
}

impl Locks for Http {
    /// The fields that name the lock and its owner.
    type Grant = Value;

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
                Ok((lock, data))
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
            "uuid": "owner",
            "permits": (kind == Kind::Permit).then_some(PERMITS),
            "shared": kind == Kind::Reader,
        });
        match self.post("/lock/acquire", &lock, ALL_RETRIES).await {
            Some((200, _)) => Ok(lock),
            answer => Err(format!("{answer:?}")),
        }
    }

    async fn extend(&self, lock: &Self::Grant) -> Option<u64> {
        let mut body = lock.clone();
        body["extendBy"] = json!(millis(LEASE));
        let asked = now();
        match self.post("/lock/extend", &body, ANSWER_WITHIN).await {
            Some((200, answer)) => Some(valid_until(asked, &answer)),
            _ => None,
        }
    }

    async fn renew(&self, lock: &Self::Grant, until: u64) -> Result<u64, Refusal> {
        let mut body = lock.clone();
        body["lease"] = json!(millis(LONG_LEASE));
        for proxy in (self.dice.index(self.proxies.len())..).take(self.proxies.len()) {
            let asked = now();
            body["validFor"] = json!(until.saturating_sub(asked).div_ceil(1_000));
            return match self.post_to(proxy, "/lock/extend", &body, holder::ANSWER_WITHIN).await {
                Some((200, _)) if now() >= until => Err(Refusal::Gone("a late response".into())),
                Some((200, answer)) => Ok(valid_until(asked, &answer)),
                Some((503, answer)) => Err(Refusal::Unavailable(answer.to_string())),
                Some((404 | 409, answer)) => Err(Refusal::Gone(answer.to_string())),
                None => continue,
                Some((status, answer)) => panic!("{status}: {answer}"),
            };
        }
        Err(Refusal::NoAnswer)
    }

    async fn release(&self, lock: Self::Grant) {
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
