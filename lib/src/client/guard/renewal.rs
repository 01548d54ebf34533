//! Renews the grant of a guard until it is lost, and applies the guard's options and time limit.
//!
//! The [`Renewer`] serves all guards of a client, and prepares their requests. Each guard has its [`Renewals`], its
//! [`GuardOptions`] and a [`SharedLimit`]. A [`LastRelease`] ends a lost lock at its time limit.
//!
//! If the future is dropped during an extension, nodes may still execute that. The release of the grant covers it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::{Guard, Held, Loss, Owners};
use crate::client::acquire::Acquirer;
use crate::client::grant::{Grant, LockRef};
use crate::client::group::Group;
use crate::client::hold::{Extender, Extension, Releaser};
use crate::client::job::Jobs;
use crate::client::spec::{LeaseCut, Locks, Minimum, Spec};
use crate::clock::Moment;
use crate::config::MIN_LEASE;
use crate::error::{ConfigError, Error};
use crate::protocol::op::NewLease;
use crate::protocol::validity::{Drift, Limit, LossReason, Pace, TimeLimit, within_max_hold};
use crate::protocol::vote::{FaultKind, Vote};
use crate::protocol::want::Want;
use crate::runtime::renewal::{Alarm, Alarms, Renewal, RenewalAction, Renewed, Sleeper};
use crate::runtime::thread::let_go;

/// Guards are renewed at multiples of this time, so that their renewals share writes and script calls.
const GRID: Duration = Duration::from_millis(100);

/// Renews the locks of one client's guards, and has the parts of the client that all of them use.
pub(crate) struct Renewer {
    /// The first group, for the settings and the clock.
    pub(crate) group: Arc<Group>,
    pub(super) acquirer: Acquirer,
    extender: Extender,
    pub(super) releaser: Releaser,
    pub(super) jobs: Jobs,
    pub(super) alarms: Arc<Alarms>,
    pub(super) owners: Owners,
}

impl Renewer {
    pub(crate) fn new(
        group: Arc<Group>,
        acquirer: Acquirer,
        extender: Extender,
        releaser: Releaser,
        jobs: Jobs,
    ) -> Arc<Self> {
        let alarms = Alarms::new(&group.env.clock, &group.env.background);
        Arc::new(Self {
            group,
            acquirer,
            extender,
            releaser,
            jobs,
            alarms,
            owners: Owners::default(),
        })
    }

    async fn renew(&self, grant: &Grant, lease: Duration) -> Result<Extension, Error> {
        self.extender.extend_to(grant.with_minimum(), NewLease::AtLeast(lease)).await
    }

    /// Releases an expired grant at this time, even if its guard is dropped before.
    pub(super) fn release_at(self: &Arc<Self>, time: Moment, grant: &Grant) {
        let (renewer, grant) = (Arc::clone(self), grant.clone());
        let release = Arc::new(LastRelease { renewer, grant, alarm: Mutex::default() });
        // The alarm may ring on another thread at once.
        let mut alarm = release.alarm.lock();
        *alarm = Some(self.alarms.set(self.group.now(), time, Arc::<LastRelease>::clone(&release)));
    }

    /// Acquires locks, runs `work`, and releases them.
    pub(crate) async fn run_section<T>(
        self: &Arc<Self>,
        locks: Locks,
        spec: Box<Spec>,
        work: impl AsyncFnOnce(Held) -> T,
    ) -> Result<Outcome<T>, Error> {
        let guard = Guard::acquire(self, locks, spec).await?;
        let value = work(guard.held()).await;
        let valid_to_the_end = guard.is_valid();
        let release = guard.release().await;
        Ok(Outcome { value, valid_to_the_end, release })
    }
}

