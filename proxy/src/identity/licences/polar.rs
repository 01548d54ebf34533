//! The client of Polar, a service that sells licences.
//!
//! A licence key is validated when an API key is created. Later the licence is looked up by its id, so
//! licence keys are not stored. Usage is reported as events with ids, and Polar counts each id once.
//!
//! After a response with status 429, requests pause. If it was the response to a validation, only
//! validations pause, since any client can cause them.
//!
//! Invariant: only a complete response in Polar's own format makes a licence valid or invalid. After any
//! other response, such as an error page, the licence is [`Unlicensed::Unavailable`]. With the token of
//! another organisation, Polar may find no licence at all. So "not found" counts only after a look-up
//! with this token has found a licence.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Licence, LicenceLimits, Unlicensed, UsageEvent, parse_time};
use crate::http_client::{HttpClient, HttpResponse};
use crate::identity::endings::Endings;
use crate::identity::{Identity, is_name};
use crate::settings::{Auth, Period};

/// The timeout of a request. A client of the proxy waits for the response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Validations per second, a part of the 500 requests per minute that Polar allows an organisation.
const VALIDATIONS: NonZeroU32 = NonZeroU32::new(2).expect("it is not zero");
const BURST: NonZeroU32 = NonZeroU32::new(20).expect("it is not zero");
/// The pause after a 429 without `Retry-After`, and the longest one.
const BACK_OFF: Duration = Duration::from_mins(1);
const LONGEST_BACK_OFF: Duration = Duration::from_mins(10);
/// The name of the events that report usage.
const EVENT: &str = "lock_acquisition_attempts";

/// Polar's API for one organisation.
pub(crate) struct Polar {
    client: HttpClient,
    organisation: String,
    /// The benefits whose licences are valid. Empty if all are.
    benefits: Vec<String>,
    pub(super) period: Period,
    endings: Endings,
    /// Whether a look-up with the token has found a licence.
    sees_licences: AtomicBool,
    validations: DefaultDirectRateLimiter,
    validations_back_off: BackOff,
    back_off: BackOff,
}

/// A kind of request.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RequestKind {
    /// The label in the metric.
    name: &'static str,
    /// The scope that the token needs. That for validations also allows look-ups.
    scope: &'static str,
}

const VALIDATE: RequestKind = RequestKind { name: "validate", scope: "license_keys:write" };
const LOOK_UP: RequestKind = RequestKind { name: "look_up", ..VALIDATE };
const REPORT: RequestKind = RequestKind { name: "report", scope: "events:write" };

const METRIC: &str = "everlock_polar_requests_total";
const ANSWERED: &str = "answered";
const TOKEN_REFUSED: &str = "token_refused";
const THROTTLED: &str = "throttled";
const FAILED: &str = "failed";

impl RequestKind {
    fn counter(self, outcome: &'static str) -> metrics::Counter {
        metrics::counter!(METRIC, "request" => self.name, "outcome" => outcome)
    }
}

/// The end of a pause after a response with status 429.
#[derive(Default)]
struct BackOff(Mutex<Option<Moment>>);

/// A licence in a response of Polar. All fields but `user_id` are required, and some may be null.
#[derive(Deserialize)]
struct Described {
    id: String,
    organization_id: String,
    customer_id: String,
    /// Polar has deprecated it.
    #[serde(default)]
    user_id: Value,
    benefit_id: String,
    /// The licence key. It changes if the licence is rotated.
    key: String,
    status: Status,
    #[serde(deserialize_with = "Option::deserialize")]
    expires_at: Option<String>,
    #[serde(deserialize_with = "Option::deserialize")]
    limit_usage: Option<u64>,
    usage: u64,
}

#[derive(PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Granted,
    Revoked,
    Disabled,
}

