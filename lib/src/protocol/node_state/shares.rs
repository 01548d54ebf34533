//! The rules of one node for readers and permits: the same as in `share.lua`. `entries.rs` has those for
//! extensions, copies and releases.
//!
//! Invariant: entries count only while the lock's key has the shared value or a placeholder. The shared value lasts
//! exactly as long as the last entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::holders::{Holders, ShareEntry};
use super::{NodeState, Reading, reservations, unexpected};
use crate::names::{OwnerId, Resource, note};
use crate::protocol::members::marker::stored::StoredMarker;
use crate::protocol::op::Op;
use crate::protocol::rebuild::shares::ShareId;
use crate::protocol::rebuild::tombstone;
use crate::protocol::shared::{Access, PermitNumbers, Take, UPGRADABLE_PERMIT};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::{Entry, RoundId};
use crate::protocol::stored::unconverted;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::protocol::vote::blocker::Blocker;
use crate::time::WallTime;

/// The state of a lock's key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyState {
    Free,
    Shared,
    Placeholder,
    Exclusive,
}

/// The arguments of an acquire.
struct Asked<'a> {
    take: &'a Take,
    id: ShareId,
    round_id: RoundId,
    token: FencingToken,
    expires: WallTime,
    /// The vote if other waiters are ahead in the queue.
    queued: Option<Vote>,
}

fn id_of(owner: &OwnerId, is_upgrade: bool) -> ShareId {
    (owner.as_str().into(), is_upgrade)
}

impl NodeState {
    /// The permits that go with the reply to an operation that was just executed. A refusal has none: the owner's earlier
    /// entry may have fewer permits than the request, and clients would count other votes for these. But a request learns
    /// the permits of an entry that it may adopt.
    pub(crate) fn permits_of(&self, op: &Op, vote: &Vote) -> Option<PermitNumbers> {
        let id = match op {
            Op::AcquireShare { owner, take, .. } if vote.may_be_taken() => {
                id_of(owner, take.access == Access::Upgrade)
            }
            Op::AcquireShare { lock, owner, take, .. }
                if matches!(vote, Vote::Newer { .. }) && !take.adopts =>
            {
                let own = self.entry_of(lock, &id_of(owner, take.access == Access::Upgrade))?;
                let mut permits = PermitNumbers::any(take.access);
                permits.merge(&own.permits);
                return Some(permits);
            }
            Op::ExtendShare { owner, is_upgrade, .. }
                if matches!(vote, Vote::Extended { .. } | Vote::Guarded { .. }) =>
            {
                id_of(owner, *is_upgrade)
            }
            Op::Reclaim { permits, .. } => return permits.as_deref().cloned(),
            _ => return None,
        };
        Some(self.entry_of(op.lock()?, &id)?.permits.clone())
    }

    /// The note of the holder that has just refused an acquire. Of several holders, it is the one that expires first,
    /// unless that is the caller.
    pub(crate) fn note_of(&self, op: &Op, vote: &Vote) -> Option<&str> {
        let lock = op.lock().filter(|_| op.acquires())?;
        let owner = self.locks.get(lock)?.owner.as_str();
        let has_holder = matches!(vote.blocker(), Some(Blocker::Holder(_) | Blocker::HigherPermit));
        if !(has_holder && StoredOwner::is_shares(owner)) {
            return note(owner).filter(|_| has_holder || matches!(vote, Vote::Queued { .. }));
        }
        let ((first, _), _) =
            self.shares.get(lock)?.entries.iter().min_by_key(|(_, it)| it.expires)?;
        let is_own = matches!(op, Op::AcquireShare { owner, .. } if owner.as_str() == &**first);
        note(first).filter(|_| !is_own)
    }