/// The changes that a guard makes to its request before that is sent.
impl Renewer {
    /// Prepares a request for a guard, and returns the options that the guard keeps. The request may get the note of
    /// this process and a longer default lease, and its lease is adjusted to its time limit and its minimum hold.
    pub(super) fn prepare_guard(&self, spec: &mut Spec) -> Result<GuardOptions, ConfigError> {
        // The nodes keep no minimum hold for a shared lock. If its guard ends within the minimum, it stays until its
        // lease ends, so a longer default lease would keep others out for longer.
        let may_stay_for_lease = spec.minimum != Minimum::None && !spec.is_plain();
        let mut options = GuardOptions {
            lease: spec.lease,
            has_default_lease: spec.has_default_lease && spec.is_renewed && !may_stay_for_lease,
            is_renewed: spec.is_renewed,
            min_hold: spec.minimum.time(),
            max_hold: spec.max_hold,
            time_limit: None,
            max_wait: spec.wait.longest(),
            is_upgradable: spec.want == Want::UpgradableRead,
        };
        options.follow_default(self);
        spec.lease = options.lease;
        if spec.owner.is_none() && spec.note.is_none() {
            spec.note =
                self.group.env.process_note.as_ref().and_then(|it| it.for_guard_of(spec.caller));
        }
        self.secure_minimum(spec)?;
        if let Some(time) = spec.time_limit {
            check_time_limit(time, options.min_hold, options.max_hold)?;
            spec.lease = spec.lease.min(time);
            options.time_limit = Some((time, spec.lease));
        }
        Ok(options)
    }

    /// Decides what enforces the minimum hold. The nodes do so for a plain lock. For any other lock, the first lease is
    /// lengthened to cover it.
    fn secure_minimum(&self, spec: &mut Spec) -> Result<(), ConfigError> {
        if spec.minimum == Minimum::None || spec.is_plain() {
            spec.minimum = spec.minimum.on_nodes();
            // Without renewals, the holder itself has the lock only for its first lease.
            if !spec.is_renewed && spec.minimum.time() <= self.group.max_lease() {
                spec.lease = spec.lease.max(spec.minimum.time());
            }
            return Ok(());
        }
        let (field, time) = ("min_hold with permits, shared or exclusive", spec.minimum.time());
        ConfigError::check_lease(field, time, Duration::ZERO..=self.group.max_lease())?;
        spec.lease = spec.lease.max(time);
        Ok(())
    }
}

/// Checks a time limit for a lock that must stay for `min_hold` from now.
pub(super) fn check_time_limit(
    time: Duration,
    min_hold: Duration,
    max_hold: Option<Duration>,
) -> Result<(), ConfigError> {
    let bounds = if max_hold.is_some() {
        "no value if max_hold is set, too; remove max_hold".to_owned()
    } else if time < MIN_LEASE {
        format!("at least {} ms; for a lock without a limit, leave it out", MIN_LEASE.as_millis())
    } else if time < min_hold {
        format!("at least the {} ms for which min_hold keeps the lock", min_hold.as_millis())
    } else {
        return Ok(());
    };
    Err(ConfigError::out_of_bounds("time_limit", &format!("{} ms", time.as_millis()), bounds))
}

/// The result of [`Redlock::with_lock`](crate::Redlock::with_lock).
#[derive(Debug)]
#[must_use]
pub struct Outcome<T> {
    /// The return value of the work, also if the release failed.
    pub value: T,
    /// Whether the lock was valid until the work ended. If not, another client may have held the lock at the
    /// same time. The later holder has the higher fencing token.
    pub valid_to_the_end: bool,
    /// The result of the release. It is `Ok` if the lock was [passed on](Guard#passing-a-busy-lock-on).
    pub release: Result<(), Error>,
}

/// The renewals of a guard's grant.
pub(super) struct Renewals {
    renewal: Renewal,
    lease: Duration,
    /// If this is `false`, the alarms only check whether the validity has ended.
    is_renewed: bool,
    since: Moment,
    /// The start of the last renewal that has succeeded.
    confirmed: Mutex<Option<Moment>>,
    /// Whether a renewal was refused since then, because the node has failed over.
    has_met_failover: AtomicBool,
    /// The end of the maximum hold. It is set only if the first lease was lengthened to cover a minimum hold. That long
    /// lease must delay neither the renewal that would notice a loss, nor the end of the lock after its maximum hold.
    limit: Option<Moment>,
}

