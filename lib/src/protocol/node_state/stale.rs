//! The rules of one node for cutoffs and stale values: the same as in `stale.lua` and `cutoff.lua`.

use std::time::Duration;

use super::shares::KeyState;
use super::tokens::Tokens;
use super::{Lock, NodeState, Reading};
use crate::names::{OwnerId, Resource};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::rebuild::tombstone::HolderId;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::stale::is_timely;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::protocol::vote::blocker::Blocker;

/// The vote on an extension that is cut off. It shows no more than a placeholder whether the owner has the lock.
pub(super) const CUT_OFF: Vote = Vote::blocked_by(Blocker::Placeholder, Duration::ZERO);

fn takes(reading: &Reading<'_>, cutoff: u64) -> bool {
    let marker = reading.marker.filter(|stored| stored.recovery.is_some());
    let behind = marker.map(|stored| stored.token_lead().saturating_sub(TOKEN_LEAD));
    behind.is_some_and(|behind| is_timely(cutoff, reading.time.plus(behind)))
}

/// The records of a node that allow holders to delete stale values.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    pub(super) cutoffs: Tokens,
}

impl Records {
    /// Whether a round with this sequence number comes too late to count.
    pub(super) fn is_cut_off(&self, lock: &Resource, number: u64) -> bool {
        let cutoff = self.cutoffs.highest(lock).as_u64();
        cutoff > 0 && cutoff >= number
    }

    pub(super) fn trim(&mut self, oldest: Option<FencingToken>) {
        self.cutoffs.trim(oldest);
    }
}

impl NodeState {
    /// Deletes the key of another owner's attempt, if its token can't be above this one. Returns whether it has.
    pub(super) fn delete_overtaken(
        &mut self,
        reading: &Reading<'_>,
        lock: &Resource,
        owner: &OwnerId,
        token: u64,
    ) -> bool {
        let is_overtaken = |present: &Lock| {
            matches!(present.entry, Entry::Unpinned(round_id) if round_id.number() <= token && !round_id.is_copy())
                && present.owner != *owner
        };
        self.lock(lock, reading.time).is_some_and(is_overtaken)
            && takes(reading, token)
            && self.locks.remove(lock).is_some()
    }

    /// Sets a cutoff if the owner has these permits, or else the whole lock.
    pub(super) fn cut_off(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        (owner, permits): (&OwnerId, Option<&PermitNumbers>),
        cutoff: u64,
    ) -> Vote {
        let has_entry = |permits: &PermitNumbers| {
            let id = (owner.as_str().into(), permits.is_exclusive());
            key == KeyState::Shared
                && self.entry_of(lock, &id).is_some_and(|own| own.permits.contains(permits))
                && !self.shares.get(lock).is_some_and(|all| all.conflicts(&id, permits))
        };
        let has_lock = permits.map_or(self.holder(lock, reading.time) == Some(owner), has_entry);
        self.set_cutoff(reading, lock, has_lock, cutoff)
    }

    /// Sets a cutoff if the owner has nothing of the lock.
    pub(super) fn cut_off_owner(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        owner: &OwnerId,
        cutoff: u64,
    ) -> Vote {
        let has_entry =
            |is_upgrade| self.entry_of(lock, &(owner.as_str().into(), is_upgrade)).is_some();
        let lacks_it = match key {
            KeyState::Free => true,
            KeyState::Shared => !(has_entry(false) || has_entry(true)),
            KeyState::Exclusive => {
                self.lock(lock, reading.time).is_some_and(|it| !it.belongs_to(owner))
            }
            KeyState::Placeholder => false,
        };
        self.set_cutoff(reading, lock, lacks_it, cutoff)
    }

    fn set_cutoff(
        &mut self,
        reading: &Reading<'_>,
        lock: &Resource,
        is_due: bool,
        cutoff: u64,
    ) -> Vote {
        if !(is_due && takes(reading, cutoff)) {
            return Vote::Absent;
        }
        self.tokens.raise(lock, FencingToken::new(cutoff));
        self.stale.cutoffs.raise(lock, FencingToken::new(cutoff));
        Vote::Extended { remaining: Duration::ZERO, since: None }
    }

    /// Deletes what is in the way of these permits, or else of the whole lock. The sequence number of `entry` is the cutoff.
    pub(super) fn delete_stale(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        (owner, permits): (&OwnerId, Option<&PermitNumbers>),
        entry: Entry,
    ) -> Vote {
        let cutoff = entry.number();
        let Some(present) = self.lock(lock, reading.time).filter(|_| takes(reading, cutoff)) else {
            return Vote::Undone { deleted: false };
        };
        let (is_old, expires) = (present.entry.number() <= cutoff, present.expires);
        let shares_lock = permits.is_some_and(|permits| !permits.is_exclusive());
        if key == KeyState::Exclusive {
            if is_old && shares_lock && !present.belongs_to(owner) {
                return Vote::Exists;
            }
            // The holder of an entry may have left its own key, on a node that has missed its downgrade.
            let stays = present.belongs_to(owner) && (permits.is_none() || present.owner != *owner);
            return Vote::Undone { deleted: is_old && !stays && self.locks.remove(lock).is_some() };
        }
        let holders = self.shares.get_mut(lock);
        let (mut has_changed, has_writer) =
            holders.map_or_default(|all| all.trim_stale(owner.as_str(), permits, cutoff));
        let has_entries = self.shares.get(lock).is_some_and(|all| !all.entries.is_empty());
        let holder = HolderId::of_lock(owner.as_str());
        let is_released =
            self.tombstones.released_up_to(lock, holder, reading.time) >= entry.since().max(1);
        match key {
            KeyState::Shared if has_changed => self.settle(lock),
            KeyState::Placeholder if is_old && permits.is_some() => {
                self.settle(lock);
                has_changed = true;
            }
            // The placeholder may stand for the holder, so that gets it. Like a copy, this must not follow a release.
            KeyState::Placeholder if is_old && !has_entries && !is_released => {
                self.shares.remove(lock);
                self.set(lock, entry, owner, expires);
                has_changed = true;
            }
            _ => {}
        }
        if has_writer { Vote::Exists } else { Vote::Undone { deleted: has_changed } }
    }
}