    /// The sequence number of the value that an extension or an inspection has just found. For a ping, it is the floor base.
    pub(crate) fn number_of(&self, op: &Op) -> Option<u64> {
        let entry = match op {
            Op::Ping => return Some(self.marker()?.floor_base.as_u64()),
            Op::Acquire { lock, turn: Some(turn), .. }
            | Op::AcquireShare { lock, turn: Some(turn), .. } => {
                let highest = Some(self.tickets.highest(lock))
                    .filter(|it| !turn.accepted && *it > turn.ticket);
                return Some(highest?.as_u64());
            }
            Op::Extend { lock, .. }
            | Op::Inspect { lock }
            | Op::Reclaim { lock, permits: None, .. } => self.locks.get(lock)?.entry,
            Op::Reclaim { lock, owner, permits: Some(permits), .. } => {
                self.entry_of(lock, &id_of(owner, permits.is_exclusive()))?.entry
            }
            Op::ExtendShare { lock, owner, is_upgrade, .. }
            | Op::InspectShare { lock, owner, is_upgrade } => {
                self.entry_of(lock, &id_of(owner, *is_upgrade))?.entry
            }
            _ => return None,
        };
        Some(entry.number())
    }

    /// The vote on an operation that [opens the shares](Op::opens_shares) of this lock.
    pub(super) fn vote_on_shares(
        &mut self,
        reading: &Reading<'_>,
        lock: &Resource,
        op: &Op,
        accepted: &mut bool,
    ) -> Vote {
        let now = reading.time;
        let key = self.open(lock, now);
        match op {
            Op::AcquireShare { owner, take, lease, round_id, token, turn, .. } => {
                let queued = match turn.map(|turn| self.join(reading, lock, turn, accepted)) {
                    Some(full @ Vote::QueueFull { .. }) => return full,
                    place => place.filter(|it| matches!(it, Vote::Queued { position: 1.., .. })),
                };
                let (id, expires) =
                    (id_of(owner, take.access == Access::Upgrade), now.plus(*lease));
                let asked = Asked { take, id, round_id: *round_id, token: *token, expires, queued };
                let vote = self.take(reading, lock, key, &asked);
                vote.unwrap_or_else(|refusal| reading.guarded(false).unwrap_or(refusal))
            }
            Op::ExtendShare { owner, is_upgrade, number, began_by, lease, .. } => {
                let max_lease = reading.marker.map_or_default(StoredMarker::max_lease);
                let extend = |remaining| lease.apply_to(remaining, max_lease);
                let vote = self.extend_entry(
                    now,
                    (lock, key),
                    &id_of(owner, *is_upgrade),
                    (*number, *began_by),
                    extend,
                );
                reading.guarded(false).unwrap_or(vote)
            }
            Op::Reclaim { owner, permits, number, acquired_at, lease, .. } => {
                let of = (owner, permits.as_deref());
                let entry = Entry::Pinned { number: *number, since: *acquired_at };
                reading.of_reclaim(self.reclaim(reading, (lock, key), of, entry, *lease))
            }
            Op::CopyShare { owner, permits, trims, number, acquired_at, lease, .. } => {
                let entry = Entry::Pinned { number: *number, since: *acquired_at };
                let copy = ShareEntry {
                    entry,
                    permits: PermitNumbers::clone(permits),
                    expires: now.plus(*lease),
                };
                self.copy_entry(
                    reading,
                    (lock, key),
                    id_of(owner, permits.is_exclusive()),
                    copy,
                    *trims,
                )
            }
            Op::ReleaseShare { owner, is_upgrade, up_to, tombstone, .. } => {
                // `release_share.lua` does not look for a next owner.
                let key = self.key(lock, now);
                let id = id_of(owner, *is_upgrade);
                self.release_entry(reading, (lock, key), &id, *up_to, *tombstone)
            }
            Op::UndoShare { owner, is_upgrade, round_id, .. } => {
                let id = id_of(owner, *is_upgrade);
                let deleted = self
                    .entry_of(lock, &id)
                    .is_some_and(|it| it.entry == Entry::Unpinned(*round_id));
                if deleted {
                    self.remove_entry(lock, &id, now);
                }
                Vote::Undone { deleted }
            }
            Op::InspectShare { owner, is_upgrade, .. } => {
                let holder = self.entry_of(lock, &id_of(owner, *is_upgrade));
                holder.map_or(Vote::Absent, |holder| Vote::Holder {
                    owner: owner.as_str().into(),
                    remaining: Some(holder.expires.saturating_since(now)),
                    since: Some(holder.entry.since()),
                })
            }
            Op::CutOff { owner, permits, cutoff, .. } => {
                let vote = self.cut_off(reading, (lock, key), (owner, permits.as_deref()), *cutoff);
                reading.guarded(false).unwrap_or(vote)
            }
            Op::CutOffOwner { owner, cutoff, .. } => {
                let vote = self.cut_off_owner(reading, (lock, key), owner, *cutoff);
                reading.guarded(false).unwrap_or(vote)
            }
            Op::DeleteStale { owner, permits, cutoff, acquired_at, .. } => {
                let of = (owner, permits.as_deref());
                let entry = Entry::Pinned { number: *cutoff, since: *acquired_at };
                self.delete_stale(reading, (lock, key), of, entry)
            }
            Op::DeleteOvertaken { owner, token, .. } => Vote::Undone {
                deleted: self.delete_overtaken(reading, lock, owner, token.as_u64()),
            },
            Op::SetReservation { .. }
            | Op::RemoveReservation { .. }
            | Op::CountReservations { .. } => {
                let is_open = matches!(self.key(lock, now), KeyState::Free | KeyState::Shared);
                let of_lock = self.reservations.entry(lock.clone()).or_default();
                reservations::vote(of_lock, op, is_open, now)
            }
            _ => unexpected(),
        }
    }

