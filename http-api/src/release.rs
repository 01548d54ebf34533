//! The request and the response of `/lock/release`.

use std::borrow::Cow;

use everlock::Released;
use everlock::protocol::Step;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::code::Code;
use crate::fields::Invalid;
use crate::held::{Held, HeldFields};
use crate::job::{Ending, RunEnd, check_schedule};

/// A request to release a lock.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "key": "orders:42", "uuid": "0192f0c1-7a52-7cc4-9d0e-3f5a2b1c4d5e",
})))]
pub struct ReleaseRequest {
    /// The resource to lock: any text of 1 to 512 bytes of UTF-8.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 512))]
    key: String,
    /// The uuid with which the lock was acquired: 1 to 128 bytes of UTF-8.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    uuid: String,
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
    /// `config.minHold` in the response to the acquire. The lock stays until this time after the acquire. Without
    /// it, the lock is free at once.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 2_678_400_000_u64, default = 0))]
    min_hold: Option<Number>,
    /// How the run of a job has ended: `succeeded`, `failed`, `stopped`, or `ended` if that is not known. It needs `period`.
    /// It is also recorded if the lock is lost. Unless `minHold` is 0, the lock stays for as long as the job needs.
    #[cfg_attr(feature = "openapi", schema(pattern = "^(succeeded|failed|stopped|ended)$"))]
    outcome: Option<String>,
    /// With the outcome `failed`: the exit code of a command.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 255))]
    exit_code: Option<Number>,
    /// With the outcome `stopped`: `lost`, `revoked`, `held_too_long`, or by default `cancelled`.
    #[cfg_attr(feature = "openapi", schema(pattern = "^(lost|revoked|held_too_long|cancelled)$"))]
    reason: Option<String>,
    /// With `outcome`: `period` of the acquire.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 5_356_800_000_u64))]
    period: Option<Number>,
    /// With `outcome`: `retries` of the acquire.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 10, default = 0))]
    retries: Option<Number>,
    /// `step` in the last response to an acquire or an extension. With it, a late release can't end a later
    /// acquisition of the uuid.
    #[cfg_attr(feature = "openapi", schema(pattern = r"^[0-9]{1,16}(\.[0-9]{1,16})*$"))]
    step: Option<String>,
    /// See [`check_step`](crate::fields::check_step).
    #[cfg_attr(feature = "openapi", schema(ignore, value_type = Option<bool>))]
    acquired: Option<IgnoredAny>,
    #[cfg_attr(feature = "openapi", schema(ignore, value_type = Option<bool>))]
    extended: Option<IgnoredAny>,
}

impl ReleaseRequest {
    /// Checks the request against the bounds of its fields.
    pub fn check(self) -> Result<Held, Invalid> {
        let ending =
            Ending { outcome: self.outcome, exit_code: self.exit_code, reason: self.reason };
        let has_min_hold = self.min_hold.is_some();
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
        let held = fields.check()?;
        let Some(outcome) = ending.check()? else { return Ok(held) };
        let job = check_schedule(self.period, self.retries)?;
        let job =
            job.ok_or_else(|| Invalid::new("outcome needs period: send that of the acquire"))?;
        held.ending_run(RunEnd { job, outcome }, has_min_hold)
    }
}

/// The response to a release; `released` says whether the lock was released.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "comments on fields are part of the OpenAPI document")]
pub struct ReleaseResponse {
    pub released: bool,
    /// True if the request has `minHold`, but the nodes had lost the lock with their data. The job can then run again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub min_hold_lost: Option<bool>,
    /// Why the lock was not released.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub code: Option<Code>,
    /// The reason as a sentence; null on success.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub message: Option<Cow<'static, str>>,
    /// If nodes have a later step of the lock than the request named: repeat the release with this one, unless you
    /// have acquired the lock again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub step: Option<String>,
    /// With `held_by_another`: milliseconds until that lease ends unless it is renewed, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after: Option<u64>,
}

impl ReleaseResponse {
    /// The response for a lock that is released. `rest` is the step of what a minority of nodes has kept.
    pub fn of(released: Released, rest: Option<Step>) -> Self {
        Self {
            released: true,
            min_hold_lost: released.min_hold_lost.then_some(true),
            step: rest.map(|step| step.to_string()),
            ..Self::default()
        }
    }
}
