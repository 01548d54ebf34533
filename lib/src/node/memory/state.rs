//! The rules of one node, as functions over its state.
//!
//! [`NodeState`] has one `impl` block for each subject: the operations on whole locks, their ends, readers and permits,
//! stale values, reclaims, rebuilds and lists. Their helpers follow, and then the data that tests compare.
//!
//! The in-memory node and the simulation run this code. A Redis node keeps the same rules with plain commands and
//! scripts. `node/redis/differential.rs` checks that both have the same replies and data.
//!
//! Invariant: a node grants a lock to one owner at a time, and only with a token higher than all before it.

#[cfg(feature = "test-util")]
pub mod explored;
pub(crate) mod records;

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;

use self::records::{Holders, Queue, Reservation, ShareEntry, Tokens, count};
use crate::names::{OwnerId, Resource, note};
use crate::protocol::healing::rebuild::tombstone::{self, HolderId, Tombstone};
use crate::protocol::healing::rebuild::{EndedShare, ShareId, StoredLock, StoredShare};
use crate::protocol::locks::inspect::{ListedKind, Seen, SeenHolder};
#[cfg(test)]
use crate::protocol::members::marker::KEEP_TOKENS;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{HEADROOM, Marker, MarkerCommand, ServerRun, StoredMarker};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::op::{AcquireMode, MAX_QUEUE, NewLease, Op, Turn};
use crate::protocol::reading::Reading;
use crate::protocol::shared::{Access, PermitNumbers, Take, UPGRADABLE_PERMIT};
use crate::protocol::stored::{
    self, Entry, NextOwner, RoundId, StoredOwner, is_timely_cutoff, rest_of_minimum,
};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Blocker, Fault, FaultKind, Reply, Vote};
use crate::time::WallTime;

/// Expired entries are deleted after this many commands. Until then they are ignored.
const CLEAN_UP_AFTER: u32 = 1_024;

/// The vote on an extension that is cut off. It shows no more than a placeholder whether the owner has the lock.
const CUT_OFF: Vote = Vote::blocked_by(Blocker::Placeholder, Duration::ZERO);

/// The number of names in a page.
const PAGE: usize = 500;

/// Each command looks up its key several times, so the hash is a fast one.
type ByKey<T> = HashMap<Resource, T, RandomState>;

/// The state of one node.
#[derive(Clone, Debug, Default)]
pub struct NodeState {
    /// Boxed, because each operation moves it out and back.
    marker: Option<Box<StoredMarker>>,
    locks: ByKey<Lock>,
    queues: ByKey<Queue>,
    /// The readers and permits of shared locks.
    shares: ByKey<Holders>,
    reservations: ByKey<Vec<Reservation>>,
    /// The highest token of each lock.
    tokens: Tokens,
    /// The highest ticket of each queue.
    tickets: Tokens,
    stale: Records,
    tombstones: records::Tombstones,
    /// Whether a revocation was ever stored among the locks.
    has_revocations: bool,
    commands: u32,
    /// The server run of the last call of [`NodeState::apply`]. The next call reuses it, and so needs no allocation.
    last_run: Option<Box<ServerRun>>,
}

impl NodeState {
    /// The marker, if the node has one.
    pub const fn marker(&self) -> Option<&Marker> {
        match &self.marker {
            Some(stored) => Some(&stored.marker),
            None => None,
        }
    }

    /// The text of the marker, as a server stores it.
    #[cfg(feature = "test-util")]
    pub fn marker_text(&self) -> Option<String> {
        self.marker.as_ref().map(ToString::to_string)
    }

    /// Replaces the marker by the one that has this text.
    #[cfg(feature = "test-util")]
    #[must_use]
    pub fn with_marker_text(self, text: &str) -> Self {
        Self { marker: StoredMarker::parse(text).map(Box::new), ..self }
    }

    /// The whole marker.
    pub(crate) fn stored_marker(&self) -> Option<&StoredMarker> {
        self.marker.as_deref()
    }

    /// Whether a sequence number is so far ahead of this node's clock that a release with it leaves no tombstone.
    #[cfg(feature = "test-util")]
    pub fn is_beyond_lead(&self, number: u64, now: WallTime) -> bool {
        is_beyond_lead(number, now, self.stored_marker())
    }

    /// The number of locks that are held at `now`.
    pub fn locks(&self, now: WallTime) -> usize {
        let locks = self.locks.values();
        locks.filter(|lock| lock.expires > now).count()
    }

    /// The lock's owner at `now`.
    pub fn holder(&self, resource: &Resource, now: WallTime) -> Option<&OwnerId> {
        self.lock(resource, now).map(|lock| &lock.owner)
    }

    /// The lock's entry at `now`.
    pub fn entry(&self, resource: &Resource, now: WallTime) -> Option<Entry> {
        self.lock(resource, now).map(|lock| lock.entry)
    }

    /// The ticket under which a request waits. It may have expired.
    pub fn ticket(&self, resource: &Resource, request: u64) -> Option<FencingToken> {
        self.queues.get(resource)?.ticket(request)
    }

    /// Reads or changes the marker.
    pub fn mark(&mut self, now: WallTime, run_id: &str, command: MarkerCommand) -> Option<Marker> {
        let run = ServerRun::new(run_id);
        self.change(now, &run, Change::Command(command)).map(|stored| stored.to_public(&run, now))
    }