impl Polar {
    pub(crate) fn new(auth: &Auth, endings: Endings) -> Result<Self, String> {
        let client = HttpClient::new(&auth.polar_url, auth.polar_authorities.as_deref());
        let mut client = client.map_err(|problem| format!("--polar-url: {problem}"))?;
        if client.is_insecure() {
            return Err("--polar-url: the token would be sent without TLS".to_owned());
        }
        client.token.clone_from(&auth.polar_token);
        metrics::describe_counter!(METRIC, "Requests to Polar, which sells the licences.");
        for request in [VALIDATE, LOOK_UP, REPORT] {
            // Alerts see the first failure only in a series that exists before it.
            for outcome in [ANSWERED, TOKEN_REFUSED, THROTTLED, FAILED] {
                request.counter(outcome).increment(0);
            }
        }
        Ok(Self {
            client,
            benefits: auth.polar_benefit.clone(),
            period: auth.polar_period,
            endings,
            organisation: auth.polar_organization.clone().unwrap_or_default(),
            sees_licences: AtomicBool::new(false),
            validations: RateLimiter::direct(Quota::per_second(VALIDATIONS).allow_burst(BURST)),
            validations_back_off: BackOff::default(),
            back_off: BackOff::default(),
        })
    }

    /// The licence with this key.
    pub(crate) async fn validate(&self, key: &str) -> Result<Licence, Unlicensed> {
        if self.validations_back_off.is_on() || self.validations.check().is_err() {
            return Err(Unlicensed::Unavailable);
        }
        let body = json!({"key": key, "organization_id": self.organisation});
        let path = "/license-keys/validate";
        let response = self.request(VALIDATE, Method::POST, path, Some(&body));
        self.licence(&response.await?)
    }

    /// The licence with this id.
    pub(crate) async fn look_up(&self, id: &str) -> Result<Licence, Unlicensed> {
        let path = format!("/license-keys/{id}");
        let response = self.request(LOOK_UP, Method::GET, &path, None).await?;
        let licence = self.licence(&response);
        if response.status == StatusCode::OK && licence != Err(Unlicensed::Unavailable) {
            self.sees_licences.store(true, Ordering::Relaxed);
        }
        if licence == Err(Unlicensed::Refused) && !self.sees_licences.load(Ordering::Relaxed) {
            tracing::error!(
                "Polar has found no licence yet: is the token of another organisation?"
            );
            return Err(Unlicensed::Unavailable);
        }
        if licence == Err(Unlicensed::Refused) {
            self.endings.record_licence(id, None);
        }
        licence
    }

    /// Reports usage, and returns the events that Polar has counted. Polar accepts all events of a
    /// request or none. If it refuses some, for example since a customer was deleted, the others are
    /// sent again. If the future is dropped, Polar may have counted the events.
    pub(crate) async fn report(&self, mut events: Vec<UsageEvent>) -> Vec<UsageEvent> {
        while !events.is_empty() {
            let body = json!({"events": events.iter().map(describe).collect::<Vec<_>>()});
            let path = "/events/ingest";
            let response = self.request(REPORT, Method::POST, path, Some(&body));
            let Ok(response) = response.await else {
                return Vec::new();
            };
            let json = response.json();
            if response.status == StatusCode::OK && json["inserted"].is_u64() {
                break;
            }
            let refused = refused(&json);
            let sent = events.len();
            let indexed = events.into_iter().enumerate();
            let others = indexed.filter(|(index, _)| !refused.contains(index));
            events = others.map(|(_, event)| event).collect();
            if response.status != StatusCode::UNPROCESSABLE_ENTITY || events.len() == sent {
                log_unexpected(&response);
                return Vec::new();
            }
            let licences = sent - events.len();
            tracing::error!(licences, "Polar refuses to count the usage of licences");
        }
        events
    }

