//! The [`Guard`] of a lock, which renews the lock while it is held, and releases it when the guard is dropped.
//!
//! A guard also converts its lock, and reports how the run of a job has ended. [`Held`] is the work's view of the lock,
//! with the [`Signal`] of a loss. [`Owners`] allows only one valid guard for each name and owner id.
//!
//! `client/guard/holding.rs` has the state machine. A guard is its only owner.

mod holding;
mod renewal;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use foldhash::fast::RandomState;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::holding::Holding;
pub use self::renewal::Outcome;
pub(crate) use self::renewal::Renewer;
use super::spec::{AcquireState, Locks, Spec};
use crate::client::acquire::Tentative;
use crate::client::grant::Grant;
use crate::client::job::End;
use crate::client::spec::Wait;
use crate::clock::Moment;
use crate::config::QueuePlace;
use crate::error::{ConfigError, Error};
use crate::names::{OwnerId, Resource};
use crate::observe::lock_events::Stopwatch;
use crate::observer::Event;
use crate::protocol::locks::job::{RunOutcome, Schedule, StopReason};
use crate::protocol::validity::LossReason;
use crate::protocol::want::Want;
use crate::runtime::renewal::sleep_until;
use crate::runtime::thread::block_on;

/// A held lock that is renewed in the background until it is released or dropped.
///
/// **Low-level.** The guards of the [handles](crate::sync) are built on this one, and have a type for each kind of
/// lock.
///
/// [`Guard::release`] is the reliable way to release the lock: it waits for the nodes, and returns
/// an error if the lock may still be held. Dropping the guard releases the lock in the background.
/// Either way, all clones of its [`Held`] are no longer valid.
///
/// # Passing a busy lock on
///
/// If other tasks of this client wait for a guard of the same lock, a release passes the lock on to the first of them,
/// without a request to the nodes. This makes short work under a busy lock many times as fast. Each holder has its own
/// signal of a loss, and a fencing token that is higher than those of all earlier holders and lower than those of all
/// later ones.
///
/// The lock is released on the nodes instead, and the next task acquires it there,
///
/// - 100 ms after the nodes have granted it, so that a longer hold learns at its release whether it still had the lock;
/// - after eight holders in a row, or after 20 ms if that is longer, so that other processes get the lock;
/// - if the holder has read its [owner id](Grant::owner), since a request with that id must not reach a later holder;
/// - if the next task began to wait after the lock was requested from the nodes, or has another lease or
///   [note](crate::sync::Mutex::note);
/// - if the lock has an owner id of the caller, `fifo`, a minimum hold, a time limit or several names, or is that of a
///   job, a semaphore or a read-write lock.
///
/// The nodes take all holders of those 100 ms for one acquisition. So its [revocation](crate::Redlock::revoke) hits
/// the last of them, and only that one finds out if the lock is gone from the nodes.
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
    /// Acquires locks and begins to renew them. Fails if another request for a guard may get the same lock with the
    /// same owner id.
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
        if place.is_none() && matches!(locks, Locks::One(_)) {
            spec.allow_passing_on();
        }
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

    /// Ends the renewal and releases the lock, or [passes it on](Guard#passing-a-busy-lock-on).
    ///
    /// The error is [`Error::Lost`] if the lock was lost before, else one of
    /// [`Redlock::release`](crate::Redlock::release). All clones of [`Guard::held`] are no longer valid, even after an
    /// error. Within [`min_hold`](crate::AcquireOptions::min_hold), the lock stays until that is over. If the future is
    /// dropped, the release continues in the background.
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