    /// Reads or changes the whole marker.
    pub(crate) fn change(
        &mut self,
        now: WallTime,
        run: &ServerRun,
        change: Change,
    ) -> Option<&StoredMarker> {
        let mut marker = self.marker.take().map(|stored| *stored);
        change.apply(&mut marker, run, now);
        self.marker = marker.map(Box::new);
        self.marker.as_deref()
    }

    fn lock(&self, resource: &Resource, now: WallTime) -> Option<&Lock> {
        let lock = self.locks.get(resource);
        lock.filter(|lock| lock.expires > now)
    }

    fn set(&mut self, resource: &Resource, entry: Entry, owner: &OwnerId, expires: WallTime) {
        self.has_revocations |= owner.as_str() == stored::OWNER;
        let owner = owner.clone();
        let lock = Lock { entry, owner, expires };
        self.locks.insert(resource.clone(), lock);
    }

    fn clean_up(&mut self, now: WallTime) {
        self.commands = (self.commands + 1) % CLEAN_UP_AFTER;
        if self.commands == 0 {
            let oldest = self.marker().map(Marker::oldest_token);
            self.locks.retain(|_, lock| lock.expires > now);
            self.queues.retain(|_, queue| queue.expire(now) > 0);
            self.shares.retain(|name, _| self.locks.contains_key(name));
            self.reservations.retain(|_, reservations| {
                reservations.iter().any(|reservation| reservation.expires > now)
            });
            self.trim_tokens(oldest);
            self.tombstones.trim(now);
        }
    }

    /// Deletes old tokens and tickets, by the rules of `trim.lua`.
    fn trim_tokens(&mut self, oldest: Option<FencingToken>) {
        self.tokens.trim(oldest);
        self.tickets.trim(oldest);
        self.stale.trim(oldest);
    }

    /// Executes one operation when the node's clock shows `now`.
    pub(crate) fn execute(&mut self, now: WallTime, run: &ServerRun, op: &Op) -> Reply {
        self.clean_up(now);
        let mut marker = self.marker.take();
        // The marker is raised in the same step as the command, so no answer is discarded because of an
        // outdated marker.
        if let Some(StoredMarker { marker, .. }) = marker.as_deref_mut()
            && marker.highest_time < now
        {
            marker.highest_time = now.plus(HEADROOM);
        }
        let reading = Reading {
            time: now,
            marker: marker.as_deref(),
            run,
            highest_time: marker.as_ref().map_or(now, |stored| stored.marker.highest_time),
        };
        let (mut accepted, clock) = (false, reading.clock());
        let vote = reading.limit(op, self.vote(&reading, op, &mut accepted));
        self.marker = marker;
        Reply { accepted, ..Reply::at(clock, vote) }
    }

    /// Like [`NodeState::execute`], on a server of which only the run id is known.
    pub fn apply(&mut self, now: WallTime, run_id: &str, op: &Op) -> Reply {
        let known = self.last_run.take().filter(|run| *run.id == *run_id);
        let run = known.unwrap_or_else(|| Box::new(ServerRun::new(run_id)));
        let reply = self.execute(now, &run, op);
        self.last_run = Some(run);
        reply
    }

    /// The rules for each operation.
    fn vote(&mut self, reading: &Reading<'_>, op: &Op, accepted: &mut bool) -> Vote {
        let now = reading.time;
        let Some(lock) = op.lock() else { return reading.guarded(false).unwrap_or(Vote::Pong) };
        if op.opens_shares() {
            return self.vote_on_shares(reading, lock, op, accepted);
        }
        match op {
            Op::Acquire { .. } => self.acquire(reading, op, accepted),
            Op::Extend { owner, number, began_by, lease, .. } => {
                self.extend(reading, lock, owner, (*number, *began_by), *lease)
            }
            Op::Copy { owner, number, acquired_at, lease, min_hold, .. } => {
                let entry = Entry::Pinned { number: *number, since: *acquired_at };
                let expires =
                    now.plus(rest_of_minimum(*min_hold, *acquired_at, *number).max(*lease));
                self.copy(reading, lock, Lock { entry, owner: owner.clone(), expires })
            }
            Op::Revoke { number, acquired_at, life, .. } => {
                let entry = Entry::Pinned { number: *number, since: *acquired_at };
                let owner = OwnerId::unchecked(stored::OWNER);
                self.copy(reading, lock, Lock { entry, owner, expires: now.plus(*life) })
            }
            Op::RecordRun { version, started, text, life, .. } => {
                let entry = Entry::Pinned { number: *version, since: *started };
                let owner = OwnerId::unchecked(text);
                self.record_run(reading, lock, &Lock { entry, owner, expires: now.plus(*life) })
            }
            Op::Release { owner, up_to, tombstone, .. } => {
                self.release(reading, lock, owner, *up_to, *tombstone)
            }
            Op::StoreTombstone { up_to, .. } => self.tombstones.store_missed(reading, lock, *up_to),
            Op::Finish { owner, up_to, min_hold, .. } => {
                self.finish(reading, lock, owner, *up_to, *min_hold)
            }
            Op::RecordStep { number, .. } => {
                self.release(reading, lock, &StoredOwner::Nobody.id(), *number, false)
            }
            Op::Undo { owner, round_id, .. } => self.undo(now, lock, owner, *round_id),
            Op::Inspect { .. } => self.lock(lock, now).map_or(Vote::Absent, |held| Vote::Holder {
                owner: held.owner.as_str().into(),
                remaining: Some(held.expires.saturating_since(now)),
                since: Some(held.entry.since()),
            }),
            Op::RenewTicket { turn, .. } => self.join(reading, lock, *turn, accepted),
            Op::LeaveQueue { turn, .. } => {
                let queue = self.queues.entry(lock.clone()).or_default();
                queue.expire(now);
                let is_first = queue.leave(turn.request);
                let is_open =
                    self.holder(lock, now).is_none_or(|it| StoredOwner::is_shares(it.as_str()));
                Vote::LeftQueue { wakes: is_first && is_open }
            }
            Op::CountQueue { .. } => {
                let queue = self.queues.entry(lock.clone()).or_default();
                Vote::Queue { length: count(queue.expire(now)) }
            }
            _ => unexpected(),
        }
    }

