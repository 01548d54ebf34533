//! The rules of one node for the release of a whole lock: the same as in `release.lua`.

use super::{Lock, NodeState};
use crate::core::names::{OwnerId, Resource};
use crate::core::rebuild::tombstone::Holder;
use crate::core::stored::entry::Entry;
use crate::core::time::WallTime;
use crate::core::token::FencingToken;
use crate::core::vote::Vote;

impl NodeState {
    pub(super) fn release(
        &mut self,
        now: WallTime,
        resource: &Resource,
        owner: &OwnerId,
        up_to: u64,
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
            && owner.leaves_tombstone()
        {
            self.tombstones.leave(resource, Holder::of_lock(owner.as_str()), lock.entry, now);
        }
        vote
    }
}
