//! Minimum holds in the client. `protocol/stored/minimum.rs` has the rules of the nodes.
//!
//! A grant has the minimum of its request. A [`LockRef`] has one only if it is given one.
//!
//! Nodes keep no minimum for readers, writers and permits. Then the first lease covers the minimum, and the holder sends
//! no release within it.
//!
//! A revocation ends the minimum. Nodes see to that only for the key that they finish, and the client for all others.

mod revocation;

use std::time::Duration;

use futures_util::future::join_all;

pub(super) use self::revocation::RevocationCheck;
use crate::error::ConfigError;
use crate::protocol::step::RELEASED;
use crate::redlock::spec::{Minimum, Spec};
use crate::redlock::{Client, Grant, LockRef};

/// Locks that are finished in the background if this is dropped.
struct Unfinished<'a>(&'a Client, Vec<LockRef>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let mut locks = Vec::new();
        for part in self.1.drain(..).filter(|part| part.follows != Some(RELEASED)) {
            if part.is_under_token() {
                self.0.release_under_token_in_background(&part);
            } else {
                locks.extend(part.with_key(&self.0.inner.namespace));
            }
        }
        self.0.finish_all_in_background(&locks);
    }
}

impl Client {
    /// Releases the lock of a guard in the background. It stays for its minimum hold.
    pub(crate) fn finish_in_background(&self, grant: &Grant) {
        self.finish_all_in_background(&grant.with_minimum().take_apart());
    }

    fn finish_all_in_background(&self, locks: &[LockRef]) {
        let finish = || {
            for held in locks {
                self.group(&held.resource).release_in_background(held);
            }
        };
        match locks {
            [first, _, ..] if !first.min_hold.is_zero() => {
                drop(RevocationCheck::before(self, locks, finish));
            }
            _ => finish(),
        }
    }

    /// Takes the minimum hold from locks that are released together, if one of them is revoked. Its nodes know that,
    /// but not those of the others. If the future is dropped, it releases the locks in the background.
    pub(crate) async fn end_minimum_if_revoked(&self, parts: &mut [LockRef]) {
        let is_revoked = async |part: &LockRef| {
            let Ok(part) = part.clone().with_key(&self.inner.namespace) else { return false };
            let revoked = self.group(&part.resource).revoked_owners(&part.resource).await;
            revoked.contains(part.owner.as_str())
        };
        let mut unfinished = Unfinished(self, parts.to_vec());
        let revoked = join_all(parts.iter().map(is_revoked)).await;
        unfinished.1.clear();
        if revoked.contains(&true) {
            for part in parts {
                part.min_hold = Duration::ZERO;
            }
        }
    }

    /// Leaves the minimum hold of a guard's request to the nodes if they keep it, and otherwise to its first lease.
    pub(super) fn secure_minimum(&self, spec: &mut Spec) -> Result<(), ConfigError> {
        if spec.minimum == Minimum::None || spec.is_plain() {
            spec.minimum = spec.minimum.on_nodes();
            return Ok(());
        }
        let (field, time) = ("min_hold with permits, shared or exclusive", spec.minimum.time());
        ConfigError::check_lease(field, time, Duration::ZERO..=self.inner.max_lease())?;
        spec.lease = spec.lease.max(time);
        Ok(())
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
