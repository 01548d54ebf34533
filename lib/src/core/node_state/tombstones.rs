//! The tombstones on one node: the same rules as in `tombstone.lua` and `bury.lua`.

use std::collections::HashMap;

use super::Reading;
use crate::core::members::marker::stored::StoredMarker;
use crate::core::members::settings::TOKEN_LEAD;
use crate::core::names::Resource;
use crate::core::rebuild::StoredLock;
use crate::core::rebuild::tombstone::{Holder, LIFE, Tombstone};
use crate::core::stored::entry::Entry;
use crate::core::time::WallTime;
use crate::core::vote::Vote;

/// The entry and the expiry for each key.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones(pub(super) HashMap<Resource, (Entry, WallTime)>);

impl Tombstones {
    /// Records an entry that a release has deleted, if it was ever extended, or is that of a finished job whose
    /// `minimum` would have ended at this time.
    pub(super) fn leave(
        &mut self,
        lock: &Resource,
        of: Holder<'_>,
        entry: Entry,
        minimum: Option<WallTime>,
        now: WallTime,
    ) {
        if minimum.is_some() || entry.number() > entry.since() {
            self.0.insert(of.key(lock), (entry, minimum.unwrap_or(now).max(now.plus(LIFE))));
        }
    }

    /// Records a release that another node has missed, for as long as its value may last.
    pub(super) fn bury(&mut self, reading: &Reading<'_>, key: &Resource, up_to: u64) -> Vote {
        let now = reading.time;
        if up_to > now.plus(TOKEN_LEAD).as_micros() {
            return Vote::Absent;
        }
        let max_lease = reading.marker.map(StoredMarker::max_lease).unwrap_or_default();
        let (mut entry, mut expires) =
            (Tombstone::Missed { up_to }.entry(), now.plus(max_lease.max(LIFE)));
        if let Some((present, until)) = self.0.get(key).filter(|(_, until)| *until > now) {
            entry = if present.number() > up_to { *present } else { entry };
            expires = expires.max(*until);
        }
        self.0.insert(key.clone(), (entry, expires));
        Vote::Granted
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