    /// The state of the key, by its value alone.
    fn key(&self, lock: &Resource, now: WallTime) -> KeyState {
        match self.lock(lock, now) {
            None => KeyState::Free,
            Some(held) if StoredOwner::is_shares(held.owner.as_str()) => KeyState::Shared,
            Some(held) if Blocker::of(held.entry.since()) == Blocker::Placeholder => {
                KeyState::Placeholder
            }
            Some(_) => KeyState::Exclusive,
        }
    }

    /// Removes the entries that have expired or don't count, and returns the state of the key. A placeholder that is
    /// left to its entries counts as shared, but keeps its value until the lock is [settled](Self::settle).
    pub(super) fn open(&mut self, lock: &Resource, now: WallTime) -> KeyState {
        let mut key = self.key(lock, now);
        if key == KeyState::Placeholder && self.is_left_to_shares(lock, now) {
            self.shares.entry(lock.clone()).or_default();
            key = KeyState::Shared;
        }
        if matches!(key, KeyState::Free | KeyState::Exclusive) {
            self.shares.remove(lock);
        } else if let Some(holders) = self.shares.get_mut(lock) {
            holders.entries.retain(|_, holder| holder.expires > now);
        }
        key
    }

    /// Gives a shared or free key the lease of its last entry.
    pub(super) fn settle(&mut self, lock: &Resource) {
        if let Some(expires) = self.shares.get(lock).and_then(|all| all.expiries().max()) {
            let acquired_at = Blocker::Shares.acquired_at();
            let entry = Entry::Pinned { number: acquired_at, since: acquired_at };
            self.set(lock, entry, &StoredOwner::Shares.id(), expires);
        } else {
            self.locks.remove(lock);
            self.shares.remove(lock);
        }
    }

    pub(super) fn entry_of(&self, lock: &Resource, id: &ShareId) -> Option<&ShareEntry> {
        self.shares.get(lock)?.entries.get(id)
    }

    pub(super) fn remove_entry(&mut self, lock: &Resource, id: &ShareId, now: WallTime) {
        if let Some(holders) = self.shares.get_mut(lock) {
            holders.entries.remove(id);
        }
        if self.holder(lock, now).is_some_and(|owner| StoredOwner::is_shares(owner.as_str())) {
            self.settle(lock);
        }
    }

    /// Stores an entry. The first one raises the floor above all tokens that the last exclusive holder may have used.
    pub(super) fn put_entry(&mut self, lock: &Resource, id: ShareId, holder: ShareEntry) {
        let holders = self.shares.entry(lock.clone()).or_insert_with(|| {
            let base = self.tokens.highest(lock).last_of_grant();
            self.tokens.raise(lock, base);
            Holders::above(base)
        });
        holders.entries.insert(id, holder);
        self.settle(lock);
    }

    /// The vote if another owner has the key.
    pub(super) fn held_by_another(
        &self,
        lock: &Resource,
        key: KeyState,
        now: WallTime,
    ) -> Option<Vote> {
        let is_blocked = matches!(key, KeyState::Exclusive | KeyState::Placeholder);
        self.lock(lock, now).filter(|_| is_blocked).map(|held| held.held(now))
    }

