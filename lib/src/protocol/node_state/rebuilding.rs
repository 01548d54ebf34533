//! The rules of one node for rebuilds: the same as in `scan.lua`, `read.lua` and `store.lua`.

use super::holders::{Holders, ShareEntry};
use super::shares::KeyState;
use super::{Lock, NodeState};
use crate::names::{OwnerId, Resource};
use crate::protocol::rebuild::shares::{EndedShare, StoredShare};
use crate::protocol::rebuild::{StoredLock, tombstone};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::heir::NextOwner;
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

impl NodeState {
    /// The names of all held locks, in their order.
    pub(crate) fn held_names(&self, now: WallTime) -> Vec<Resource> {
        let held = self.locks.iter().filter(|(_, lock)| lock.expires > now);
        let mut names: Vec<_> = held.map(|(name, _)| name.clone()).collect();
        names.sort_unstable();
        names
    }

    pub(crate) fn stored_lock(&self, name: &Resource, now: WallTime) -> Option<StoredLock> {
        let Some(lock) = self.lock(name, now) else { return self.tombstones.read(name, now) };
        let value = lock.entry.value(&lock.owner).into_bytes();
        let mut stored =
            StoredLock { value, lease: lock.expires.saturating_since(now), shares: None };
        let entries = self.shares.get(name).into_iter().flat_map(|holders| &holders.entries);
        let shares =
            entries.filter(|(_, it)| it.expires > now).map(|((owner, _), it)| StoredShare {
                owner: owner.clone(),
                entry: it.entry,
                permits: it.permits.clone(),
                lease: it.expires.saturating_since(now),
            });
        stored.shares = stored.may_have_shares().then(|| shares.collect());
        Some(stored)
    }

    /// The lock that an extension makes of a placeholder, if this owner is its next owner. The same rules as in `extend.lua`.
    pub(super) fn inherited(
        &self,
        name: &Resource,
        owner: &OwnerId,
        now: WallTime,
    ) -> Option<Lock> {
        let lock = self.lock(name, now)?;
        let next_owner = NextOwner::of(lock.owner.as_str())?;
        let is_due = next_owner.owner == owner.as_str()
            && next_owner.waits(lock.expires.saturating_since(now)).is_zero()
            && self.tombstones.released_up_to(
                name,
                tombstone::HolderId::of_lock(next_owner.owner),
                now,
            ) < next_owner.entry.number();
        is_due.then(|| Lock {
            entry: next_owner.entry,
            owner: owner.clone(),
            expires: lock.expires,
        })
    }

    /// Whether a placeholder counts as the shared lock that is its next owner. The same rules as in `holders.lua`.
    pub(super) fn is_left_to_shares(&self, name: &Resource, now: WallTime) -> bool {
        self.lock(name, now).is_some_and(|lock| {
            NextOwner::of(lock.owner.as_str()).is_some_and(|next_owner| {
                StoredOwner::is_shares(next_owner.owner)
                    && next_owner.waits(lock.expires.saturating_since(now)).is_zero()
            })
        })
    }

    /// The highest sequence number of any lock that is not above `up_to`. A server has all of these in one sorted set.
    pub(crate) fn highest_token(&self, up_to: FencingToken) -> FencingToken {
        let all = [&self.tokens, &self.tickets, &self.stale.cutoffs];
        all.iter().map(|numbers| numbers.highest_up_to(up_to)).max().unwrap_or_default()
    }

    /// Writes or deletes locks, if this claim rebuilds the node. Returns whether it does.
    pub(crate) fn store(
        &mut self,
        claim: u64,
        locks: &[(Resource, Option<StoredLock>)],
        now: WallTime,
    ) -> bool {
        if !self.is_claimed(claim, now) {
            return false;
        }
        for (name, lock) in locks {
            self.open(name, now);
            if self.shares.get(name).is_some_and(|holders| holders.entries.is_empty()) {
                self.shares.remove(name);
            }
            self.locks.remove(name);
            let Some(StoredLock { value, lease, shares }) = lock else { continue };
            if let Some(shares) = shares {
                let holder = |it: &StoredShare| {
                    (
                        it.id(),
                        ShareEntry {
                            entry: it.entry,
                            permits: it.permits.clone(),
                            expires: now.plus(it.lease),
                        },
                    )
                };
                let mut holders = Holders::default();
                holders.entries.extend(shares.iter().map(holder));
                self.shares.insert(name.clone(), holders);
            }
            match std::str::from_utf8(value).ok().and_then(Entry::parse) {
                Some((_, owner)) if StoredOwner::is_shares(owner) => self.settle(name),
                Some((entry, owner)) => {
                    self.set(name, entry, &OwnerId::unchecked(owner), now.plus(*lease));
                }
                None => {}
            }
        }
        true
    }

    /// Deletes entries of shared locks or some of their permits, if this claim rebuilds the node. Returns whether it does.
    pub(crate) fn delete_shares(
        &mut self,
        claim: u64,
        ended: &[(Resource, Vec<EndedShare>)],
        now: WallTime,
    ) -> bool {
        let is_claimed = self.is_claimed(claim, now);
        for (name, ids) in ended.iter().filter(|_| is_claimed) {
            let key = self.open(name, now);
            if let Some(holders) = self.shares.get_mut(name) {
                for (id, numbers) in ids {
                    holders.keep_permits(id, numbers);
                }
            }
            if key == KeyState::Shared {
                self.settle(name);
            }
        }
        is_claimed
    }

    fn is_claimed(&self, claim: u64, now: WallTime) -> bool {
        let present = self.marker.as_ref().and_then(|stored| stored.recovery.as_ref()?.claim(now));
        present.is_some_and(|present| present.id == claim)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::members::marker::stored::ServerRun;
    use crate::protocol::op::{NewLease, Op};

    #[test]
    fn a_placeholder_stays_if_the_extension_of_its_next_owner_is_cut_off() {
        let (now, time) = (WallTime::from_micros(1_000), Duration::from_mins(1));
        let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("heir").unwrap());
        let entry = Entry::Pinned { number: 8, since: 5 };
        let placeholder =
            OwnerId::unchecked(&NextOwner { entry, owner: "heir", time }.placeholder());
        let mut node = NodeState::default();
        node.set(&name, entry, &placeholder, now.plus(time / 2));
        node.stale.cutoffs.raise(&name, FencingToken::new(10));
        for (number, holder) in [(10, &placeholder), (11, &owner)] {
            let (resource, owner, lease) = (name.clone(), owner.clone(), NewLease::AtLeast(time));
            node.execute(
                now,
                &ServerRun::new("run"),
                &Op::Extend { lock: resource, owner, number, began_by: number, lease },
            );
            assert_eq!(node.holder(&name, now), Some(holder));
        }
    }
}