impl Renewals {
    /// Plans the renewals of a grant whose acquisition began at `since`. Also returns the time for the first alarm.
    pub(super) fn begin(
        renewer: &Renewer,
        grant: &Grant,
        options: &GuardOptions,
        limit: Option<Limit>,
        (since, now): (Moment, Moment),
    ) -> (Self, Moment) {
        let (lease, not_after) = (options.lease, limit.and_then(Limit::last_renewal));
        let covers_minimum = options.min_hold > lease && !grant.has_minimum();
        let renewal = Renewal::new(now).for_lease(lease).not_after(not_after).on_grid(GRID);
        let left = grant.valid_until().saturating_since(now);
        let first = options.time_limit.map_or(lease, |(_, first)| first.min(lease));
        // The grant may be old: the holders before this one may have passed it on.
        let age = first.saturating_sub(renewer.group.drift_of(first) + left);
        if let Some(within) = renewer.group.renew_within(left) {
            renewal.again_by(Some(now + within.saturating_sub(age)));
        }
        // If short sections renewed the lock, they would go on passing it on while other processes wait.
        let age = if grant.validity.is_of_first_section() { age } else { Duration::ZERO };
        let limit = not_after.filter(|_| covers_minimum);
        let is_renewed = options.is_renewed;
        let (confirmed, has_met_failover) = Default::default();
        let renewals =
            Self { renewal, lease, is_renewed, since, confirmed, has_met_failover, limit };
        let first = renewals.follow(grant, age, now);
        (renewals, first)
    }

    /// Renews the grant if that is due. Returns the time for the next alarm, or the loss.
    pub(super) async fn take_turn(
        &self,
        renewer: &Renewer,
        grant: &Grant,
        limit: &SharedLimit,
    ) -> Result<Moment, Loss> {
        if !self.is_renewed {
            return if grant.is_valid() { Ok(grant.valid_until()) } else { Err(Loss::EXPIRED) };
        }
        let (clock, is_revoked) = (&*renewer.group.env.clock, AtomicBool::new(false));
        let renew = async {
            let (started, limit) = (clock.now(), limit.get());
            if let Some(due) = limit
                .and_then(Limit::time)
                .and_then(|it| self.rests_until(renewer, grant, it, started))
            {
                self.renewal.again_by(Some(due));
                return Renewed::Until(grant.valid_until());
            }
            let application = renewer.group.env.background.application();
            // A hung application gets no renewal. Its lock is not released either, because the work may still run and
            // rely on the validity that it has read.
            let result = if application.is_some_and(|it| it.hangs(self.since, self.lease)) {
                Renewed::Unknown
            } else {
                outcome(self.extend(renewer, grant, limit).await, grant, &is_revoked)
            };
            let within = renewer.group.renew_within(grant.valid_until().saturating_since(started));
            self.renewal.again_by(within.map(|within| started + within));
            match result {
                Renewed::Until(until) => Renewed::Until(self.limited(until, clock.now())),
                failed => failed,
            }
        };
        match self.renewal.take_turn(clock, renew).await {
            Ok(time) => Ok(time),
            // The caller may have extended the lock, too.
            Err(LossReason::Expired) if grant.is_valid() => {
                Ok(self.follow(grant, Duration::ZERO, clock.now()))
            }
            Err(reason) => {
                Err(Loss { is_revoked: is_revoked.load(Ordering::Relaxed), ..Loss::of(reason) })
            }
        }
    }

    /// Sends one renewal, whose lease does not reach beyond the limit.
    pub(super) async fn extend(
        &self,
        renewer: &Renewer,
        grant: &Grant,
        limit: Option<Limit>,
    ) -> Result<Extension, Error> {
        let (leases, started) = (renewer.group.leases(self.lease), renewer.group.now());
        let cut = limit.map(|it| it.lease(leases, grant.valid_until(), started));
        let extension = renewer.renew(grant, cut.unwrap_or(self.lease)).await;
        if extension.as_ref().is_err_and(shows_failover) {
            self.has_met_failover.store(true, Ordering::Relaxed);
        }
        let extension = extension?;
        self.has_met_failover.store(false, Ordering::Relaxed);
        *self.confirmed.lock() = Some(started);
        Ok(extension)
    }

    /// Whether the lock could not be renewed because the node has failed over.
    pub(super) fn has_met_failover(&self) -> bool {
        self.has_met_failover.load(Ordering::Relaxed)
    }

