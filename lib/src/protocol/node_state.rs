//! The rules of one node, as functions over its state.
//!
//! The in-memory node and the simulation run this code. A Redis node keeps the same rules with plain
//! commands and scripts. `node/redis/differential.rs` checks that both have the same replies and data.
//!
//! Invariant: a node grants a lock to one owner at a time, and only with a token higher than all before it.

mod entries;
#[cfg(feature = "test-util")]
pub mod explored;
mod holders;
mod reading;
mod rebuilding;
mod reclaiming;
mod releasing;
mod reservations;
mod shares;
mod stale;
mod surveying;
pub(crate) mod ticket_queue;
mod tokens;
mod tombstones;

pub(crate) use reading::Reading;

use std::collections::HashMap;

use foldhash::fast::RandomState;

use self::holders::Holders;
use self::reservations::Reservation;
use self::ticket_queue::{MAX_QUEUE, Queue, count};
use self::tokens::Tokens;
use super::members::marker::change::Change;
use super::members::marker::stored::{ServerRun, StoredMarker};
use super::members::marker::{HEADROOM, Marker, MarkerCommand};
use super::op::{AcquireMode, NewLease, Op, Turn};
use super::rebuild::tombstone;
use super::stored::codes::StoredOwner;
use super::stored::entry::Entry;
use super::stored::minimum::rest;
use super::stored::revocation;
use super::token::FencingToken;
use super::vote::{Fault, FaultKind, Reply, Vote};
use crate::names::{OwnerId, Resource};
use crate::time::WallTime;

/// Expired entries are deleted after this many commands. Until then they are ignored.
const CLEAN_UP_AFTER: u32 = 1_024;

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
    stale: stale::Records,
    tombstones: tombstones::Tombstones,
    /// Whether a revocation was ever stored among the locks.
    has_revocations: bool,
    commands: u32,
    /// The server run of the last call of [`NodeState::apply`]. The next call reuses it, and so needs no allocation.
    last_run: Option<Box<ServerRun>>,
}

#[derive(Clone, Debug)]
struct Lock {
    entry: Entry,
    owner: OwnerId,
    expires: WallTime,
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
        self.has_revocations |= owner.as_str() == revocation::OWNER;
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
                let expires = now.plus(rest(*min_hold, *acquired_at, *number).max(*lease));
                self.copy(reading, lock, Lock { entry, owner: owner.clone(), expires })
            }
            Op::Revoke { number, acquired_at, life, .. } => {
                let entry = Entry::Pinned { number: *number, since: *acquired_at };
                let owner = OwnerId::unchecked(revocation::OWNER);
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
            Some(_) if self.stale.is_cut_off(resource, number) => stale::CUT_OFF,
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

    /// Stores the copy of a lock by the rules of `repair.lua`.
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

/// The vote on an operation that was passed to the wrong rule.
fn unexpected() -> Vote {
    Vote::Failed(Fault::unsent(FaultKind::Unexpected, "no rule for this operation"))
}

impl Lock {
    fn held(&self, now: WallTime) -> Vote {
        Vote::Held {
            remaining: Some(self.expires.saturating_since(now)),
            since: Some(self.entry.since()),
        }
    }
}

#[cfg(test)]
pub(crate) mod contents;
