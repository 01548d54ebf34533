//! Locks through a proxy, over the HTTP API.
//!
//! Invariant: only the API's own response shows the result of a request. Error pages of load balancers
//! and cached responses to other clients don't count. Without a response, the request may have been
//! executed. It is sent again with the same uuid. If that fails, too, a lock that may have been acquired
//! is released, unless the user has given its uuid.

use std::cell::Cell;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::owner::step_of;
use super::{Acquired, Extended, Failure, Lock, MAX_LATER_STEPS, Options, Place, Result, support};
use crate::api::StatusResponse;
use crate::cli::http::refusal;
use crate::http_client::{HttpClient, HttpResponse};
use crate::millis::millis;
use crate::routes::Operation;

/// If a proxy refuses a wait, it is halved, down to this.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);
/// The timeout of an acquire, in addition to its wait.
const RESPONSE_WITHIN: Duration = Duration::from_secs(10);
/// How often `/healthz` is requested while an acquire waits. Otherwise a proxy that hangs would look
/// like one whose lock is busy.
const PROBE_EVERY: Duration = Duration::from_secs(2);
const PROBE_WITHIN: Duration = Duration::from_secs(1);
const RELEASE_WITHIN: Duration = Duration::from_secs(5);
const ABANDON_WITHIN: Duration = Duration::from_secs(2);
/// The pause before a retry, unless `Retry-After` is longer.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The longest pause before a retry, also if `Retry-After` is longer.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(5);
/// The longest pause while no quorum votes. A rebuild or an operator may end a long wait at any time.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

pub(in crate::cli) struct Proxy(pub(super) HttpClient);

struct Refused {
    failure: Failure,
    /// The pause before a retry. `None` if a retry can't succeed. Otherwise the request may already have
    /// been executed.
    retry_after: Option<Duration>,
}

/// The response to a request that succeeded.
struct Done {
    /// Without `config`.
    answer: Value,
    config: Value,
    valid_until: Moment,
}

impl From<Done> for Extended {
    fn from(done: Done) -> Self {
        Self { valid_until: done.valid_until, step: step_of(&done.answer) }
    }
}

impl Proxy {
    /// Acquires the lock with one request that waits. It is sent again only after errors. Sets `is_unclear`
    /// if the lock may be held in spite of an error.
    pub(super) async fn acquire(
        &self,
        lock: &Lock,
        options: &Options,
        whole_wait: Duration,
        place: &mut Place,
        is_unclear: &mut bool,
    ) -> Result<Acquired> {
        let retry = &options.retry;
        let mut wait = whole_wait.min(place.longest_wait(retry));
        let wait_until = SystemClock.now() + wait;
        let mut lease = Some(options.lease);
        let mut give_up_at = None;
        let is_served = Cell::new(false);
        let failure = loop {
            let left = wait_until.saturating_since(SystemClock.now());
            let mut body = options.request(lock, lease, wait.min(left));
            if retry.fifo {
                place.add_to(&mut body, wait == whole_wait);
            }
            let mut refused = tokio::select! {
                acquired = self.send(Operation::Acquire, &body, wait + RESPONSE_WITHIN) => match acquired {
                    Ok(done) => {
                        *is_unclear = true;
                        support::check(&body, &done.config)?;
                        return self.cover_minimum(lock, options, done).await;
                    }
                    Err(refused) => refused,
                },
                failure = self.until_unresponsive(retry.patience(), &is_served) => {
                    *is_unclear = true;
                    break failure;
                }
            };
            place.take_from(&mut refused.failure);
            *is_unclear |= refused.retry_after.is_some();
            let is_invalid = refused.failure.code() == "invalid_request";
            let now = SystemClock.now();
            if is_served.take() {
                // The time without a proxy begins again. For example, proxies are restarted in turn.
                give_up_at = None;
            }
            match refused.retry_after {
                Some(pause) if now < *give_up_at.get_or_insert(now + retry.patience()) => {
                    tokio::time::sleep(pause).await;
                }
                // The proxy may have a lower maximum lease. Without `lease`, it uses its own default.
                None if is_invalid && options.is_default_lease && lease.is_some() => lease = None,
                // The proxy may have a lower `--max-wait`.
                None if is_invalid && wait > SHORTEST_WAIT => wait /= 2,
                _ => break refused.failure,
            }
        };
        Err(failure)
    }

