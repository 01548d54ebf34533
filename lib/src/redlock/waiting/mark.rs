//! A waiter's mark on the nodes, which keeps later readers and permits from starving it.
//!
//! It holds nothing, and no promise of safety depends on it. It expires like a ticket unless it is renewed.
//!
//! Invariant: marks restrict only requests with a higher priority number, which is also the order of the waiters in a
//! process. So no two waiters wait for each other.

use std::sync::Arc;

use crate::clock::Moment;
use crate::core::command::{Command, Turn};
use crate::core::names::Resource;
use crate::core::shared::Part;
use crate::core::token::FencingToken;
use crate::core::waiting::wait_queue::RENEW_EVERY;
use crate::redlock::background::cleanup::RETRY_FOR;
use crate::redlock::request::Request;

/// When it is dropped, it is removed from all nodes.
pub(super) struct Mark {
    request: Arc<Request>,
    resource: Resource,
    turn: Turn,
    pub(super) due: Moment,
}

impl Mark {
    /// The mark of a waiter, if its attempts have shown that it needs one.
    pub(super) fn of(request: &Arc<Request>, priority: u64) -> Option<Self> {
        let limit = *request.limit_for_others.get()?;
        Some(Self {
            request: Arc::clone(request),
            resource: request.key.with_part(Part::Mark { limit }),
            turn: Turn { request: request.id, ticket: FencingToken::new(priority), accepted: true },
            due: Moment::default(),
        })
    }

    /// Sets or renews the mark if that is due.
    pub(super) fn keep(&mut self) {
        let (inner, resource, turn) = (&self.request.inner, self.resource.clone(), self.turn);
        let now = inner.clock.now();
        if self.due <= now {
            self.due = now + RENEW_EVERY;
            inner.driver().send(&inner.nodes, &Command::RenewTicket { resource, turn });
        }
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        let inner = &self.request.inner;
        let leave = Command::LeaveQueue { resource: self.resource.clone(), turn: self.turn };
        for node in 0..inner.nodes.len() {
            inner.cleanup.send(node, leave.clone(), RETRY_FOR, None);
        }
    }
}