// These methods turn the guard of a reader into that of a writer, and back.
//
// Invariant: the owner has one of the two locks on a quorum at all times, so no other writer gets in between.
impl Guard {
    /// Waits until the other readers have left, and makes this [upgradable](crate::AcquireOptions::upgradable) reader
    /// the writer. New readers wait meanwhile, and no other writer gets the lock in between. The wait has no limit.
    ///
    /// The new guard has a higher token. The signals of a loss, the time limit, `min_hold` and `max_hold` stay those
    /// of the acquisition.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn upgrade(self) -> Result<Self, Error> {
        Ok(self.upgrade_within(Duration::MAX).await?)
    }

    /// Like [`upgrade`](Self::upgrade), but waits for `max_wait` at most. With zero, it makes one attempt. The error
    /// has this guard.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released.
    pub async fn upgrade_within(mut self, max_wait: Duration) -> Result<Self, UpgradeError<Self>> {
        match self.become_writer(max_wait).await {
            Ok(()) => Ok(self),
            Err(cause) => Err(UpgradeError::new(self, cause)),
        }
    }

    /// Makes this writer a reader. No other writer gets the lock in between.
    ///
    /// The new guard has a higher token. The signals of a loss, the time limit, `min_hold` and `max_hold` stay those
    /// of the acquisition.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn downgrade(mut self) -> Result<Self, Error> {
        if self.permit().is_some() || self.tokens().len() > 1 {
            let (field, bounds) = ("the lock to downgrade", "one exclusive lock");
            return Err(ConfigError::out_of_bounds(field, &"another kind", bounds).into());
        }
        let (hold, group) = (&self.hold, &self.hold.renewer.group);
        let writer = hold.term().ok_or(Error::Lost)?;
        hold.begin_conversion(&writer)?;
        // The lock's sequence number may be ahead of the token clock. If the downgrade fails, the releases take their
        // numbers from that clock, so it must move beyond the lock's number.
        group.tokens.lock().pass(group.now(), writer.grant.validity.number());
        let valid_until = writer.grant.valid_until();
        // Readers may get the lock as soon as the request is sent.
        writer.grant.expire();
        let granted = tokio::select! {
            biased;
            () = sleep_until(&*group.env.clock, valid_until) => None,
            granted = self.request(Want::Downgrade { follows: None }, Wait::DEFAULT, valid_until) => Some(granted),
        };
        // After the validity, the nodes may have converted keys that were left of a lock that has expired.
        let (error, loss) = match granted.filter(|_| !group.remaining(valid_until).is_zero()) {
            Some(Ok(reader)) => {
                self.held = hold.finish_conversion(&writer, valid_until, reader.take())?;
                return Ok(self);
            }
            Some(Err(error)) => with_loss(error)?,
            None => (Error::Lost, Loss::EXPIRED),
        };
        hold.fail_conversion(&writer, loss);
        Err(error)
    }

    /// The longest wait of the request that has acquired the lock.
    pub(crate) fn max_wait(&self) -> Duration {
        self.hold.options.max_wait
    }

    /// Upgrades this reader. Its lock is renewed until the nodes have granted the upgrade. It stays a reader if they
    /// refuse, or if the future is dropped.
    pub(crate) async fn become_writer(&mut self, max_wait: Duration) -> Result<(), Error> {
        if !self.may_upgrade {
            let bounds = "true for a guard that upgrades";
            return Err(ConfigError::out_of_bounds("upgradable", &false, bounds).into());
        }
        let hold = &self.hold;
        let reader = hold.term().ok_or(Error::Lost)?;
        // Only the reader's lease covers a minimum hold, so the writer must take that lease over.
        let takes_over = hold.is_within_minimum();
        let want = Want::Upgrade { follows: None, replaces_reader: takes_over };
        let granted = tokio::select! {
            biased;
            _ = self.lost() => return Err(Error::Lost),
            granted = self.request(want, Wait::up_to(max_wait), reader.grant.valid_until()) => granted,
        };
        let writer = match granted {
            Ok(writer) => writer,
            Err(error) => {
                let (error, loss) = with_loss(error)?;
                hold.lose(&reader, loss);
                return Err(error);
            }
        };
        hold.begin_conversion(&reader)?;
        let converted = hold.finish_conversion(&reader, reader.grant.valid_until(), writer.take());
        self.may_upgrade = false;
        if takes_over {
            reader.grant.expire();
        } else {
            hold.renewer.releaser.release_in_background(&reader.grant);
        }
        self.held = converted?;
        Ok(())
    }

    /// Asks the nodes to convert this guard's lock, whose present validity ends at `valid_until`.
    async fn request(
        &self,
        want: Want,
        limits: Wait,
        valid_until: Moment,
    ) -> Result<Tentative, Error> {
        let renewer = &self.hold.renewer;
        let spec = Spec { owner: Some(self.owner.clone()), wait: limits, ..Spec::new(want) };
        // The maximum lease may have been lowered since the acquisition.
        let spec = spec.with_lease(Some(self.lease())).checked(renewer.group.max_lease())?;
        let state =
            AcquireState { cut: self.hold.limit.cut(valid_until), ..AcquireState::default() };
        renewer.acquirer.enter(Locks::One(self.resource().clone()), spec, state).await
    }
}

