//! Renews a grant until it is lost.
//!
//! If the future is dropped during an extension, nodes may still execute that. The release of the grant covers it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::held::Loss;
use super::tenure::Tenure;
use crate::clock::Moment;
use crate::core::op::NewLease;
use crate::core::validity::{LossReason, RENEW_AT};
use crate::error::Error;
use crate::observer::Event;
use crate::redlock::{Client, Grant};
use crate::renewing::{Renewal, RenewalAction, Renewed};

/// Guards are renewed at multiples of this time, so that their renewals share writes and script calls.
const GRID: Duration = Duration::from_millis(100);

/// The renewals of a guard's grant.
pub(super) struct Renewals {
    renewal: Renewal,
    lease: Duration,
    since: Moment,
    /// The end of the maximum hold, if the first lease covers a minimum hold. That lease must not put off a loss: neither
    /// the renewal that notices it, nor the end after the maximum hold.
    limit: Option<Moment>,
}

impl Renewals {
    /// For an acquisition that began at `since`. Returns the time of the first turn, too.
    pub(super) fn begin(
        client: &Client,
        grant: &Grant,
        tenure: &Tenure,
        since: Moment,
        now: Moment,
    ) -> (Self, Moment) {
        let (lease, not_after) = (tenure.lease, tenure.max_hold.map(|most| since + most));
        let covers_minimum = tenure.min_hold > lease && !grant.has_minimum();
        let mut renewal = Renewal::new(now).not_after(not_after).on_grid(GRID);
        if covers_minimum {
            renewal = renewal.interval(lease.mul_f64(1.0 - RENEW_AT));
        }
        let left = grant.valid_until().saturating_since(now);
        if let Some(within) = client.renew_within(left) {
            // The grant may be old: sections of `with_lock` pass it on, and each may end before its first renewal.
            let age = lease.saturating_sub(client.drift_of(lease) + left);
            renewal.again_by(Some(now + within.saturating_sub(age)));
        }
        let renewals = Self { renewal, lease, since, limit: not_after.filter(|_| covers_minimum) };
        let first = renewals.follow(grant, now);
        (renewals, first)
    }

    /// Renews the grant if that is due. Returns the time of the next turn, unless the lock is lost.
    pub(super) async fn take_turn(&self, client: &Client, grant: &Grant) -> Result<Moment, Loss> {
        let (clock, is_revoked) = (&*client.inner.clock, AtomicBool::new(false));
        let renew = async {
            let started = clock.now();
            let application = client.inner.background.application();
            // The lock is not released: the work may still run, and rely on the validity that it has read.
            let renewed = if application.is_some_and(|it| it.hangs(self.since, self.lease)) {
                Renewed::Unknown
            } else {
                client.renew(grant, self.lease, &is_revoked).await
            };
            let within = client.renew_within(grant.valid_until().saturating_since(started));
            self.renewal.again_by(within.map(|within| started + within));
            match renewed {
                Renewed::Until(until) => Renewed::Until(self.limited(until, clock.now())),
                failed => failed,
            }
        };
        let next = match self.renewal.turn(clock.now()) {
            RenewalAction::Renew => {
                self.renewal.after(self.renewal.renew(clock, renew).await, clock.now())
            }
            RenewalAction::Rest(next) => next,
        };
        match next {
            Ok(time) => Ok(time),
            // The caller may have extended the lock, too.
            Err(LossReason::Expired) if grant.is_valid() => Ok(self.follow(grant, clock.now())),
            Err(reason) => Err(Loss { reason, is_revoked: is_revoked.load(Ordering::Relaxed) }),
        }
    }

    /// When the lock is lost without another renewal, or why it is lost by `now`.
    pub(super) fn end(&self, grant: &Grant, now: Moment) -> Result<Moment, LossReason> {
        match self.renewal.turn(now) {
            RenewalAction::Renew => Ok(self.renewal.valid_until()),
            RenewalAction::Rest(Err(LossReason::Expired)) if now < grant.valid_until() => {
                Ok(grant.valid_until())
            }
            RenewalAction::Rest(end) => end,
        }
    }

    /// Takes over the grant's validity. Returns the time of the next turn.
    fn follow(&self, grant: &Grant, now: Moment) -> Moment {
        self.renewal.restart(self.limited(grant.valid_until(), now), now)
    }

    fn limited(&self, until: Moment, now: Moment) -> Moment {
        self.limit.map_or(until, |last| until.min(last.max(now + self.lease)))
    }
}

impl Client {
    /// Tells the observer that a guard or a lease has lost its lock.
    pub(crate) fn report_loss(&self, name: &str, reason: LossReason, held: Duration) {
        self.inner.event(&Event::Lost { reason, held });
        self.inner.event(&Event::LockLost { name, reason, held });
    }

    /// Renews a lock that has no guard until it is lost.
    pub(in crate::redlock) async fn until_lost(
        &self,
        grant: &Grant,
        lease: Duration,
        renewal: &Renewal,
    ) -> LossReason {
        let is_revoked = AtomicBool::new(false);
        renewal.until_lost(&*self.inner.clock, || self.renew(grant, lease, &is_revoked)).await
    }

    /// One renewal. Sets `is_revoked` if that is why the lock is gone.
    async fn renew(&self, grant: &Grant, lease: Duration, is_revoked: &AtomicBool) -> Renewed {
        match self.extend_to(grant.with_minimum(), NewLease::AtLeast(lease)).await {
            Ok(extension) => Renewed::Until(extension.valid_until()),
            Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Renewed::Gone,
            Err(Error::Revoked { .. }) => {
                is_revoked.store(true, Ordering::Relaxed);
                Renewed::Gone
            }
            // The lock was released with a clone of the grant.
            Err(Error::Lost) if grant.was_released() => Renewed::Gone,
            Err(_) => Renewed::Unknown,
        }
    }
}
