//! How a client names a lock that it holds, in an extension or a release.

use std::time::Duration;

use everlock::clock::Moment;
use everlock::internal::prelude::*;
use everlock::internal::{MAX_MIN_HOLD, MAX_OWNER_BYTES};
use everlock::protocol::Step;
use everlock::{Error, LockRef, OwnerId, Receipt, Redlock, Resource};
use serde::de::IgnoredAny;
use serde_json::Number;

use crate::fields::{
    Invalid, MAX_KEY_BYTES, check_also, check_length, check_permits, check_step, integer,
};
use crate::job::RunEnd;
use crate::millis::millis;

/// A longer receipt might not fit into the body of an extension. It takes hundreds of scattered permits.
const MAX_RECEIPT_BYTES: usize = 4_096;

/// The receipt for a response. Only a single node has reclaims, and it may be upgraded while the lock is held.
pub fn receipt(redlock: &Redlock, of: impl FnOnce() -> Option<Receipt>) -> Option<String> {
    let text = (redlock.node_count() == 1).then(of)??.to_string();
    (text.len() <= MAX_RECEIPT_BYTES).then_some(text)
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
    pub(crate) fn check(self) -> Result<Held, Invalid> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        check_length("uuid", &self.uuid, MAX_OWNER_BYTES)?;
        let also = check_also(self.also)?;
        let permits = check_permits(self.permits, self.shared)?;
        if permits.is_some() && !also.is_empty() {
            return Err(Invalid::new("permits can't be combined with also"));
        }
        let min_hold = integer("minHold", self.min_hold, 0..=millis(MAX_MIN_HOLD))?.unwrap_or(0);
        if permits.is_some() && min_hold > 0 {
            let message = "minHold can't be combined with permits or shared here: the lease covers it, so \
                           send no release before it is over";
            return Err(Invalid::new(message));
        }
        Ok(Held {
            min_hold: Duration::from_millis(min_hold),
            valid_until: None,
            receipt: None,
            run: None,
            step: check_step(self.step.as_deref(), self.acquired, self.extended)?,
            key: self.key,
            also,
            permits,
            owner: OwnerId::new(self.uuid).expect("its length was checked"),
            soft_fail: self.soft_fail.unwrap_or(false),
        })
    }
}

/// The lock to extend or release. Its fields are within their bounds.
#[derive(Debug)]
pub struct Held {
    /// The first key.
    pub key: String,
    /// The keys that were locked together with `key`.
    pub also: Vec<String>,
    /// The number of permits, also of a lock that is shared.
    pub permits: Option<u32>,
    /// The `uuid` of the request.
    pub owner: OwnerId,
    min_hold: Duration,
    /// The end of the validity, if the client has stated it.
    pub valid_until: Option<Moment>,
    /// The receipt of the grant, if an extension has it.
    pub receipt: Option<Receipt>,
    /// The end of a job's run, if a release has an outcome.
    pub run: Option<RunEnd>,
    /// The step that the request follows, if the client has named it.
    pub step: Option<Step>,
    /// Whether the request has `softFail`.
    pub soft_fail: bool,
}

impl Held {
    /// Makes it the release after a run. That has the job's minimum hold, unless the client has stated one.
    pub(crate) fn ending_run(mut self, run: RunEnd, has_min_hold: bool) -> Result<Self, Invalid> {
        if self.permits.is_some() || !self.also.is_empty() {
            return Err(Invalid::new("outcome can't be combined with permits, shared or also"));
        }
        if !has_min_hold {
            self.min_hold = run.job.min_hold_after(run.outcome);
        }
        // Keeping the lock is a further step, which the client does not know.
        self.step.take_if(|_| run.job.keeps_lock_after(run.outcome));
        Ok(Self { run: Some(run), ..self })
    }

    /// Ends the run of the job with this name, before the release. Returns whether the lock has lost its minimum hold. After
    /// an error, the lock must not be released, so that the client can repeat its request.
    pub async fn end_run(
        &self,
        redlock: &Redlock,
        name: impl FnOnce() -> Resource,
    ) -> Result<bool, Error> {
        let Some(RunEnd { job, outcome }) = self.run else { return Ok(false) };
        Ok(!redlock.end_run((&name(), &self.owner), job, outcome, Duration::ZERO).await?)
    }

    /// Whether the validity that the client has stated is over.
    pub fn has_expired(&self, now: Moment) -> bool {
        self.valid_until.is_some_and(|end| end <= now)
    }

    /// The lock for the library. `resource` translates keys to names. The call follows `step`, and not the field
    /// of that name, since a lock with two names has a part of that field for each.
    pub fn lock(&self, resource: impl Fn(&str) -> Resource, step: Option<&Step>) -> LockRef {
        let held = LockRef::from((&resource(&self.key), &self.owner));
        let held = match self.permits {
            Some(permits) => held.permits(permits),
            None => held,
        };
        let held = match self.valid_until {
            Some(end) => held.valid_until(end),
            None => held,
        };
        let held = held.also(self.also.iter().map(|key| resource(key))).min_hold(self.min_hold);
        match step {
            Some(step) => held.after(step),
            None => held,
        }
    }
}