    /// Makes the lease cover the minimum hold, if a proxy of an earlier release has ignored that.
    async fn cover_minimum(&self, lock: &Lock, options: &Options, done: Done) -> Result<Acquired> {
        let Done { mut answer, config, mut valid_until } = done;
        let time = |field: &str| Duration::from_millis(config[field].as_u64().unwrap_or_default());
        let (lease, min_hold) = (time("lease"), time("minHold"));
        if min_hold.max(lease) < options.min_hold {
            let extending =
                self.extend(lock, options.min_hold, Duration::ZERO, None, RELEASE_WITHIN);
            let extended = extending.await?;
            valid_until = extended.valid_until;
            if let Some(step) = extended.step {
                answer["step"] = step.into();
            }
        }
        Ok(Acquired { answer, lease, min_hold, valid_until })
    }

    /// Completes with an error when the proxy has not responded to health checks for this time. Sets `is_served`
    /// after a successful one.
    async fn until_unresponsive(&self, patience: Duration, is_served: &Cell<bool>) -> Failure {
        loop {
            tokio::time::sleep(PROBE_EVERY).await;
            let started = SystemClock.now();
            loop {
                let probe = self.0.request(Method::GET, "/healthz", None, PROBE_WITHIN);
                let probe = probe.await;
                let is_healthy = |response: &HttpResponse| response.status == StatusCode::OK;
                is_served.set(is_served.get() || probe.as_ref().is_ok_and(is_healthy));
                // A proxy that shuts down may refuse connections, but still responds to waiting
                // requests. So only timeouts count.
                let Some(late) = probe.err().filter(|error| error.code == "timeout") else {
                    break;
                };
                if SystemClock.now().saturating_since(started) >= patience {
                    return late.into();
                }
            }
        }
    }

    pub(super) async fn extend(
        &self,
        lock: &Lock,
        lease: Duration,
        min_hold: Duration,
        valid_until: Option<Moment>,
        within: Duration,
    ) -> Result<Extended> {
        let mut body = lock.request_with(min_hold);
        body["lease"] = json!(millis(lease));
        if let Some(end) = valid_until {
            body["validFor"] = json!(millis(end.saturating_since(SystemClock.now())));
        }
        let until = SystemClock.now() + within;
        self.repeat(Operation::Extend, &body, until, &mut false).await.map(Extended::from)
    }

    /// Sends one request, since a second one could add the time twice.
    pub(super) async fn extend_by(
        &self,
        lock: &Lock,
        by: Duration,
        within: Duration,
    ) -> Result<Extended> {
        let mut body = lock.request();
        body["extendBy"] = json!(millis(by));
        let extended = self.send(Operation::Extend, &body, within).await;
        extended.map(Extended::from).map_err(|refused| refused.failure)
    }

    pub(super) async fn release(&self, lock: &Lock, min_hold: Duration) -> Result<()> {
        self.release_within(lock, min_hold, RELEASE_WITHIN).await
    }

    /// Repeats a release while its response has a step. If the user has given the uuid, it does so only once the
    /// lock is free: a later step may be that of a repetition.
    async fn release_within(
        &self,
        lock: &Lock,
        min_hold: Duration,
        within: Duration,
    ) -> Result<()> {
        let (mut body, until) = (lock.request_with(min_hold), SystemClock.now() + within);
        let (mut outcome, mut may_be_released) = (None, false);
        for _ in 0..=MAX_LATER_STEPS {
            let released = self.repeat(Operation::Release, &body, until, &mut may_be_released);
            let (result, step) = match released.await {
                Ok(done) => (Ok(()), step_of(&done.answer)),
                // An earlier request released the lock.
                Err(failure) if may_be_released && failure.is_not_held() => (Ok(()), None),
                Err(failure) => {
                    let follows = lock.owner.is_own && failure.code() == "step_outdated";
                    let step = step_of(&failure.0).filter(|_| follows);
                    (Err(failure), step)
                }
            };
            outcome = outcome.filter(Result::is_ok).or(Some(result));
            let Some(step) = step else { break };
            body["step"] = step.into();
            may_be_released = true;
        }
        outcome.expect("a request was sent")
    }

    pub(super) async fn status(&self, lock: &Lock) -> Result<StatusResponse> {
        self.ask(Operation::Status, &json!({"key": lock.key})).await
    }

