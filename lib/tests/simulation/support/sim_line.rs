//! The waiters in each queue, by the rules of the protocol.
//!
//! This module sees every command when a client sends it and when a node replies, and keeps its own record of
//! tickets. Here a waiter is in a queue once a quorum has accepted its ticket, until the ticket expires, the
//! waiter leaves, or the node loses its data. Rules that a schedule breaks do not change this record.

use super::prelude::*;
use everlock::testing::{TICKET_LIFE, Turn};
use everlock_testkit::history::{self, Order, Stood, Waiter, judge_order};

/// Has not ended yet.
const OPEN: u64 = u64::MAX;

/// All queues of a schedule.
pub(crate) struct Lines {
    quorum: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each event has its own number, so that no two events happen at once.
    moment: u64,
    /// By request.
    waiters: BTreeMap<u64, Asking>,
}

struct Asking {
    waiter: Waiter,
    ticket: FencingToken,
    /// The nodes that accepted the present ticket.
    accepted: BTreeSet<usize>,
    /// The nodes in whose queue it is, and until when, by their clocks.
    queued: BTreeMap<usize, WallTime>,
    attempts: Vec<Attempt>,
}

struct Attempt {
    round_id: RoundId,
    token: FencingToken,
    sent: u64,
    /// The nodes that gave it the lock.
    granted: BTreeSet<usize>,
    /// Those of them on which its owner did not hold the lock already.
    from_queue: BTreeSet<usize>,
}

impl Asking {
    fn joins(&mut self, node: usize, moment: u64) {
        let here = |stood: &Stood| stood.node == node && stood.until == OPEN;
        if !self.waiter.stood.iter().any(here) {
            let (from, until) = (moment, OPEN);
            self.waiter.stood.push(Stood { node, from, until });
        }
    }

    fn leaves(&mut self, node: usize, moment: u64) {
        self.queued.remove(&node);
        let here = |stood: &&mut Stood| stood.node == node && stood.until == OPEN;
        if let Some(stood) = self.waiter.stood.iter_mut().find(here) {
            stood.until = moment;
        }
    }

    /// The waiter takes another ticket, and goes to the end of all queues.
    fn takes(&mut self, ticket: FencingToken, moment: u64) {
        self.ticket = ticket;
        self.accepted.clear();
        for node in std::mem::take(&mut self.queued).into_keys() {
            self.leaves(node, moment);
        }
    }
}

fn number(resource: &Resource) -> usize {
    resource.as_str()[1..].parse().unwrap()
}

impl State {
    fn next(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    fn expire(&mut self, node: usize, now: WallTime) {
        let moment = self.next();
        for asking in self.waiters.values_mut() {
            if asking.queued.get(&node).is_some_and(|until| *until <= now) {
                asking.leaves(node, moment);
            }
        }
    }
}

impl Lines {
    pub(crate) fn new(quorum: usize) -> Self {
        let state = Mutex::default();
        Self { quorum, state }
    }

    /// Records a command that a client sends to a node.
    pub(crate) fn sent(&self, client: usize, command: &Op) {
        let mut state = self.state.lock().unwrap();
        let moment = state.next();
        match command {
            Op::Acquire { lock: resource, round_id, token, turn: Some(turn), .. }
            | Op::AcquireShare { lock: resource, round_id, token, turn: Some(turn), .. } => {
                let asking = state.waiters.entry(turn.request).or_insert_with(|| Asking {
                    waiter: Waiter {
                        client,
                        resource: number(resource),
                        asked: moment,
                        stood: Vec::new(),
                        won: None,
                        ended: OPEN,
                    },
                    ticket: turn.ticket,
                    accepted: BTreeSet::new(),
                    queued: BTreeMap::new(),
                    attempts: Vec::new(),
                });
                if asking.attempts.iter().all(|of| of.round_id != *round_id) {
                    asking.attempts.push(Attempt {
                        round_id: *round_id,
                        token: *token,
                        sent: moment,
                        granted: BTreeSet::new(),
                        from_queue: BTreeSet::new(),
                    });
                }
                if asking.ticket != turn.ticket {
                    asking.takes(turn.ticket, moment);
                }
            }
            Op::LeaveQueue { turn, .. } | Op::RemoveReservation { turn, .. } => {
                if let Some(asking) = state.waiters.get_mut(&turn.request) {
                    asking.waiter.ended = asking.waiter.ended.min(moment);
                }
            }
            _ => {}
        }
    }

