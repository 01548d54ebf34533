//! Locks through a proxy, over the HTTP API.
//!
//! Invariant: only the API's own response shows the result of a request. Error pages of load balancers
//! and cached responses to other clients don't count. Without a response, the request may have been
//! executed. It is sent again with the same uuid. If that fails, too, a lock that may have been acquired
//! is released.

use std::cell::Cell;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Acquired, Failure, Lock, Options, Place, Result};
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
                    Ok(acquired) => return self.cover_minimum(lock, options, acquired).await,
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
    async fn cover_minimum(
        &self,
        lock: &Lock,
        options: &Options,
        acquired: Acquired,
    ) -> Result<Acquired> {
        if acquired.min_hold.max(acquired.lease) >= options.min_hold {
            return Ok(acquired);
        }
        match self.extend(lock, options.min_hold, Duration::ZERO, None, RELEASE_WITHIN).await {
            Ok(valid_until) => Ok(Acquired { valid_until, ..acquired }),
            Err(failure) => {
                self.abandon(lock).await;
                Err(failure)
            }
        }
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
    ) -> Result<Moment> {
        let mut body = lock.request_with(min_hold);
        body["lease"] = json!(millis(lease));
        if let Some(end) = valid_until {
            body["validFor"] = json!(millis(end.saturating_since(SystemClock.now())));
        }
        self.repeat(Operation::Extend, &body, within).await
    }

    /// Sends one request, since a second one could add the time twice.
    pub(super) async fn extend_by(
        &self,
        lock: &Lock,
        by: Duration,
        within: Duration,
    ) -> Result<Moment> {
        let mut body = lock.request();
        body["extendBy"] = json!(millis(by));
        let extended = self.send(Operation::Extend, &body, within).await;
        extended.map(|done| done.valid_until).map_err(|refused| refused.failure)
    }

    pub(super) async fn release(&self, lock: &Lock, min_hold: Duration) -> Result<()> {
        let body = lock.request_with(min_hold);
        let released = self.repeat(Operation::Release, &body, RELEASE_WITHIN);
        released.await.map(drop)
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
        let body = lock.request();
        let released = self.repeat(Operation::Release, &body, ABANDON_WITHIN);
        let _ = released.await;
    }

    /// Retries until the outcome is known, and returns the end of the validity. Extensions to a lease and
    /// releases can be repeated.
    async fn repeat(&self, operation: Operation, body: &Value, within: Duration) -> Result<Moment> {
        let until = SystemClock.now() + within;
        let left = || until.saturating_since(SystemClock.now());
        let mut is_repeated = false;
        loop {
            let refused = match self.send(operation, body, left()).await {
                Ok(done) => return Ok(done.valid_until),
                Err(refused) => refused,
            };
            let is_released = operation == Operation::Release && refused.failure.is_not_held();
            match refused.retry_after {
                Some(pause) if pause < left() => tokio::time::sleep(pause).await,
                // An earlier request released the lock, and its response was lost.
                None if is_repeated && is_released => return Ok(SystemClock.now()),
                _ => return Err(refused.failure),
            }
            is_repeated = true;
        }
    }

    async fn send(
        &self,
        operation: Operation,
        body: &Value,
        within: Duration,
    ) -> Result<Acquired, Refused> {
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
        // A cache may repeat a response to another client.
        let is_ours = operation != Operation::Acquire || config["uuid"] == body["uuid"];
        let is_done = match operation.outcome_field() {
            Some(field) => answer[field] == true,
            None => answer.is_object(),
        };
        if response.status == StatusCode::OK && is_done && is_ours {
            return Ok(Acquired {
                valid_until: valid_until(sent, &response, &answer),
                lease: Duration::from_millis(config["lease"].as_u64().unwrap_or_default()),
                min_hold: Duration::from_millis(config["minHold"].as_u64().unwrap_or_default()),
                answer,
            });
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