    /// Sends one request, and reads its response.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        operation: Operation,
        body: &Value,
    ) -> Result<T> {
        let asked = self.send(operation, body, RESPONSE_WITHIN);
        let response = asked.await.map_err(|refused| refused.failure)?;
        serde_json::from_value(response.answer)
            .map_err(|error| Failure::new("unexpected_response", error))
    }

    /// Releases a lock that may have been acquired. Errors are ignored, since it may not have been.
    pub(super) async fn abandon(&self, lock: &Lock) {
        let _ = self.release_within(lock, Duration::ZERO, ABANDON_WITHIN).await;
    }

    /// Retries until the outcome is known, and sets `is_repeated` if it does. Extensions to a lease and releases
    /// can be repeated.
    async fn repeat(
        &self,
        operation: Operation,
        body: &Value,
        until: Moment,
        is_repeated: &mut bool,
    ) -> Result<Done> {
        let left = || until.saturating_since(SystemClock.now());
        loop {
            let refused = match self.send(operation, body, left()).await {
                Ok(done) => return Ok(done),
                Err(refused) => refused,
            };
            match refused.retry_after {
                Some(pause) if pause < left() => tokio::time::sleep(pause).await,
                _ => return Err(refused.failure),
            }
            *is_repeated = true;
        }
    }

    async fn send(
        &self,
        operation: Operation,
        body: &Value,
        within: Duration,
    ) -> Result<Done, Refused> {
        let name: &str = operation.into();
        let path = format!("/lock/{name}");
        let sent = SystemClock.now();
        let response = self.0.request(Method::POST, &path, Some(body), within);
        let response = response
            .await
            .map_err(|error| Refused { failure: error.into(), retry_after: Some(RETRY_AFTER) })?;
        let mut answer = response.json();
        let config = answer.as_object_mut().and_then(|answer| answer.remove("config"));
        let config = config.unwrap_or_default();
        remove_own_warnings(&mut answer);
        // A cache may repeat a response to another client.
        let is_ours = operation != Operation::Acquire || config["uuid"] == body["uuid"];
        let is_done = match operation.outcome_field() {
            Some(field) => answer[field] == true,
            None => answer.is_object(),
        };
        if response.status == StatusCode::OK && is_done && is_ours {
            return Ok(Done { valid_until: valid_until(sent, &response, &answer), answer, config });
        }
        let failure = refusal(&self.0, &response, answer);
        let is_temporary = response.status.is_server_error()
            || matches!(
                failure.code(),
                "unexpected_response" | "too_many_requests" | "request_timeout"
            );
        let pause = response.retry_after().unwrap_or(RETRY_AFTER);
        let most = if failure.code() == "unavailable" { OUTAGE_PAUSE } else { MAX_RETRY_AFTER };
        let pause = pause.clamp(RETRY_AFTER, most);
        Err(Refused { failure, retry_after: is_temporary.then_some(pause) })
    }
}

/// Proxies of earlier releases warn of the field `step`.
fn remove_own_warnings(answer: &mut Value) {
    let Some(answer) = answer.as_object_mut() else { return };
    if let Some(Value::Array(warnings)) = answer.get_mut("warnings") {
        warnings.retain(|warning| !warning.as_str().is_some_and(|it| it.starts_with("'step' ")));
        if warnings.is_empty() {
            answer.remove("warnings");
        }
    }
}

/// The end of the validity. The proxy counts the validity from its response. The latency of the response
/// is unknown. So it is counted from when the request was sent, plus the duration in the header
/// `Server-Timing`.
fn valid_until(sent: Moment, response: &HttpResponse, answer: &Value) -> Moment {
    let timing = response.headers.get("server-timing");
    let timing = timing.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let took = timing
        .split(',')
        .find_map(|metric| metric.trim().strip_prefix("everlock;dur=")?.parse().ok())
        .and_then(|millis: f64| Duration::try_from_secs_f64(millis / 1_000.0).ok());
    let elapsed = SystemClock.now().saturating_since(sent);
    let validity = Duration::from_millis(answer["validity"].as_u64().unwrap_or_default());
    sent + took.unwrap_or_default().min(elapsed) + validity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_valid_from_the_response_at_the_latest() {
        let sent = SystemClock.now();
        let valid = |timing: &str| {
            let mut headers = hyper::HeaderMap::new();
            headers.insert("server-timing", timing.parse().unwrap());
            let response =
                HttpResponse { status: StatusCode::OK, headers, body: hyper::body::Bytes::new() };
            valid_until(sent, &response, &json!({"validity": 4_000}))
        };
        let validity = Duration::from_secs(4);
        assert!(valid("cdn;dur=9, everlock;dur=3600000") > sent + validity);
        assert!(valid("everlock;dur=3600000") <= SystemClock.now() + validity);
        for unusable in ["cdn;dur=9", "everlock;dur=-1", "everlock;dur=NaN", "everlock;dur=x"] {
            assert_eq!(valid(unusable), sent + validity, "{unusable}");
        }
    }
}
