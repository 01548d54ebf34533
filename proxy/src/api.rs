//! The types of request and response bodies.
//!
//! Invariant: after `check`, all fields of a request are within their bounds. Times are milliseconds in
//! JSON, and `Duration` in the rest of the proxy.

mod acquired;
mod held;
mod listing;
mod locks;

pub(crate) use self::acquired::{AcquireResponse, receipt};
pub(crate) use self::held::{ExtendRequest, ExtendResponse, Held, ReleaseRequest, ReleaseResponse};
pub(crate) use self::listing::{
    ForceReleaseRequest, ForceReleaseResponse, Leftover, ListRequest, ListResponse, ListedHolder,
    ListedLock, RevokeRequest, RevokeResponse, check_acquisition, keep_first,
};
pub(crate) use self::locks::{AcquireRequest, Config};

use std::ops::RangeInclusive;

use everlock::internal::prelude::*;
use everlock::internal::{MAX_PERMITS, MAX_TOGETHER};
use everlock::operator::LockStatus;
use everlock::protocol::Step;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Number;
use utoipa::ToSchema;

use crate::identity::{MAX_API_KEY_CHARS, MAX_LICENCE_KEY_BYTES};
use crate::millis::{millis, millis_up};
use crate::problem::Problem;

/// The longest key, in bytes.
pub(crate) const MAX_KEY_BYTES: usize = 512;

/// Reads the `step` of a request.
/// The step that a request names. A program that knows no steps may send the whole response to its acquire with each
/// request, which the field `acquired` shows. That step is outdated after the first extension, so it is ignored, unless
/// the program passes on the responses to its extensions, too.
fn check_step(
    text: Option<&str>,
    acquired: Option<IgnoredAny>,
    extended: Option<IgnoredAny>,
) -> Result<Option<Step>, Problem> {
    let text = text.filter(|_| acquired.is_none() || extended.is_some());
    let invalid =
        || Problem::invalid("step is not valid: it takes the step of an earlier response");
    text.map(|text| Step::parse(text).ok_or_else(invalid)).transpose()
}

/// Returns an error if a string is empty or has more than `most` bytes.
pub(crate) fn check_length(field: &str, text: &str, most: usize) -> Result<(), Problem> {
    if (1..=most).contains(&text.len()) {
        return Ok(());
    }
    let bytes = text.len();
    Err(Problem::invalid(format!(
        "{field} has {bytes} bytes: it takes a string of 1 to {most} bytes"
    )))
}

/// Checks the keys that are locked together with another one.
fn check_also(also: Option<Vec<String>>) -> Result<Vec<String>, Problem> {
    let also = also.unwrap_or_default();
    let (given, most) = (also.len(), MAX_TOGETHER - 1);
    if given > most {
        let message = format!("also has {given} keys: it takes up to {most}");
        return Err(Problem::invalid(message));
    }
    for key in &also {
        check_length("a key in also", key, MAX_KEY_BYTES)?;
    }
    Ok(also)
}

/// The number of permits, also of a lock that is `shared`.
fn check_permits(permits: Option<Number>, shared: Option<bool>) -> Result<Option<u32>, Problem> {
    let permits = integer("permits", permits, 1..=MAX_PERMITS.into())?;
    match (permits, shared.unwrap_or(false)) {
        (Some(_), true) => Err(Problem::invalid("permits can't be combined with shared")),
        (None, true) => Ok(Some(MAX_PERMITS)),
        (permits, false) => Ok(permits.and_then(|permits| permits.try_into().ok())),
    }
}

/// Reads an optional integer within bounds. Floats such as 5000.0 are accepted, too.
fn integer(
    field: &str,
    given: Option<Number>,
    bounds: RangeInclusive<u64>,
) -> Result<Option<u64>, Problem> {
    let Some(number) = given else {
        return Ok(None);
    };
    let integer = number.as_u64().or_else(|| {
        let float = number.as_f64().filter(|float| float.fract() == 0.0)?;
        // Adding 0 makes -0.0 positive.
        format!("{:.0}", float + 0.0).parse().ok()
    });
    match integer.filter(|integer| bounds.contains(integer)) {
        Some(integer) => Ok(Some(integer)),
        None => Err(Problem::invalid(format!(
            "{field} is {number}: it takes a whole number from {} to {}",
            bounds.start(),
            bounds.end()
        ))),
    }
}

