//! A waiter's reservation on the nodes, which keeps later readers and permits from starving it.
//!
//! It holds nothing, and no promise of safety depends on it. It expires like a ticket unless it is renewed.
//! Over HTTP, a wait has several requests. They share one reservation through their [`QueuePlace`].
//!
//! Invariant: reservations restrict only requests with a higher priority number, which is also the order of the waiters in a
//! process. So no two waiters wait for each other.

use std::sync::Arc;

use crate::client::attempt::request::Request;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::clock::Moment;
use crate::config::QueuePlace;
use crate::protocol::op::{Op, Turn};
use crate::protocol::token::FencingToken;
use crate::protocol::wait::wait_queue::RENEW_EVERY;

/// A reservation that this request keeps on the nodes. When it is dropped, it is removed from all nodes, unless another
/// request continues the wait.
pub(super) struct SentReservation {
    request: Arc<Request>,
    limit: u16,
    turn: Turn,
    pub(super) due: Moment,
}

impl SentReservation {
    /// The reservation of a waiter, if its attempts have shown that it needs one.
    pub(super) fn of(request: &Arc<Request>, priority: u64) -> Option<Self> {
        let limit = request.reservation.limit()?;
        let own =
            Turn { request: request.goal.id, ticket: FencingToken::new(priority), accepted: true };
        Some(Self {
            request: Arc::clone(request),
            limit,
            turn: request.state.place.as_ref().and_then(QueuePlace::turn).unwrap_or(own),
            due: Moment::default(),
        })
    }

    /// Sets or renews the reservation if that is due.
    pub(super) async fn keep(&mut self) {
        let (request, turn, limit) = (&self.request, self.turn, self.limit);
        if self.due <= request.group().now() {
            if let Some(slot) = request.slot_for_renewal().await {
                request.send_renewal(
                    &Op::SetReservation { lock: request.goal.key.clone(), turn, limit },
                    slot,
                );
            }
            self.due = request.group().now() + RENEW_EVERY;
        }
    }
}

impl Drop for SentReservation {
    fn drop(&mut self) {
        remove(&self.request, self.turn, self.limit);
    }
}

/// The reservation that the waiter's previous request may have left. It is removed when this request ends, even if this
/// request sets none.
pub(crate) struct EarlierReservation<'a>(&'a Request, Turn);

impl<'a> EarlierReservation<'a> {
    pub(crate) fn of(request: &'a Request) -> Option<Self> {
        let turn = request.state.place.as_ref()?.turn()?;
        Some(Self(request, turn))
    }
}

impl Drop for EarlierReservation<'_> {
    fn drop(&mut self) {
        if let Some(limit) =
            self.0.spec.want.access().map_or(Some(0), |it| it.limit_for_others(true))
        {
            remove(self.0, self.1, limit);
        }
    }
}

fn remove(request: &Request, turn: Turn, limit: u16) {
    if !request.reservation.is_handed_over() {
        let leave = Op::RemoveReservation { lock: request.goal.key.clone(), turn, limit };
        for node in 0..request.group().nodes.len() {
            request.healer().cleanup.send(node, leave.clone(), RETRY_FOR, None);
        }
    }
}
