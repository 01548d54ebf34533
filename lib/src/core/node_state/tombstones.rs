//! The tombstones on one node: the same rules as in `tombstone.lua`.

use std::collections::HashMap;

use crate::core::names::Resource;
use crate::core::rebuild::StoredLock;
use crate::core::rebuild::tombstone::{Holder, LIFE};
use crate::core::stored::entry::Entry;
use crate::core::time::WallTime;

/// The entry and the expiry for each key.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones(pub(super) HashMap<Resource, (Entry, WallTime)>);

impl Tombstones {
    /// Records an entry that a release has deleted, if it was ever extended.
    pub(super) fn leave(&mut self, lock: &Resource, of: Holder<'_>, entry: Entry, now: WallTime) {
        if entry.number() > entry.since() {
            self.0.insert(of.key(lock), (entry, now.plus(LIFE)));
        }
    }

    pub(super) fn read(&self, key: &Resource, now: WallTime) -> Option<StoredLock> {
        let (entry, expires) = self.0.get(key).filter(|(_, expires)| *expires > now)?;
        let lease = expires.saturating_since(now);
        Some(StoredLock { value: entry.head_bytes().into(), lease, shares: None })
    }

    pub(super) fn trim(&mut self, now: WallTime) {
        self.0.retain(|_, (_, expires)| *expires > now);
    }
}
