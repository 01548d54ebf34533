//! The response of `/lock/acquire`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use everlock::internal::prelude::*;
use everlock::internal::{AskAgain, QueuePlace};
use everlock::{Error, Grant, Redlock, Resource};
use serde::{Deserialize, Serialize};

use super::request::AcquireConfig;
use crate::code::{Code, free_in};
use crate::millis::millis;

/// The response to an acquire; `acquired` says whether the lock is acquired.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "acquired": true, "lockAcquisitionAttempts": 1, "message": null,
    "fencingToken": 1_795_304_121_971_545_u64, "validity": 29_694,
    "config": {
        "key": "orders:42", "lease": 30_000, "retryAttempts": 10, "retryDelay": 500,
        "uuid": "0192f0c1-7a52-7cc4-9d0e-3f5a2b1c4d5e", "retryJitter": 0, "fifo": false,
    },
})))]
#[allow(missing_docs, reason = "comments on fields are part of the OpenAPI document")]
pub struct AcquireResponse {
    pub acquired: bool,
    /// 1 + the retries that were made. Absent if the request was refused before the first attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, nullable = false))]
    pub lock_acquisition_attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub config: Option<AcquireConfig>,
    /// Why the lock was not acquired.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub code: Option<Code>,
    /// The reason as a sentence; null on success.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub message: Option<Cow<'static, str>>,
    /// On success: a number that rises with each acquisition of the key, also if the owner repeats
    /// its request. Send it to your storage, which must refuse lower ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "openapi",
        schema(minimum = 1, maximum = 9_007_199_254_740_991_u64, nullable = false)
    )]
    pub fencing_token: Option<u64>,
    /// On success with `also`: the fencing token of each key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub fencing_tokens: Option<BTreeMap<String, u64>>,
    /// On success with `permits` or `shared`: the number of the permit, from 1 on. No other owner has the same one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_001, nullable = false))]
    pub permit: Option<u32>,
    /// On success with a `take` above 1: the numbers of all permits.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub permit_numbers: Option<Vec<u32>>,
    /// On success: milliseconds for which the lock is valid, counted from the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub validity: Option<u64>,
    /// On success with `leaseUpTo`: the `lease` for the lock's extensions, in milliseconds. It is the default of this
    /// deployment for a lock that is renewed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 10, nullable = false))]
    pub renewal_lease: Option<u64>,
    /// On success, if the pause of a single node is shorter than the validity: begin the next extension within this many
    /// milliseconds, and repeat a failed one at least as often. Otherwise a restart or a failover can give the lock a
    /// second holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, nullable = false))]
    pub renew_within: Option<u64>,
    /// On success: send it with the next extension, release, upgrade or downgrade. With `step_outdated`: the present
    /// step.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub step: Option<String>,
    /// On success on a single node: send it with each extension, together with `validFor`. Then the lock outlives a
    /// restart or a failover of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub receipt: Option<String>,
    /// With `contended`: milliseconds until the holder's lease ends unless it is renewed, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after: Option<u64>,
    /// With `contended`: the holder's note, if it has one. Of several holders, it is the one whose lease ends first.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub holder: Option<String>,
    /// With `invalid_request`, if the wait is out of bounds: the longest wait in milliseconds, unless it is 300000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_wait: Option<u64>,
    /// With `invalid_request`, if `lease` or `minHold` is refused for exceeding the maximum lease: that maximum in
    /// milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_lease: Option<u64>,
    /// With `contended` and `fifo`: how many requests were before this one in the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub position: Option<u32>,
    /// With `keepPlace`, if the request had a place in the queue: send it with the next request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub place: Option<String>,
    /// With `keepPrecedence`, if the request has waited: send it with the next request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub precedence: Option<String>,
    /// With `contended` and `retries`, if the run in the way may need a retry: send the request again after this many
    /// milliseconds. Without it, the job is skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ask_again_in: Option<u64>,
    /// With `askAgainIn`: send it with that request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub standby: Option<bool>,
}

impl AcquireResponse {
    /// The response for a lock that is acquired. If it has several keys, `prefix` is the number of bytes before
    /// each key in its name on the nodes.
    pub fn granted(redlock: &Redlock, grant: &Grant, prefix: Option<usize>) -> Self {
        let tokens = prefix.map(|prefix| {
            let tokens = grant.tokens().into_iter();
            let key = |name: &Resource| Some(name.as_str().get(prefix..)?.to_owned());
            let tokens = tokens.filter_map(|(name, token)| Some((key(&name)?, token.as_u64())));
            tokens.collect()
        });
        let validity = grant.remaining();
        Self {
            acquired: true,
            lock_acquisition_attempts: Some(grant.attempts()),
            fencing_token: Some(grant.token().as_u64()),
            fencing_tokens: tokens,
            permit: grant.permit(),
            permit_numbers: Some(grant.permits()).filter(|numbers| numbers.len() > 1),
            validity: Some(millis(validity)),
            renew_within: redlock.renew_within(validity).map(millis),
            ..Self::default()
        }
    }

    /// The response for a lock that is not acquired. `error` is that of the library, if the call has ended with one.
    pub fn refused(
        config: AcquireConfig,
        attempts: u32,
        code: Code,
        message: Cow<'static, str>,
        error: Option<&Error>,
    ) -> Self {
        let position = match error {
            // Without a position, only the holder is before this request.
            Some(Error::Contended { report, .. }) if config.fifo => {
                Some(report.position().unwrap_or(0))
            }
            _ => None,
        };
        let step = match error {
            Some(Error::StepOutdated { step }) => Some(step.to_string()),
            _ => None,
        };
        Self {
            // The first attempt may have been dropped before it was counted.
            lock_acquisition_attempts: Some(attempts.max(1)),
            place: config.place.as_ref().filter(|_| config.fifo).and_then(QueuePlace::text),
            precedence: config.place.as_ref().filter(|_| !config.fifo).and_then(QueuePlace::text),
            config: Some(config),
            code: Some(code),
            message: Some(message),
            retry_after: error.and_then(free_in),
            holder: error.and_then(Error::holder).map(str::to_owned),
            step,
            position,
            ..Self::default()
        }
    }

    /// Tells the caller of a job whether to ask again.
    #[must_use]
    pub fn with_next(self, next: Option<AskAgain>) -> Self {
        let (ask_again_in, standby) = next.map(|it| (millis(it.after), it.is_standby)).unzip();
        Self { ask_again_in, standby, ..self }
    }
}
