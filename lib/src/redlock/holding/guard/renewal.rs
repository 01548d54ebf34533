//! Renews a guard's lock in the background, until the guard ends or the lock is lost.
//!
//! If the task is dropped during an extension, nodes may still execute that. The guard's release covers it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::Held;
use crate::config::AcquireOptions;
use crate::core::validity::{LossReason, RENEW_AT};
use crate::error::Error;
use crate::observer::Event;
use crate::redlock::{Grant, Redlock};
use crate::renewing::{Renewal, Renewed};

/// Renews the lock until it is lost, and reports the loss.
pub(super) async fn renew(redlock: &Redlock, held: &Held, options: &AcquireOptions) {
    let inner = &redlock.inner;
    let (lease, since) = (options.lease_time(), held.loss.since);
    let lost = loop {
        let not_after = options.max_hold.map(|max_hold| since + max_hold);
        let mut renewal = Renewal::new(held.valid_until()).not_after(not_after);
        if options.min_hold > lease && !held.has_minimum() {
            // The first lease is longer than the others. A loss must be noticed as soon as with them.
            renewal = renewal.interval(lease.mul_f64(1.0 - RENEW_AT));
        }
        let lost =
            redlock.until_lost_or_revoked(held, lease, &renewal, &held.loss.is_revoked).await;
        // The caller may have extended the lock, too.
        if lost != LossReason::Expired || !held.is_valid() {
            break lost;
        }
    };
    // The grant must be invalid before the loss is reported.
    held.expire();
    if held.loss.report(lost) {
        let held_for = inner.clock.now().saturating_since(since);
        inner.event(&Event::Lost { reason: lost, held: held_for });
        // A revoked lock still keeps others out while the work ends. The guard releases it.
        if (held_for >= options.min_hold || held.has_minimum()) && !held.is_revoked() {
            // Nodes may have executed an extension whose response was lost.
            redlock.finish_in_background(held);
        }
    }
}

impl Redlock {
    /// Renews a lock until it is lost.
    pub(in crate::redlock) async fn until_lost(
        &self,
        grant: &Grant,
        lease: Duration,
        renewal: &Renewal,
    ) -> LossReason {
        self.until_lost_or_revoked(grant, lease, renewal, &AtomicBool::default()).await
    }

    /// Sets `is_revoked` if that is the reason.
    async fn until_lost_or_revoked(
        &self,
        grant: &Grant,
        lease: Duration,
        renewal: &Renewal,
        is_revoked: &AtomicBool,
    ) -> LossReason {
        let renew = async || match self.extend(grant.with_minimum(), lease).await {
            Ok(extension) => Renewed::Until(extension.valid_until()),
            Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Renewed::Gone,
            Err(Error::Revoked { .. }) => {
                is_revoked.store(true, Ordering::Release);
                Renewed::Gone
            }
            // The lock was released with a clone of the grant.
            Err(Error::Lost) if grant.was_released() => Renewed::Gone,
            Err(_) => Renewed::Unknown,
        };
        renewal.until_lost(&*self.inner.clock, renew).await
    }
}
