//! The records that a node in memory keeps beside the values of its locks.
//!
//! A shared lock has [`Holders`], and a [`Reservation`] for each waiter. A [`Queue`] orders waiters by their tickets.
//! [`Tokens`] and [`Tombstones`] have one record for each key.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use super::{ByKey, Reading};
use crate::names::Resource;
use crate::protocol::healing::rebuild::tombstone::{HolderId, LIFE, Tombstone};
use crate::protocol::healing::rebuild::{ShareId, StoredLock};
use crate::protocol::members::marker::StoredMarker;
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::op::{Op, TICKET_LIFE, Turn};
use crate::protocol::shared::{Access, PermitNumbers, is_recorded};
use crate::protocol::stored::Entry;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Blocker, Vote};
use crate::time::WallTime;

/// Tokens are remembered for at least this many microseconds.
const TOKEN_WINDOW: u64 = 2_000_000;
/// Older ones are forgotten at each token that is a multiple of this.
const FORGETS: u64 = 61;

/// The entries of one shared lock, and its recent tokens. The rules are the same as in `holders.lua`.
#[derive(Clone, Debug, Default)]
pub(super) struct Holders {
    pub(super) entries: BTreeMap<ShareId, ShareEntry>,
    /// The tokens above `base` that the node has accepted, if they are [recorded](is_recorded).
    pub(super) tokens: BTreeSet<FencingToken>,
    pub(super) base: FencingToken,
}

impl Holders {
    pub(super) fn above(base: FencingToken) -> Self {
        Self { base, ..Self::default() }
    }

    /// Whether an entry with these permits conflicts with any other. An upgrade passes its owner's entry as a reader.
    pub(super) fn conflicts(&self, id: &ShareId, permits: &PermitNumbers) -> bool {
        let reader = (Arc::clone(&id.0), false);
        let mut others = self.entries.iter().filter(|(of, _)| *of != id && **of != reader);
        others.any(|(_, other)| permits.conflicts_with(&other.permits))
    }

    /// Removes all other permits of an entry, and the entry if none is left.
    pub(super) fn keep_permits(&mut self, id: &ShareId, numbers: &[u16]) {
        let Some(holder) = self.entries.get_mut(id) else { return };
        holder.permits.keep_only(numbers);
        if holder.permits.numbers.is_empty() {
            self.entries.remove(id);
        }
    }

    /// Takes from the entries of other owners up to the cutoff what conflicts with these permits, or else with the
    /// whole lock. They may hold the rest. Returns whether any has changed, and whether an upgrade stays that is in the
    /// way of a reader or a permit.
    pub(super) fn trim_stale(
        &mut self,
        owner: &str,
        permits: Option<&PermitNumbers>,
        cutoff: u64,
    ) -> (bool, bool) {
        let whole = PermitNumbers::any(Access::Upgrade);
        let (permits, mut has_changed, mut has_writer) = (permits.unwrap_or(&whole), false, false);
        self.entries.retain(|(of, is_upgrade), ShareEntry { entry, permits: other, .. }| {
            let is_own = **of == *owner && (permits.is_exclusive() || !is_upgrade);
            if is_own || entry.number() > cutoff || !permits.conflicts_with(other) {
                return true;
            }
            if *is_upgrade && **of != *owner && !permits.is_exclusive() {
                has_writer = true;
                return true;
            }
            other.numbers.retain(|it| *it <= permits.total && !permits.numbers.contains(it));
            other.total = other.total.max(permits.numbers.last().copied().unwrap_or_default());
            has_changed = true;
            !other.numbers.is_empty()
        });
        (has_changed, has_writer)
    }

    pub(super) fn taken(&self) -> BTreeSet<u16> {
        self.entries.values().flat_map(|holder| holder.permits.numbers.iter().copied()).collect()
    }

