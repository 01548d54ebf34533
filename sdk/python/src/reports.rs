//! The results of `status`, `list` and `revoke`, as dictionaries with the fields of `_reports.py`.

use everlock::operator::{ListedHolder, ListedLock, LockStatus};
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

impl From<everlock::operator::Holder> for Holder {
    fn from(holder: everlock::operator::Holder) -> Self {
        Self {
            note: holder.note,
            held_for: holder.held_for.map(|time| time.as_secs_f64()),
            remaining: holder.remaining.map(|time| time.as_secs_f64()),
            revoked: holder.is_revoked,
            acquisition: None,
        }
    }
}

#[derive(Default, IntoPyObject)]
pub(crate) struct Status {
    finished: bool,
    queue_length: u32,
    waiters: u32,
    paused_for: Option<f64>,
    holders: Vec<Holder>,
}

impl From<LockStatus> for Status {
    fn from(status: LockStatus) -> Self {
        Self {
            finished: status.holder.as_ref().is_some_and(|holder| holder.finished),
            queue_length: status.queue_length,
            waiters: status.waiters.max(status.queue_length),
            paused_for: status.paused_for.map(|time| time.as_secs_f64()),
            holders: status.holder.into_iter().chain(status.holders).map(Holder::from).collect(),
        }
    }
}

#[derive(Default, IntoPyObject)]
pub(crate) struct Lock {
    name: String,
    kind: String,
    waiters: u32,
    holders: Vec<Holder>,
}

impl From<ListedLock> for Lock {
    fn from(lock: ListedLock) -> Self {
        Self {
            name: lock.name.as_str().to_owned(),
            kind: lock.kind.to_string(),
            waiters: lock.waiters,
            holders: lock.holders.into_iter().map(Holder::from).collect(),
        }
    }
}
