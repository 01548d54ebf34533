//! Renews a grant until it is lost.
//!
//! If the future is dropped during an extension, nodes may still execute that. The release of the grant covers it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::held::Loss;
use crate::clock::Moment;
use crate::config::AcquireOptions;
use crate::core::validity::{LossReason, RENEW_AT};
use crate::error::Error;
use crate::redlock::{Grant, Redlock};
use crate::renewing::{Renewal, Renewed};

/// Renews the lock of an acquisition that began at `since`.
pub(super) async fn until_lost(
    redlock: &Redlock,
    grant: &Grant,
    options: &AcquireOptions,
    since: Moment,
) -> Loss {
    let (clock, lease) = (&*redlock.inner.clock, options.lease_time());
    let not_after = options.max_hold.map(|max_hold| since + max_hold);
    // A lease that covers the minimum hold must not put off a loss: neither the renewal that notices it, nor the end
    // after the maximum hold.
    let covers_minimum = options.min_hold > lease && !grant.has_minimum();
    let limited = |until: Moment| match not_after.filter(|_| covers_minimum) {
        Some(last) => until.min(last.max(clock.now() + lease)),
        None => until,
    };
    let is_revoked = AtomicBool::new(false);
    let renew = async || match redlock.renew(grant, lease, &is_revoked).await {
        Renewed::Until(until) => Renewed::Until(limited(until)),
        failed => failed,
    };
    loop {
        let mut renewal = Renewal::new(limited(grant.valid_until())).not_after(not_after);
        if covers_minimum {
            renewal = renewal.interval(lease.mul_f64(1.0 - RENEW_AT));
        }
        let reason = renewal.until_lost(clock, &renew).await;
        // The caller may have extended the lock, too.
        if reason != LossReason::Expired || !grant.is_valid() {
            return Loss { reason, is_revoked: is_revoked.load(Ordering::Relaxed) };
        }
    }
}

impl Redlock {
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
        match self.extend(grant.with_minimum(), lease).await {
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
