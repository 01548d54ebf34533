//! The results of `status`, `list` and `revoke`, as dictionaries with the fields of `_reports.py`.

use everlock::StopReason;
use everlock::clock::WallTime;
use everlock::operator::{self, ListedHolder, ListedLock, LockStatus};
use pyo3::prelude::*;

#[derive(Default, IntoPyObject)]
pub(crate) struct Holder {
    note: Option<String>,
    held_for: Option<f64>,
    remaining: Option<f64>,
    revoked: bool,
    acquisition: Option<String>,
}

impl From<ListedHolder> for Holder {
    fn from(holder: ListedHolder) -> Self {
        Self {
            note: holder.note,
            held_for: holder.held_for.map(|time| time.as_secs_f64()),
            remaining: holder.remaining.map(|time| time.as_secs_f64()),
            revoked: holder.is_revoked,
            acquisition: holder.acquisition.map(|it| it.to_string()),
        }
    }
}

impl From<operator::Holder> for Holder {
    fn from(holder: operator::Holder) -> Self {
        Self {
            note: holder.note,
            held_for: holder.held_for.map(|time| time.as_secs_f64()),
            remaining: holder.remaining.map(|time| time.as_secs_f64()),
            revoked: holder.is_revoked,
            acquisition: None,
        }
    }
}

/// Its points in time are microseconds since 1970.
#[derive(Default, IntoPyObject)]
pub(crate) struct LastRun {
    outcome: &'static str,
    exit_code: Option<u8>,
    reason: Option<&'static str>,
    note: Option<String>,
    period: f64,
    retry: u32,
    started_at: u64,
    ended_at: Option<u64>,
    succeeded_at: Option<u64>,
    since_success: Option<f64>,
    overdue: bool,
}

impl From<operator::LastRun> for LastRun {
    fn from(run: operator::LastRun) -> Self {
        Self {
            outcome: run.outcome.name(),
            exit_code: run.outcome.exit_code(),
            reason: run.outcome.reason().map(StopReason::name),
            note: run.note,
            period: run.period.as_secs_f64(),
            retry: run.retry,
            started_at: run.started_at.as_micros(),
            ended_at: run.ended_at.map(WallTime::as_micros),
            succeeded_at: run.succeeded_at.map(WallTime::as_micros),
            since_success: run.since_success.map(|time| time.as_secs_f64()),
            overdue: run.is_overdue,
        }
    }
}

#[derive(Default, IntoPyObject)]
pub(crate) struct Status {
    finished: bool,
    queue_length: u32,
    waiters: u32,
    paused_for: Option<f64>,
    last_run: Option<LastRun>,
    holders: Vec<Holder>,
}

impl From<LockStatus> for Status {
    fn from(status: LockStatus) -> Self {
        Self {
            finished: status.holder.as_ref().is_some_and(|holder| holder.finished),
            queue_length: status.queue_length,
            waiters: status.waiters.max(status.queue_length),
            paused_for: status.paused_for.map(|time| time.as_secs_f64()),
            last_run: status.last_run.map(LastRun::from),
            holders: status.holder.into_iter().chain(status.holders).map(Holder::from).collect(),
        }
    }
}

#[derive(Default, IntoPyObject)]
pub(crate) struct Lock {
    name: String,
    kind: String,
    last_run: Option<LastRun>,
    waiters: u32,
    holders: Vec<Holder>,
}

impl From<ListedLock> for Lock {
    fn from(lock: ListedLock) -> Self {
        Self {
            name: lock.name.as_str().to_owned(),
            kind: lock.kind.to_string(),
            last_run: lock.last_run.map(LastRun::from),
            waiters: lock.waiters,
            holders: lock.holders.into_iter().map(Holder::from).collect(),
        }
    }
}