// With these methods, the guard of a scheduled job reports how its run has ended.
//
// Invariant: if the lock is lost, the run is recorded as stopped, whatever outcome the job has set.
impl Guard {
    /// Like [`Self::release`]. The run of a job gets this outcome.
    pub(crate) async fn finish(mut self, outcome: RunOutcome) -> Result<(), Error> {
        self.set_outcome(outcome);
        self.release().await
    }

    /// Sets the outcome for the release or the drop.
    pub(crate) fn set_outcome(&mut self, outcome: RunOutcome) {
        if let Some(run) = &mut self.run {
            run.outcome = Some(outcome);
        }
    }

    fn outcome(&self, said: RunOutcome) -> RunOutcome {
        self.held.loss().map_or(said, |cause| {
            RunOutcome::Stopped(match cause {
                LossCause::Expired | LossCause::FailedOver | LossCause::Gone => StopReason::Lost,
                LossCause::Revoked => StopReason::Revoked,
                LossCause::TimeLimit | LossCause::MaxHold => StopReason::HeldTooLong,
            })
        })
    }

    /// Records the end of the run while the lock is still renewed. If the lock stays after this outcome, returns its
    /// minimum hold.
    async fn end_run(&mut self) -> Option<Duration> {
        let run = self.run.as_ref()?;
        let (job, outcome) = (run.job, self.outcome(run.outcome.unwrap_or(RunOutcome::Ended)));
        self.set_outcome(outcome);
        let (renewer, grant) = (&self.hold.renewer, &self.held.grant);
        let end = End { lock: &grant.key, owner: &grant.owner, job, outcome, grant: Some(grant) };
        let ended = renewer.jobs.end(end, || grant.remaining()).await;
        if ended.recorded.is_err() {
            renewer.jobs.record_in_background(end);
        }
        if !matches!(ended.kept, Ok(true)) {
            renewer.group.env.event(&Event::MinHoldLost);
        }
        self.run = None;
        job.keeps_lock_after(outcome).then(|| job.min_hold_after(outcome))
    }

    /// Records the end of a run whose guard is dropped.
    fn end_run_in_background(&mut self) {
        let Some(run) = self.run.take() else { return };
        let unsaid = RunOutcome::of_drop(std::thread::panicking());
        let (job, outcome) = (run.job, self.outcome(run.outcome.unwrap_or(unsaid)));
        let Grant { key: lock, owner, .. } = &*self.held.grant;
        self.hold.renewer.jobs.record_in_background(End { lock, owner, job, outcome, grant: None });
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

/// If the error of a conversion shows that the lock is lost, returns the error for the caller and that loss. Any other
/// error is returned as `Err`.
fn with_loss(error: Error) -> Result<(Error, Loss), Error> {
    match error {
        Error::NotHeld { .. } => Ok((Error::Lost, Loss::GONE)),
        Error::Revoked { .. } => Ok((error, Loss::REVOKED)),
        error => Err(error),
    }
}

struct Run {
    job: Schedule,
    /// The outcome that the job has set, if any.
    outcome: Option<RunOutcome>,
}

impl Run {
    const fn new(job: Schedule) -> Self {
        Self { job, outcome: None }
    }
}

/// An upgrade that has failed, with the guard of its reader.
///
/// The reader still has its lock, unless the cause is [`Error::Lost`] or [`Error::Revoked`]. `?` turns this into its
/// cause, and releases the lock.
pub struct UpgradeError<G>(Box<(G, Error)>);

impl<G> UpgradeError<G> {
    /// Why the upgrade has failed: [`Error::Contended`] if other readers have stayed.
    pub fn cause(&self) -> &Error {
        &self.0.1
    }

    /// The guard of the reader, which may upgrade again.
    pub fn into_reader(self) -> G {
        self.0.0
    }

    pub(crate) fn new(reader: G, cause: Error) -> Self {
        Self(Box::new((reader, cause)))
    }

    pub(crate) fn map<H>(self, wrap: impl FnOnce(G) -> H) -> UpgradeError<H> {
        let (reader, cause) = *self.0;
        UpgradeError::new(wrap(reader), cause)
    }
}

impl<G> fmt::Debug for UpgradeError<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.cause(), f)
    }
}

impl<G> fmt::Display for UpgradeError<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.cause(), f)
    }
}

impl<G> std::error::Error for UpgradeError<G> {}

impl<G> From<UpgradeError<G>> for Error {
    fn from(error: UpgradeError<G>) -> Self {
        error.0.1
    }
}