/// Like [`integer`] for a time that the maximum lease bounds. If it is too long, the error has the remedy.
fn lease_time(
    field: &str,
    given: Option<Number>,
    bounds: RangeInclusive<u64>,
) -> Result<Option<u64>, Problem> {
    let is_too_long = given.as_ref().and_then(Number::as_u64).is_some_and(|it| it > *bounds.end());
    integer(field, given, bounds).map_err(|mut problem| {
        if is_too_long {
            problem.message += everlock::ConfigError::remedy_for_too_long(field);
        }
        problem
    })
}

/// A request for the state of a lock.
#[derive(Deserialize, ToSchema)]
#[schema(example = json!({ "key": "orders:42" }))]
pub(crate) struct StatusRequest {
    /// The resource that the lock is for: any text of 1 to 512 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 512)]
    key: String,
}

impl StatusRequest {
    /// Checks the request against the bounds of its field, and returns the key.
    pub(crate) fn check(self) -> Result<String, Problem> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        Ok(self.key)
    }
}

/// The state of a lock.
#[derive(Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(example = json!({
    "locked": true, "note": "web-1 import", "heldFor": 2_310, "remaining": 27_690, "queueLength": 0,
    "permitsHeld": 0,
}))]
#[allow(clippy::struct_excessive_bools, reason = "they are fields of the API")]
pub(crate) struct StatusResponse {
    /// Whether a quorum of nodes has the lock.
    pub(crate) locked: bool,
    /// The holder's note: the part of its `uuid` after the first `#`. Null if it has none.
    #[schema(required)]
    pub(crate) note: Option<String>,
    /// Milliseconds since the lock was acquired. Null if it is free.
    #[schema(required)]
    pub(crate) held_for: Option<u64>,
    /// Milliseconds until the lock is free, unless it is extended or released. Null if it is free.
    #[schema(required)]
    pub(crate) remaining: Option<u64>,
    /// The number of requests that wait with `fifo`.
    pub(crate) queue_length: u32,
    /// The number of owners that hold the lock with `permits` or `shared`.
    pub(crate) permits_held: u32,
    /// Only if it is true: the holder has released the lock, which stays for the rest of its `minHold`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub(crate) finished: bool,
    /// Only if it is true: the holder is revoked, and can't extend the lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub(crate) revoked: bool,
    /// These owners, the one that has held the lock longest first. Only if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) holders: Vec<PermitHolder>,
    /// The number of writers that wait for them; at most one for each proxy. Only if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) writers_waiting: Option<u32>,
    /// Only if it is true: no owner holds the lock, but so many nodes have `leftovers` that no writer can get it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub(crate) blocked: bool,
    /// What nodes have of the lock besides the values of its holders. Only if there is any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) leftovers: Vec<Leftover>,
    /// Only while new locks are paused: the milliseconds until that ends. The lock may have a holder that is not shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) paused_for: Option<u64>,
    /// Only with `pausedFor`: the same for people. The text may change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) warning: Option<String>,
}

/// An owner that holds a lock with `permits` or `shared`.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PermitHolder {
    /// The part of its `uuid` after the first `#`. Null if it has none.
    #[schema(required)]
    pub(crate) note: Option<String>,
    /// Milliseconds since it acquired the lock.
    pub(crate) held_for: u64,
    /// Milliseconds until its lease ends, unless it is extended.
    pub(crate) remaining: u64,
    /// The numbers of its permits.
    pub(crate) permit_numbers: Vec<u32>,
    /// Only if it is true: it is revoked, and can't extend the lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub(crate) revoked: bool,
}

