//! Locks that are acquired, and that the caller may still give back.
//!
//! Invariant: giving them back undoes only the rounds that acquired them. A release would also end an earlier hold of
//! the same owner, or that of its repeated request.

use crate::client::attempt::Acquired;
use crate::client::grant::Grant;

/// What to do when the caller has taken the locks.
type Then = Box<dyn FnOnce(&Grant) + Send + Sync>;

/// Locks that are undone if this is dropped. This is for the proxy.
#[derive(derive_more::Debug)]
#[debug("Tentative({:?})", self.grant())]
pub struct Tentative {
    locks: Pending,
    then: Option<Then>,
}

enum Pending {
    /// One lock with its own grant.
    One(Acquired),
    /// One grant for all of these locks.
    Joined(Grant, Vec<Acquired>),
}

impl Tentative {
    /// One grant for these locks.
    pub(crate) fn new(grant: Grant, locks: Vec<Acquired>) -> Self {
        Self { locks: Pending::Joined(grant, locks), then: None }
    }

    pub(crate) fn then(self, then: impl FnOnce(&Grant) + Send + Sync + 'static) -> Self {
        Self { then: Some(Box::new(then)), ..self }
    }

    /// The grant that [`Self::take`] returns.
    pub const fn grant(&self) -> &Grant {
        match &self.locks {
            Pending::One(lock) => lock.grant(),
            Pending::Joined(grant, _) => grant,
        }
    }

    /// Takes the locks, which the caller must release.
    pub fn take(self) -> Grant {
        let grant = match self.locks {
            Pending::One(lock) => lock.take(),
            Pending::Joined(grant, locks) => {
                for lock in locks {
                    drop(lock.take());
                }
                grant
            }
        };
        if let Some(then) = self.then {
            then(&grant);
        }
        grant
    }
}

impl From<Acquired> for Tentative {
    fn from(lock: Acquired) -> Self {
        Self { locks: Pending::One(lock), then: None }
    }
}
