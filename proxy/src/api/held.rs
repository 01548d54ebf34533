//! The requests and responses of `/lock/extend` and `/lock/release`.

use std::borrow::Cow;
use std::time::Duration;

use everlock::clock::Moment;
use everlock::internal::prelude::*;
use everlock::internal::{MAX_MIN_HOLD, MAX_OWNER_BYTES, MIN_LEASE, NewLease};
use everlock::protocol::Step;
use everlock::{LockRef, OwnerId, Receipt, Resource};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Number;
use utoipa::ToSchema;

use super::{
    MAX_KEY_BYTES, check_also, check_length, check_permits, check_step, integer, lease_time,
};
use crate::millis::millis;
use crate::problem::{Code, Problem};

/// A request to extend a lock. Either `lease` or `extendBy` is required.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(example = json!({
    "key": "orders:42", "lease": 30_000, "uuid": "0192f0c1-7a52-7cc4-9d0e-3f5a2b1c4d5e",
}))]
pub(crate) struct ExtendRequest {
    /// The resource to lock: any text of 1 to 512 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 512)]
    key: String,
    /// The uuid with which the lock was acquired: 1 to 128 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 128)]
    uuid: String,
    /// Milliseconds for which the lock lasts from now, at least. The request can be repeated. A
    /// deployment may have a lower maximum.
    #[schema(value_type = Option<u64>, minimum = 10, maximum = 604_800_000)]
    lease: Option<Number>,
    /// Milliseconds that are added to the lock's current expiry. A repeated request adds them again.
    /// `lease` is then ignored. A deployment may have a lower maximum.
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 604_800_000)]
    extend_by: Option<Number>,
    /// Milliseconds that are left of the last `validity` when the request is sent. With it, the extension also
    /// succeeds on nodes that never got the lock. If the response takes longer, the client must treat the lock as
    /// lost.
    #[schema(value_type = Option<u64>, minimum = 0, maximum = 2_678_400_000_u64)]
    valid_for: Option<Number>,
    /// `receipt` in the last response to an acquire, an upgrade or a downgrade. With it and `validFor`, the extension
    /// succeeds while a single node of format 4 waits after a restart or a failover.
    #[schema(pattern = r"^[0-9][0-9.:,-]*$")]
    receipt: Option<String>,
    /// Whether errors of the lock operation (404, 409, 503) have status 200.
    #[schema(default = false)]
    soft_fail: Option<bool>,
    /// `also` of the acquire.
    #[schema(max_items = 99)]
    also: Option<Vec<String>>,
    /// `config.permits` in the response to the acquire.
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 10_000)]
    permits: Option<Number>,
    /// `shared` of the acquire.
    #[schema(default = false)]
    shared: Option<bool>,
    /// `config.minHold` in the response to the acquire. With it, the validity is at most `lease`.
    #[schema(value_type = Option<u64>, minimum = 0, maximum = 2_678_400_000_u64, default = 0)]
    min_hold: Option<Number>,
    /// `step` in the last response to an acquire or an extension. A later acquisition of the uuid is not extended.
    #[schema(pattern = r"^[0-9]{1,16}(\.[0-9]{1,16})*$")]
    step: Option<String>,
    /// See [`check_step`].
    #[schema(ignore, value_type = Option<bool>)]
    acquired: Option<IgnoredAny>,
    #[schema(ignore, value_type = Option<bool>)]
    extended: Option<IgnoredAny>,
}

/// A request to release a lock.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(example = json!({
    "key": "orders:42", "uuid": "0192f0c1-7a52-7cc4-9d0e-3f5a2b1c4d5e",
}))]
pub(crate) struct ReleaseRequest {
    /// The resource to lock: any text of 1 to 512 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 512)]
    key: String,
    /// The uuid with which the lock was acquired: 1 to 128 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 128)]
    uuid: String,
    /// Whether errors of the lock operation (404, 409, 503) have status 200.
    #[schema(default = false)]
    soft_fail: Option<bool>,
    /// `also` of the acquire.
    #[schema(max_items = 99)]
    also: Option<Vec<String>>,
    /// `config.permits` in the response to the acquire.
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 10_000)]
    permits: Option<Number>,
    /// `shared` of the acquire.
    #[schema(default = false)]
    shared: Option<bool>,
    /// `config.minHold` in the response to the acquire. The lock stays until this time after the acquire. Without
    /// it, the lock is free at once.
    #[schema(value_type = Option<u64>, minimum = 0, maximum = 2_678_400_000_u64, default = 0)]
    min_hold: Option<Number>,
    /// `step` in the last response to an acquire or an extension. With it, a late release can't end a later
    /// acquisition of the uuid.
    #[schema(pattern = r"^[0-9]{1,16}(\.[0-9]{1,16})*$")]
    step: Option<String>,
    /// See [`check_step`].
    #[schema(ignore, value_type = Option<bool>)]
    acquired: Option<IgnoredAny>,
    #[schema(ignore, value_type = Option<bool>)]
    extended: Option<IgnoredAny>,
}

/// The lock to extend or release. Its fields are within their bounds.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) key: String,
    pub(crate) also: Vec<String>,
    pub(crate) permits: Option<u32>,
    pub(crate) owner: OwnerId,
    min_hold: Duration,
    /// The end of the validity, if the client has stated it.
    pub(crate) valid_until: Option<Moment>,
    pub(crate) receipt: Option<Receipt>,
    /// The step that the request follows, if the client has named it.
    pub(crate) step: Option<Step>,
    pub(crate) soft_fail: bool,
}