    /// The error is the vote of a refusal.
    fn take(
        &mut self,
        reading: &Reading<'_>,
        lock: &Resource,
        key: KeyState,
        asked: &Asked<'_>,
    ) -> Result<Vote, Vote> {
        let (Asked { take, id, round_id, token, .. }, now) = (asked, reading.time);
        let (reader, writer) = ((Arc::clone(&id.0), false), (Arc::clone(&id.0), true));
        let has_key = self.holder(lock, now).is_some_and(|owner| owner.as_str() == &*id.0);
        let converts = take.is_downgrade && (has_key || self.entry_of(lock, &writer).is_some());
        let own = self.entry_of(lock, id).filter(|_| !converts).cloned();
        let had_entry = converts || own.is_some();
        let may_upgrade = |it: &ShareEntry| {
            it.permits.numbers.contains(&UPGRADABLE_PERMIT)
                && take.follows.is_none_or(|step| it.entry.since() <= step)
        };
        let lacks_lock = take.is_downgrade && !converts
            || take.access == Access::Upgrade
                && !self.entry_of(lock, &reader).is_some_and(may_upgrade);
        if lacks_lock && own.is_none() {
            return Err(Vote::Absent);
        }
        let of_key = self.lock(lock, now).filter(|_| has_key).map(|held| held.entry);
        let of_entries = [&reader, &writer].map(|id| Some(self.entry_of(lock, id)?.entry));
        let mut written = of_entries[1].into_iter().chain(of_key);
        if converts && written.any(|entry| take.follows.is_some_and(|step| entry.number() > step)) {
            return Err(Vote::Absent);
        }
        if converts
            && has_key
            && self.lock(lock, now).is_some_and(|key| self.is_late_round(lock, key, now))
        {
            return Err(Vote::Absent);
        }
        let highest = of_entries.into_iter().chain([of_key]).flatten().map(Entry::number).max();
        if let Some(number) = highest.filter(|number| converts && *number > round_id.number()) {
            // The owner may have acquired the lock again. Otherwise the client's next round has a higher sequence number.
            return Err(Vote::Newer { number });
        }
        if own.is_some() || take.is_downgrade || take.access == Access::Upgrade {
            self.refusal_of(lock, &id.0, now).map_or(Ok(()), Err)?;
        }
        let is_repeated = |it: &ShareEntry| it.entry.is_of(*round_id);
        let waits = self.entry_of(lock, id).is_none_or(is_repeated);
        if let Some(queued) = asked.queued.clone().filter(|_| waits) {
            return Err(queued);
        }
        if let Some(held) = self.held_by_another(lock, key, now).filter(|_| !(converts && has_key))
        {
            return Err(held);
        }
        // The request has come after its owner's release.
        let released =
            self.tombstones.released_up_to(lock, tombstone::HolderId::of_entry(&id.0, id.1), now);
        if released >= round_id.number().max(1) {
            return Err(Vote::Newer { number: released });
        }
        let mut holder = ShareEntry {
            entry: Entry::Unpinned(*round_id),
            permits: PermitNumbers::any(take.access),
            expires: asked.expires,
        };
        if converts {
            // The response may be lost, and the owner may repeat the request for as long as it was the writer.
            holder.expires = self.lock(lock, now).map_or(now, |it| it.expires).max(holder.expires);
            if let Some(holders) = self.shares.get_mut(lock) {
                holders.entries.retain(|of, _| of.0 != id.0);
            }
            holder.entry = holder.entry.held_at(round_id.number());
            holder.permits.numbers.push(take.start);
        } else if let Some(own) = own {
            holder.permits.merge(&own.permits);
            let (numbers, range) = (&holder.permits.numbers, take.access.range());
            let fits = numbers.len() >= take.access.count().into()
                && numbers.iter().all(|number| range.contains(number));
            if !fits || self.shares.get(lock).is_some_and(|all| all.conflicts(id, &holder.permits))
            {
                return Err(self.refusal(lock, now, None));
            }
            if !own.entry.is_replaced_by(*round_id) {
                if !take.adopts {
                    return Err(Vote::Newer { number: own.entry.number() });
                }
                holder.entry = own.entry.held_at(round_id.number());
            }
            holder.expires = holder.expires.max(own.expires);
        } else {
            holder.permits.numbers = self.free_permits(lock, take, id, now)?;
            // The owner releases an upgrade to end its reader, so the upgrade must not expire first.
            let read = self.entry_of(lock, &reader).map(|it| it.expires);
            holder.expires = holder.expires.max(read.unwrap_or(now));
        }
        self.put_entry(lock, id.clone(), holder);
        self.tokens.lower_if_too_high(lock, reading);
        let floor = self.tokens.highest(lock);
        let is_highest = self.tokens.raise(lock, *token);
        let is_cut_off = self.stale.is_cut_off(lock, round_id.number());
        let holders = self.shares.entry(lock.clone()).or_default();
        // Without the entry of the first round, a release may have come in between.
        let counts = is_highest || take.taken.is_some() && had_entry && holders.is_unused(*token);
        if counts && is_cut_off {
            return Ok(reading.taken(*token, false, Some(*token)));
        }
        if counts {
            holders.reserve(*token, now);
        }
        Ok(reading.taken(*token, counts, (!counts).then_some(floor)))
    }

