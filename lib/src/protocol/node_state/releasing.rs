//! The rules of one node that end a whole lock: the same as in `release.lua`, `finish.lua` and `undo.lua`.

use std::time::Duration;

use super::{Lock, NodeState, Reading};
use crate::names::{OwnerId, Resource};
use crate::protocol::rebuild::tombstone::{HolderId, Tombstone};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::{Entry, RoundId};
use crate::protocol::stored::minimum::rest;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::time::WallTime;

impl Lock {
    /// Whether this owner holds the lock, or has finished its job under it.
    pub(super) fn belongs_to(&self, owner: &OwnerId) -> bool {
        self.owner == *owner
            || StoredOwner::of(self.owner.as_str()) == StoredOwner::Finished(owner.as_str())
    }
}

impl NodeState {
    /// Whether the value is that of a round that has come after its owner's release. Its undo must still delete it.
    pub(super) fn is_late_round(&self, resource: &Resource, lock: &Lock, now: WallTime) -> bool {
        let released = || {
            self.tombstones.released_up_to(resource, HolderId::of_lock(lock.owner.as_str()), now)
        };
        matches!(lock.entry, Entry::Unpinned(round_id) if round_id.number().max(1) <= released())
    }

    pub(super) fn release(
        &mut self,
        reading: &Reading<'_>,
        resource: &Resource,
        owner: &OwnerId,
        up_to: u64,
        tombstone: bool,
    ) -> Vote {
        let (now, mut life) = (reading.time, Duration::ZERO);
        let (vote, entry) = match self.lock(resource, now) {
            None => (Vote::Absent, None),
            Some(lock) if !lock.belongs_to(owner) => (lock.held(now), None),
            Some(Lock { entry, .. }) if entry.number() > up_to => {
                return Vote::Newer { number: entry.number() };
            }
            Some(lock) => {
                if lock.owner != *owner {
                    // The tombstone of a finished job lasts for the rest of its minimum hold.
                    life = lock.expires.saturating_since(now);
                }
                (Vote::Released { since: Some(lock.entry.since()) }, Some(lock.entry))
            }
        };
        if entry.is_some() {
            self.locks.remove(resource);
        }
        let holder = tombstone.then(|| HolderId::of_lock(owner.as_str()));
        // The highest sequence number stands for any. No acquire could get above it.
        if up_to < RoundId::MAX_NUMBER {
            self.record_release(reading, (resource, holder), entry, up_to, life);
        }
        vote
    }

    /// Records a release that has `deleted` this entry. The `holder` is that of its tombstone, if it may leave one.
    pub(super) fn record_release(
        &mut self,
        reading: &Reading<'_>,
        (lock, holder): (&Resource, Option<HolderId<'_>>),
        deleted: Option<Entry>,
        up_to: u64,
        life: Duration,
    ) {
        let is_original_round = deleted.is_some_and(Entry::is_original_round);
        // The next acquire must get a higher sequence number. That of a round is recorded already, by its token.
        if !is_original_round || deleted.map(Entry::number) != Some(up_to) {
            self.tokens.raise(lock, FencingToken::new(up_to));
        }
        // Unless the node had just the unpinned value, a late request or a copy may be under way to it. In a pause, so
        // may a reclaim.
        let is_paused = || reading.marker.is_some_and(|stored| stored.is_paused(reading.time));
        if let Some(holder) = holder.filter(|_| !is_original_round || is_paused()) {
            self.tombstones.leave(reading, (lock, holder), Tombstone::entry(up_to), life);
        }
    }

    /// Releases a lock whose owner has a minimum hold.
    pub(super) fn finish(
        &mut self,
        reading: &Reading<'_>,
        resource: &Resource,
        owner: &OwnerId,
        up_to: u64,
        min_hold: Duration,
    ) -> Vote {
        let now = reading.time;
        let is_revoked =
            |lock: &Lock| self.if_revoked(resource, owner.as_str(), lock.entry, now).is_some();
        let is_revoked = self.lock(resource, now).is_some_and(is_revoked);
        let before = self.lock(resource, now).map(|lock| (lock.entry, lock.expires));
        let vote = self.release(reading, resource, owner, up_to, false);
        if !matches!(vote, Vote::Newer { .. }) {
            self.tokens.raise(resource, FencingToken::new(up_to));
            let holder = (resource, HolderId::of_lock(owner.as_str()));
            self.tombstones.leave(reading, holder, Tombstone::of_job(up_to), Duration::ZERO);
        }
        if let (Vote::Released { .. }, Some((entry, expires))) = (&vote, before) {
            let expires = expires.min(now.plus(rest(min_hold, entry.since(), up_to)));
            if expires > now && !is_revoked {
                let finished = StoredOwner::Finished(owner.as_str()).id();
                self.set(resource, entry.held_at(up_to), &finished, expires);
            }
        }
        vote
    }

    pub(super) fn undo(
        &mut self,
        now: WallTime,
        resource: &Resource,
        owner: &OwnerId,
        round_id: RoundId,
    ) -> Vote {
        let is_its = |lock: &Lock| lock.owner == *owner && lock.entry == Entry::Unpinned(round_id);
        let deleted = self.lock(resource, now).is_some_and(is_its);
        if deleted {
            self.locks.remove(resource);
        }
        Vote::Undone { deleted }
    }
}
