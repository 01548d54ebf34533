//! `/lock/extend`: its request, its call of the library, and its response.

use std::borrow::Cow;
use std::time::Duration;

use everlock::clock::Moment;
use everlock::internal::prelude::*;
use everlock::internal::{MAX_MIN_HOLD, MIN_LEASE, NewLease};
use everlock::protocol::Step;
use everlock::{Error, Extension, LockRef, Receipt, Redlock};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::code::Code;
use crate::fields::{Invalid, integer, lease_time};
use crate::held::{Held, HeldFields};
use crate::millis::millis;

/// A request to extend a lock. Either `lease` or `extendBy` is required.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "key": "orders:42", "lease": 30_000, "uuid": "0192f0c1-7a52-7cc4-9d0e-3f5a2b1c4d5e",
})))]
pub struct ExtendRequest {
    /// The resource to lock: any text of 1 to 512 bytes of UTF-8.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 512))]
    key: String,
    /// The uuid with which the lock was acquired: 1 to 128 bytes of UTF-8.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    uuid: String,
    /// Milliseconds for which the lock lasts from now, at least. The request can be repeated. A
    /// deployment may have a lower maximum.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 10, maximum = 604_800_000))]
    lease: Option<Number>,
    /// Milliseconds that are added to the lock's current expiry. A repeated request adds them again.
    /// `lease` is then ignored. If the lock would then have more than the deployment's maximum lease left,
    /// the request fails with status 400, and the lock is held as before.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 1, maximum = 604_800_000))]
    extend_by: Option<Number>,
    /// Milliseconds that are left of the last `validity` when the request is sent. With it, the extension also
    /// succeeds on nodes that never got the lock. If the response takes longer, the client must treat the lock as
    /// lost.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 2_678_400_000_u64))]
    valid_for: Option<Number>,
    /// `receipt` in the last response to an acquire, an upgrade or a downgrade. With it and `validFor`, the extension
    /// succeeds while a single node of format 4 waits after a restart or a failover.
    #[cfg_attr(feature = "openapi", schema(pattern = r"^[0-9][0-9.:,-]*$"))]
    receipt: Option<String>,
    /// Whether errors of the lock operation (404, 409, 503) have status 200.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    soft_fail: Option<bool>,
    /// `also` of the acquire.
    #[cfg_attr(feature = "openapi", schema(max_items = 99))]
    also: Option<Vec<String>>,
    /// `config.permits` in the response to the acquire.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 1, maximum = 10_000))]
    permits: Option<Number>,
    /// `shared` of the acquire.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    shared: Option<bool>,
    /// `config.minHold` in the response to the acquire. With it, the validity is at most `lease`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 2_678_400_000_u64, default = 0))]
    min_hold: Option<Number>,
    /// `step` in the last response to an acquire or an extension. A later acquisition of the uuid is not extended.
    #[cfg_attr(feature = "openapi", schema(pattern = r"^[0-9]{1,16}(\.[0-9]{1,16})*$"))]
    step: Option<String>,
    /// See [`check_step`](crate::fields::check_step).
    #[cfg_attr(feature = "openapi", schema(ignore, value_type = Option<bool>))]
    acquired: Option<IgnoredAny>,
    #[cfg_attr(feature = "openapi", schema(ignore, value_type = Option<bool>))]
    extended: Option<IgnoredAny>,
}

impl ExtendRequest {
    /// Checks the request against the bounds of its fields. Also returns the new lease.
    pub fn check(self, max_lease: Duration, now: Moment) -> Result<(Held, NewLease), Invalid> {
        let most = millis(max_lease);
        // `extendBy` wins, since clients add it to the `config` of an acquire, which has a `lease`.
        let lease = if let Some(by) = lease_time("extendBy", self.extend_by, 1..=most)? {
            NewLease::LongerBy(Duration::from_millis(by))
        } else if let Some(lease) = lease_time("lease", self.lease, millis(MIN_LEASE)..=most)? {
            NewLease::AtLeast(Duration::from_millis(lease))
        } else {
            return Err(Invalid::new("lease and extendBy are missing: it takes one of them"));
        };
        let has_permits = self.permits.is_some() || self.shared == Some(true);
        let fields = HeldFields {
            key: self.key,
            uuid: self.uuid,
            soft_fail: self.soft_fail,
            also: self.also,
            permits: self.permits,
            shared: self.shared,
            min_hold: self.min_hold.filter(|_| !has_permits),
            step: self.step,
            acquired: self.acquired,
            extended: self.extended,
        };
        let valid_for = integer("validFor", self.valid_for, 0..=millis(MAX_MIN_HOLD))?;
        let valid_until = valid_for.map(|left| now + Duration::from_millis(left));
        let invalid = || Invalid::new("receipt is not one from the response to an acquire");
        let receipt =
            self.receipt.map(|text| Receipt::parse(&text).ok_or_else(invalid)).transpose()?;
        let mut held = fields.check()?;
        (held.valid_until, held.receipt) = (valid_until, receipt);
        Ok((held, lease))
    }
}

/// Gives a lock its new lease. With the receipt of its grant, the lock outlives a restart of a single node.
pub async fn extend(
    redlock: &Redlock,
    lock: LockRef,
    receipt: Option<&Receipt>,
    lease: NewLease,
) -> Result<Extension, Error> {
    let lock = receipt.into_iter().fold(lock, LockRef::with_receipt);
    match lease {
        NewLease::AtLeast(lease) => redlock.extend(lock, lease).await,
        NewLease::LongerBy(by) => redlock.extend_by(lock, by).await,
    }
}

/// The response to an extension; `extended` says whether the lock is held for longer.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "comments on fields are part of the OpenAPI document")]
pub struct ExtendResponse {
    pub extended: bool,
    /// Why the lock was not extended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub code: Option<Code>,
    /// The reason as a sentence; null on success.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub message: Option<Cow<'static, str>>,
    /// On success: milliseconds for which the lock is valid, counted from the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub validity: Option<u64>,
    /// On success, if the pause of a single node is shorter than the validity: begin the next extension within this many
    /// milliseconds, and repeat a failed one at least as often. Otherwise a restart or a failover can give the lock a
    /// second holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, nullable = false))]
    pub renew_within: Option<u64>,
    /// On success: send it with the next request for this lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub step: Option<String>,
    /// With `held_by_another`: milliseconds until that lease ends unless it is renewed, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after: Option<u64>,
    /// With `invalid_request`, if `lease` or `extendBy` alone exceeds the maximum lease: that maximum in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_lease: Option<u64>,
}

impl ExtendResponse {
    /// The response for a lock that is extended. Its validity counts from this call.
    pub fn of(redlock: &Redlock, extension: &Extension, step: &Step) -> Self {
        let validity = extension.remaining();
        Self {
            extended: true,
            validity: Some(millis(validity)),
            renew_within: redlock.renew_within(validity).map(millis),
            step: Some(step.to_string()),
            ..Self::default()
        }
    }
}
