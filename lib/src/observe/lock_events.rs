//! The events of the application's waits and holds, which each client has under the same names.
//!
//! Invariant: the hook runs in the caller, while the lock is renewed elsewhere. So it may block.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::{Clock, Moment};
use crate::error::Error;
use crate::names::Resource;
use crate::protocol::token::FencingToken;

/// The end of a wait or of a hold, for [`RedlockBuilder::on_event`](crate::RedlockBuilder::on_event).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LockEvent<'a> {
    /// What has happened.
    pub kind: LockEventKind,
    /// The name of the lock, or the first of several. It may be personal data.
    pub name: &'a str,
    /// The time of that wait or hold.
    pub duration: Duration,
    /// After a refusal: the [code](Error::code) of the error, such as `contended` or `unavailable`.
    pub reason: Option<&'static str>,
    /// After a refusal: the [note of the holder](Error::holder), if it is known.
    pub holder: Option<&'a str>,
    /// The fencing token that the wait has ended with, unless the lock was refused.
    pub token: Option<FencingToken>,
}

/// What has happened to a lock. It is displayed in lower case, such as `acquired`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum LockEventKind {
    /// A wait has ended with the lock.
    Acquired,
    /// A wait has ended without the lock.
    Refused,
    /// The work has ended under the lock, even if the release must be repeated.
    Released,
    /// The lock was lost before the work ended.
    Lost,
}

pub(crate) type OnEvent = Arc<dyn Fn(&LockEvent<'_>) + Send + Sync>;

thread_local! {
    /// A hook that takes a lock would otherwise call itself without end.
    static IS_REPORTING: Cell<bool> = const { Cell::new(false) };
}

/// Times the wait of one request, and then its hold. It reports the end of the hold when it is dropped.
pub(crate) struct Stopwatch {
    on_event: OnEvent,
    clock: Arc<dyn Clock>,
    name: Resource,
    since: Moment,
    token: Option<FencingToken>,
    /// How and when the hold has ended.
    end: Option<(LockEventKind, Moment)>,
}

impl Stopwatch {
    pub(crate) fn start(on_event: &OnEvent, clock: &Arc<dyn Clock>, name: &Resource) -> Self {
        let (on_event, clock, name) = (Arc::clone(on_event), Arc::clone(clock), name.clone());
        Self { since: clock.now(), on_event, clock, name, token: None, end: None }
    }

    pub(crate) fn acquired(&mut self, token: FencingToken) {
        let now = self.clock.now();
        self.token = Some(token);
        self.report(LockEventKind::Acquired, now, None);
        self.since = now;
    }

    /// Invalid arguments begin no wait.
    pub(crate) fn refused(&self, error: &Error) {
        if !matches!(error, Error::Config(_)) {
            self.report(LockEventKind::Refused, self.clock.now(), Some(error));
        }
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.end.is_none()
    }

    /// Ends the hold. A later call can only turn a release into a loss.
    pub(crate) fn stop(&mut self, is_lost: bool) {
        let (kind, _) = self.end.get_or_insert_with(|| (LockEventKind::Released, self.clock.now()));
        if is_lost {
            *kind = LockEventKind::Lost;
        }
    }

    fn report(&self, kind: LockEventKind, now: Moment, error: Option<&Error>) {
        if IS_REPORTING.replace(true) {
            return;
        }
        let event = LockEvent {
            kind,
            name: self.name.as_str(),
            duration: now.saturating_since(self.since),
            reason: error.map(Error::code),
            holder: error.and_then(Error::holder),
            token: self.token,
        };
        // The panic hook has reported it.
        let _ = catch_unwind(AssertUnwindSafe(|| (self.on_event)(&event)));
        IS_REPORTING.set(false);
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        if let Some((kind, at)) = self.end {
            self.report(kind, at, None);
        }
    }
}
