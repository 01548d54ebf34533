//! A waiter's mark on the nodes, which keeps later readers and permits from starving it.
//!
//! It holds nothing, and no promise of safety depends on it. It expires like a ticket unless it is renewed.
//!
//! Invariant: marks restrict only requests with a higher priority number, which is also the order of the waiters in a
//! process. So no two waiters wait for each other.

use std::sync::Arc;

use crate::clock::Moment;
use crate::core::op::{Op, Turn};
use crate::core::token::FencingToken;
use crate::core::waiting::wait_queue::RENEW_EVERY;
use crate::redlock::background::cleanup::RETRY_FOR;
use crate::redlock::request::Request;

/// When it is dropped, it is removed from all nodes.
pub(super) struct Mark {
    request: Arc<Request>,
    limit: u16,
    turn: Turn,
    pub(super) due: Moment,
}

impl Mark {
    /// The mark of a waiter, if its attempts have shown that it needs one.
    pub(super) fn of(request: &Arc<Request>, priority: u64) -> Option<Self> {
        let limit = *request.limit_for_others.get()?;
        Some(Self {
            request: Arc::clone(request),
            limit,
            turn: Turn { request: request.id, ticket: FencingToken::new(priority), accepted: true },
            due: Moment::default(),
        })
    }

    /// Sets or renews the mark if that is due.
    pub(super) async fn keep(&mut self) {
        let (request, turn, limit) = (&self.request, self.turn, self.limit);
        if self.due <= request.inner.clock.now() {
            if let Some(pass) = request.pass_to_remind().await {
                request.remind(&Op::SetMark { lock: request.key.clone(), turn, limit }, pass);
            }
            self.due = request.inner.clock.now() + RENEW_EVERY;
        }
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        let inner = &self.request.inner;
        let leave =
            Op::RemoveMark { lock: self.request.key.clone(), turn: self.turn, limit: self.limit };
        for node in 0..inner.nodes.len() {
            inner.cleanup.send(node, leave.clone(), RETRY_FOR, None);
        }
    }
}