    /// Takes a lock by the rules of `acquire.lua`. If it is plain, they are those of `SET … NX` and `ZADD … GT CH`.
    fn acquire(&mut self, reading: &Reading<'_>, op: &Op, accepted: &mut bool) -> Vote {
        let Op::Acquire { lock: resource, owner, lease, min_hold, round_id, token, mode, turn } =
            op
        else {
            return unexpected();
        };
        let (now, plain) = (reading.time, *mode == AcquireMode::Plain);
        if let Some(turn) = turn {
            let place = self.join(reading, resource, *turn, accepted);
            let Vote::Queued { position, .. } = place else {
                return place;
            };
            // An owner that holds the lock by another request does not wait, and a revoked one is refused below.
            let holds = |lock: &Lock| {
                let is_revoked =
                    || self.if_revoked(resource, owner.as_str(), lock.entry, now).is_some();
                lock.owner == *owner && (!lock.entry.is_of(*round_id) || is_revoked())
            };
            if position > 0 && !self.lock(resource, now).is_some_and(holds) {
                return reading.guarded(false).unwrap_or(place);
            }
        }
        let lease = *min_hold.max(lease);
        let (mut entry, mut expires) = (Entry::Unpinned(*round_id), now.plus(lease));
        if let Some(lock) = self.lock(resource, now) {
            if plain {
                self.tokens.raise(resource, *token);
                return reading.guarded(false).unwrap_or(Vote::Exists);
            }
            if lock.owner != *owner {
                let held = lock.held(now);
                return reading.guarded(false).unwrap_or(held);
            }
            if let Some(refusal) = self.if_revoked(resource, owner.as_str(), lock.entry, now) {
                return reading.guarded(false).unwrap_or(refusal);
            }
            if !lock.entry.is_replaced_by(*round_id) {
                if *mode != AcquireMode::Adopt {
                    let number = lock.entry.number();
                    return reading.guarded(false).unwrap_or(Vote::Newer { number });
                }
                entry = lock.entry.held_at(round_id.number());
            }
            expires = expires.max(lock.expires);
        } else if !plain && let Some(refusal) = self.unconverted(resource, now) {
            return reading.guarded(false).unwrap_or(refusal);
        }
        let floor = (!plain).then(|| {
            self.tokens.lower_if_too_high(resource, reading);
            self.tokens.highest(resource)
        });
        let is_highest = self.tokens.raise(resource, *token);
        if is_highest || entry == Entry::Unpinned(*round_id) {
            self.set(resource, entry, owner, expires);
        }
        reading.taken(*token, is_highest, floor.filter(|_| !is_highest))
    }

    /// Extends a lock by the rules of `extend.lua`.
    fn extend(
        &mut self,
        reading: &Reading<'_>,
        resource: &Resource,
        owner: &OwnerId,
        (number, began_by): (u64, u64),
        lease: NewLease,
    ) -> Vote {
        let now = reading.time;
        let inherited = self.inherited(resource, owner, now);
        let lock = inherited.as_ref().or_else(|| self.lock(resource, now));
        let lock =
            lock.filter(|lock| !(lock.owner == *owner && self.is_late_round(resource, lock, now)));
        let own = lock.filter(|lock| lock.owner == *owner);
        if let Some(later) = own.filter(|lock| lock.entry.since() > began_by) {
            return reading.guarded(false).unwrap_or(Vote::Newer { number: later.entry.number() });
        }
        if let Some(refusal) =
            own.and_then(|lock| self.if_revoked(resource, owner.as_str(), lock.entry, now))
        {
            return reading.guarded(false).unwrap_or(refusal);
        }
        let vote = match lock {
            None => Vote::Absent,
            Some(lock) if lock.owner != *owner => lock.held(now),
            Some(_) if self.stale.is_cut_off(resource, number) => CUT_OFF,
            Some(Lock { entry, expires, .. }) => {
                let (entry, remaining) = (*entry, expires.saturating_since(now));
                let max_lease = reading.marker.map(StoredMarker::max_lease);
                let Some(remaining) = lease.apply_to(remaining, max_lease.unwrap_or_default())
                else {
                    return reading.guarded(false).unwrap_or(Vote::TooLong { remaining });
                };
                self.set(resource, entry.held_at(number), owner, now.plus(remaining));
                self.tokens.raise(resource, FencingToken::new(number));
                Vote::Extended { remaining, since: Some(entry.since()) }
            }
        };
        reading.guarded(false).unwrap_or(vote)
    }

