//! Reads the responses of requests that have succeeded, into the types of the API.

use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock_http_api::{AcquireResponse, ExtendResponse};
use hyper::HeaderMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Extended, Failure, Result};

/// The response to an acquire that has succeeded.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Granted {
    #[serde(flatten)]
    pub(crate) known: AcquireResponse,
    /// Warnings, and the fields of later releases. `--json` prints them, too.
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

/// The response to a request that has succeeded.
pub(super) struct Done {
    body: Value,
    /// The proxy has not responded before this time.
    responded: Moment,
}

impl Done {
    /// The proxy counts a validity from its response, whose latency is unknown. So the client counts it from when the
    /// request was `sent`, plus the duration in the header `Server-Timing`.
    pub(super) fn new(sent: Moment, headers: &HeaderMap, body: Value) -> Self {
        let timing = headers.get("server-timing");
        let timing = timing.and_then(|value| value.to_str().ok()).unwrap_or_default();
        let took = timing
            .split(',')
            .find_map(|metric| metric.trim().strip_prefix("everlock;dur=")?.parse().ok())
            .and_then(|millis: f64| Duration::try_from_secs_f64(millis / 1_000.0).ok());
        let elapsed = SystemClock.now().saturating_since(sent);
        Self { body, responded: sent + took.unwrap_or_default().min(elapsed) }
    }

    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T> {
        T::deserialize(&self.body).map_err(|error| Failure::new("unexpected_response", error))
    }

    /// The end of the `validity` in this response.
    pub(super) fn valid_until(&self, validity: Option<u64>) -> Moment {
        self.responded + Duration::from_millis(validity.unwrap_or_default())
    }

    pub(super) fn extended(&self) -> Result<Extended> {
        let ExtendResponse { validity, renew_within, step, .. } = self.read()?;
        let renew_within = renew_within.map(Duration::from_millis);
        Ok(Extended { valid_until: self.valid_until(validity), renew_within, step })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_lock_is_valid_from_the_response_at_the_latest() {
        let sent = SystemClock.now();
        let valid = |timing: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("server-timing", timing.parse().unwrap());
            let done = Done::new(sent, &headers, json!({"extended": true, "validity": 4_000}));
            done.extended().unwrap().valid_until
        };
        let validity = Duration::from_secs(4);
        assert!(valid("cdn;dur=9, everlock;dur=3600000") > sent + validity);
        assert!(valid("everlock;dur=3600000") <= SystemClock.now() + validity);
        for unusable in ["cdn;dur=9", "everlock;dur=-1", "everlock;dur=NaN", "everlock;dur=x"] {
            assert_eq!(valid(unusable), sent + validity, "{unusable}");
        }
    }

    #[test]
    fn a_grant_keeps_the_fields_of_later_releases() {
        let body = json!({"acquired": true, "message": null, "fencingToken": 7, "later": [1]});
        let done = Done::new(SystemClock.now(), &HeaderMap::new(), body.clone());
        let granted: Granted = done.read().unwrap();
        assert_eq!(granted.known.fencing_token, Some(7));
        assert_eq!(json!(granted), body);
    }
}
