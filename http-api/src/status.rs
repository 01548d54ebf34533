//! The request and the response of `/lock/status`.

use everlock::operator::LockStatus;
use serde::{Deserialize, Serialize};

use crate::fields::{Invalid, MAX_KEY_BYTES, check_length};
use crate::holders::Leftover;
use crate::job::LastRun;
use crate::millis::{millis, millis_up};

/// A request for the state of a lock.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({ "key": "orders:42" })))]
pub struct StatusRequest {
    /// The resource that the lock is for: any text of 1 to 512 bytes of UTF-8.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 512))]
    key: String,
}

impl StatusRequest {
    /// Checks the request against the bounds of its field, and returns the key.
    pub fn check(self) -> Result<String, Invalid> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        Ok(self.key)
    }
}

/// The state of a lock.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "locked": true, "note": "web-1 import", "heldFor": 2_310, "remaining": 27_690, "queueLength": 0,
    "permitsHeld": 0,
})))]
#[allow(clippy::struct_excessive_bools, reason = "they are fields of the API")]
pub struct StatusResponse {
    /// Whether a quorum of nodes has the lock.
    pub locked: bool,
    /// The holder's note: the part of its `uuid` after the first `#`. Null if it has none.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub note: Option<String>,
    /// Milliseconds since the lock was acquired. Null if it is free.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub held_for: Option<u64>,
    /// Milliseconds until the lock is free, unless it is extended or released. Null if it is free.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub remaining: Option<u64>,
    /// The number of requests that wait with `fifo`.
    pub queue_length: u32,
    /// At least this many requests wait, counted as in a list. Only if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub waiters: Option<u32>,
    /// The number of owners that hold the lock with `permits` or `shared`.
    pub permits_held: u32,
    /// Only if it is true: the holder has released the lock, which stays for the rest of its `minHold`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub finished: bool,
    /// Only if it is true: the holder is revoked, and can't extend the lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub revoked: bool,
    /// These owners, the one that has held the lock longest first. Only if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub holders: Vec<PermitHolder>,
    /// The number of writers that wait for them; at most one for each proxy. Only if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub writers_waiting: Option<u32>,
    /// Only if it is true: no owner holds the lock, but so many nodes have `leftovers` that no writer can get it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub blocked: bool,
    /// What nodes have of the lock besides the values of its holders. Only if there is any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub leftovers: Vec<Leftover>,
    /// Only while new locks are paused: the milliseconds until that ends. The lock may have a holder that is not shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub paused_for: Option<u64>,
    /// Only with `pausedFor`: the same for people. The text may change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub warning: Option<String>,
    /// Only for a job with a `period` whose last run is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = LastRun, required = false))]
    pub last_run: Option<LastRun>,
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
            last_run: status.last_run.map(Into::into),
            locked: holder.is_some(),
            finished: holder.is_some_and(|holder| holder.finished),
            revoked: holder.is_some_and(|holder| holder.is_revoked),
            held_for: holder.and_then(|holder| holder.held_for).map(millis),
            remaining: holder.and_then(|holder| holder.remaining).map(millis_up),
            note: status.holder.and_then(|holder| holder.note),
            queue_length: status.queue_length,
            waiters: Some(status.waiters.max(status.queue_length)).filter(|count| *count > 0),
            blocked: status.is_blocked,
            leftovers: status.leftovers.into_iter().map(Into::into).collect(),
            permits_held: status.permits_held,
            holders: status.holders.into_iter().map(sharing).collect(),
            writers_waiting: Some(status.writers_waiting).filter(|count| *count > 0),
        }
    }
}

/// An owner that holds a lock with `permits` or `shared`.
#[derive(Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PermitHolder {
    /// The part of its `uuid` after the first `#`. Null if it has none.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub note: Option<String>,
    /// Milliseconds since it acquired the lock.
    pub held_for: u64,
    /// Milliseconds until its lease ends, unless it is extended.
    pub remaining: u64,
    /// The numbers of its permits.
    pub permit_numbers: Vec<u32>,
    /// Only if it is true: it is revoked, and can't extend the lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub revoked: bool,
}
