//! The old renewal loop, whose renewals add time to the lease. Its types are public, so it can't be
//! built on [`crate::renewing::Renewal`].
//!
//! Invariant: a lock that was lost stays lost, and a validity that has ended is never extended.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::clock::{Clock, Moment};
use crate::core::holding::schedule::{RETRY_AFTER, SHORTEST_INTERVAL};
use crate::core::validity::{LossReason, RENEW_AT};
use crate::renewing::sleep_until;

/// How to renew a lock.
#[deprecated(note = "use `renewing::Renewal`")]
#[derive(Clone, Copy, Debug)]
pub struct RenewalPlan {
    /// The lease that each renewal restores.
    pub lease: Duration,
    /// The time between renewals; by default a third of the validity.
    pub interval: Option<Duration>,
    /// The end of the validity.
    pub valid_until: Moment,
    /// The earliest end of the lease on the nodes.
    pub expires: Moment,
    /// When renewals end.
    pub not_after: Option<Moment>,
}

/// The next step of a renewal.
#[deprecated(note = "use `renewing::Renewal`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewStep {
    /// Wait until this moment.
    SleepUntil(Moment),
    /// Add this time to the lease.
    Extend {
        /// The time to add.
        by: Duration,
    },
    /// The lock is lost.
    Lost(LossReason),
}

/// How a renewal ended.
#[deprecated(note = "use `renewing::Renewed`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewed {
    /// The lock was renewed.
    Until {
        /// The end of the validity.
        valid_until: Moment,
        /// The earliest end of the lease on the nodes.
        expires: Moment,
    },
    /// The lock is not held any more.
    Gone,
    /// The lock may have been renewed.
    Unknown,
}

/// The state of a lock that is renewed.
#[deprecated(note = "use `renewing::Renewal`")]
#[derive(Clone, Debug)]
pub struct Renewal {
    plan: RenewalPlan,
    next: Moment,
    lost: Option<LossReason>,
}

impl Renewal {
    /// A lock that was granted at `now`.
    pub fn new(plan: RenewalPlan, now: Moment) -> Self {
        let mut renewal = Self { plan, next: now, lost: None };
        renewal.schedule(now, 1.0 - RENEW_AT, plan.interval);
        renewal
    }

    /// The end of the validity.
    pub const fn valid_until(&self) -> Moment {
        self.plan.valid_until
    }

    /// Whether the lock is valid at `now`.
    pub fn is_valid(&self, now: Moment) -> bool {
        self.lost.is_none() && now < self.plan.valid_until
    }

    /// The time that restores the full lease at `now`.
    pub fn missing(&self, now: Moment) -> Duration {
        let left = self.plan.expires.saturating_since(now);
        self.plan.lease.saturating_sub(left).max(Duration::from_millis(1))
    }

    /// The step to take at `now`.
    pub fn step(&mut self, now: Moment) -> RenewStep {
        let RenewalPlan { valid_until, not_after, .. } = self.plan;
        let is_stopped = not_after.is_some_and(|last| now >= last);
        if !self.is_valid(now) {
            let reason = if is_stopped { LossReason::HeldTooLong } else { LossReason::Expired };
            RenewStep::Lost(*self.lost.get_or_insert(reason))
        } else if is_stopped {
            RenewStep::SleepUntil(valid_until)
        } else if now < self.next {
            RenewStep::SleepUntil(self.next.min(valid_until).min(not_after.unwrap_or(valid_until)))
        } else {
            self.schedule(now, RETRY_AFTER, None);
            RenewStep::Extend { by: self.missing(now) }
        }
    }

    /// Records the result of a renewal.
    pub fn renewed(&mut self, result: Renewed, now: Moment) {
        match result {
            Renewed::Until { .. } if now >= self.plan.valid_until => {}
            Renewed::Until { valid_until, expires } => {
                // Responses may arrive out of order.
                self.plan.valid_until = self.plan.valid_until.max(valid_until);
                self.plan.expires = self.plan.expires.max(expires);
                self.schedule(now, 1.0 - RENEW_AT, self.plan.interval);
            }
            Renewed::Gone => self.lost = self.lost.or(Some(LossReason::Gone)),
            Renewed::Unknown => self.schedule(now, RETRY_AFTER, None),
        }
    }

    /// Renews after the interval, or else after this fraction of the remaining validity.
    fn schedule(&mut self, now: Moment, fraction: f64, interval: Option<Duration>) {
        let left = self.plan.valid_until.saturating_since(now);
        self.next = now + interval.unwrap_or(left.mul_f64(fraction)).max(SHORTEST_INTERVAL);
    }
}

/// Calls `extend` with the time to add, until the lock is lost.
#[deprecated(note = "use `Renewal::until_lost`; this function needs `Redlock::extend_by`")]
pub async fn until_lost<F>(
    clock: &dyn Clock,
    renewal: &Mutex<Renewal>,
    extend: impl Fn(Duration) -> F,
) -> LossReason
where
    F: Future<Output = Renewed>,
{
    let state = || renewal.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let step = state().step(clock.now());
        let valid_until = state().valid_until();
        match step {
            RenewStep::Lost(reason) => return reason,
            RenewStep::SleepUntil(next) => sleep_until(clock, next).await,
            RenewStep::Extend { by } => tokio::select! {
                biased;
                renewed = extend(by) => state().renewed(renewed, clock.now()),
                () = sleep_until(clock, valid_until) => {}
            },
        }
    }
}
