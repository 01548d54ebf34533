//! A lock that is renewed automatically while it is held, and released when the guard is dropped.
//!
//! `guard/holding.rs` has the state machine. A guard is its only owner.

mod convert;
mod held;
mod holding;
mod last_release;
mod owners;
mod renewal;
mod run;
mod tenure;
mod time_limit;
mod with_lock;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

pub use self::convert::UpgradeError;
pub use self::held::{Held, LossCause};
use self::holding::Holding;
pub(crate) use self::renewal::Renewer;
use self::run::Run;
pub use self::with_lock::Outcome;
use super::spec::{AcquireState, Locks, Spec};
use crate::config::QueuePlace;
use crate::error::Error;
use crate::observe::lock_events::Stopwatch;

/// A held lock that is renewed in the background until it is released or dropped.
///
/// **Low-level.** The guards of the [handles](crate::sync) are built on this one, and have a type for each kind of lock.
///
/// [`Guard::release`] is the reliable way to release the lock: it waits for the nodes, and returns
/// an error if the lock may still be held. Dropping the guard releases the lock in the background.
/// Either way, all clones of its [`Held`] are no longer valid.
///
/// # At the end of the program
///
/// If the tokio runtime shuts down while the guard exists, or soon after the guard was dropped, the
/// shutdown waits until a quorum of nodes has released the lock. So the lock is free at once, also if
/// `main` returns an error or panics. If nodes don't respond, the shutdown waits for one second at
/// most, and the lock stays until its lease ends. It also stays if the process ends without a
/// shutdown of the runtime: by [`std::process::exit`], an abort or a signal, or if the runtime is in
/// a `static`.
///
/// To see errors of the release, release the lock before the result of the work is returned:
///
/// ```
/// # async fn report() -> Result<(), std::io::Error> { Ok(()) }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
/// let guard = redlock.lock("reports:daily", everlock::AcquireOptions::new()).await?;
/// let result = report().await; // no `?` here
/// guard.release().await?;
/// result?;
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("Guard({held:?})")]
#[must_use = "a guard that is dropped releases its lock"]
pub struct Guard {
    hold: Arc<Holding>,
    /// The lock as it was last granted. A conversion replaces it.
    held: Held,
    may_upgrade: bool,
    /// `None` if the client has no hook for events.
    stopwatch: Option<Box<Stopwatch>>,
    /// The run of a job, until its end is recorded.
    run: Option<Box<Run>>,
}

impl Guard {
    /// Acquires locks and begins to renew them. Fails if another request for a guard may get the same lock with the same
    /// owner id.
    pub(crate) fn acquire(
        renewer: &Arc<Renewer>,
        locks: Locks,
        spec: Box<Spec>,
    ) -> impl Future<Output = Result<Self, Error>> {
        Self::acquire_in(renewer, locks, spec, None)
    }

    /// Like [`Self::acquire`], in the place that an earlier request has kept.
    pub(crate) async fn acquire_in(
        renewer: &Arc<Renewer>,
        locks: Locks,
        mut spec: Box<Spec>,
        place: Option<QueuePlace>,
    ) -> Result<Self, Error> {
        let mut options = renewer.prepare_guard(&mut spec)?;
        let (on_event, name) = (renewer.group.env.on_event.as_ref(), locks.names().first());
        let stopwatch = on_event
            .zip(name)
            .map(|(it, name)| Box::new(Stopwatch::start(it, &renewer.group.env.clock, name)));
        let refused = |error: Error| {
            if let Some(stopwatch) = &stopwatch {
                stopwatch.refused(&error);
            }
            error
        };
        // A claim marks the earlier guards with this owner id as lost. An invalid request must not do that, so it is
        // checked first.
        if spec.owner.is_some() {
            renewer.acquirer.check(&locks, &spec).map_err(refused)?;
        }
        let claim = renewer.owners.claim(locks.names(), &spec);
        let state = AcquireState { place, ..AcquireState::default() };
        let run = spec.job.map(|job| Box::new(Run::new(job)));
        let acquired = match spec.job {
            Some(job) => Box::pin(renewer.jobs.start(locks, spec, job)).await,
            None => renewer.acquirer.enter(locks, spec, state).await,
        };
        let grant = acquired.map_err(refused)?.take();
        options.follow_default(renewer);
        let (hold, first) = Holding::begin(renewer, grant, options);
        if !claim.grant(&hold, &first.grant) {
            hold.leave_to_successor();
            return Err(refused(Error::Lost));
        }
        let mut guard =
            Self { hold, held: first, may_upgrade: options.is_upgradable, stopwatch, run };
        if let Some(stopwatch) = &mut guard.stopwatch {
            stopwatch.acquired(guard.held.token());
        }
        Ok(guard)
    }

    /// The held lock, for tasks that need it.
    pub fn held(&self) -> Held {
        self.held.clone()
    }

    /// Ends the renewal and releases the lock.
    ///
    /// The error is [`Error::Lost`] if the lock was lost before, else one of [`Redlock::release`](crate::Redlock::release). All clones
    /// of [`Guard::held`] are no longer valid, even after an error. Within
    /// [`min_hold`](crate::AcquireOptions::min_hold), the lock stays until that is over. If the future is dropped, the release
    /// continues in the background.
    pub async fn release(mut self) -> Result<(), Error> {
        let kept = if self.run.is_some() { Box::pin(self.end_run()).await } else { None };
        self.end_hold();
        let released = self.hold.release(kept).await;
        if let (Some(stopwatch), Err(error)) = (&mut self.stopwatch, &released) {
            stopwatch.stop(error.shows_loss());
        }
        released
    }

    /// Stops the stopwatch, and records whether the lock was lost. Only the first call counts. The hook for events is
    /// called when the guard is dropped.
    fn end_hold(&mut self) {
        if let Some(stopwatch) = self.stopwatch.as_mut().filter(|it| it.is_running()) {
            stopwatch.stop(self.held.loss().is_some());
        }
    }

    /// Releases the lock in the background, without its minimum hold. This is for a lock under which no work has run.
    pub(crate) fn undo(self) {
        self.hold.undo();
    }

    /// The lease of its renewals.
    pub(crate) fn lease(&self) -> Duration {
        self.hold.options.lease
    }
}

impl Deref for Guard {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.held
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.end_run_in_background();
        self.end_hold();
        self.hold.abandon();
        self.hold.renewer.owners.remove(&self.hold, &self.held.grant);
    }
}
