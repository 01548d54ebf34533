//! One attempt to acquire a key. `protocol/acquire.rs` has the algorithm, and this runs it on the nodes.
//!
//! Invariant: an attempt that is dropped is undone, and then gives up its slot and its ticket.

mod acquired;
mod first_quorum;
pub(crate) mod freed_permits;
mod host;
pub(crate) mod pace;
pub(crate) mod request;
pub(crate) mod ticket;

use std::sync::Arc;

pub(crate) use self::acquired::Acquired;
use self::first_quorum::FirstQuorum;
use self::freed_permits::FreedPermits;
use self::host::AttemptHost;
pub(crate) use self::host::next_event_index;
use self::pace::PermitThrottle;
use self::request::Request;
use self::ticket::Ticket;
use super::group::Group;
use super::group::concurrency::Slot;
use super::group::driver::Driver;
use super::heal::Healer;
use crate::clock::Moment;
use crate::protocol::acquire::{Acquire, Outcome, Start};
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::token::FencingToken;

/// What all attempts on one group of nodes share, including what one attempt learns for the next.
pub(crate) struct AttemptContext {
    pub(crate) group: Arc<Group>,
    pub(crate) healer: Arc<Healer>,
    first_quorum: FirstQuorum,
    pub(crate) freed_permits: Arc<FreedPermits>,
    pub(crate) throttle: PermitThrottle,
}

impl AttemptContext {
    pub(crate) fn new(healer: Arc<Healer>) -> Arc<Self> {
        Arc::new(Self {
            group: Arc::clone(&healer.group),
            healer,
            first_quorum: FirstQuorum::default(),
            freed_permits: Arc::default(),
            throttle: PermitThrottle::default(),
        })
    }
}

/// What the queue of a lock knows when it begins an attempt for a waiter.
#[derive(Default)]
pub(crate) struct QueueInfo {
    /// The token must be higher than this one.
    pub(crate) above: Option<FencingToken>,
    /// Whether only waiters of this client want the lock.
    pub(crate) has_no_rival: bool,
    /// Tells whether the waiter is still there. `None` if the attempt runs in the waiter's own future.
    pub(crate) is_wanted: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

/// How an attempt has ended.
#[allow(clippy::large_enum_variant, reason = "a box would cost each lock an allocation")]
pub(crate) enum AttemptResult {
    Acquired(Acquired),
    /// The request has recorded the reason.
    Failed,
    /// Its waiter has left.
    Abandoned,
}

/// An attempt whose first round was sent.
pub(crate) struct Attempt {
    driver: Driver<AttemptHost, Acquire>,
    /// Each round could add the ticket again, so the request must not leave the nodes' queues before the attempt ends.
    _ticket: Option<Arc<Ticket>>,
}

impl Attempt {
    /// Makes a whole attempt in the caller's future. It has `started` when it got its `slot`.
    pub(crate) async fn make(
        request: &Arc<Request>,
        ticket: Option<&Arc<Ticket>>,
        slot: Slot,
        started: Moment,
    ) -> AttemptResult {
        let mut attempt = Self::new(request, ticket, QueueInfo::default());
        attempt.driver.begin_round(started);
        attempt.finish(slot, started).await
    }

    /// Sends the first round at once, so that it can share a write with the last holder's release.
    pub(crate) fn begin(
        request: &Arc<Request>,
        ticket: Option<&Arc<Ticket>>,
        info: QueueInfo,
    ) -> Box<Self> {
        let mut attempt = Box::new(Self::new(request, ticket, info));
        attempt.driver.begin_round(request.group().now());
        attempt
    }

    #[inline]
    fn new(request: &Arc<Request>, ticket: Option<&Arc<Ticket>>, info: QueueInfo) -> Self {
        let QueueInfo { above, has_no_rival, is_wanted } = info;
        let keep = Keep::first(request.history.last_votes().as_deref());
        let machine = Acquire::new(Start {
            above,
            is_fresh: request.attempts() == 0,
            is_contended: !has_no_rival && (above.is_some() || request.has_waited()),
            keep,
            ticket: ticket.map(|ticket| ticket.state()),
        });
        let host = AttemptHost::new(request, ticket, is_wanted);
        Self { driver: Driver::new(host, machine), _ticket: ticket.cloned() }
    }

    /// Counts the attempt `now`, and waits for its outcome.
    pub(crate) async fn finish(&mut self, slot: Slot, now: Moment) -> AttemptResult {
        let host = &self.driver.operation.host;
        *host.slot.lock() = Some(slot);
        host.request.count_attempt(now);
        let (outcome, now) = self.driver.finish().await;
        let operation = &self.driver.operation;
        let request = &operation.host.request;
        match outcome {
            Outcome::Won(granted, summary) => {
                operation.host.note_round(&summary, now);
                AttemptResult::Acquired(Acquired::won(operation, granted))
            }
            Outcome::Adoptable(granted) => {
                AttemptResult::Acquired(Acquired::adoptable(request, granted))
            }
            Outcome::Failed(missed) => {
                let (healer, key) = (request.healer(), &request.goal.key);
                if let Some(missed) = missed.filter(|_| healer.missed.begin_search(key, now)) {
                    Box::pin(healer.missed.pass_on(key, &missed)).await;
                }
                AttemptResult::Failed
            }
            Outcome::Abandoned => AttemptResult::Abandoned,
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.driver.abandon();
        // Late replies may keep the host alive for long, and the slot must not wait for them.
        let slot = self.driver.operation.host.slot.lock().take();
        drop(slot);
    }
}
