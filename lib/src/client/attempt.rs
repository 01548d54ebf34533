//! One attempt to acquire a key. `protocol/acquire.rs` has the algorithm, and this runs it on the nodes.
//!
//! Invariant: an attempt that is dropped is undone, and then gives up its pass and its ticket.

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
use self::pace::PermitPace;
use self::request::Request;
use self::ticket::Ticket;
use super::group::Group;
use super::group::driver::Driver;
use super::group::gate::Pass;
use super::heal::Healer;
use crate::clock::Moment;
use crate::protocol::acquire::{Acquire, Outcome, Start};
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::token::FencingToken;

/// Makes the attempts on one group of nodes, and keeps what one attempt learns for the next.
pub(crate) struct Proposer {
    pub(crate) group: Arc<Group>,
    pub(crate) healer: Arc<Healer>,
    first_quorum: FirstQuorum,
    pub(crate) freed_permits: Arc<FreedPermits>,
    pub(crate) pace: PermitPace,
}

impl Proposer {
    pub(crate) fn new(healer: Arc<Healer>) -> Arc<Self> {
        Arc::new(Self {
            group: Arc::clone(&healer.group),
            healer,
            first_quorum: FirstQuorum::default(),
            freed_permits: Arc::default(),
            pace: PermitPace::default(),
        })
    }
}

/// What the queue of a lock knows when it begins an attempt for a waiter.
#[derive(Default)]
pub(crate) struct Opening {
    /// The token must be higher than this one.
    pub(crate) above: Option<FencingToken>,
    /// Whether only waiters of this client want the lock.
    pub(crate) has_no_rival: bool,
    /// Tells whether the waiter is still there. Otherwise the attempt runs in its future.
    pub(crate) is_wanted: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

/// How an attempt has ended.
#[allow(clippy::large_enum_variant, reason = "a box would cost each lock an allocation")]
pub(crate) enum Tried {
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
    /// Makes a whole attempt in the caller's future. It has `started` when it got its `pass`.
    pub(crate) async fn make(
        request: &Arc<Request>,
        ticket: Option<&Arc<Ticket>>,
        pass: Pass,
        started: Moment,
    ) -> Tried {
        let mut attempt = Self::new(request, ticket, Opening::default());
        attempt.driver.begin_round(started);
        attempt.finish(pass, started).await
    }

    /// Sends the first round at once, so that it can share a write with the last holder's release.
    pub(crate) fn begin(
        request: &Arc<Request>,
        ticket: Option<&Arc<Ticket>>,
        opening: Opening,
    ) -> Box<Self> {
        let mut attempt = Box::new(Self::new(request, ticket, opening));
        attempt.driver.begin_round(request.group().now());
        attempt
    }

    #[inline]
    fn new(request: &Arc<Request>, ticket: Option<&Arc<Ticket>>, opening: Opening) -> Self {
        let Opening { above, has_no_rival, is_wanted } = opening;
        let keep = Keep::first(request.progress.lock().last_failure.votes.as_deref());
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

    /// Counts the attempt `now`, and waits for its outcome. The `pass` is that of the gate for attempts.
    pub(crate) async fn finish(&mut self, pass: Pass, now: Moment) -> Tried {
        let host = &self.driver.operation.host;
        *host.pass.lock() = Some(pass);
        host.request.count_attempt(now);
        let (outcome, now) = self.driver.finish().await;
        let operation = &self.driver.operation;
        let request = &operation.host.request;
        match outcome {
            Outcome::Won(granted, summary) => {
                operation.host.note_round(&summary, now);
                Tried::Acquired(Acquired::won(operation, granted))
            }
            Outcome::Adoptable(granted) => Tried::Acquired(Acquired::adoptable(request, granted)),
            Outcome::Failed(missed) => {
                let (healer, key) = (request.healer(), &request.goal.key);
                if let Some(missed) = missed.filter(|_| healer.missed.begin_search(key, now)) {
                    Box::pin(healer.missed.pass_on(key, &missed)).await;
                }
                Tried::Failed
            }
            Outcome::Abandoned => Tried::Abandoned,
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.driver.abandon();
        // Late replies may keep the host for long.
        let pass = self.driver.operation.host.pass.lock().take();
        drop(pass);
    }
}