    /// Stores the copy of a lock by the rules of `copy.lua`.
    fn copy(&mut self, reading: &Reading<'_>, resource: &Resource, mut copy: Lock) -> Vote {
        let is_active = reading.marker.is_some_and(|stored| stored.recovery.is_some());
        let holder = tombstone::HolderId::of_lock(copy.owner.as_str());
        let released = self.tombstones.released_up_to(resource, holder, reading.time);
        if !is_active || released >= copy.entry.number() {
            return Vote::Absent;
        }
        if let Some(lock) = self.lock(resource, reading.time) {
            if lock.owner != copy.owner {
                return Vote::Exists;
            }
            let owner = copy.owner.as_str();
            if !self.is_revoked_before(resource, owner, [lock.entry, copy.entry], reading.time) {
                copy.entry = lock.entry.held_at(copy.entry.number());
            }
            copy.expires = copy.expires.max(lock.expires);
        }
        self.set(resource, copy.entry, &copy.owner, copy.expires);
        Vote::Granted
    }

    /// Stores the record of a run by the rules of `record_run.lua`.
    fn record_run(&mut self, reading: &Reading<'_>, key: &Resource, record: &Lock) -> Vote {
        if reading.marker.is_none_or(|stored| stored.recovery.is_none()) {
            return Vote::Absent;
        }
        let present = self.lock(key, reading.time);
        if present.is_some_and(|present| present.entry.number() >= record.entry.number()) {
            return Vote::Exists;
        }
        self.set(key, record.entry, &record.owner, record.expires);
        Vote::Granted
    }

    /// Whether the owner's `present` value is of a revoked acquisition that has ended before that of a `copy`.
    fn is_revoked_before(
        &self,
        lock: &Resource,
        owner: &str,
        [present, copy]: [Entry; 2],
        now: WallTime,
    ) -> bool {
        present.number() < copy.since() && self.if_revoked(lock, owner, present, now).is_some()
    }

    /// Adds a waiter to the queue, or renews its ticket.
    fn join(
        &mut self,
        reading: &Reading<'_>,
        resource: &Resource,
        turn: Turn,
        accepted: &mut bool,
    ) -> Vote {
        let queue = self.queues.entry(resource.clone()).or_default();
        let length = queue.expire(reading.time);
        if !turn.accepted {
            if length >= MAX_QUEUE && queue.ticket(turn.request).is_none() {
                let length = count(length);
                return Vote::QueueFull { length };
            }
            self.tickets.lower_if_too_high(resource, reading);
            let is_highest = self.tickets.raise(resource, turn.ticket);
            *accepted = reading.accepts(turn.ticket, is_highest);
        }
        queue.join(reading.time, turn)
    }
}

// These rules end a whole lock. They are the same as in `release.lua`, `finish.lua` and `undo.lua`.
impl NodeState {
    /// Whether the value is that of a round that has come after its owner's release. Its undo must still delete it.
    fn is_late_round(&self, resource: &Resource, lock: &Lock, now: WallTime) -> bool {
        let released = || {
            self.tombstones.released_up_to(resource, HolderId::of_lock(lock.owner.as_str()), now)
        };
        matches!(lock.entry, Entry::Unpinned(round_id) if round_id.number().max(1) <= released())
    }

