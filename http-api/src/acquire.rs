//! The request and the response of `/lock/acquire`.
//!
//! Invariant: only the checks of an [`AcquireRequest`] create an [`AcquireConfig`], so its options are valid for the library.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use everlock::internal::prelude::*;
use everlock::internal::{
    AskAgain, Caller, DEFAULT_LEASE, KindOptions, LONGEST_MAX_LEASE, MAX_DELAY, MAX_MIN_HOLD,
    MAX_OWNER_BYTES, MAX_PERMITS, MAX_RETRIES, MIN_LEASE, Minimum, QueuePlace, SHORTEST_DELAY,
    Schedule, Spec, Tentative, Wait,
};
use everlock::protocol::Step;
use everlock::{Error, Grant, OwnerId, Redlock, Resource};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::code::{Code, free_in};
use crate::fields::{
    Invalid, MAX_KEY_BYTES, check_also, check_length, check_step, integer, lease_time,
};
use crate::job::check_schedule;
use crate::millis::millis;

/// Time for the attempts themselves, in addition to the delays between them.
const ATTEMPTS_TIME: Duration = Duration::from_secs(5);
/// The defaults of Evermind's documentation.
const RETRY_ATTEMPTS: u64 = 10;
const RETRY_DELAY: u64 = 500;
const MAX_PRECEDENCE_BYTES: usize = 64;