/// A held lock, for the work that needs it: the token, the validity, and a signal if the lock is lost.
///
/// Clones refer to the same lock. Dropping them has no effect; the guard releases the lock.
///
/// The signals last through upgrades and downgrades. The token and the validity don't: after a conversion, get them
/// from the new guard.
#[derive(Clone, derive_more::Debug)]
#[debug("Held({grant:?}, lost: {:?})", signal.loss().map(|loss| loss.reason))]
pub struct Held {
    grant: Arc<Grant>,
    signal: Arc<Signal>,
    hold: Weak<dyn Control>,
    has_max_hold: bool,
}

impl Held {
    /// Completes when the lock is lost. If the lock is released before that, it never completes.
    pub async fn lost(&self) -> LossReason {
        self.signal.token().cancelled().await;
        self.signal.loss().map_or(LossReason::Expired, |loss| loss.reason)
    }

    /// A token that is cancelled when the lock is lost.
    ///
    /// Each call returns a token of its own. The caller may cancel it, too, which has no effect on the lock.
    pub fn lost_token(&self) -> CancellationToken {
        self.signal.token().child_token()
    }

    /// Whether the lock is lost because it was [revoked](crate::Redlock::revoke). The reason is [`LossReason::Gone`]
    /// then.
    ///
    /// The nodes keep such a lock until the guard is released or dropped, or until its lease ends. So if the work ends
    /// soon, it does not overlap with that of the next holder.
    pub fn is_revoked(&self) -> bool {
        self.signal.is_revoked()
    }

    /// Calls `handler` once when the lock is lost, or at once if it was lost before. It is not called for a
    /// release. [`Grant::is_valid`] is `false` by then. The handler must not block; its panic is caught.
    /// It may run on a [thread of the library](crate#runtimes-and-blocking-work).
    pub fn on_lost(&self, handler: impl FnOnce(LossReason) + Send + 'static) {
        self.signal.handlers.lock().push(Box::new(handler));
        self.signal.notify();
    }

    /// Moves the [time limit](crate::Mutex::time_limit) to this time from now, or gives the lock one. It renews the
    /// lock at once, and returns when the nodes have confirmed that. Call it whenever the work has made progress.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// # async fn import(_: u32) {}
    /// let minute = std::time::Duration::from_secs(60);
    /// let guard = redlock.mutex("import").time_limit(minute).lock().await?;
    /// for page in 0..100 {
    ///     import(page).await; // If this hangs, the lock ends after a minute.
    ///     guard.set_time_limit(minute).await?;
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A limit that is moved closer does not shorten [`remaining`](Grant::remaining). The lock then ends with its
    /// present lease.
    ///
    /// The error is [`Error::Lost`] if the lock is lost or released. After [`Error::Unavailable`], the limit has moved,
    /// and the renewals go on towards it. [`Error::Config`] changes nothing: the time is below 10 ms or the rest of
    /// `min_hold`, or the lock has a `max_hold`.
    ///
    /// Without an async runtime, call [`blocking_set_time_limit`](Self::blocking_set_time_limit).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the limit has moved, and the renewals go on towards it.
    pub async fn set_time_limit(&self, time: Duration) -> Result<(), Error> {
        let hold = self.hold.upgrade().ok_or(Error::Lost)?;
        tokio::select! {
            biased;
            _ = self.lost() => Err(Error::Lost),
            moved = hold.move_limit(time) => moved,
        }
    }

    /// Like [`set_time_limit`](Self::set_time_limit), for programs [without an async runtime](crate::blocking).
    ///
    /// ```
    /// # fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
    /// # fn import(_: u32) {}
    /// let minute = std::time::Duration::from_secs(60);
    /// redlock.mutex("import").time_limit(minute).with_lock(|held| {
    ///     (0..100).try_for_each(|page| {
    ///         import(page);
    ///         held.blocking_set_time_limit(minute)
    ///     })
    /// })??;
    /// # Ok(())
    /// # }
    /// ```
    pub fn blocking_set_time_limit(&self, time: Duration) -> Result<(), Error> {
        block_on(self.set_time_limit(time))?
    }

    /// The time until the limit. This is for the Python package.
    pub(crate) fn rest_of_time_limit(&self) -> Option<Duration> {
        self.hold.upgrade()?.rest()
    }

    /// Lets the lock last for this time from now, at least, but not beyond its time limit.
    pub(crate) async fn extend(&self, lease: Duration) -> Result<(), Error> {
        self.hold.upgrade().ok_or(Error::Lost)?.extend(lease).await
    }

