//! The fields of scheduled jobs: the period of an acquire, the outcome of a release, and the last run.

use std::time::Duration;

use everlock::clock::WallTime;
use everlock::internal::{MAX_JOB_RETRIES, MAX_PERIOD, MIN_PERIOD, Schedule, schedule};
use everlock::{RunOutcome, StopReason};
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::fields::{Invalid, integer};
use crate::millis::millis;

/// Reads `period` and `retries`. Without a period, a request is not that of a job.
pub(crate) fn check_schedule(
    period: Option<Number>,
    retries: Option<Number>,
) -> Result<Option<Schedule>, Invalid> {
    let Some(period) = period else { return Ok(None) };
    if period.as_f64() == Some(0.0) {
        integer("retries with a period of 0", retries, 0..=0)?;
        return Ok(Some(Schedule::UNKNOWN));
    }
    let period =
        integer("period", Some(period), millis(MIN_PERIOD)..=millis(MAX_PERIOD))?.unwrap_or(0);
    let retries = integer("retries", retries, 0..=MAX_JOB_RETRIES.into())?;
    let retries = retries.and_then(|it| it.try_into().ok()).unwrap_or(0);
    let job = schedule(Duration::from_millis(period), retries);
    job.map(Some).map_err(|error| Invalid::new(error.to_string()))
}

/// The end of a job's run, as its release reports it.
#[derive(Clone, Copy, Debug)]
pub struct RunEnd {
    /// The period and the retries of the acquire.
    pub job: Schedule,
    /// How the run has ended.
    pub outcome: RunOutcome,
}

/// The fields that say how a run has ended, as the client has sent them.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ending {
    pub(crate) outcome: Option<String>,
    pub(crate) exit_code: Option<Number>,
    pub(crate) reason: Option<String>,
}

impl Ending {
    /// Checks the fields. `None` if there is no outcome. The errors quote no text of the client.
    pub fn check(self) -> Result<Option<RunOutcome>, Invalid> {
        let Some(outcome) = self.outcome else { return Ok(None) };
        let exit_code = integer("exitCode", self.exit_code, 0..=u8::MAX.into())?;
        let exit_code = exit_code.and_then(|code| code.try_into().ok());
        let reasons = "reason is not valid: it takes lost, revoked, held_too_long or cancelled";
        let reason = self.reason.map(|text| text.parse::<StopReason>()).transpose();
        let reason = reason.map_err(|_| Invalid::new(reasons))?;
        let outcomes = "outcome is not valid: it takes succeeded, failed, stopped or ended";
        let outcome = outcome.parse().ok().filter(|it: &RunOutcome| it.is_reported());
        match (outcome.ok_or_else(|| Invalid::new(outcomes))?, exit_code, reason) {
            (RunOutcome::Failed { .. }, _, None) => Ok(Some(RunOutcome::Failed { exit_code })),
            (RunOutcome::Stopped(_), None, _) => {
                Ok(Some(RunOutcome::Stopped(reason.unwrap_or_default())))
            }
            (outcome, None, None) => Ok(Some(outcome)),
            _ => Err(Invalid::new(
                "exitCode needs the outcome failed, and reason the outcome stopped: leave it out",
            )),
        }
    }
}

/// The last run of a job with a `period`. Points in time are milliseconds since 1970, by the clocks of the servers.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct LastRun {
    /// `running`, the `outcome` of its release, or `abandoned` if its holder has stopped renewing without one. More may be
    /// added.
    pub outcome: String,
    /// With `failed`, if the release had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub exit_code: Option<u8>,
    /// With `stopped`: the `reason` of its release. More may be added.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub reason: Option<String>,
    /// The part of its holder's `uuid` after the first `#`, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub note: Option<String>,
    /// In milliseconds; 0 if it is unknown.
    pub period: u64,
    /// The number of runs that its period had before it.
    pub retry: u32,
    /// When it got the lock.
    pub started_at: u64,
    /// When its holder reported the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ended_at: Option<u64>,
    /// The end of the last success, which may be that of an earlier run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub succeeded_at: Option<u64>,
    /// Milliseconds since `succeededAt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub since_success: Option<u64>,
    /// Whether no run is going, and none has begun for one and a half periods.
    pub overdue: bool,
}

impl From<everlock::operator::LastRun> for LastRun {
    fn from(run: everlock::operator::LastRun) -> Self {
        let at = |time: WallTime| time.as_micros() / 1_000;
        Self {
            outcome: run.outcome.name().to_owned(),
            exit_code: run.outcome.exit_code(),
            reason: run.outcome.reason().map(|reason| reason.name().to_owned()),
            note: run.note,
            period: millis(run.period),
            retry: run.retry,
            started_at: at(run.started_at),
            ended_at: run.ended_at.map(at),
            succeeded_at: run.succeeded_at.map(at),
            since_success: run.since_success.map(millis),
            overdue: run.is_overdue,
        }
    }
}
