//! Lets the test that compares a node with a real server read and arrange its data.

use std::sync::Arc;

use super::NodeState;
use super::tokens::Tokens;
use crate::names::Resource;
use crate::protocol::members::marker::KEEP_TOKENS;
use crate::protocol::members::marker::stored::StoredMarker;
use crate::protocol::op::Turn;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::entry::Entry;
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// All data of a node that has not expired. Each list is in an order that is the same in each process.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) marker: Option<StoredMarker>,
    pub(crate) keys: Vec<StoredValue>,
    pub(crate) tombstones: Vec<StoredValue>,
    pub(crate) shares: Vec<(StoredValue, PermitNumbers)>,
    pub(crate) records: Vec<(Resource, Record, u64)>,
    pub(crate) waiters: Vec<Waiter>,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredValue {
    pub(crate) lock: Resource,
    pub(crate) owner: Arc<str>,
    pub(crate) entry: Entry,
    pub(crate) expires: WallTime,
}

/// The meaning of a number that a node keeps for a lock.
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
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) lock: Resource,
    pub(crate) request: u64,
    pub(crate) ticket: FencingToken,
    pub(crate) limit: Option<u16>,
    pub(crate) expires: WallTime,
}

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
        let waiter = |request| super::ticket_queue::Waiter {
            ticket: FencingToken::new(request),
            request,
            expires,
        };
        self.queues.entry(lock.clone()).or_default().waiters.splice(..0, numbers.map(waiter));
    }
}
