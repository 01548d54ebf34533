//! The rules of one node for minimum holds: the same as in `finish.lua`.

use super::{Lock, NodeState};
use crate::core::names::{OwnerId, Resource};
use crate::core::stored::minimum::{FINISHED, finished_owner, rest};
use crate::core::time::WallTime;
use crate::core::token::FencingToken;
use crate::core::vote::Vote;

impl Lock {
    /// Whether this owner holds the lock, or has finished its job under it.
    pub(super) fn belongs_to(&self, owner: &OwnerId) -> bool {
        self.owner == *owner || finished_owner(self.owner.as_str()) == Some(owner.as_str())
    }
}

impl NodeState {
    /// Releases a lock whose owner has a minimum hold.
    pub(super) fn finish(
        &mut self,
        now: WallTime,
        resource: &Resource,
        owner: &OwnerId,
        up_to: u64,
    ) -> Vote {
        let is_revoked =
            |lock: &Lock| self.if_revoked(resource, owner.as_str(), lock.entry, now).is_some();
        let is_revoked = self.lock(resource, now).is_some_and(is_revoked);
        let before = self.lock(resource, now).map(|lock| (lock.entry, lock.expires));
        let vote = self.release(now, resource, owner, up_to);
        if let (Vote::Released { .. }, Some((entry, expires))) = (&vote, before) {
            self.tokens.raise(resource, FencingToken::new(up_to));
            self.releases.raise(resource, FencingToken::new(up_to));
            let expires = if is_revoked { now } else { expires };
            let expires = expires.min(now.plus(rest(owner.minimum(), entry.since(), up_to)));
            let finished = OwnerId::unchecked(&format!("{FINISHED}{}", owner.as_str()));
            self.set(resource, entry.held_at(up_to), &finished, expires);
        }
        vote
    }
}