    /// Sends an extension that the holder has asked for. It does not reach beyond a time limit, but outlasts a maximum
    /// hold.
    pub(super) async fn extend_to(
        &self,
        renewer: &Renewer,
        grant: &Grant,
        limit: Option<TimeLimit>,
        lease: Duration,
    ) -> Result<Extension, Error> {
        let (leases, started) = (renewer.group.leases(lease), renewer.group.now());
        let cut = limit.map(|it| Limit::Time(it).lease(leases, grant.valid_until(), started));
        let extension = renewer.renew(grant, cut.unwrap_or(lease)).await?;
        self.follow(grant, Duration::ZERO, renewer.group.now());
        Ok(extension)
    }

    /// If the lease already reaches the time limit, returns the time until which no renewal is needed. `None` if a
    /// renewal is due.
    fn rests_until(
        &self,
        renewer: &Renewer,
        grant: &Grant,
        limit: TimeLimit,
        now: Moment,
    ) -> Option<Moment> {
        let (leases, valid_until) = (renewer.group.leases(self.lease), grant.valid_until());
        if limit.is_too_near(leases, valid_until, now) {
            // Even the shortest lease would reach beyond the limit, and each further renewal would postpone the end
            // again.
            return Some(valid_until);
        }
        let last = (*self.confirmed.lock())?;
        let (left, took) = (valid_until.saturating_since(now), now.saturating_since(last));
        let within = renewer.group.renew_within(valid_until.saturating_since(last));
        let due = now + Pace { lease: self.lease, left, took, within }.at_limit();
        (limit.is_reached(leases, valid_until) && now + GRID < due).then_some(due)
    }

    /// Returns when the lock will be lost unless it is renewed, or the reason if it is already lost at `now`.
    pub(super) fn end(&self, grant: &Grant, now: Moment) -> Result<Moment, LossReason> {
        match self.renewal.turn(now) {
            RenewalAction::Renew => Ok(self.renewal.valid_until()),
            RenewalAction::Rest(Err(LossReason::Expired)) if now < grant.valid_until() => {
                Ok(grant.valid_until())
            }
            RenewalAction::Rest(end) => end,
        }
    }

    /// Restarts the plan of the renewals from the grant's present validity. Returns the time for the next alarm.
    fn follow(&self, grant: &Grant, age: Duration, now: Moment) -> Moment {
        self.renewal.restart(self.limited(grant.valid_until(), now), age, now)
    }

    fn limited(&self, until: Moment, now: Moment) -> Moment {
        self.limit.map_or(until, |last| until.min(last.max(now + self.lease)))
    }
}

/// The outcome of one renewal. Sets `is_revoked` if that is why the lock is gone.
fn outcome(result: Result<Extension, Error>, grant: &Grant, is_revoked: &AtomicBool) -> Renewed {
    match result.map_err(|error| loss_of(&error, grant)) {
        Ok(extension) => Renewed::Until(extension.valid_until()),
        Err(Some(loss)) => {
            is_revoked.store(loss.is_revoked, Ordering::Relaxed);
            Renewed::Gone
        }
        Err(None) => Renewed::Unknown,
    }
}

/// Whether the only node keeps no holders, since its old server may still grant locks.
fn shows_failover(error: &Error) -> bool {
    let mut votes = error.report().into_iter().flat_map(|report| &report.nodes);
    votes
        .any(|(_, vote)| matches!(vote, Some(Vote::Failed(it)) if it.kind == FaultKind::FailedOver))
}

/// The loss that the error of a renewal shows.
pub(super) fn loss_of(error: &Error, grant: &Grant) -> Option<Loss> {
    match error {
        Error::NotHeld { .. } | Error::HeldByAnother { .. } => Some(Loss::GONE),
        Error::Revoked { .. } => Some(Loss::REVOKED),
        // The lock was released with a clone of the grant.
        Error::Lost if grant.was_released() => Some(Loss::GONE),
        _ => None,
    }
}

/// How the caller wants the lock to be held. These options also apply after a conversion.
#[derive(Clone, Copy)]
pub(super) struct GuardOptions {
    /// The lease of each renewal. The first one may be longer, to cover the minimum hold.
    pub(super) lease: Duration,
    /// Whether the lease is the deployment's default, because the caller has chosen none.
    pub(super) has_default_lease: bool,
    pub(super) is_renewed: bool,
    pub(super) min_hold: Duration,
    pub(super) max_hold: Option<Duration>,
    /// The time limit of the request, and the lease that it asks for.
    pub(super) time_limit: Option<(Duration, Duration)>,
    /// The longest wait of the request, and so of an upgrade.
    pub(super) max_wait: Duration,
    /// Whether the request was that of an upgradable reader.
    pub(super) is_upgradable: bool,
}