/// A request to acquire a lock.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "key": "orders:42", "lease": 30_000, "uuid": "0192f0c1-7a52-7cc4-9d0e-3f5a2b1c4d5e",
})))]
pub struct AcquireRequest {
    /// The resource to lock: any text of 1 to 512 bytes of UTF-8.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 512))]
    key: String,
    /// Milliseconds for which the lock is held unless it is extended or released. A deployment may
    /// have a lower maximum. If that is below 10000, it is also the default.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 10, maximum = 604_800_000, default = 10_000))]
    lease: Option<Number>,
    /// For a client that renews the lock: lets the proxy raise `lease` to the default that suits its servers, but not above
    /// this many milliseconds. `config.lease` has the result, and `renewalLease` the lease for extensions. It has no
    /// effect with a `minHold` that the lease covers.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 10, maximum = 604_800_000))]
    lease_up_to: Option<Number>,
    /// The longest wait for the lock, in milliseconds; 0 makes one attempt. The number of retries is then
    /// unlimited unless `retryAttempts` is given, too. The default maximum of a deployment is 300000.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 86_400_000))]
    wait: Option<Number>,
    /// Retries after the first attempt. Without `wait`, retryAttempts × (retryDelay + retryJitter)
    /// may not exceed the deployment's longest wait.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 100_000, default = 10))]
    retry_attempts: Option<Number>,
    /// Milliseconds between attempts.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 3_600_000, default = 500))]
    retry_delay: Option<Number>,
    /// A random time of up to this many milliseconds is added to each delay.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 3_600_000, default = 0))]
    retry_jitter: Option<Number>,
    /// The lock's owner, with which the lock can be extended and released: 1 to 128 bytes of UTF-8,
    /// by default a new `UUIDv7`. A request with the uuid that holds the lock succeeds, with a new,
    /// higher fencing token. The text after the first `#` is a note, which others see as the holder's name.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    uuid: Option<String>,
    /// Whether errors of the lock operation (404, 409, 503) have status 200.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    soft_fail: Option<bool>,
    /// Wait in a queue: first in, first out among all requests with `fifo`.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    fifo: Option<bool>,
    /// More keys to lock together with `key`: all or none. Can't be combined with `fifo`, `permits`, `shared`
    /// and `exclusive`.
    #[cfg_attr(feature = "openapi", schema(max_items = 99))]
    also: Option<Vec<String>>,
    /// How many owners can hold the lock at the same time. There are never more than any holder has asked for.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 1, maximum = 10_000))]
    permits: Option<Number>,
    /// Share the lock with other requests that have `shared`, but not with a writer. It is the
    /// same as 10000 `permits`.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    shared: Option<bool>,
    /// Acquire the lock as a writer. A plain lock also waits for all readers. It limits `minHold` to the maximum lease.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    exclusive: Option<bool>,
    /// How many of the `permits` to take, all or none.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 1, maximum = 10_000, default = 1))]
    take: Option<Number>,
    /// Like `shared`, with the right to `upgrade`. Only one reader has it.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    upgradable: Option<bool>,
    /// Make `uuid`, an `upgradable` reader, the writer. Keep extending the read lock while this waits.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    upgrade: Option<bool>,
    /// Make `uuid`, which holds the lock alone, a reader.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    downgrade: Option<bool>,
    /// Milliseconds for which the lock stays at least, also if it is not extended, and if it is released with the
    /// same `minHold`. If the response has no `config.minHold`, the lease was raised to this time instead.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 2_678_400_000_u64, default = 0))]
    min_hold: Option<Number>,
    /// Makes the lock that of a job which each machine starts once in this many milliseconds. The request is refused if a
    /// run began less than half of this time ago, or is still going. It makes one attempt, and is for one plain lock without
    /// `minHold`. A grant without `config.period` is from a proxy that ignores this field. The shortest period is 1000. With 0,
    /// the run is only recorded, and `wait` and `minHold` apply as usual.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 5_356_800_000_u64))]
    period: Option<Number>,
    /// With `period`: how often other machines may repeat a run that has not succeeded. A refusal may then have `askAgainIn`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 0, maximum = 10, default = 0))]
    retries: Option<Number>,
    /// With `retries`: `standby` of the last refusal. Such a request can only repeat a run, and never begins a period.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    standby: Option<bool>,
    /// With `fifo`: if the wait ends, keep the place in the queue for three seconds, and return it as `place`.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    keep_place: Option<bool>,
    /// With `fifo`: wait in this `place` of an earlier response for the same key.
    #[cfg_attr(feature = "openapi", schema(min_length = 32, max_length = 32))]
    place: Option<String>,
    /// Without `fifo`: if the wait ends, keep later readers and permits out for up to three seconds, and return a
    /// `precedence` for the next request.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    keep_precedence: Option<bool>,
    /// Without `fifo`: continue the wait that has returned this `precedence`. Any other text begins a new one.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 64))]
    precedence: Option<String>,
    /// With `upgrade` or `downgrade`: `step` in the last response to an acquire or an extension. With it, a late
    /// request can't convert a later acquisition of the uuid.
    #[cfg_attr(feature = "openapi", schema(pattern = r"^[0-9]{1,16}(\.[0-9]{1,16})*$"))]
    step: Option<String>,
    /// See [`check_step`].
    #[cfg_attr(feature = "openapi", schema(ignore, value_type = Option<bool>))]
    acquired: Option<IgnoredAny>,
    #[cfg_attr(feature = "openapi", schema(ignore, value_type = Option<bool>))]
    extended: Option<IgnoredAny>,
}

impl AcquireRequest {
    /// Checks the request against the bounds of its fields, and returns the options for the library. A
    /// deployment may set lower maxima. `renewal_lease` is its default for a lock that is renewed.
    pub fn check(
        self,
        max_wait: Duration,
        max_lease: Duration,
        renewal_lease: Duration,
    ) -> Result<(AcquireConfig, Spec), Invalid> {
        self.checked([max_wait, max_lease, renewal_lease], true)
    }

    /// Like [`Self::check`], but it leaves a new owner id to the library, which then knows that no other request has it.
    /// The `uuid` of the result is empty in that case.
    pub fn check_without_new_owner(
        self,
        max_wait: Duration,
        max_lease: Duration,
        renewal_lease: Duration,
    ) -> Result<(AcquireConfig, Spec), Invalid> {
        let is_conversion = self.upgrade == Some(true) || self.downgrade == Some(true);
        self.checked([max_wait, max_lease, renewal_lease], is_conversion)
    }

