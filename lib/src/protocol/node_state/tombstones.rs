//! The tombstones on one node: the same rules as in `tombstone.lua`, `store_tombstone.lua` and `released.lua`.

use std::time::Duration;

use super::{ByKey, Reading};
use crate::names::Resource;
use crate::protocol::members::marker::stored::StoredMarker;
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::rebuild::StoredLock;
use crate::protocol::rebuild::tombstone::{HolderId, LIFE, Tombstone};
use crate::protocol::stored::entry::Entry;
use crate::protocol::vote::Vote;
use crate::time::WallTime;

/// The entry and the expiry for each key.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones(pub(super) ByKey<(Entry, WallTime)>);

impl Tombstones {
    /// Records a release, for `life` at least.
    pub(super) fn leave(
        &mut self,
        reading: &Reading<'_>,
        (lock, of): (&Resource, HolderId<'_>),
        tombstone: Entry,
        life: Duration,
    ) {
        let lead = reading.marker.map_or(TOKEN_LEAD, StoredMarker::token_lead).max(TOKEN_LEAD);
        if tombstone.number() <= reading.time.plus(lead).as_micros() {
            self.store(reading.time, &of.key(lock), tombstone, life);
        }
    }

    /// Records a release that another node has missed, for as long as its value may last.
    pub(super) fn store_missed(
        &mut self,
        reading: &Reading<'_>,
        key: &Resource,
        up_to: u64,
    ) -> Vote {
        if up_to > reading.time.plus(TOKEN_LEAD).as_micros() {
            return Vote::Absent;
        }
        let max_lease = reading.marker.map_or_default(StoredMarker::max_lease);
        self.store(reading.time, key, Tombstone::entry(up_to), max_lease);
        Vote::Granted
    }

    fn store(&mut self, now: WallTime, key: &Resource, mut entry: Entry, life: Duration) {
        let mut expires = now.plus(life.max(LIFE));
        if let Some((present, until)) = self.get(key, now) {
            entry = if present.number() > entry.number() { present } else { entry };
            expires = expires.max(until);
        }
        self.0.insert(key.clone(), (entry, expires));
    }

    fn get(&self, key: &Resource, now: WallTime) -> Option<(Entry, WallTime)> {
        self.0.get(key).copied().filter(|(_, expires)| *expires > now)
    }

    /// The sequence number of a holder's tombstone, or zero.
    pub(super) fn released_up_to(&self, lock: &Resource, of: HolderId<'_>, now: WallTime) -> u64 {
        if self.0.is_empty() {
            return 0;
        }
        self.get(&of.key(lock), now).map_or(0, |(entry, _)| entry.number())
    }

    pub(super) fn read(&self, key: &Resource, now: WallTime) -> Option<StoredLock> {
        let (entry, expires) = self.get(key, now)?;
        let lease = expires.saturating_since(now);
        Some(StoredLock { value: entry.head_bytes().into(), lease, shares: None })
    }

    pub(super) fn trim(&mut self, now: WallTime) {
        self.0.retain(|_, (_, expires)| *expires > now);
    }
}