    /// Records the reply of a node, whose clock shows `now`. `held` says whether the owner held the lock
    /// there before, and `ticket` is the request's ticket in the node's queue.
    pub(crate) fn answered(
        &self,
        (node, now): (usize, WallTime),
        command: &Op,
        reply: &Reply,
        held: bool,
        ticket: impl Fn(&Resource, u64) -> Option<FencingToken>,
    ) {
        let turn: &Turn = match command {
            Op::Acquire { turn: Some(turn), .. }
            | Op::AcquireShare { turn: Some(turn), .. }
            | Op::RenewTicket { turn, .. }
            | Op::SetReservation { turn, .. }
            | Op::LeaveQueue { turn, .. }
            | Op::RemoveReservation { turn, .. } => turn,
            _ => return,
        };
        let mut state = self.state.lock().unwrap();
        state.expire(node, now);
        let moment = state.next();
        let Some(asking) = state.waiters.get_mut(&turn.request) else {
            return;
        };
        if command.name() == "leave_queue" {
            asking.leaves(node, moment);
            return;
        }
        if let (Op::Acquire { round_id, .. } | Op::AcquireShare { round_id, .. }, Vote::Granted) =
            (command, &reply.vote)
            && let Some(attempt) = asking.attempts.iter_mut().find(|of| of.round_id == *round_id)
        {
            attempt.granted.insert(node);
            if !held {
                attempt.from_queue.insert(node);
            }
        }
        if ticket(command.lock().unwrap(), turn.request) != Some(asking.ticket) {
            return;
        }
        asking.queued.insert(node, now.plus(TICKET_LIFE));
        if reply.accepted && turn.ticket == asking.ticket {
            asking.accepted.insert(node);
        }
        if asking.accepted.len() >= self.quorum {
            for node in asking.queued.clone().into_keys() {
                asking.joins(node, moment);
            }
        }
    }

    /// The node's clock was set to this.
    pub(crate) fn clock_set(&self, node: usize, now: WallTime) {
        self.state.lock().unwrap().expire(node, now);
    }

    /// The node lost its queues, or a part of them.
    pub(crate) fn forgotten(&self, node: usize) {
        self.clock_set(node, WallTime::from_micros(u64::MAX));
    }

    /// Records that a client got the lock with this token.
    pub(crate) fn won(&self, resource: usize, token: FencingToken) {
        let mut state = self.state.lock().unwrap();
        let won = state.next();
        for asking in state.waiters.values_mut() {
            // Another request may have proposed the same token, and lost.
            let own = |of: &&Attempt| of.token == token && of.granted.len() >= self.quorum;
            if asking.waiter.resource != resource || asking.waiter.won.is_some() {
                continue;
            }
            if let Some(attempt) = asking.attempts.iter().find(own) {
                // An owner that already held the lock did not get it from the queue.
                if attempt.from_queue.len() >= self.quorum {
                    let began = attempt.sent;
                    asking.waiter.won = Some(history::Turn { began, won });
                }
                asking.waiter.ended = asking.waiter.ended.min(won);
            }
        }
    }

    /// Judges the order in which the lock was granted.
    pub(crate) fn judged(&self) -> Order {
        let state = self.state.lock().unwrap();
        let waiters: Vec<_> = state.waiters.values().map(|of| of.waiter.clone()).collect();
        judge_order(&waiters, self.quorum)
    }
}
