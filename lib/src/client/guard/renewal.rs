//! Renews a grant until it is lost.
//!
//! If the future is dropped during an extension, nodes may still execute that. The release of the grant covers it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::held::Loss;
use super::owners::Owners;
use super::tenure::GuardOptions;
use super::time_limit::SharedLimit;
use crate::client::acquire::Acquirer;
use crate::client::grant::Grant;
use crate::client::group::Group;
use crate::client::hold::{Extender, Extension, Releaser};
use crate::client::job::Jobs;
use crate::clock::Moment;
use crate::error::Error;
use crate::protocol::hold::schedule::Pace;
use crate::protocol::hold::time_limit::{Limit, TimeLimit};
use crate::protocol::op::NewLease;
use crate::protocol::validity::LossReason;
use crate::runtime::alarms::Alarms;
use crate::runtime::renewal::{Renewal, RenewalAction, Renewed};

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
        // The grant may be old: sections of `with_lock` pass it on, and each may end before its first renewal.
        let age = first.saturating_sub(renewer.group.drift_of(first) + left);
        if let Some(within) = renewer.group.renew_within(left) {
            renewal.again_by(Some(now + within.saturating_sub(age)));
        }
        // If short sections renewed the lock, they would go on passing it on while other processes wait.
        let age = if grant.validity.is_of_first_section() { age } else { Duration::ZERO };
        let limit = not_after.filter(|_| covers_minimum);
        let is_renewed = options.is_renewed;
        let renewals =
            Self { renewal, lease, is_renewed, since, confirmed: Mutex::default(), limit };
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
            Err(reason) => Err(Loss { reason, is_revoked: is_revoked.load(Ordering::Relaxed) }),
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
        let extension = renewer.renew(grant, cut.unwrap_or(self.lease)).await?;
        *self.confirmed.lock() = Some(started);
        Ok(extension)
    }

    /// Sends an extension that the holder has asked for. It does not reach beyond a time limit, but outlasts a maximum hold.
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
