//! Counts what an acquire stores on the nodes, for the limit of its identity.

use std::time::Duration;

use everlock::internal::Schedule;
use everlock::internal::prelude::*;
use everlock_http_api::AcquireConfig;

use crate::app::App;
use crate::identity::{Caller, Stored};
use crate::problem::Problem;
use crate::routes::common::limited::keys;

/// What an acquire has reserved counts for this long after its wait, if its client disconnects.
const RESERVED: Duration = Duration::from_secs(5);

fn entry(config: &AcquireConfig) -> Option<Stored<'_>> {
    let permits = config.take.unwrap_or(1) as usize;
    config.permits.map(|_| Stored::Entry { key: &config.key, owner: &config.uuid, permits })
}

/// The tries that a job may take.
fn tries(config: &AcquireConfig) -> impl Iterator<Item = Stored<'_>> {
    let retries = config.job.map(Schedule::retries).filter(|retries| *retries > 0);
    retries.into_iter().flat_map(|retries| 0..=retries).map(|retry| Stored::Try(&config.key, retry))
}

/// Counts what an acquire will store. Returns an error if that is too much.
pub(super) fn reserve(app: &App, caller: &Caller, config: &AcquireConfig) -> Result<(), Problem> {
    if !app.storage.has_limit() {
        return Ok(());
    }
    let mut all: Vec<_> =
        keys(&config.key, &config.also).map(Stored::Key).chain(entry(config)).collect();
    all.extend(config.job.map(|_| Stored::Run(&config.key)).into_iter().chain(tries(config)));
    app.storage.reserve(caller, &all, app.redlock.now(), config.longest_wait() + RESERVED)
}

/// Replaces the reservation of an acquire that has ended.
pub(super) fn acquired(app: &App, caller: &Caller, config: &AcquireConfig, is_granted: bool) {
    if !app.storage.has_limit() {
        return;
    }
    let now = app.redlock.now();
    if let Some(entry) = entry(config) {
        app.storage.remove(caller, entry, now);
    }
    if is_granted {
        let all: Vec<_> =
            keys(&config.key, &config.also).map(Stored::Key).chain(entry(config)).collect();
        let held = Duration::from_millis(config.lease.max(config.min_hold.unwrap_or(0)));
        app.storage.add(caller, &all, now, held);
        if let Some(job) = config.job {
            let tries: Vec<_> = tries(config).chain([Stored::Key(&config.key)]).collect();
            app.storage.add(caller, &tries, now, job.period() / 2);
            app.storage.add(caller, &[Stored::Run(&config.key)], now, job.record_life());
        }
    }
}