    fn refusal(&self, lock: &Resource, now: WallTime, blocker: Option<Blocker>) -> Vote {
        let holders = self.shares.get(lock).filter(|all| !all.entries.is_empty());
        let ends = holders.and_then(|all| all.expiries().min()).unwrap_or(now);
        let blocker = blocker.or(holders.map(Holders::digest)).unwrap_or(Blocker::HigherPermit);
        Vote::blocked_by(blocker, ends.saturating_since(now))
    }

    /// The refusal if the name has holders without entries.
    pub(super) fn unconverted(&self, lock: &Resource, now: WallTime) -> Option<Vote> {
        let sign = self.lock(&Resource::new(lock.companion(unconverted::SUFFIX)).ok()?, now)?;
        (sign.entry.number() != unconverted::CONVERTED).then(|| sign.held(now))
    }

    /// The permits for a new entry. The error is the vote of a refusal.
    fn free_permits(
        &self,
        lock: &Resource,
        take: &Take,
        id: &ShareId,
        now: WallTime,
    ) -> Result<Vec<u16>, Vote> {
        self.unconverted(lock, now).map_or(Ok(()), Err)?;
        let holders = self.shares.get(lock);
        if take.access == Access::Upgrade {
            let has_others =
                holders.is_some_and(|all| all.conflicts(id, &PermitNumbers::any(take.access)));
            return (!has_others).then(Vec::new).ok_or_else(|| self.refusal(lock, now, None));
        }
        let taken: BTreeSet<_> = holders.iter().flat_map(|all| all.taken()).collect();
        if taken.last().is_some_and(|highest| *highest > take.access.total()) {
            return Err(self.refusal(lock, now, Some(Blocker::HigherPermit)));
        }
        let reservations = self.reservations.get(lock).into_iter().flatten();
        let reservations =
            reservations.filter(|it| it.expires > now && it.turn.ticket.as_u64() < take.priority);
        let reservation = reservations.min_by_key(|reservation| reservation.limit);
        let limits = [holders.and_then(Holders::lowest_total), reservation.map(|it| it.limit)];
        let range = take.access.range();
        let range = *range.start()..=limits.into_iter().flatten().fold(*range.end(), u16::min);
        let (later, lower) = (take.start..=*range.end(), *range.start()..take.start);
        let wanted: Box<dyn Iterator<Item = u16>> = match &take.taken {
            Some(numbers) => Box::new(numbers.iter().copied()),
            None => Box::new(later.chain(lower)),
        };
        let needed = take.taken.as_ref().map_or(take.access.count().into(), Vec::len);
        let free = wanted.filter(|number| range.contains(number) && !taken.contains(number));
        let mut free: Vec<_> = free.take(needed).collect();
        free.sort_unstable();
        match reservation {
            _ if free.len() == needed => Ok(free),
            Some(reservation) => Err(Vote::blocked_by(
                Blocker::EarlierWaiter,
                reservation.expires.saturating_since(now),
            )),
            None => Err(self.refusal(lock, now, None)),
        }
    }
}