impl GuardOptions {
    /// Gives the lock the default lease, unless the caller has chosen one. A client that has started in an outage knows
    /// that default only after its grant.
    pub(super) fn follow_default(&mut self, renewer: &Renewer) {
        if self.has_default_lease {
            let lease = renewer.group.default_lease();
            self.lease = self.max_hold.map_or(lease, |most| within_max_hold(lease, most));
        }
    }
}

/// The maximum hold or the time limit of an acquisition, if it has one. A request for a conversion shares it, because
/// the limit may move while that request waits.
///
/// `protocol/validity.rs` computes the leases, and `client/guard/holding.rs` moves a time limit.
#[derive(Default)]
pub(super) struct SharedLimit(OnceLock<Arc<Mutex<Limit>>>);

impl SharedLimit {
    /// The limit of an acquisition that begins `now`.
    pub(super) fn of_grant(
        drift: Drift,
        grant: &Grant,
        options: &GuardOptions,
        now: Moment,
    ) -> Self {
        let limit = Self::default();
        if let Some((time, first)) = options.time_limit {
            limit.set(Limit::Time(TimeLimit::of_grant(time, grant.valid_until(), first, drift)));
            limit.apply_to(grant);
        } else if let Some(most) = options.max_hold {
            limit.set(Limit::MaxHold {
                end: now + most,
                has_default_lease: options.has_default_lease,
            });
        }
        limit
    }

    pub(super) fn get(&self) -> Option<Limit> {
        self.0.get().map(|limit| *limit.lock())
    }

    pub(super) fn time(&self) -> Option<TimeLimit> {
        self.get()?.time()
    }

    /// Lets no extension take the grant's validity beyond the limit.
    pub(super) fn apply_to(&self, grant: &Grant) {
        if let Some(limit) = self.0.get() {
            // The mutex stays locked, so that of two concurrent calls, the one with the latest limit stores it last.
            let limit = limit.lock();
            limit.time().inspect(|limit| grant.validity.set_limit(limit.0));
        }
    }

    /// Applies the limit to the grant of a conversion, because the limit may have come closer while the nodes were
    /// answering. The validity is not cut below `promised`, which the holder has read before.
    pub(super) fn pass_to(&self, grant: &Grant, promised: Moment) {
        if let Some(limit) = self.time() {
            grant.validity.shorten(limit.0.max(promised));
        }
        self.apply_to(grant);
    }

    /// Returns what a conversion needs to keep its lease within the limit. The holder's present validity ends at
    /// `valid_until`.
    pub(super) fn cut(&self, valid_until: Moment) -> Option<Arc<LeaseCut>> {
        self.0.get().map(|limit| Arc::new(LeaseCut { limit: Arc::clone(limit), valid_until }))
    }

    pub(super) fn set(&self, limit: Limit) {
        *self.0.get_or_init(|| Arc::new(Mutex::new(limit))).lock() = limit;
    }
}

/// Releases a lost lock at its time limit, if a revocation or a minimum hold keeps it on the nodes until then. Without
/// this release, a request that the nodes have executed late would keep the lock beyond the limit.
///
/// Invariant: the grant has expired, so its release ends no later acquisition of its owner.
struct LastRelease {
    renewer: Arc<Renewer>,
    grant: Grant,
    alarm: Mutex<Option<Alarm>>,
}

impl Sleeper for LastRelease {
    fn wake(self: Arc<Self>) {
        if let Some(alarm) = self.alarm.lock().take() {
            self.renewer.alarms.cancel(alarm);
        }
        // If the grant has several locks, each has its own validity, which has not ended yet.
        for held in LockRef::from(&self.grant).take_apart() {
            held.end(0);
        }
        self.renewer.releaser.release_in_background(&self.grant);
    }

    fn expire(self: Arc<Self>, _: Moment) -> Option<Moment> {
        let_go(self);
        None
    }
}
