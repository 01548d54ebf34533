//! The rules of one node that end a whole lock: the same as in `release.lua`, `finish.lua` and `undo.lua`.

use std::time::Duration;

use super::{Lock, NodeState};
use crate::core::names::{OwnerId, Resource};
use crate::core::rebuild::tombstone::Holder;
use crate::core::stored::codes::StoredOwner;
use crate::core::stored::entry::{Call, Entry};
use crate::core::stored::minimum::rest;
use crate::core::time::WallTime;
use crate::core::token::FencingToken;
use crate::core::vote::Vote;

impl Lock {
    /// Whether this owner holds the lock, or has finished its job under it.
    pub(super) fn belongs_to(&self, owner: &OwnerId) -> bool {
        self.owner == *owner
            || StoredOwner::of(self.owner.as_str()) == StoredOwner::Finished(owner.as_str())
    }
}

impl NodeState {
    pub(super) fn release(
        &mut self,
        now: WallTime,
        resource: &Resource,
        owner: &OwnerId,
        up_to: u64,
        tombstone: bool,
    ) -> Vote {
        // A call that arrives later must not be fenced, so that the client undoes it. Another process may extend the
        // lock at the same time. Its client must not restore it later.
        let lock = self.lock(resource, now);
        // The next acquire must get a higher number. That of a call is recorded already, by its token.
        let is_beyond = lock.is_some_and(|lock| lock.entry.number() < up_to);
        let (vote, raises) = match lock {
            None => (Vote::Absent, true),
            Some(lock) if !lock.belongs_to(owner) => (lock.held(now), true),
            Some(Lock { entry, .. }) if entry.number() > up_to => {
                return Vote::Newer { number: entry.number() };
            }
            Some(Lock { entry, .. }) => {
                let since = Some(entry.since());
                (Vote::Released { since }, matches!(entry, Entry::Held { .. }))
            }
        };
        if raises || is_beyond {
            self.tokens.raise(resource, FencingToken::new(up_to));
        }
        if raises {
            self.releases.raise(resource, FencingToken::new(up_to));
        }
        if let Vote::Released { .. } = vote
            && let Some(lock) = self.locks.remove(resource)
            && tombstone
        {
            let minimum = (lock.owner != *owner).then_some(lock.expires);
            self.tombstones.leave(
                resource,
                Holder::of_lock(owner.as_str()),
                lock.entry,
                minimum,
                now,
            );
        }
        vote
    }

    /// Releases a lock whose owner has a minimum hold.
    pub(super) fn finish(
        &mut self,
        now: WallTime,
        resource: &Resource,
        owner: &OwnerId,
        up_to: u64,
        min_hold: Duration,
    ) -> Vote {
        let is_revoked =
            |lock: &Lock| self.if_revoked(resource, owner.as_str(), lock.entry, now).is_some();
        let is_revoked = self.lock(resource, now).is_some_and(is_revoked);
        let before = self.lock(resource, now).map(|lock| (lock.entry, lock.expires));
        let vote = self.release(now, resource, owner, up_to, false);
        if let (Vote::Released { .. }, Some((entry, expires))) = (&vote, before) {
            self.tokens.raise(resource, FencingToken::new(up_to));
            self.releases.raise(resource, FencingToken::new(up_to));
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
        call: Call,
    ) -> Vote {
        let is_its = |lock: &Lock| lock.owner == *owner && lock.entry == Entry::Call(call);
        let deleted = self.lock(resource, now).is_some_and(is_its);
        if deleted {
            self.locks.remove(resource);
        }
        Vote::Undone { deleted }
    }
}
