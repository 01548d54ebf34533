//! The queue of one lock on one node: its waiters in the order of their tickets.
//!
//! Invariant: a request has one place in the queue, and its ticket never falls. Without renewals the place
//! expires.

use std::time::Duration;

use crate::protocol::op::Turn;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::time::WallTime;

/// A ticket expires after this time unless it is renewed, so that a waiter that died does not block the
/// others. It covers several renewals, and the longest attempt.
pub const TICKET_LIFE: Duration = Duration::from_secs(3);
/// The most waiters that a queue takes on one node. Those that a quorum has accepted may exceed it.
pub const MAX_QUEUE: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    pub(super) waiters: Vec<Waiter>,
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
