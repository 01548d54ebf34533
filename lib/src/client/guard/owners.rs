//! Lets a client have at most one valid guard for each name and owner id.
//!
//! The nodes take all requests with one owner id for those of one holder. So the release of one guard would free the
//! lock of the other.
//!
//! Invariants:
//! - A guard is lost before another guard is requested with its owner id and one of its names. For an upgrade, it is
//!   lost at the grant. An invalid request makes no claim, so it ends no guard.
//! - Of such requests that overlap in time, only the one that ends last gets a guard.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};

use foldhash::fast::RandomState;
use parking_lot::Mutex;

use super::holding::Holding;
use crate::client::grant::Grant;
use crate::client::spec::Spec;
use crate::names::{OwnerId, Resource};
use crate::protocol::want::Want;

type Key = (OwnerId, Resource);

/// The guards of one client, and its requests for guards with an owner id of the caller.
#[derive(Default)]
pub(crate) struct Owners(Mutex<State>);

#[derive(Default)]
struct State {
    guards: HashMap<Key, Weak<Holding>, RandomState>,
    /// The number of requests in progress.
    claims: HashMap<Key, usize, RandomState>,
}

/// A request for a guard that is in progress. It has no keys if its owner id is new.
pub(crate) struct Claim<'a> {
    owners: &'a Owners,
    keys: Vec<Key>,
}

impl Owners {
    /// Records that a request for a guard begins, and marks the earlier guards with its owner id and one of its names
    /// as lost. They stay lost if the request fails, because nodes may have executed it.
    ///
    /// An upgrade needs the read lock to be renewed while it waits, so it ends the reader's guard only when it is
    /// granted.
    pub(crate) fn claim(&self, names: &[Resource], spec: &Spec) -> Claim<'_> {
        let Some(owner) = &spec.owner else {
            return Claim { owners: self, keys: Vec::new() };
        };
        let keys: Vec<Key> = names.iter().map(|name| (owner.clone(), name.clone())).collect();
        let mut earlier = Vec::new();
        let mut state = self.0.lock();
        for key in &keys {
            *state.claims.entry(key.clone()).or_default() += 1;
            earlier.extend(state.guards.get(key).and_then(Weak::upgrade));
        }
        drop(state);
        let claim = Claim { owners: self, keys };
        for hold in earlier.into_iter().filter(|_| !matches!(spec.want, Want::Upgrade { .. })) {
            hold.leave_to_successor();
        }
        claim
    }

    /// Forgets a guard that is dropped.
    pub(super) fn remove(&self, hold: &Arc<Holding>, grant: &Grant) {
        let mut state = self.0.lock();
        for key in keys_of(grant) {
            if let Entry::Occupied(entry) = state.guards.entry(key)
                && std::ptr::eq(entry.get().as_ptr(), Arc::as_ptr(hold))
            {
                entry.remove();
            }
        }
    }
}

impl Claim<'_> {
    /// Ends the request, and records its guard. Returns `false` instead if another request may get the same lock.
    pub(super) fn grant(mut self, hold: &Arc<Holding>, grant: &Grant) -> bool {
        let keys = std::mem::take(&mut self.keys);
        let mut state = self.owners.0.lock();
        state.end_claim(&keys);
        let is_alone = !keys.iter().any(|key| state.claims.contains_key(key));
        let reader = keys.first().and_then(|key| state.guards.get(key)?.upgrade());
        if is_alone {
            state.guards.extend(keys_of(grant).map(|key| (key, Arc::downgrade(hold))));
        }
        drop(state);
        // Only an upgrade still finds a valid guard here. Any other request has ended that guard in `claim`.
        if let Some(reader) = reader {
            reader.leave_to_successor();
        }
        is_alone
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if !self.keys.is_empty() {
            self.owners.0.lock().end_claim(&self.keys);
        }
    }
}

impl State {
    fn end_claim(&mut self, keys: &[Key]) {
        for key in keys {
            match self.claims.get_mut(key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.claims.remove(key);
                }
            }
        }
    }
}

/// The names of a grant, each with its owner id.
fn keys_of(grant: &Grant) -> impl Iterator<Item = Key> {
    let others =
        grant.tokens.iter().map(|(name, _)| name).filter(move |name| **name != grant.resource);
    std::iter::once(&grant.resource)
        .chain(others)
        .map(move |name| (grant.owner.clone(), name.clone()))
}
