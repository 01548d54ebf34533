//! FIFO: keeps a request's [ticket](crate::protocol::acquire::ticket) in the lock's queue on the nodes.
//!
//! Invariant: when the request ends, each ticket that it proposed is removed from the queue on every node. Only
//! the ticket of a [`QueuePlace`] may stay until it expires, for the waiter's next request.

use std::sync::Arc;

use parking_lot::Mutex;

use super::request::Request;
use crate::client::group::concurrency::Slot;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::clock::Moment;
use crate::config::QueuePlace;
use crate::observer::Event;
use crate::protocol::acquire::ticket::TicketState;
use crate::protocol::op::{Op, Turn};
use crate::protocol::token::FencingToken;

/// The ticket of one request. When the last reference is dropped, the request leaves the queue on all nodes.
pub(crate) struct Ticket {
    request: Arc<Request>,
    asked: Moment,
    turn: Mutex<Turn>,
}

impl Ticket {
    pub(crate) fn new(request: &Arc<Request>) -> Arc<Self> {
        let group = request.group();
        let ticket = FencingToken::new(group.number());
        let earlier = request.state.place.as_ref().and_then(QueuePlace::turn);
        let new = || Turn { request: group.env.entropy.bits(), ticket, accepted: false };
        Arc::new(Self {
            request: Arc::clone(request),
            asked: group.now(),
            turn: Mutex::new(earlier.unwrap_or_else(new)),
        })
    }

    /// The ticket, if a quorum has accepted it.
    pub(crate) fn accepted(&self) -> Option<Turn> {
        Some(*self.turn.lock()).filter(|turn| turn.accepted)
    }

    pub(super) fn state(&self) -> TicketState {
        TicketState { asked: self.asked, turn: *self.turn.lock() }
    }

    /// Notes the ticket that an attempt has proposed, or that a quorum has accepted.
    pub(super) fn note(&self, turn: Turn) {
        let last = std::mem::replace(&mut *self.turn.lock(), turn);
        if turn.accepted && !last.accepted {
            if let Some(place) = &self.request.state.place {
                place.accept(turn);
            }
            let group = self.request.group();
            group.env.event(&Event::Queued { took: group.now().saturating_since(self.asked) });
        }
    }

    /// Renews the ticket on all nodes.
    pub(crate) fn renew(&self, slot: Slot) {
        let (Some(turn), request) = (self.accepted(), &self.request) else { return };
        request.send_renewal(&Op::RenewTicket { lock: request.goal.key.clone(), turn }, slot);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let (request, turn) = (&self.request, *self.turn.get_mut());
        if request.state.place.as_ref().is_some_and(|place| place.keeps(turn)) {
            return;
        }
        for node in 0..request.group().nodes.len() {
            let op = Op::LeaveQueue { lock: request.goal.key.clone(), turn };
            request.healer().cleanup.send(node, op, RETRY_FOR, None);
        }
    }
}