    /// Why the lock is lost, if it is. It notices that the validity has just ended even before [`Self::lost`]
    /// completes.
    pub(crate) fn loss(&self) -> Option<LossCause> {
        let hold = self.hold.upgrade();
        let loss = self.signal.loss().or_else(|| hold.as_ref()?.expiry())?;
        Some(match loss.reason {
            _ if loss.is_revoked => LossCause::Revoked,
            LossReason::Gone => LossCause::Gone,
            LossReason::HeldTooLong if self.has_max_hold => LossCause::MaxHold,
            LossReason::HeldTooLong => LossCause::TimeLimit,
            LossReason::Expired if loss.is_in_failover => LossCause::FailedOver,
            LossReason::Expired => LossCause::Expired,
        })
    }

    /// Ends the renewals, and marks the lock as lost. Nothing releases it afterwards, so it ends with its lease.
    pub(crate) fn disown(&self) {
        if let Some(hold) = self.hold.upgrade() {
            hold.disown();
        }
    }
}

impl Deref for Held {
    type Target = Grant;

    fn deref(&self) -> &Grant {
        &self.grant
    }
}

/// Why a lock is lost, in more detail than [`LossReason`] has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[cfg_attr(
    not(feature = "internal"),
    allow(unnameable_types, reason = "no public signature has it")
)]
pub enum LossCause {
    /// No renewal has succeeded in time, or the lock is not renewed.
    Expired,
    /// It could not be renewed, because the only node has failed over.
    FailedOver,
    /// The nodes no longer have it, or a later request has its owner id.
    Gone,
    /// An operator has revoked it.
    Revoked,
    /// It has reached its time limit.
    TimeLimit,
    /// The last lease of its maximum hold has ended.
    MaxHold,
}

/// The methods with which a [`Held`] reads and changes its acquisition.
trait Control: Send + Sync {
    /// Moves the time limit to this time from now, and renews the lock.
    fn move_limit(&self, time: Duration) -> BoxFuture<'_, Result<(), Error>>;

    /// The time until the limit, if there is one.
    fn rest(&self) -> Option<Duration>;

    /// See [`Held::extend`].
    fn extend(&self, lease: Duration) -> BoxFuture<'_, Result<(), Error>>;

    /// The loss that is about to be signalled, if the validity of the present term has ended.
    fn expiry(&self) -> Option<Loss>;

    /// See [`Held::disown`].
    fn disown(&self);
}

/// How a lock was lost.
#[derive(Clone, Copy)]
struct Loss {
    reason: LossReason,
    is_revoked: bool,
    /// Whether it has expired because the only node has failed over.
    is_in_failover: bool,
}

impl Loss {
    const EXPIRED: Self = Self::of(LossReason::Expired);
    const GONE: Self = Self::of(LossReason::Gone);
    const REVOKED: Self = Self { is_revoked: true, ..Self::GONE };

    const fn of(reason: LossReason) -> Self {
        Self { reason, is_revoked: false, is_in_failover: false }
    }
}

/// Tells the work how its acquisition has ended.
///
/// Invariant: a signal ends once, by a release or by a loss, and each handler runs at most once.
#[derive(Default)]
struct Signal {
    /// Empty while the lock is held. Then it has the loss, or `None` after a release.
    end: OnceLock<Option<Loss>>,
    /// Created on first use, because most holders never wait for a loss.
    token: OnceLock<CancellationToken>,
    handlers: Mutex<Vec<Handler>>,
}

impl Signal {
    /// Records how the acquisition has ended, unless it has ended before. Returns whether it has recorded that. The
    /// caller must then call [`Self::notify`].
    fn end(&self, loss: Option<Loss>) -> bool {
        let is_first = self.end.set(loss).is_ok();
        if is_first && loss.is_some() {
            self.token().cancel();
        }
        is_first
    }

    /// Calls the handlers after a loss, and drops them after a release. They may use the guard, so the caller must hold
    /// no mutex.
    fn notify(&self) {
        let Some(end) = self.end.get() else { return };
        let handlers = std::mem::take(&mut *self.handlers.lock());
        if let Some(Loss { reason, .. }) = *end {
            for handler in handlers {
                let _ = catch_unwind(AssertUnwindSafe(|| handler(reason)));
            }
        }
    }

    fn has_handlers(&self) -> bool {
        !self.handlers.lock().is_empty()
    }