    /// The schedule, if the request is that of a job.
    pub fn job(&self) -> Result<Option<Schedule>, Invalid> {
        let job = check_schedule(self.period.clone(), self.retries.clone())?;
        let is_scheduled = job != Some(Schedule::UNKNOWN);
        let is_positive = |given: &Option<Number>| {
            is_scheduled && given.as_ref().and_then(Number::as_f64) > Some(0.0)
        };
        let others = [
            ("wait", is_positive(&self.wait)),
            ("retryAttempts", is_positive(&self.retry_attempts)),
            ("minHold", is_positive(&self.min_hold)),
            ("permits", self.permits.is_some()),
            ("also", self.also.as_ref().is_some_and(|also| !also.is_empty())),
            ("fifo", self.fifo == Some(true)),
            ("shared", self.shared == Some(true)),
            ("exclusive", self.exclusive == Some(true)),
            ("upgradable", self.upgradable == Some(true)),
            ("upgrade", self.upgrade == Some(true)),
            ("downgrade", self.downgrade == Some(true)),
        ];
        match others.into_iter().find(|(_, is_set)| *is_set && job.is_some()) {
            Some((field, _)) => {
                Err(Invalid::new(format!("period can't be combined with {field}: leave that out")))
            }
            None => Ok(job),
        }
    }

    fn checked(
        self,
        [max_wait, max_lease, renewal_lease]: [Duration; 3],
        needs_owner: bool,
    ) -> Result<(AcquireConfig, Spec), Invalid> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        let max_lease = millis(max_lease);
        let job = self.job()?;
        let scheduled = job.filter(|job| *job != Schedule::UNKNOWN);
        let lease = lease_time("lease", self.lease, millis(MIN_LEASE)..=max_lease)?;
        let with_max_wait = |invalid| Invalid { max_wait: Some(millis(max_wait)), ..invalid };
        let wait = integer("wait", self.wait, 0..=millis(max_wait)).map_err(with_max_wait)?;
        let wait = scheduled.map_or(wait, |_| Some(0));
        let retries = integer("retryAttempts", self.retry_attempts, 0..=MAX_RETRIES.into())?;
        let delays = 0..=millis(MAX_DELAY);
        let delay = integer("retryDelay", self.retry_delay, delays.clone())?;
        let jitter = integer("retryJitter", self.retry_jitter, delays)?;
        let owner = match &self.uuid {
            Some(uuid) => {
                check_length("uuid", uuid, MAX_OWNER_BYTES)?;
                Some(OwnerId::new(uuid.as_str()).expect("its length was checked"))
            }
            None => needs_owner.then(OwnerId::fresh),
        };
        let (retry_delay, retry_jitter) = (delay.unwrap_or(RETRY_DELAY), jitter.unwrap_or(0));
        let step = (retry_delay + retry_jitter).max(millis(SHORTEST_DELAY));
        let default_retries = RETRY_ATTEMPTS.min(millis(max_wait) / step);
        let count = |field, given| {
            let count = integer(field, given, 1..=MAX_PERMITS.into())?;
            Ok::<_, Invalid>(count.and_then(|count| u32::try_from(count).ok()))
        };
        let (take, permits) = (count("take", self.take)?, count("permits", self.permits)?);
        let [fifo, shared, exclusive, upgradable, upgrade, downgrade] =
            [self.fifo, self.shared, self.exclusive, self.upgradable, self.upgrade, self.downgrade]
                .map(|it| it == Some(true));
        let kind = KindOptions {
            permits,
            take: take.unwrap_or(1),
            shared,
            exclusive,
            upgradable,
            upgrade,
            downgrade,
        };
        let spec = Spec::of_kind(kind, owner.clone(), fifo);
        let spec = spec.map_err(|error| Invalid::new(Error::from(error).to_string()))?;
        let place = check_place(self.fifo, self.keep_place, self.place.as_deref())?;
        let precedence = check_precedence(self.keep_precedence, self.precedence.as_deref())?;
        let mut config = AcquireConfig {
            min_hold: None,
            period: job.map(|job| millis(job.period())),
            retries: job.map(Schedule::retries).filter(|retries| *retries > 0),
            job,
            is_standby: self.standby == Some(true),
            is_renewed: false,
            step: check_step(self.step.as_deref(), self.acquired, self.extended)?
                .filter(|_| upgrade || downgrade),
            place: if fifo { place } else { precedence },
            take,
            is_downgrade: downgrade,
            also: check_also(self.also)?,
            permits: permits.or((shared || upgradable || downgrade).then_some(MAX_PERMITS)),
            exclusive,
            key: self.key,
            lease: lease.unwrap_or(millis(DEFAULT_LEASE).min(max_lease)),
            wait,
            retry_attempts: retries.or(wait.is_none().then_some(default_retries)),
            retry_delay,
            uuid: owner.map_or_default(|owner| owner.as_str().to_owned()),
            retry_jitter,
            fifo,
            soft_fail: self.soft_fail.unwrap_or(false),
        };
        config.check_retries(max_wait).map_err(with_max_wait)?;
        if upgrade && self.min_hold.is_some() {
            return Err(Invalid::new("minHold can't be combined with upgrade"));
        }
        let may_stay_for_lease = config.add_min_hold(
            scheduled.map_or(self.min_hold, |job| Some(millis(job.min_hold()).into())),
            max_lease,
        )?;
        let leases = millis(MIN_LEASE)..=millis(LONGEST_MAX_LEASE);
        let lease_up_to = integer("leaseUpTo", self.lease_up_to, leases)?;
        if let Some(most) = lease_up_to.filter(|_| !may_stay_for_lease) {
            config.lease = config.lease.max(millis(renewal_lease).min(most));
            config.is_renewed = true;
        }
        let spec = config.complete(spec, max_wait);
        Ok((config, spec))
    }
}