    pub(super) fn lowest_total(&self) -> Option<u16> {
        self.entries.values().map(|holder| holder.permits.total).min()
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = WallTime> {
        self.entries.values().map(|holder| holder.expires)
    }

    /// The `acquired_at` of a refusal. It is the same on nodes that have the same holders.
    pub(super) fn digest(&self) -> Blocker {
        let mut hasher = DefaultHasher::new();
        for (id, holder) in &self.entries {
            (id, &holder.permits.numbers).hash(&mut hasher);
        }
        Blocker::digest(hasher.finish())
    }

    /// Whether no other request can have got this token here.
    pub(super) fn is_unused(&self, token: FencingToken) -> bool {
        is_recorded(token) && token > self.base && !self.tokens.contains(&token)
    }

    pub(super) fn reserve(&mut self, token: FencingToken, now: WallTime) {
        if !is_recorded(token) {
            return;
        }
        self.tokens.insert(token);
        if token.as_u64().is_multiple_of(FORGETS) {
            let oldest = token.as_u64().min(now.as_micros()).saturating_sub(TOKEN_WINDOW);
            self.base = self.base.max(FencingToken::new(oldest));
            self.tokens = self.tokens.split_off(&self.base.next());
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct ShareEntry {
    pub(super) entry: Entry,
    pub(super) permits: PermitNumbers,
    pub(super) expires: WallTime,
}

/// A waiter that keeps later requests from taking permits above `limit`.
///
/// The rules for these waiters of a shared lock are the same as in `waiter.lua`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reservation {
    pub(super) turn: Turn,
    pub(super) limit: u16,
    pub(super) expires: WallTime,
}

/// Sets, removes or counts reservations. `is_open` says whether the lock is free or shared.
pub(super) fn reservation_vote(
    reservations: &mut Vec<Reservation>,
    op: &Op,
    is_open: bool,
    now: WallTime,
) -> Vote {
    reservations.retain(|reservation| reservation.expires > now);
    if let Op::SetReservation { turn, limit, .. } | Op::RemoveReservation { turn, limit, .. } = op {
        let id = (turn.ticket, turn.request, *limit);
        reservations.retain(|reservation| {
            (reservation.turn.ticket, reservation.turn.request, reservation.limit) != id
        });
    }
    match op {
        Op::RemoveReservation { .. } => return Vote::LeftQueue { wakes: is_open },
        Op::SetReservation { turn, limit, .. } => {
            reservations.push(Reservation {
                turn: *turn,
                limit: *limit,
                expires: now.plus(TICKET_LIFE),
            });
            return Vote::Queue { length: 0 };
        }
        _ => {}
    }
    Vote::Queue {
        length: count(reservations.iter().filter(|reservation| reservation.limit == 0).count()),
    }
}

/// The queue of one lock on one node: its waiters in the order of their tickets.
///
/// Invariant: a request has one place in the queue, and its ticket never falls. Without renewals the place expires.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    pub(super) waiters: Vec<Waiter>,
}

impl Queue {
    /// Removes expired tickets. Returns how many waiters are left.
    pub(crate) fn expire(&mut self, now: WallTime) -> usize {
        self.waiters.retain(|waiter| waiter.expires > now);
        self.waiters.len()
    }

    /// The ticket under which a request waits.
    pub(crate) fn ticket(&self, request: u64) -> Option<FencingToken> {
        let mut waiters = self.waiters.iter();
        let waiter = waiters.find(|waiter| waiter.request == request)?;
        Some(waiter.ticket)
    }

    /// Adds a waiter, or renews its ticket. It keeps its present ticket if that is higher. Returns its
    /// position.
    pub(crate) fn join(&mut self, now: WallTime, turn: Turn) -> Vote {
        let present = self.ticket(turn.request);
        let waiter = Waiter {
            ticket: present.map_or(turn.ticket, |present| present.max(turn.ticket)),
            request: turn.request,
            expires: now.plus(TICKET_LIFE),
        };
        self.leave(turn.request);
        let place = (waiter.ticket, waiter.request);
        let ahead = self.waiters.partition_point(|other| (other.ticket, other.request) < place);
        self.waiters.insert(ahead, waiter);
        Vote::Queued { position: count(ahead), length: count(self.waiters.len()) }
    }

    /// Removes a waiter. Returns whether it was the first.
    pub(crate) fn leave(&mut self, request: u64) -> bool {
        let mut waiters = self.waiters.iter();
        let place = waiters.position(|waiter| waiter.request == request);
        if let Some(place) = place {
            self.waiters.remove(place);
        }
        place == Some(0)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub(super) ticket: FencingToken,
    pub(super) request: u64,
    pub(super) expires: WallTime,
}

pub(crate) fn count(waiters: usize) -> u32 {
    u32::try_from(waiters).unwrap_or(u32::MAX)
}

/// The highest token of each lock, or the highest ticket of each queue, on one node.
///
/// Invariant: a token that has counted is never lowered, nor deleted while lower ones can count.
#[derive(Clone, Debug, Default)]
pub(super) struct Tokens(pub(super) ByKey<FencingToken>);

impl Tokens {
    pub(super) fn highest(&self, resource: &Resource) -> FencingToken {
        let token = self.0.get(resource).copied();
        token.unwrap_or(FencingToken::ZERO)
    }

    pub(super) fn highest_up_to(&self, most: FencingToken) -> FencingToken {
        self.0.values().copied().filter(|token| *token <= most).max().unwrap_or(FencingToken::ZERO)
    }

    /// Returns whether the token is higher than all before it.
    pub(super) fn raise(&mut self, resource: &Resource, token: FencingToken) -> bool {
        let Some(highest) = self.0.get_mut(resource) else {
            return token > FencingToken::ZERO && self.0.insert(resource.clone(), token).is_none();
        };
        std::mem::replace(highest, token.max(*highest)) < token
    }

    /// Lowers a token that is too high to have counted. Otherwise, a client with a wrong clock could block
    /// the lock.
    pub(super) fn lower_if_too_high(&mut self, resource: &Resource, reading: &Reading<'_>) {
        if let (Some(marker), Some(token)) = (reading.marker, self.0.get_mut(resource)) {
            *token = marker.highest_token(reading.time).min(*token);
        }
    }

    /// Deletes the tokens up to `oldest`, which can't count any more.
    pub(super) fn trim(&mut self, oldest: Option<FencingToken>) {
        self.0.retain(|_, token| Some(*token) > oldest);
    }
}

/// The entry and the expiry of the tombstone for each key.
///
/// The rules are the same as in `tombstone.lua`, `store_tombstone.lua` and `released.lua`.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones(pub(super) ByKey<(Entry, WallTime)>);

impl Tombstones {
    /// Records a release, for `life` at least.
    pub(super) fn leave(
        &mut self,
        reading: &Reading<'_>,
        (lock, of): (&Resource, HolderId<'_>),
        tombstone: Entry,
        life: Duration,
    ) {
        if !super::is_beyond_lead(tombstone.number(), reading.time, reading.marker) {
            self.store(reading.time, &of.key(lock), tombstone, life);
        }
    }

    /// Records a release that another node has missed, for as long as its value may last.
    pub(super) fn store_missed(
        &mut self,
        reading: &Reading<'_>,
        key: &Resource,
        up_to: u64,
    ) -> Vote {
        if up_to > reading.time.plus(TOKEN_LEAD).as_micros() {
            return Vote::Absent;
        }
        let max_lease = reading.marker.map_or_default(StoredMarker::max_lease);
        self.store(reading.time, key, Tombstone::entry(up_to), max_lease);
        Vote::Granted
    }

    fn store(&mut self, now: WallTime, key: &Resource, mut entry: Entry, life: Duration) {
        let mut expires = now.plus(life.max(LIFE));
        if let Some((present, until)) = self.get(key, now) {
            entry = if present.number() > entry.number() { present } else { entry };
            expires = expires.max(until);
        }
        self.0.insert(key.clone(), (entry, expires));
    }

    fn get(&self, key: &Resource, now: WallTime) -> Option<(Entry, WallTime)> {
        self.0.get(key).copied().filter(|(_, expires)| *expires > now)
    }

    /// The sequence number of a holder's tombstone, or zero.
    pub(super) fn released_up_to(&self, lock: &Resource, of: HolderId<'_>, now: WallTime) -> u64 {
        if self.0.is_empty() {
            return 0;
        }
        self.get(&of.key(lock), now).map_or(0, |(entry, _)| entry.number())
    }

    pub(super) fn read(&self, key: &Resource, now: WallTime) -> Option<StoredLock> {
        let (entry, expires) = self.get(key, now)?;
        let lease = expires.saturating_since(now);
        Some(StoredLock { value: entry.head_bytes().into(), lease, shares: None })
    }

    pub(super) fn trim(&mut self, now: WallTime) {
        self.0.retain(|_, (_, expires)| *expires > now);
    }
}
