//! FIFO: a request's ticket for the lock's queue on the nodes.
//!
//! A ticket is proposed with a round of an attempt. Once a quorum of nodes has accepted it, the request keeps it until
//! it has the lock or gives up. Before that, each round proposes a higher one.
//!
//! Invariant: when the request ends, each ticket that it proposed is removed from the queue on every node. Only
//! the ticket of a [`QueuePlace`] may stay until it expires, for the waiter's next request.

use std::sync::Arc;

use parking_lot::Mutex;

use super::request::Request;
use crate::client::group::gate::Pass;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::clock::Moment;
use crate::config::QueuePlace;
use crate::observer::Event;
use crate::protocol::op::{Op, Turn};
use crate::protocol::quorum::vote_count::VoteCount;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Vote, majority};
use crate::time::micros;

/// A ticket is at most this far ahead of the token clock, in microseconds.
const MOST_AHEAD: u64 = 1_000_000;
/// Waiters that have seen the same highest ticket choose among this many above it.
const SPREAD: u64 = 64;

/// The ticket of one request. When the last reference is dropped, the request leaves the queue on all nodes. Each
/// round has one, since its commands could add the ticket again.
pub(crate) struct Ticket {
    request: Arc<Request>,
    asked: Moment,
    /// The last ticket that was proposed. Its id differs from those of earlier tickets of the request, so their late
    /// commands do not affect this one.
    turn: Mutex<Turn>,
}

impl Ticket {
    pub(crate) fn new(request: &Arc<Request>) -> Arc<Self> {
        let group = request.group();
        let ticket = FencingToken::new(group.number());
        let earlier = request.state.place.as_ref().and_then(QueuePlace::turn);
        let new = || Turn { request: group.entropy.bits(), ticket, accepted: false };
        Arc::new(Self {
            request: Arc::clone(request),
            asked: group.clock.now(),
            turn: Mutex::new(earlier.unwrap_or_else(new)),
        })
    }

    /// The ticket, if a quorum has accepted it.
    pub(crate) fn accepted(&self) -> Option<Turn> {
        Some(*self.turn.lock()).filter(|turn| turn.accepted)
    }

    /// The ticket for the next round: the accepted one, or one that is higher than the last. A node's floor for tokens also
    /// applies to tickets.
    ///
    /// Suppose that the nodes are 20 ms away, and near waiters take a ticket every 5 ms. A reading of the token clock is then
    /// always too low when it arrives. So a ticket is ahead of that clock by as long as its earlier rounds have taken.
    pub(crate) fn propose(&self, floor: Option<FencingToken>) -> Turn {
        let (group, mut turn) = (self.request.group(), self.turn.lock());
        if !turn.accepted {
            let took = micros(group.clock.now().saturating_since(self.asked)).min(MOST_AHEAD);
            turn.ticket =
                turn.ticket.next().max(FencingToken::new(group.number().saturating_add(took)));
            turn.ticket = turn.ticket.max(floor.unwrap_or_default().next());
        }
        *turn
    }

    /// Records whether a quorum accepted the ticket with this round. Returns whether a higher ticket has prevented that.
    pub(crate) fn record(&self, count: &VoteCount) -> bool {
        let group = self.request.group();
        let mut turn = self.turn.lock();
        if !turn.accepted && count.accepted() >= group.quorum() {
            turn.accepted = true;
            if let Some(place) = &self.request.state.place {
                place.accept(*turn);
            }
            let took = group.clock.now().saturating_since(self.asked);
            group.event(&Event::Queued { took });
        }
        let highest =
            (0..group.nodes.len()).filter_map(|node| count.replies().number_of(node)).max();
        let Some(highest) = highest.filter(|_| !turn.accepted) else { return false };
        let above = highest.min(group.number() + MOST_AHEAD) + group.entropy.bits() % SPREAD;
        turn.ticket = turn.ticket.max(FencingToken::new(above));
        true
    }

    /// Renews the ticket on all nodes.
    pub(crate) fn renew(&self, pass: Pass) {
        let (Some(turn), request) = (self.accepted(), &self.request) else { return };
        request.remind(&Op::RenewTicket { lock: request.key.clone(), turn }, pass);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let (request, turn) = (&self.request, *self.turn.get_mut());
        if request.state.place.as_ref().is_some_and(|place| place.keeps(turn)) {
            return;
        }
        for node in 0..request.group().nodes.len() {
            let op = Op::LeaveQueue { lock: request.key.clone(), turn };
            request.healer().cleanup.send(node, op, RETRY_FOR, None);
        }
    }
}

/// The number of requests with earlier tickets, as a quorum of nodes reports it.
pub(crate) fn requests_ahead(count: &VoteCount) -> u32 {
    let votes = count.replies().votes();
    let quorum = majority(votes.clone().count());
    let ahead = votes.flatten().map(|vote| match vote {
        Vote::Queued { position, .. } => *position,
        _ => 0,
    });
    let mut ahead: Vec<_> = ahead.collect();
    ahead.sort_unstable();
    ahead.get(quorum - 1).copied().unwrap_or(0)
}