    fn is_revoked(&self) -> bool {
        self.loss().is_some_and(|loss| loss.is_revoked)
    }

    fn token(&self) -> &CancellationToken {
        self.token.get_or_init(CancellationToken::new)
    }

    fn loss(&self) -> Option<Loss> {
        *self.end.get()?
    }
}

type Handler = Box<dyn FnOnce(LossReason) + Send>;

type Key = (OwnerId, Resource);

/// The guards of one client, and its requests for guards with an owner id of the caller.
///
/// It lets the client have at most one valid guard for each name and owner id. The nodes take all requests with one
/// owner id for those of one holder. So the release of one guard would free the lock of the other.
///
/// Invariants:
/// - A guard is lost before another guard is requested with its owner id and one of its names. For an upgrade, it is
///   lost at the grant. An invalid request makes no claim, so it ends no guard.
/// - Of such requests that overlap in time, only the one that ends last gets a guard.
#[derive(Default)]
pub(crate) struct Owners(Mutex<OwnerTable>);

impl Owners {
    /// Records that a request for a guard begins, and marks the earlier guards with its owner id and one of its names
    /// as lost. They stay lost if the request fails, because nodes may have executed it.
    ///
    /// An upgrade needs the read lock to be renewed while it waits, so it ends the reader's guard only when it is
    /// granted.
    pub(crate) fn claim(&self, names: &[Resource], spec: &Spec) -> Claim<'_> {
        let Some(owner) = &spec.owner else {
            return Claim { owners: self, keys: Vec::new() };
        };
        let keys: Vec<Key> = names.iter().map(|name| (owner.clone(), name.clone())).collect();
        let mut earlier = Vec::new();
        let mut state = self.0.lock();
        for key in &keys {
            *state.claims.entry(key.clone()).or_default() += 1;
            earlier.extend(state.guards.get(key).and_then(Weak::upgrade));
        }
        drop(state);
        let claim = Claim { owners: self, keys };
        for hold in earlier.into_iter().filter(|_| !matches!(spec.want, Want::Upgrade { .. })) {
            hold.leave_to_successor();
        }
        claim
    }

    /// Forgets a guard that is dropped.
    fn remove(&self, hold: &Arc<Holding>, grant: &Grant) {
        let mut state = self.0.lock();
        for key in keys_of(grant) {
            if let Entry::Occupied(entry) = state.guards.entry(key)
                && std::ptr::eq(entry.get().as_ptr(), Arc::as_ptr(hold))
            {
                entry.remove();
            }
        }
    }
}

#[derive(Default)]
struct OwnerTable {
    guards: HashMap<Key, Weak<Holding>, RandomState>,
    /// The number of requests in progress.
    claims: HashMap<Key, usize, RandomState>,
}

impl OwnerTable {
    fn end_claim(&mut self, keys: &[Key]) {
        for key in keys {
            match self.claims.get_mut(key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.claims.remove(key);
                }
            }
        }
    }
}

/// A request for a guard that is in progress. It has no keys if its owner id is new.
pub(crate) struct Claim<'a> {
    owners: &'a Owners,
    keys: Vec<Key>,
}

impl Claim<'_> {
    /// Ends the request, and records its guard. Returns `false` instead if another request may get the same lock.
    fn grant(mut self, hold: &Arc<Holding>, grant: &Grant) -> bool {
        let keys = std::mem::take(&mut self.keys);
        let mut state = self.owners.0.lock();
        state.end_claim(&keys);
        let is_alone = !keys.iter().any(|key| state.claims.contains_key(key));
        let reader = keys.first().and_then(|key| state.guards.get(key)?.upgrade());
        if is_alone {
            state.guards.extend(keys_of(grant).map(|key| (key, Arc::downgrade(hold))));
        }
        drop(state);
        // Only an upgrade still finds a valid guard here. Any other request has ended that guard in `claim`.
        if let Some(reader) = reader {
            reader.leave_to_successor();
        }
        is_alone
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if !self.keys.is_empty() {
            self.owners.0.lock().end_claim(&self.keys);
        }
    }
}

/// The names of a grant, each with its owner id.
fn keys_of(grant: &Grant) -> impl Iterator<Item = Key> {
    let others =
        grant.tokens.iter().map(|(name, _)| name).filter(move |name| **name != grant.resource);
    std::iter::once(&grant.resource)
        .chain(others)
        .map(move |name| (grant.owner.clone(), name.clone()))
}
