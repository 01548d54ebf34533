//! Turns the guard of a reader into that of a writer, and back.
//!
//! Invariant: the owner has one of the two locks on a quorum at all times, so no other writer gets in between.

use super::Guard;
use crate::config::{AcquireOptions, Conversion};
use crate::core::names::{OwnerId, Resource};
use crate::core::shared::Access;
use crate::error::{ConfigError, Error};
use crate::redlock::{LockRef, Redlock};

/// Releases what a downgrade leaves if it fails or is dropped.
struct Leftovers<'a> {
    redlock: &'a Redlock,
    lock: Option<(Resource, OwnerId)>,
}

impl Drop for Leftovers<'_> {
    fn drop(&mut self) {
        if let Some((key, owner)) = self.lock.take() {
            let group = self.redlock.group(&key);
            group.release_exclusive(&key, &owner, None);
            group.release_in_background(LockRef::of_entry(&key, &owner, Access::Read));
        }
    }
}

impl Guard {
    /// Waits until the other readers have left, and makes this [upgradable](AcquireOptions::upgradable) reader the
    /// writer. New readers wait meanwhile, and no other writer gets the lock in between. The new guard has a higher
    /// token. The wait has no limit.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn upgrade(self) -> Result<Self, Error> {
        if !self.options.upgradable {
            let bounds = "true for a guard that upgrades";
            return Err(ConfigError::out_of_bounds("upgradable", &false, bounds).into());
        }
        let options = self.options_for(Conversion::UpgradeOfGuard).exclusive();
        let options = options.wait(std::time::Duration::MAX);
        tokio::select! {
            biased;
            _ = self.lost() => Err(Error::Lost),
            writer = self.redlock.lock(self.resource(), options) => writer.map_err(as_loss),
        }
    }

    /// Makes this writer a reader. No other writer gets the lock in between. The new guard has a higher token.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn downgrade(mut self) -> Result<Self, Error> {
        let (key, owner) = (self.held.grant.key.clone(), self.owner().clone());
        if self.permit().is_some() || self.tokens().len() > 1 {
            let bounds = "one exclusive lock";
            return Err(ConfigError::out_of_bounds(
                "the lock to downgrade",
                &"another kind",
                bounds,
            )
            .into());
        }
        let options = self.options_for(Conversion::Downgrade).shared();
        self.renewal = None;
        let inner = &self.redlock.inner;
        // The number of the lock may be ahead of the clock, which numbers the releases of the leftovers.
        inner.tokens.lock().pass(inner.clock.now(), self.held.grant.validity.number());
        let valid_until = self.valid_until();
        let is_held = self.end() && self.is_valid();
        // Readers may get the lock as soon as the request is sent.
        self.held.expire();
        self.note_released(None);
        let mut leftovers = Leftovers { redlock: &self.redlock, lock: Some((key, owner)) };
        if !is_held {
            return Err(Error::Lost);
        }
        let reader = self.redlock.lock(self.resource(), options).await.map_err(as_loss)?;
        if self.redlock.inner.remaining(valid_until).is_zero() {
            // The nodes may have converted keys that were left of a lock that has expired.
            return Err(Error::Lost);
        }
        leftovers.lock = None;
        Ok(reader)
    }

    fn options_for(&self, conversion: Conversion) -> AcquireOptions {
        AcquireOptions {
            lease: self.options.lease,
            max_hold: self.options.max_hold,
            owner: Some(self.owner().clone()),
            conversion: Some(conversion),
            ..AcquireOptions::default()
        }
    }
}

fn as_loss(error: Error) -> Error {
    if matches!(error, Error::NotHeld { .. }) { Error::Lost } else { error }
}
