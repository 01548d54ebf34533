//! Applies the limits of an identity to extensions and releases.
//!
//! Invariant: no limit refuses the extension or the release of a lock that is held, whichever proxy has granted it.

use std::time::Duration;

use everlock::internal::Presence;
use everlock::internal::prelude::*;
use everlock::protocol::Report;
use everlock::{Error, LockRef, Redlock};
use everlock_http_api::Held;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::locks;
use super::names::Ended;
use crate::app::App;
use crate::identity::{Caller, Stored};
use crate::problem::Problem;

/// Keeps further requests that are over a limit from the nodes until it is dropped.
pub(in crate::routes) type Turn = Option<OwnedSemaphorePermit>;

/// Lets a request pass in spite of a `refusal`, if its lock is held, or a single node may have forgotten it.
pub(in crate::routes) async fn if_held(
    app: &App,
    caller: &Caller,
    held: &Held,
    refusal: Option<Problem>,
) -> Result<Turn, Problem> {
    let Some(refusal) = refusal else { return Ok(None) };
    let turn = app.identity_limits.turn(caller).await;
    let presence = Box::pin(locks::presence(app, caller, held, false)).await;
    let may_be_held = presence == Presence::Owned
        || held.receipt.is_some()
            && app.redlock.has_reclaims()
            && !Box::pin(app.redlock.readiness()).await.is_ready();
    if may_be_held { Ok(Some(turn)) } else { Err(refusal) }
}

pub(in crate::routes) fn keys<'a>(
    key: &'a str,
    also: &'a [String],
) -> impl Iterator<Item = &'a str> {
    std::iter::once(key).chain(also.iter().map(String::as_str))
}

/// Counts a lock that is now held for this time.
pub(in crate::routes) fn extended(app: &App, caller: &Caller, held: &Held, time: Duration) {
    if !app.storage.has_limit() {
        return;
    }
    let (key, owner) = (&*held.key, held.owner.as_str());
    let mut all: Vec<_> = keys(key, &held.also).map(Stored::Key).collect();
    if held.permits.is_some() {
        // The release of an entry that was extended leaves a record.
        all.extend([Stored::Entry { key, owner, permits: 1 }, Stored::Release { key, owner }]);
    }
    app.storage.add(caller, &all, app.redlock.now(), time);
}

/// A release that waits for a look at the nodes. If its client disconnects, both go on in the background.
struct Unsent<'a>(&'a Redlock, Vec<LockRef>);

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        /// The limit on connections does not bound these tasks.
        static ROOM: Semaphore = Semaphore::const_new(10_000);
        for lock in self.1.drain(..) {
            let (Ok(room), Ok(runtime)) = (ROOM.try_acquire(), Handle::try_current()) else {
                return;
            };
            let redlock = self.0.clone();
            runtime.spawn(async move {
                if redlock.presence(&lock, true).await == Presence::Owned {
                    // After a failure, the library repeats it.
                    let _ = redlock.release(lock).await;
                }
                drop(room);
            });
        }
    }
}

/// Releases a lock, unless that would only store more than the identity may.
///
/// A release that finds nothing leaves records, which stop an acquire that it has overtaken. After many of these, the
/// proxy looks first. It still sends the release if any node has the key.
pub(in crate::routes) async fn release(
    app: &App,
    caller: &Caller,
    held: &Held,
) -> Result<Result<Ended, Error>, Problem> {
    let (now, owner) = (app.redlock.now(), held.owner.as_str());
    let records: Vec<_> =
        keys(&held.key, &held.also).map(|key| Stored::Release { key, owner }).collect();
    let may_record = app.identity_limits.request(caller, true);
    let may_record = may_record.and_then(|()| app.storage.may_record(caller, &records, now));
    let mut unsent = Unsent(&app.redlock, Vec::new());
    if !matches!(may_record, Ok(true)) {
        unsent.1 = Box::pin(locks::references(app, caller, held)).await;
    }
    if matches!(may_record, Ok(false))
        && Box::pin(locks::presence(app, caller, held, true)).await == Presence::Unused
    {
        unsent.1.clear();
        return Ok(Err(Error::NotHeld { report: Report::default() }));
    }
    let turn = if_held(app, caller, held, may_record.err()).await;
    unsent.1.clear();
    let _turn = turn?;
    let released = locks::release(app, caller, held).await;
    if let Some(run) = held.run.filter(|_| released.is_ok()) {
        app.storage.add(caller, &[Stored::Run(&held.key)], now, run.job.record_life());
    }
    match &released {
        Ok(_) if held.permits.is_some() => {
            app.storage.remove(caller, Stored::Entry { key: &held.key, owner, permits: 1 }, now);
        }
        Ok(_) => {}
        Err(error) => {
            if matches!(error, Error::NotHeld { .. }) {
                app.storage.missed(caller, &records, now);
            }
            app.storage.add(caller, &records, now, Duration::ZERO);
        }
    }
    Ok(released)
}
