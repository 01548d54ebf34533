//! The rules of one node for the entry of a reader or a permit that has acquired its lock: the same as in `holder.lua`
//! and `release_share.lua`.

use std::sync::Arc;
use std::time::Duration;

use super::holders::ShareEntry;
use super::shares::KeyState;
use super::stale::CUT_OFF;
use super::{NodeState, Reading};
use crate::names::Resource;
use crate::protocol::rebuild::shares::ShareId;
use crate::protocol::rebuild::tombstone;
use crate::protocol::stored::entry::Entry;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::protocol::vote::blocker::Blocker;
use crate::time::WallTime;

impl NodeState {
    pub(super) fn extend_entry(
        &mut self,
        now: WallTime,
        (lock, key): (&Resource, KeyState),
        id: &ShareId,
        (number, began_by): (u64, u64),
        extend: impl FnOnce(Duration) -> Option<Duration>,
    ) -> Vote {
        if let Some(held) = self.held_by_another(lock, key, now) {
            return held;
        }
        let Some(mut holder) = self.entry_of(lock, id).cloned() else { return Vote::Absent };
        if holder.entry.since() > began_by {
            return Vote::Newer { number: holder.entry.number() };
        }
        if let Some(refusal) = self.if_revoked(lock, &id.0, holder.entry, now) {
            return refusal;
        }
        if self.stale.is_cut_off(lock, number) {
            return CUT_OFF;
        }
        let remaining = holder.expires.saturating_since(now);
        if self.shares.get(lock).is_some_and(|all| all.conflicts(id, &holder.permits)) {
            return Vote::blocked_by(Blocker::Placeholder, remaining);
        }
        // An upgrade takes over the read lock. Its response may have been lost, so it keeps that lease.
        let reader = (Arc::clone(&id.0), false);
        let highest = holder.entry.number().max(number);
        let read = self.entry_of(lock, &reader).filter(|it| id.1 && it.entry.number() < highest);
        let read = read.map(|it| it.expires.saturating_since(now));
        let remaining = remaining.max(read.unwrap_or_default());
        let Some(remaining) = extend(remaining) else { return Vote::TooLong { remaining } };
        if read.is_some() {
            self.remove_entry(lock, &reader, now);
        }
        self.tokens.raise(lock, FencingToken::new(number));
        let acquired_at = Some(holder.entry.since());
        (holder.entry, holder.expires) = (holder.entry.held_at(number), now.plus(remaining));
        self.put_entry(lock, id.clone(), holder);
        Vote::Extended { remaining, since: acquired_at }
    }

    pub(super) fn copy_entry(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        id: ShareId,
        mut copy: ShareEntry,
        trims: bool,
    ) -> Vote {
        let holder = tombstone::HolderId::of_entry(&id.0, id.1);
        let released = self.tombstones.released_up_to(lock, holder, reading.time);
        if reading.marker.is_none() || released >= copy.entry.number() {
            return Vote::Absent;
        }
        let differs = |own: &ShareEntry| {
            own.entry.number() <= copy.entry.number() && own.permits.numbers != copy.permits.numbers
        };
        if trims && key == KeyState::Shared && self.entry_of(lock, &id).is_some_and(differs) {
            let holders = self.shares.entry(lock.clone()).or_default();
            holders.keep_permits(&id, &copy.permits.numbers);
            // Without other entries, the copy is stored.
            if !holders.entries.is_empty() {
                self.settle(lock);
            }
        }
        if let Some(own) = self.entry_of(lock, &id) {
            copy.permits.merge(&own.permits);
            if !self.is_revoked_before(lock, &id.0, [own.entry, copy.entry], reading.time) {
                copy.entry = own.entry.held_at(copy.entry.number());
            }
            copy.expires = copy.expires.max(own.expires);
        }
        if self.held_by_another(lock, key, reading.time).is_some()
            || self.shares.get(lock).is_some_and(|all| all.conflicts(&id, &copy.permits))
        {
            return Vote::Exists;
        }
        self.put_entry(lock, id, copy);
        Vote::Granted
    }

    pub(super) fn release_entry(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        id: &ShareId,
        up_to: u64,
        leaves_tombstone: bool,
    ) -> Vote {
        let now = reading.time;
        let entry = self.entry_of(lock, id).map(|holder| holder.entry);
        if let Some(number) = entry.map(Entry::number).filter(|number| *number > up_to) {
            return Vote::Newer { number };
        }
        let holder = leaves_tombstone.then(|| tombstone::HolderId::of_entry(&id.0, id.1));
        self.record_release(reading, (lock, holder), entry, up_to, Duration::ZERO);
        let Some(entry) = entry else {
            return self.held_by_another(lock, key, now).unwrap_or(Vote::Absent);
        };
        self.remove_entry(lock, id, now);
        Vote::Released { since: Some(entry.since()) }
    }
}
