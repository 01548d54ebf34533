//! Minimum holds in the client. `core/stored/minimum.rs` has the rules of the nodes.
//!
//! A grant has the minimum of its request. A [`LockRef`] has one only if it is given one.
//!
//! Nodes keep no minimum in format 2, whose clients take the time to live of a key for its validity, and none for
//! permits. Then the first lease covers the minimum, and the holder sends no release within it.

use std::time::Duration;

use futures_util::future::join_all;

use crate::config::AcquireOptions;
use crate::error::ConfigError;
use crate::redlock::{Grant, LockRef, Redlock};

impl Redlock {
    /// Releases the lock of a guard in the background. It stays for its minimum hold.
    pub(crate) fn finish_in_background(&self, grant: &Grant) {
        for held in grant.with_minimum().take_apart() {
            self.group(&held.resource).release_in_background(held);
        }
    }

    /// Takes the minimum hold from locks that are released together, if one of them is revoked. Its nodes know that,
    /// but not those of the others.
    pub(crate) async fn end_minimum_if_revoked(&self, parts: &mut [LockRef]) {
        let is_revoked = async |part: &LockRef| {
            let Ok(part) = part.clone().with_key(&self.inner.namespace) else { return false };
            let revoked = self.group(&part.resource).revoked_owners(&part.resource).await;
            revoked.contains(part.owner.as_str())
        };
        if join_all(parts.iter().map(is_revoked)).await.contains(&true) {
            for part in parts {
                part.min_hold = Duration::ZERO;
            }
        }
    }

    /// The options to acquire the lock with for a guard. These must have been checked.
    pub(crate) fn for_guard(
        &self,
        options: &AcquireOptions,
    ) -> Result<AcquireOptions, ConfigError> {
        let (minimum, options) = (options.min_hold, options.clone());
        if minimum.is_zero()
            || (options.permits.is_none() && !options.exclusive && self.keeps_minimums())
        {
            return Ok(options.kept_by_nodes(minimum));
        }
        let field = "min_hold with permits or in format 2";
        ConfigError::check_lease(field, minimum, Duration::ZERO..=self.inner.max_lease())?;
        let lease = options.lease_time().max(minimum);
        Ok(options.lease(lease))
    }
}

impl Grant {
    /// Whether the nodes keep a minimum hold for this lock.
    pub(crate) const fn has_minimum(&self) -> bool {
        !self.min_hold.is_zero()
    }

    /// The lock, for an extension or a release that respects its minimum hold.
    pub(crate) fn with_minimum(&self) -> LockRef {
        LockRef::from(self).min_hold(self.min_hold)
    }
}
