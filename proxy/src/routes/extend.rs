//! `POST /lock/extend`: lets a held lock last longer.

use std::borrow::Cow;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::prelude::*;
use everlock::internal::{MAX_MIN_HOLD, MIN_LEASE, NewLease};
use everlock::{Error, Receipt};
use hyper::StatusCode;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Number;
use utoipa::ToSchema;

use super::common::failure::failure;
use super::common::fields::{integer, lease_time};
use super::common::held::{Held, HeldFields};
use super::common::{limited, locks, outage};
use crate::app::App;
use crate::identity::Caller;
use crate::millis::millis;
use crate::problem::{Answer, Code, Handled, Problem};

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
    /// See [`check_step`](super::common::fields::check_step).
    #[schema(ignore, value_type = Option<bool>)]
    acquired: Option<IgnoredAny>,
    #[schema(ignore, value_type = Option<bool>)]
    extended: Option<IgnoredAny>,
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

pub(crate) async fn handle(app: &App, caller: &Caller, request: ExtendRequest) -> Handled {
    let arrived = app.redlock.now();
    let (held, lease) = request.check(caller.max_lease(app.max_lease()), arrived)?;
    let refusal = app.identity_limits.request(caller, true).err();
    let _turn = limited::if_held(app, caller, &held, refusal).await?;
    let namespaces = app.authenticator.namespaces_to_extend(caller).await?;
    let extended = locks::extend(app, caller, namespaces, &held, lease).await;
    let (identity, owner) = (caller.identity.as_str(), held.owner.as_str());
    match &extended {
        Ok((extension, _)) => {
            app.insights.extended(identity, &held.key);
            limited::extended(app, caller, &held, extension.remaining());
        }
        Err(Error::NotHeld { .. } | Error::HeldByAnother { .. } | Error::Lost) => {
            app.insights.late_extension(identity, &held.key, owner);
        }
        Err(_) => {}
    }
    let (extension, step) = extended.map_err(|error| match error {
        // The client may have renewed the lock by another request meanwhile.
        Error::Lost if !held.has_expired(arrived) => outage::late_extension(held.soft_fail),
        error => failure(app, "extend", &error, held.soft_fail),
    })?;
    let valid_from = SystemClock.now();
    let validity = extension.remaining();
    let body = ExtendResponse {
        extended: true,
        validity: Some(millis(validity)),
        renew_within: app.redlock.renew_within(validity).map(millis),
        step: Some(step.to_string()),
        ..ExtendResponse::default()
    };
    let mut answer = Answer::json(StatusCode::OK, &body);
    answer.valid_from = Some(valid_from);
    Ok(answer)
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