    async fn request(
        &self,
        request: RequestKind,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpResponse, Unlicensed> {
        if self.back_off.is_on() {
            return Err(Unlicensed::Unavailable);
        }
        let response = self.client.request(method, path, body, TIMEOUT);
        let response = response.await.map_err(|error| {
            request.counter(FAILED).increment(1);
            tracing::warn!(%error, "a request to Polar failed");
            Unlicensed::Unavailable
        })?;
        let outcome = match response.status {
            StatusCode::TOO_MANY_REQUESTS => {
                let time = response.retry_after().unwrap_or(BACK_OFF).min(LONGEST_BACK_OFF);
                let back_off =
                    if request == VALIDATE { &self.validations_back_off } else { &self.back_off };
                back_off.begin(time);
                tracing::warn!(seconds = time.as_secs(), "Polar limits the rate: requests pause");
                THROTTLED
            }
            StatusCode::UNAUTHORIZED => {
                tracing::error!(
                    "Polar refuses the organisation's token: it is wrong or has expired"
                );
                TOKEN_REFUSED
            }
            StatusCode::FORBIDDEN => {
                let scope = request.scope;
                tracing::error!(
                    "Polar refuses the organisation's token: it needs the scope {scope}"
                );
                TOKEN_REFUSED
            }
            status => {
                let is_answer = status.is_success() || status.is_client_error();
                request.counter(if is_answer { ANSWERED } else { FAILED }).increment(1);
                return Ok(response);
            }
        };
        request.counter(outcome).increment(1);
        Err(Unlicensed::Unavailable)
    }

    /// The licence in a response.
    fn licence(&self, response: &HttpResponse) -> Result<Licence, Unlicensed> {
        let licence = match response.status {
            StatusCode::OK => self.parse(response),
            // Only this body means that there is no such licence. A wrong path also returns 404.
            StatusCode::NOT_FOUND if response.json()["error"] == "ResourceNotFound" => {
                Some(Err(Unlicensed::Refused))
            }
            _ => None,
        };
        licence.unwrap_or_else(|| {
            log_unexpected(response);
            Err(Unlicensed::Unavailable)
        })
    }

    fn parse(&self, response: &HttpResponse) -> Option<Result<Licence, Unlicensed>> {
        let described: Described = serde_json::from_slice(&response.body).ok()?;
        if described.organization_id != self.organisation || !is_name(&described.id) {
            return None;
        }
        let expires = match described.expires_at {
            Some(time) => Some(parse_time(&time)?),
            None => None,
        };
        let licence = Licence {
            reference: described.id,
            identity: Identity::of_licence(&described.customer_id)?,
            user: described.user_id.as_str().and_then(Identity::of_licence),
            is_described: true,
            expires,
            allowance: described.limit_usage,
            period: self.period,
            // Polar's own count is never reset.
            used_elsewhere: if self.period == Period::Total { described.usage } else { 0 },
            limits: LicenceLimits::default(),
        };
        let is_ours = self.benefits.is_empty() || self.benefits.contains(&described.benefit_id);
        let is_valid = is_ours && described.status == Status::Granted && !licence.has_expired();
        self.endings.record_licence(&licence.reference, is_valid.then_some(&described.key));
        Some(is_valid.then_some(licence).ok_or(Unlicensed::Refused))
    }
}

impl BackOff {
    fn begin(&self, time: Duration) {
        *self.0.lock() = Some(SystemClock.now() + time);
    }

    fn is_on(&self) -> bool {
        let until = *self.0.lock();
        until.is_some_and(|until| SystemClock.now() < until)
    }
}

fn describe(event: &UsageEvent) -> Value {
    json!({
        "name": EVENT,
        "customer_id": event.record.identity,
        "external_id": event.id(),
        "metadata": {"attempts": event.attempts, "license_key_id": event.record.licence},
    })
}

/// The indexes of invalid events: `{"detail":[{"loc":["body","events",3,"customer_id"],…}]}`.
fn refused(json: &Value) -> Vec<usize> {
    let details = json["detail"].as_array().into_iter().flatten();
    let indexes = details.filter_map(|detail| detail["loc"][2].as_u64());
    indexes.filter_map(|index| usize::try_from(index).ok()).collect()
}

/// The body is not logged, since it may contain a licence key.
fn log_unexpected(response: &HttpResponse) {
    let status = response.status.as_u16();
    tracing::error!(status, "an unexpected response of Polar is ignored");
}