impl From<LockStatus> for StatusResponse {
    fn from(status: LockStatus) -> Self {
        let holder = status.holder.as_ref();
        let sharing = |holder: everlock::operator::Holder| PermitHolder {
            note: holder.note,
            held_for: millis(holder.held_for.unwrap_or_default()),
            remaining: millis_up(holder.remaining.unwrap_or_default()),
            permit_numbers: holder.permits,
            revoked: holder.is_revoked,
        };
        let paused_for = status.paused_for.map(millis_up);
        let warning = |millis: u64| {
            format!(
                "new locks are paused for {} s, because Redis is new or may have lost data: a holder may exist \
                 that is not shown",
                millis.div_ceil(1_000)
            )
        };
        Self {
            paused_for,
            warning: paused_for.map(warning),
            locked: holder.is_some(),
            finished: holder.is_some_and(|holder| holder.finished),
            revoked: holder.is_some_and(|holder| holder.is_revoked),
            held_for: holder.and_then(|holder| holder.held_for).map(millis),
            remaining: holder.and_then(|holder| holder.remaining).map(millis_up),
            note: status.holder.and_then(|holder| holder.note),
            queue_length: status.queue_length,
            blocked: status.is_blocked,
            leftovers: status.leftovers.into_iter().map(Into::into).collect(),
            permits_held: status.permits_held,
            holders: status.holders.into_iter().map(sharing).collect(),
            writers_waiting: Some(status.writers_waiting).filter(|count| *count > 0),
        }
    }
}

/// A request to create an API key.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(example = json!({ "licenceKey": "your-licence-key" }))]
pub(crate) struct CreateKeyRequest {
    /// The licence's key. Either it or licenseKey is required. If both are given, they must be equal.
    #[schema(min_length = 1, max_length = 512)]
    licence_key: Option<String>,
    /// The other spelling of licenceKey.
    #[schema(min_length = 1, max_length = 512)]
    license_key: Option<String>,
}

/// A request to delete an API key.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(example = json!({ "licenceKey": "your-licence-key", "apiKey": "everlock_…" }))]
#[allow(clippy::struct_field_names, reason = "these are the names in JSON")]
pub(crate) struct DeleteKeyRequest {
    /// The licence's key. Either it or licenseKey is required. If both are given, they must be equal.
    #[schema(min_length = 1, max_length = 512)]
    licence_key: Option<String>,
    /// The other spelling of licenceKey.
    #[schema(min_length = 1, max_length = 512)]
    license_key: Option<String>,
    /// The API key to delete.
    #[schema(min_length = 1, max_length = 512)]
    api_key: String,
}

impl CreateKeyRequest {
    /// The licence to create the key for.
    pub(crate) fn check(&self) -> Result<&str, Problem> {
        licence(self.licence_key.as_deref(), self.license_key.as_deref())
    }
}

impl DeleteKeyRequest {
    /// The licence, and the API key to delete.
    pub(crate) fn check(&self) -> Result<(&str, &str), Problem> {
        let licence = licence(self.licence_key.as_deref(), self.license_key.as_deref())?;
        check_length("apiKey", &self.api_key, MAX_API_KEY_CHARS)?;
        Ok((licence, &self.api_key))
    }
}

/// The licence key, under either spelling. Returns an error if both are given and differ.
fn licence<'a>(british: Option<&'a str>, american: Option<&'a str>) -> Result<&'a str, Problem> {
    if british.zip(american).is_some_and(|(one, other)| one != other) {
        let message = "licenceKey and licenseKey differ: give one of them";
        return Err(Problem::invalid(message));
    }
    let key = british.or(american).ok_or_else(|| {
        Problem::invalid("licenceKey is missing: it takes a string of 1 to 512 bytes")
    })?;
    check_length("licenceKey", key, MAX_LICENCE_KEY_BYTES)?;
    Ok(key.trim())
}

/// A new API key.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ApiKeyResponse {
    /// The API key. It can't be shown again.
    pub(crate) api_key: String,
}

/// The usage of the API key's licence.
#[derive(Serialize, ToSchema)]
pub(crate) struct UsageResponse<'a> {
    pub(crate) identity: &'a str,
    /// The period of the allowance: a month in UTC, such as `2026-11`, or `total`. Null if usage is not counted.
    #[schema(required)]
    pub(crate) period: Option<String>,
    /// Lock acquisition attempts; null if usage is not counted.
    #[schema(required)]
    pub(crate) attempts: Option<u64>,
    /// The allowance; null if there is none.
    #[schema(required)]
    pub(crate) allowance: Option<u64>,
    #[schema(required)]
    pub(crate) remaining: Option<u64>,
}