/// The place in the queue that a request continues or keeps, if it has one.
fn check_place(
    fifo: Option<bool>,
    keeps: Option<bool>,
    text: Option<&str>,
) -> Result<Option<QueuePlace>, Invalid> {
    let keeps = keeps.unwrap_or(false);
    if !keeps && text.is_none() {
        return Ok(None);
    }
    if fifo != Some(true) {
        return Err(Invalid::new("keepPlace and place need fifo: set it to true"));
    }
    let invalid = || Invalid::new("place is not valid: it takes the place of an earlier response");
    QueuePlace::new(text, keeps).map(Some).ok_or_else(invalid)
}

/// The precedence that a request without `fifo` continues or keeps, if it has one.
fn check_precedence(
    keeps: Option<bool>,
    text: Option<&str>,
) -> Result<Option<QueuePlace>, Invalid> {
    let keeps = keeps.unwrap_or(false);
    match text {
        Some(text) => check_length("precedence", text, MAX_PRECEDENCE_BYTES)?,
        None if !keeps => return Ok(None),
        None => {}
    }
    Ok(QueuePlace::new(text, keeps).or_else(|| QueuePlace::new(None, keeps)))
}

/// The options that the acquire used.
#[derive(Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "they are fields of the API")]
#[allow(missing_docs, reason = "comments on fields are part of the OpenAPI document")]
pub struct AcquireConfig {
    pub key: String,
    /// In milliseconds.
    pub lease: u64,
    /// In milliseconds; only if it was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    wait: Option<u64>,
    /// Absent if the number is unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    retry_attempts: Option<u64>,
    /// In milliseconds.
    pub retry_delay: u64,
    /// The lock's owner, needed to extend and release it.
    pub uuid: String,
    /// In milliseconds.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub retry_jitter: u64,
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub fifo: bool,
    /// The keys that were locked together with `key`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<String>,
    /// The number of permits; needed to extend and release the lock. Only if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub permits: Option<u32>,
    /// Only if it was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub take: Option<u32>,
    #[serde(skip)]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub is_downgrade: bool,
    /// Whether `leaseUpTo` applies, so that a grant has `renewalLease`.
    #[serde(skip)]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub is_renewed: bool,
    /// Only if it is true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub exclusive: bool,
    /// In milliseconds; needed to extend and release the lock. Only if the nodes keep a minimum hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub min_hold: Option<u64>,
    /// In milliseconds; needed to release the lock with an `outcome`. Only if it was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub period: Option<u64>,
    /// Needed like `period`. Only if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    retries: Option<u32>,
    #[serde(skip)]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub job: Option<Schedule>,
    #[serde(skip)]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    is_standby: bool,
    #[serde(skip)]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub place: Option<QueuePlace>,
    /// Programs send the `config` to other routes, and must not name a step without knowing it.
    #[serde(skip)]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub step: Option<Step>,
    #[serde(skip)]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub soft_fail: bool,
}