    fn release(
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
    fn record_release(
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
    fn finish(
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
            let expires = expires.min(now.plus(rest_of_minimum(min_hold, entry.since(), up_to)));
            if expires > now && !is_revoked {
                let finished = StoredOwner::Finished(owner.as_str()).id();
                self.set(resource, entry.held_at(up_to), &finished, expires);
            }
        }
        vote
    }

    fn undo(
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

// These rules let readers and permits acquire a lock. They are the same as in `share.lua`.
//
// Invariant: entries count only while the lock's key has the shared value or a placeholder. The shared value lasts
// exactly as long as the last entry.
impl NodeState {
    /// The permits that go with the reply to an operation that was just executed. A refusal has none: the owner's
    /// earlier entry may have fewer permits than the request, and clients would count other votes for these. But a
    /// request learns the permits of an entry that it may adopt.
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

    /// The sequence number of the value that an extension or an inspection has just found. For a ping, it is the floor
    /// base.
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
    fn vote_on_shares(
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
                records::reservation_vote(of_lock, op, is_open, now)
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
    fn open(&mut self, lock: &Resource, now: WallTime) -> KeyState {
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
    fn settle(&mut self, lock: &Resource) {
        if let Some(expires) = self.shares.get(lock).and_then(|all| all.expiries().max()) {
            let acquired_at = Blocker::Shares.acquired_at();
            let entry = Entry::Pinned { number: acquired_at, since: acquired_at };
            self.set(lock, entry, &StoredOwner::Shares.id(), expires);
        } else {
            self.locks.remove(lock);
            self.shares.remove(lock);
        }
    }

    fn entry_of(&self, lock: &Resource, id: &ShareId) -> Option<&ShareEntry> {
        self.shares.get(lock)?.entries.get(id)
    }

    fn remove_entry(&mut self, lock: &Resource, id: &ShareId, now: WallTime) {
        if let Some(holders) = self.shares.get_mut(lock) {
            holders.entries.remove(id);
        }
        if self.holder(lock, now).is_some_and(|owner| StoredOwner::is_shares(owner.as_str())) {
            self.settle(lock);
        }
    }

    /// Stores an entry. The first one raises the floor above all tokens that the last exclusive holder may have used.
    fn put_entry(&mut self, lock: &Resource, id: ShareId, holder: ShareEntry) {
        let holders = self.shares.entry(lock.clone()).or_insert_with(|| {
            let base = self.tokens.highest(lock).last_of_grant();
            self.tokens.raise(lock, base);
            Holders::above(base)
        });
        holders.entries.insert(id, holder);
        self.settle(lock);
    }

    /// The vote if another owner has the key.
    fn held_by_another(&self, lock: &Resource, key: KeyState, now: WallTime) -> Option<Vote> {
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
            // The owner may have acquired the lock again. Otherwise the client's next round has a higher sequence
            // number.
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
    fn unconverted(&self, lock: &Resource, now: WallTime) -> Option<Vote> {
        let sign = self.lock(&Resource::new(lock.companion(stored::SUFFIX)).ok()?, now)?;
        (sign.entry.number() != stored::CONVERTED).then(|| sign.held(now))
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

// These rules extend, copy and release the entry of a reader or a permit that has acquired its lock. They are the same
// as in `holder.lua` and `release_share.lua`.
impl NodeState {
    fn extend_entry(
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

    fn copy_entry(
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

    fn release_entry(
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

// The rules for cutoffs and stale values are the same as in `stale.lua` and `cutoff.lua`.
impl NodeState {
    /// Deletes the key of another owner's attempt, if its token can't be above this one. Returns whether it has.
    fn delete_overtaken(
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
            && takes_cutoff(reading, token)
            && self.locks.remove(lock).is_some()
    }

    /// Sets a cutoff if the owner has these permits, or else the whole lock.
    fn cut_off(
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
    fn cut_off_owner(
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
        if !(is_due && takes_cutoff(reading, cutoff)) {
            return Vote::Absent;
        }
        self.tokens.raise(lock, FencingToken::new(cutoff));
        self.stale.cutoffs.raise(lock, FencingToken::new(cutoff));
        Vote::Extended { remaining: Duration::ZERO, since: None }
    }

    /// Deletes what is in the way of these permits, or else of the whole lock. The sequence number of `entry` is the
    /// cutoff.
    fn delete_stale(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        (owner, permits): (&OwnerId, Option<&PermitNumbers>),
        entry: Entry,
    ) -> Vote {
        let cutoff = entry.number();
        let Some(present) = self.lock(lock, reading.time).filter(|_| takes_cutoff(reading, cutoff))
        else {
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

// These rules let a holder reclaim its lock on a single node during the wait. They are the same as in `reclaim.lua`.
//
// Of two acquisitions that exclude each other, the earlier one has ended. An unpinned value may be an attempt during
// the wait, whatever its sequence number.
//
// Invariant: a value that was reclaimed is pinned, and its `acquired_at` is not below its token. So only the reclaim of
// a later acquisition replaces it.
impl NodeState {
    /// `None` if the node takes no such reclaim now.
    fn reclaim(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        (owner, permits): (&OwnerId, Option<&PermitNumbers>),
        asked: Entry,
        lease: Duration,
    ) -> Option<Vote> {
        let now = reading.time;
        if !accepts_reclaim(reading, asked.since()) {
            return None;
        }
        // The owner's release may have overtaken this reclaim. Over HTTP, the writer of an upgrade is released like a
        // whole lock.
        let is_released = |permits| {
            let holder = tombstone::HolderId::of(owner.as_str(), permits);
            self.tombstones.released_up_to(lock, holder, now) >= asked.since().max(1)
        };
        if is_released(permits)
            || permits.is_some_and(PermitNumbers::is_exclusive) && is_released(None)
        {
            return Some(Vote::Absent);
        }
        let held = self.lock(lock, now).map(|held| held.held(now));
        if key == KeyState::Placeholder {
            return held;
        }
        let found = self.in_the_way(lock, key, (owner, permits), now);
        let (mut number, mut acquired_at, mut expires) =
            (asked.number(), asked.since(), now.plus(lease));
        let mut earliest = acquired_at;
        let is_upgradable = permits.is_some_and(|it| it.numbers == [UPGRADABLE_PERMIT]);
        let mut replaced = Vec::new();
        for other in found {
            let is_own = *other.owner == *owner.as_str();
            let is_upgrade = other.permits.as_ref().is_some_and(PermitNumbers::is_exclusive);
            if is_own {
                expires = expires.max(other.expires);
            }
            match other.entry {
                Entry::Pinned { number: its_number, since: its_acquired_at }
                    if is_own && other.permits.as_ref() == permits =>
                {
                    (number, acquired_at) =
                        (number.max(its_number), acquired_at.max(its_acquired_at));
                    earliest = earliest.min(its_acquired_at);
                }
                Entry::Pinned { since: later, .. } if later >= asked.since() => {
                    // The response to the reader's own upgrade may have been lost. Both entries stay.
                    if is_own && is_upgrade && is_upgradable {
                        continue;
                    }
                    return held;
                }
                _ => {}
            }
            replaced.push((other.owner, is_upgrade));
        }
        let revocation = self.lock(&stored::revocation_key(lock, owner.as_str()), now);
        if revocation.is_some_and(|it| earliest <= it.entry.number()) {
            return Some(Vote::blocked_by(Blocker::Revocation, Duration::ZERO));
        }

        let entry = Entry::Pinned { number, since: acquired_at };
        if let Some(permits) = permits.cloned() {
            if let Some(holders) = self.shares.get_mut(lock) {
                for id in &replaced {
                    holders.entries.remove(id);
                }
            }
            let id = (owner.as_str().into(), permits.is_exclusive());
            self.put_entry(lock, id, ShareEntry { entry, permits, expires });
        } else {
            self.shares.remove(lock);
            self.set(lock, entry, owner, expires);
        }
        self.tokens.raise(lock, FencingToken::new(asked.number()));
        Some(Vote::Extended { remaining: expires.saturating_since(now), since: Some(acquired_at) })
    }

    /// The owner's own value, and those that exclude it.
    fn in_the_way(
        &self,
        lock: &Resource,
        key: KeyState,
        (owner, permits): (&OwnerId, Option<&PermitNumbers>),
        now: WallTime,
    ) -> Vec<Occupant> {
        if let Some(whole) = self.lock(lock, now).filter(|_| key == KeyState::Exclusive) {
            let owner = whole.owner.as_str().into();
            return vec![Occupant {
                owner,
                permits: None,
                entry: whole.entry,
                expires: whole.expires,
            }];
        }
        let entries = self.shares.get(lock).into_iter().flat_map(|holders| &holders.entries);
        let found = entries.filter(|((of, _), other)| {
            **of == *owner.as_str()
                || permits.is_none_or(|permits| permits.conflicts_with(&other.permits))
        });
        found
            .map(|((of, _), it)| Occupant {
                owner: Arc::clone(of),
                permits: Some(it.permits.clone()),
                entry: it.entry,
                expires: it.expires,
            })
            .collect()
    }
}

// The rules for rebuilds are the same as in `scan.lua`, `read.lua` and `store.lua`.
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

    /// The lock that an extension makes of a placeholder, if this owner is its next owner. The same rules as in
    /// `extend.lua`.
    fn inherited(&self, name: &Resource, owner: &OwnerId, now: WallTime) -> Option<Lock> {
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
    fn is_left_to_shares(&self, name: &Resource, now: WallTime) -> bool {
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

    /// Deletes entries of shared locks or some of their permits, if this claim rebuilds the node. Returns whether it
    /// does.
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

// The rules for lists and revocations are the same as in `revoked.lua`, `shorten.lua` and `survey.lua`.
impl NodeState {
    /// The vote for an owner with this entry, if that is revoked.
    fn if_revoked(
        &self,
        name: &Resource,
        owner: &str,
        entry: Entry,
        now: WallTime,
    ) -> Option<Vote> {
        // The hash would slow down each extension.
        let key = self.has_revocations.then(|| stored::revocation_key(name, owner))?;
        self.lock(&key, now).filter(|revocation| entry.since() <= revocation.entry.number())?;
        let remaining = Some(self.lock(name, now)?.expires.saturating_since(now));
        Some(Vote::Held { remaining, since: Some(Blocker::Revocation.acquired_at()) })
    }

    /// The vote for this owner, if the lock's key or any of the owner's entries is revoked.
    fn refusal_of(&self, name: &Resource, owner: &Arc<str>, now: WallTime) -> Option<Vote> {
        let key = self.lock(name, now).filter(|lock| lock.owner.as_str() == &**owner);
        let entry =
            |is_exclusive| self.shares.get(name)?.entries.get(&(Arc::clone(owner), is_exclusive));
        let entries = [false, true].into_iter().filter_map(entry).map(|holder| holder.entry);
        let mut all = key.map(|lock| lock.entry).into_iter().chain(entries);
        all.find_map(|entry| self.if_revoked(name, owner, entry, now))
    }

    /// Returns whether the owner's lock now lasts for `most` at most. Only a revoked one is shortened.
    pub(crate) fn shorten(
        &mut self,
        name: &Resource,
        owner: &str,
        most: Duration,
        now: WallTime,
    ) -> bool {
        if self.open(name, now) == KeyState::Shared {
            let (id, expires) = ((owner.into(), false), now.plus(most));
            // A server has whole milliseconds.
            let millis = |time: WallTime| time.as_micros() / 1_000;
            let reader = self.entry_of(name, &id).filter(|it| millis(it.expires) > millis(expires));
            let Some(reader) = reader.cloned() else { return true };
            let is_revoked = self.if_revoked(name, owner, reader.entry, now).is_some();
            if is_revoked {
                self.put_entry(name, id, ShareEntry { expires, ..reader });
            }
            return is_revoked;
        }
        let Some(lock) = self.lock(name, now).filter(|lock| lock.owner.as_str() == owner) else {
            return true;
        };
        let is_revoked = self.if_revoked(name, owner, lock.entry, now).is_some();
        if let Some(lock) = self.locks.get_mut(name).filter(|_| is_revoked) {
            lock.expires = lock.expires.min(now.plus(most));
        }
        is_revoked
    }

    /// The next held locks whose keys begin like this, and the next cursor. As in Redis, the order is that of a hash,
    /// so that other locks don't move a cursor.
    pub(crate) fn find(&self, start: &str, cursor: u64, now: WallTime) -> (Vec<Resource>, u64) {
        let placed = |name: Resource| {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            (hasher.finish(), name)
        };
        let names = self.held_names(now).into_iter().filter(|it| it.as_str().starts_with(start));
        let mut names: Vec<_> = names.map(placed).filter(|(place, _)| *place >= cursor).collect();
        names.sort_unstable();
        let next = names.get(PAGE).map_or(0, |(place, _)| *place);
        (names.into_iter().take(PAGE).map(|(_, name)| name).collect(), next)
    }

    /// The holders of a lock, and the length of its queue or the number of its reservations.
    pub(crate) fn survey(&mut self, name: &Resource, now: WallTime) -> Seen {
        let queued = self.queues.get_mut(name).map_or(0, |queue| count(queue.expire(now)));
        let seen = |owner: &str, entry: Entry, expires: WallTime, total, permits| SeenHolder {
            owner: owner.to_owned(),
            kind: ListedKind::of(owner, total),
            total,
            permits,
            entry: Some(entry),
            remaining: Some(expires.saturating_since(now)),
            is_revoked: self.if_revoked(name, owner, entry, now).is_some(),
        };
        let lock = self.lock(name, now);
        if lock.is_none_or(|lock| !StoredOwner::is_shares(lock.owner.as_str())) {
            let holder = lock.map(|lock| seen(lock.owner.as_str(), lock.entry, lock.expires, 0, 0));
            return Seen::new(Vec::from_iter(holder), queued);
        }
        let entries = self.shares.get(name).into_iter().flat_map(|all| &all.entries);
        let holders = entries.filter(|(_, holder)| holder.expires > now).map(|(id, holder)| {
            let permits = count(holder.permits.numbers.len());
            seen(&id.0, holder.entry, holder.expires, holder.permits.total, permits)
        });
        let reservations = self
            .reservations
            .get(name)
            .into_iter()
            .flatten()
            .filter(|reservation| reservation.expires > now);
        Seen::new(holders.collect(), queued.max(count(reservations.count())))
    }
}

// These methods let the test that compares a node with a real server read and arrange its data.
#[cfg(test)]
impl NodeState {
    pub(crate) fn contents(&self, now: WallTime) -> Contents {
        // A new field must be compared, too.
        let Self {
            marker,
            locks,
            queues: _,
            shares,
            reservations: _,
            tokens,
            tickets,
            stale,
            tombstones,
            has_revocations: _,
            commands: _,
            last_run: _,
        } = self;
        let mut all = Contents {
            marker: marker.as_deref().cloned(),
            waiters: self.waiters(now),
            ..Contents::default()
        };
        let held = |lock: &Resource, owner: &str, entry, expires| StoredValue {
            lock: lock.clone(),
            owner: owner.into(),
            entry,
            expires,
        };
        for name in &self.held_names(now) {
            let lock = &locks[name];
            all.keys.push(held(name, lock.owner.as_str(), lock.entry, lock.expires));
            let counts = |_: &_| self.stored_lock(name, now).is_some_and(|it| it.may_have_shares());
            let Some(holders) = shares.get(name).filter(counts) else { continue };
            let before = all.shares.len();
            for ((owner, _), it) in holders.entries.iter().filter(|(_, it)| it.expires > now) {
                all.shares.push((held(name, owner, it.entry, it.expires), it.permits.clone()));
            }
            if all.shares.len() > before {
                all.records.push((name.clone(), Record::Base, holders.base.as_u64()));
                all.records.extend(
                    holders.tokens.iter().map(|it| (name.clone(), Record::Recent, it.as_u64())),
                );
            }
        }
        for (key, (entry, expires)) in tombstones.0.iter().filter(|(_, it)| it.1 > now) {
            all.tombstones.push(held(key, "", *entry, *expires));
        }
        all.tombstones.sort_by(|one, other| one.lock.cmp(&other.lock));
        for (Tokens(numbers), record) in
            [(tokens, Record::Token), (tickets, Record::Ticket), (&stale.cutoffs, Record::Cutoff)]
        {
            all.records.extend(
                numbers.iter().map(|(name, it)| (name.clone(), record.clone(), it.as_u64())),
            );
        }
        all.records.retain(|(_, _, number)| *number > 0);
        all.records.sort();
        all
    }

    fn waiters(&self, now: WallTime) -> Vec<Waiter> {
        let mut all = Vec::new();
        for (lock, queue) in &self.queues {
            all.extend(queue.waiters.iter().map(|it| {
                let (lock, request, ticket) = (lock.clone(), it.request, it.ticket);
                Waiter { lock, request, ticket, limit: None, expires: it.expires }
            }));
        }
        for (lock, reservations) in &self.reservations {
            all.extend(reservations.iter().map(|it| {
                let (lock, Turn { request, ticket, .. }) = (lock.clone(), it.turn);
                Waiter { lock, request, ticket, limit: Some(it.limit), expires: it.expires }
            }));
        }
        all.retain(|waiter| waiter.expires > now);
        all.sort_by(|one, other| one.lock.cmp(&other.lock));
        all
    }

    pub(crate) fn set_marker(&mut self, marker: Option<StoredMarker>) {
        self.marker = marker.map(Box::new);
    }

    /// Deletes old tokens now. A server keeps the names of held locks for rebuilds, with a later number.
    /// A node in memory finds its locks without that.
    pub(crate) fn trim_like_a_server(&mut self, now: WallTime) {
        let Some(stored) = self.marker.clone() else { return };
        let oldest = stored.marker.oldest_token();
        let later =
            FencingToken::new(stored.marker.highest_time.minus(KEEP_TOKENS / 2).as_micros());
        let held = self.held_names(now).into_iter().map(|name| (name, false));
        let queues = self.waiters(now).into_iter().filter(|it| it.limit.is_none());
        for (name, is_queue) in held.chain(queues.map(|it| (it.lock, true))) {
            let numbers = if is_queue { &mut self.tickets } else { &mut self.tokens };
            let is_named = !is_queue || numbers.0.contains_key(&name);
            if is_named && numbers.highest(&name) <= oldest {
                numbers.raise(&name, later);
            }
        }
        self.trim_tokens(Some(oldest));
    }

    /// Adds waiters whose requests and tickets are these numbers, without the time that so many operations take.
    pub(crate) fn fill_queue(
        &mut self,
        lock: &Resource,
        numbers: std::ops::Range<u64>,
        expires: WallTime,
    ) {
        let waiter =
            |request| records::Waiter { ticket: FencingToken::new(request), request, expires };
        self.queues.entry(lock.clone()).or_default().waiters.splice(..0, numbers.map(waiter));
    }
}

#[derive(Clone, Debug)]
struct Lock {
    entry: Entry,
    owner: OwnerId,
    expires: WallTime,
}

impl Lock {
    fn held(&self, now: WallTime) -> Vote {
        Vote::Held {
            remaining: Some(self.expires.saturating_since(now)),
            since: Some(self.entry.since()),
        }
    }

    /// Whether this owner holds the lock, or has finished its job under it.
    fn belongs_to(&self, owner: &OwnerId) -> bool {
        self.owner == *owner
            || StoredOwner::of(self.owner.as_str()) == StoredOwner::Finished(owner.as_str())
    }
}

/// The state of a lock's key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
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

/// The records of a node that allow holders to delete stale values.
#[derive(Clone, Debug, Default)]
struct Records {
    cutoffs: Tokens,
}

impl Records {
    /// Whether a round with this sequence number comes too late to count.
    fn is_cut_off(&self, lock: &Resource, number: u64) -> bool {
        let cutoff = self.cutoffs.highest(lock).as_u64();
        cutoff > 0 && cutoff >= number
    }

    fn trim(&mut self, oldest: Option<FencingToken>) {
        self.cutoffs.trim(oldest);
    }
}

/// The whole lock or an entry, in the way of a reclaim.
struct Occupant {
    owner: Arc<str>,
    permits: Option<PermitNumbers>,
    entry: Entry,
    expires: WallTime,
}

/// The vote on an operation that was passed to the wrong rule.
fn unexpected() -> Vote {
    Vote::Failed(Fault::unsent(FaultKind::Unexpected, "no rule for this operation"))
}

fn id_of(owner: &OwnerId, is_upgrade: bool) -> ShareId {
    (owner.as_str().into(), is_upgrade)
}

/// Such a sequence number is from a wrong clock, either the client's or this node's.
fn is_beyond_lead(number: u64, now: WallTime, marker: Option<&StoredMarker>) -> bool {
    number > now.plus(marker.map_or(TOKEN_LEAD, StoredMarker::token_lead)).as_micros()
}

fn takes_cutoff(reading: &Reading<'_>, cutoff: u64) -> bool {
    let marker = reading.marker.filter(|stored| stored.recovery.is_some());
    let behind = marker.map(|stored| stored.token_lead().saturating_sub(TOKEN_LEAD));
    behind.is_some_and(|behind| is_timely_cutoff(cutoff, reading.time.plus(behind)))
}

/// Whether the node waits with reclaims, and may have forgotten this token.
fn accepts_reclaim(reading: &Reading<'_>, token: u64) -> bool {
    reading.marker.is_some_and(|stored| {
        stored.is_paused(reading.time) && token <= stored.marker.floor_base.as_u64()
    })
}

/// All data of a node that has not expired. Each list is in an order that is the same in each process.
#[cfg(test)]
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) marker: Option<StoredMarker>,
    pub(crate) keys: Vec<StoredValue>,
    pub(crate) tombstones: Vec<StoredValue>,
    pub(crate) shares: Vec<(StoredValue, PermitNumbers)>,
    pub(crate) records: Vec<(Resource, Record, u64)>,
    pub(crate) waiters: Vec<Waiter>,
}

#[cfg(test)]
#[derive(Clone, Debug)]
pub(crate) struct StoredValue {
    pub(crate) lock: Resource,
    pub(crate) owner: Arc<str>,
    pub(crate) entry: Entry,
    pub(crate) expires: WallTime,
}

/// The meaning of a number that a node keeps for a lock.
#[cfg(test)]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Record {
    Token,
    Ticket,
    Cutoff,
    /// A shared lock accepts no token up to this one, unless it is the highest.
    Base,
    /// A token above the base that a shared lock has accepted.
    Recent,
}

/// A ticket in a queue, or a reservation if it has a limit.
#[cfg(test)]
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) lock: Resource,
    pub(crate) request: u64,
    pub(crate) ticket: FencingToken,
    pub(crate) limit: Option<u16>,
    pub(crate) expires: WallTime,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::members::marker::ServerRun;
    use crate::protocol::op::{NewLease, Op};

    #[test]
    fn a_placeholder_stays_if_the_extension_of_its_next_owner_is_cut_off() {
        let (now, time) = (WallTime::from_micros(1_000), Duration::from_mins(1));
        let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("next").unwrap());
        let entry = Entry::Pinned { number: 8, since: 5 };
        let placeholder =
            OwnerId::unchecked(&NextOwner { entry, owner: "next", time }.placeholder());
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