impl ExtendRequest {
    /// Checks the request against the bounds of its fields. Also returns the new lease.
    pub(crate) fn check(
        self,
        max_lease: Duration,
        now: Moment,
    ) -> Result<(Held, NewLease), Problem> {
        let most = millis(max_lease);
        // `extendBy` wins, since clients add it to the `config` of an acquire, which has a `lease`.
        let lease = if let Some(by) = lease_time("extendBy", self.extend_by, 1..=most)? {
            NewLease::LongerBy(Duration::from_millis(by))
        } else if let Some(lease) = lease_time("lease", self.lease, millis(MIN_LEASE)..=most)? {
            NewLease::AtLeast(Duration::from_millis(lease))
        } else {
            return Err(Problem::invalid("lease and extendBy are missing: it takes one of them"));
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
        let problem = || Problem::invalid("receipt is not one from the response to an acquire");
        let receipt =
            self.receipt.map(|text| Receipt::parse(&text).ok_or_else(problem)).transpose()?;
        let mut held = fields.check()?;
        (held.valid_until, held.receipt) = (valid_until, receipt);
        Ok((held, lease))
    }
}

impl ReleaseRequest {
    /// Checks the request against the bounds of its fields.
    pub(crate) fn check(self) -> Result<Held, Problem> {
        let fields = HeldFields {
            key: self.key,
            uuid: self.uuid,
            soft_fail: self.soft_fail,
            also: self.also,
            permits: self.permits,
            shared: self.shared,
            min_hold: self.min_hold,
            step: self.step,
            acquired: self.acquired,
            extended: self.extended,
        };
        fields.check()
    }
}

/// The fields with which an extension and a release name their lock, as the client has sent them.
pub(crate) struct HeldFields {
    pub(crate) key: String,
    pub(crate) uuid: String,
    pub(crate) soft_fail: Option<bool>,
    pub(crate) also: Option<Vec<String>>,
    pub(crate) permits: Option<Number>,
    pub(crate) shared: Option<bool>,
    pub(crate) min_hold: Option<Number>,
    pub(crate) step: Option<String>,
    pub(crate) acquired: Option<IgnoredAny>,
    pub(crate) extended: Option<IgnoredAny>,
}

impl HeldFields {
    /// Checks the fields against their bounds.
    pub(crate) fn check(self) -> Result<Held, Problem> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        check_length("uuid", &self.uuid, MAX_OWNER_BYTES)?;
        let also = check_also(self.also)?;
        let permits = check_permits(self.permits, self.shared)?;
        if permits.is_some() && !also.is_empty() {
            return Err(Problem::invalid("permits can't be combined with also"));
        }
        let min_hold = integer("minHold", self.min_hold, 0..=millis(MAX_MIN_HOLD))?.unwrap_or(0);
        if permits.is_some() && min_hold > 0 {
            let message = "minHold can't be combined with permits or shared here: the lease covers it, so \
                           send no release before it is over";
            return Err(Problem::invalid(message));
        }
        Ok(Held {
            min_hold: Duration::from_millis(min_hold),
            valid_until: None,
            receipt: None,
            step: check_step(self.step.as_deref(), self.acquired, self.extended)?,
            key: self.key,
            also,
            permits,
            owner: OwnerId::new(self.uuid).expect("its length was checked"),
            soft_fail: self.soft_fail.unwrap_or(false),
        })
    }
}

impl Held {
    /// Whether the validity that the client has stated is over.
    pub(crate) fn has_expired(&self, now: Moment) -> bool {
        self.valid_until.is_some_and(|end| end <= now)
    }

    /// The lock for the library. `resource` translates keys to names.
    pub(crate) fn holding(&self, resource: impl Fn(&str) -> Resource) -> LockRef {
        let held = LockRef::from((&resource(&self.key), &self.owner));
        let held = match self.permits {
            Some(permits) => held.permits(permits),
            None => held,
        };
        let held = match self.valid_until {
            Some(end) => held.valid_until(end),
            None => held,
        };
        held.also(self.also.iter().map(|key| resource(key))).min_hold(self.min_hold)
    }
}

/// The response to an extension; `extended` says whether the lock is held for longer.
#[derive(Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExtendResponse {
    pub(crate) extended: bool,
    /// Why the lock was not extended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) code: Option<Code>,
    /// The reason as a sentence; null on success.
    #[schema(required)]
    pub(crate) message: Option<Cow<'static, str>>,
    /// On success: milliseconds for which the lock is valid, counted from the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) validity: Option<u64>,
    /// On success, if the pause of a single node is shorter than the validity: begin the next extension within this many
    /// milliseconds, and repeat a failed one at least as often. Otherwise a restart or a failover can give the lock a
    /// second holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, nullable = false)]
    pub(crate) renew_within: Option<u64>,
    /// On success: send it with the next request for this lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) step: Option<String>,
    /// With `held_by_another`: milliseconds until that lease ends unless it is renewed, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) retry_after: Option<u64>,
}

/// The response to a release; `released` says whether the lock was released.
#[derive(Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReleaseResponse {
    pub(crate) released: bool,
    /// True if the request has `minHold`, but the nodes had lost the lock with their data. The job can then run again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) min_hold_lost: Option<bool>,
    /// Why the lock was not released.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) code: Option<Code>,
    /// The reason as a sentence; null on success.
    #[schema(required)]
    pub(crate) message: Option<Cow<'static, str>>,
    /// If nodes have a later step of the lock than the request named: repeat the release with this one, unless you
    /// have acquired the lock again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) step: Option<String>,
    /// With `held_by_another`: milliseconds until that lease ends unless it is renewed, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) retry_after: Option<u64>,
}