impl AcquireConfig {
    /// Begins the run of a job under its lock. Other locks pass at once. After an error, the lock must be dropped.
    pub async fn begin_run(&self, redlock: &Redlock, lock: &Tentative) -> Result<(), Error> {
        let Some(job) = self.job else { return Ok(()) };
        redlock.begin_run(lock, job, self.is_standby, Duration::from_millis(self.lease)).await
    }

    /// Whether the caller should ask again for the job with this name after this error. If the nodes can't tell, their
    /// error replaces it.
    pub async fn ask_again(
        &self,
        redlock: &Redlock,
        name: &Resource,
        error: &mut Error,
    ) -> Option<AskAgain> {
        let job = self.job.filter(|_| matches!(error, Error::Contended { .. }))?;
        redlock.ask_again(name, job, self.is_standby).await.unwrap_or_else(|outage| {
            *error = outage;
            None
        })
    }

    /// Adds the minimum hold. If the nodes can't keep it, the lease covers it, and this returns `true`.
    fn add_min_hold(&mut self, given: Option<Number>, max_lease: u64) -> Result<bool, Invalid> {
        if self.permits.is_some() || self.exclusive {
            let field = "minHold with permits, shared or exclusive";
            let min_hold = lease_time(field, given, 0..=max_lease)?.unwrap_or(0);
            self.lease = self.lease.max(min_hold);
            Ok(min_hold > 0)
        } else {
            let min_hold = integer("minHold", given, 0..=millis(MAX_MIN_HOLD))?;
            self.min_hold = min_hold.filter(|time| *time > 0);
            Ok(false)
        }
    }

    /// Gives the library's request these times.
    fn complete(&self, spec: Spec, max_wait: Duration) -> Spec {
        let [lease, delay, jitter, min_hold] =
            [self.lease, self.retry_delay, self.retry_jitter, self.min_hold.unwrap_or(0)]
                .map(Duration::from_millis);
        let time = self.wait.map_or(max_wait + ATTEMPTS_TIME, Duration::from_millis);
        let retries = self.retry_attempts.map(|it| u32::try_from(it).unwrap_or(MAX_RETRIES));
        let mut spec = spec.with_lease(Some(lease));
        spec.wait = Wait::new(Some(time), retries, delay, jitter);
        (spec.minimum, spec.caller) = (Minimum::of(min_hold).on_nodes(), Caller::Repeater);
        spec
    }

    /// The longest time between two attempts, in milliseconds.
    fn retry_interval(&self) -> u64 {
        (self.retry_delay + self.retry_jitter).max(millis(SHORTEST_DELAY))
    }

    /// The highest number of retries. `wait` counts as the number of retries that fit into it.
    pub fn most_retries(&self) -> u64 {
        let within_wait = self.wait.map(|wait| wait.div_ceil(self.retry_interval()));
        within_wait.into_iter().chain(self.retry_attempts).min().unwrap_or(0)
    }

    /// The longest time that the request waits for the lock.
    pub fn longest_wait(&self) -> Duration {
        let limits =
            [self.wait, self.retry_attempts.map(|retries| retries * self.retry_interval())];
        Duration::from_millis(limits.into_iter().flatten().min().unwrap_or(0))
    }

    /// Returns an error if the retries of a request without `wait` take longer than the longest wait.
    fn check_retries(&self, max_wait: Duration) -> Result<(), Invalid> {
        let (None, Some(retries)) = (self.wait, self.retry_attempts) else {
            return Ok(());
        };
        // This can't overflow, since both factors are within their bounds.
        let (wait, most) = (retries * self.retry_interval(), millis(max_wait));
        if wait <= most {
            return Ok(());
        }
        Err(Invalid::new(format!(
            "retryAttempts × (retryDelay + retryJitter) is {wait} ms, counting at least 1 ms each: \
             the whole wait takes up to {most} ms"
        )))
    }
}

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
