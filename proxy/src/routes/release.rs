//! `POST /lock/release`: releases a lock under its owner's uuid.

use std::borrow::Cow;

use everlock::Error;
use hyper::StatusCode;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Number;
use utoipa::ToSchema;

use super::common::failure::failure;
use super::common::held::{Held, HeldFields};
use super::common::limited;
use crate::app::App;
use crate::identity::Caller;
use crate::problem::{Answer, Code, Handled, Problem};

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
    /// See [`check_step`](super::common::fields::check_step).
    #[schema(ignore, value_type = Option<bool>)]
    acquired: Option<IgnoredAny>,
    #[schema(ignore, value_type = Option<bool>)]
    extended: Option<IgnoredAny>,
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

pub(crate) async fn handle(app: &App, caller: &Caller, request: ReleaseRequest) -> Handled {
    let held = request.check()?;
    let released = limited::release(app, caller, &held).await?;
    let (identity, owner) = (caller.identity.as_str(), held.owner.as_str());
    match &released {
        Ok((released, _)) => app.insights.released(identity, &held.key, owner, released.held_for),
        Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => {
            app.insights.late_release(identity, &held.key, owner);
        }
        Err(_) => {}
    }
    let (released, rest) =
        released.map_err(|error| failure(app, "release", &error, held.soft_fail))?;
    let step = rest.map(|step| step.to_string());
    let min_hold_lost = released.min_hold_lost.then_some(true);
    let body =
        ReleaseResponse { released: true, min_hold_lost, step, ..ReleaseResponse::default() };
    Ok(Answer::json(StatusCode::OK, &body))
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
