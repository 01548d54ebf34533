//! Connects the machine of an attempt to the client: what it reads, and how its effects are performed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::Proposer;
use super::request::Request;
use super::ticket::Ticket;
use crate::client::grant::validity::Validity;
use crate::client::group::Group;
use crate::client::group::driver::{Host, Operation};
use crate::client::group::gate::{DetachedPass, Pass};
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::heal::copies::{Gap, HeldLock};
use crate::clock::Moment;
use crate::observer::{AttemptOutcome, Event, Trace};
use crate::protocol::acquire::Acquire;
use crate::protocol::acquire::view::{Effect, Goal, LastRound, ProposerView, Summary};
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::op::Turn;
use crate::protocol::quorum::vote_count::{Failure, VoteCount};
use crate::protocol::token::TokenClock;
use crate::protocol::validity::Drift;

/// Numbers the process's joins, proposals of tokens and releases in their order.
pub(crate) fn next_event_index() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::SeqCst) + 1
}

pub(super) struct AttemptHost {
    pub(super) request: Arc<Request>,
    ticket: Weak<Ticket>,
    is_wanted: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    /// The attempt's pass. If a quorum's votes are missing at its end, it goes with the undo.
    pub(super) pass: Mutex<Option<Pass>>,
    /// The validity of the grant, once the caller has taken that.
    pub(super) validity: OnceLock<Validity>,
}

impl AttemptHost {
    pub(super) fn new(
        request: &Arc<Request>,
        ticket: Option<&Arc<Ticket>>,
        is_wanted: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    ) -> Self {
        let (request, ticket) = (Arc::clone(request), ticket.map_or_default(Arc::downgrade));
        Self { request, ticket, is_wanted, pass: Mutex::default(), validity: OnceLock::new() }
    }

    /// Tells the gate, the next attempts and the observer how a round has ended.
    pub(super) fn note_round(&self, round: &Summary, now: Moment) {
        let Proposer { group, first_quorum, pace, .. } = &*self.request.proposer;
        if let Some(result) = round.result {
            if let Some(pass) = &mut *self.pass.lock() {
                pass.took = round.took.or(pass.took);
            }
            first_quorum.record(round.first, result.is_ok().then_some(round.granted), now);
            pace.rest_if_slow(group, self.request.goal.want.access(), round.started, now);
        }
        let outcome = match round.result {
            None => AttemptOutcome::Cancelled,
            Some(Ok(_)) => AttemptOutcome::Won,
            Some(Err(Failure::Contended { .. })) => AttemptOutcome::Contended,
            Some(Err(Failure::NotALock)) => AttemptOutcome::NotALock,
            Some(Err(Failure::Unavailable)) => AttemptOutcome::Unavailable,
            Some(Err(Failure::Late)) => AttemptOutcome::Late,
            Some(Err(Failure::AskAgain { .. })) => AttemptOutcome::AskedAgain,
        };
        if group.observer.is_some() {
            group.event(&Event::Attempted { outcome, took: now.saturating_since(round.started) });
        }
    }

    /// Gives up the pass of an attempt that has failed, unless its last round may still be in the nodes' queues.
    fn end_pass(&self, reason: Failure, took: Option<Duration>) {
        let (request, settings) = (&self.request, &self.request.group().settings);
        let Some(mut pass) = self.pass.lock().take() else { return };
        if reason == Failure::Unavailable && !request.goal.want.is_conversion() {
            let failure = request.progress.lock().last_failure.clone();
            pass.record_outage(failure, settings.patience);
            if took >= Some(settings.node_timeout) {
                *self.pass.lock() = Some(pass);
            }
        }
    }

    /// Keeps the pass until a quorum of nodes has nothing left to do for the last round.
    fn detach_pass(&self, last: LastRound) -> Option<Arc<DetachedPass>> {
        let mut pass = self.pass.lock().take()?;
        pass.cancel(last.waited, last.is_cancelled);
        let pass = pass.detach(last.started, self.request.group().quorum());
        pass.count_answers(last.settled);
        Some(Arc::new(pass))
    }
}

impl Host<Acquire> for AttemptHost {
    fn group(&self) -> &Group {
        self.request.group()
    }

    fn trace(&self) -> Option<&Arc<dyn Trace>> {
        self.request.trace.as_ref()
    }

    fn read<'a>(&'a self, votes: &'a mut VoteCount) -> BoxFuture<'a, ()> {
        Box::pin(
            self.request.healer().missed.pass_on_own(self.request.goal.hold(), votes.replies()),
        )
    }

    fn perform(operation: &Arc<Operation<Self, Acquire>>, effect: Effect) {
        let (host, request) = (&operation.host, &operation.host.request);
        let (group, healer, goal) = (request.group(), request.healer(), &request.goal);
        match effect {
            Effect::Undo { op, nodes, last } => {
                let pass = last.and_then(|last| host.detach_pass(last));
                let retry_for = RETRY_FOR + request.spec.lease.max(goal.min_hold);
                for node in nodes {
                    healer.cleanup.undo(
                        node,
                        op.clone(),
                        retry_for,
                        request.trace.as_ref(),
                        pass.clone(),
                    );
                }
            }
            Effect::CopyLater { lock, node, vote } => {
                let lock = HeldLock::new(goal.hold(), host.validity.get().cloned(), lock);
                healer.copies.copy_later(lock, Gap::after(node, &vote));
            }
            Effect::NoteGuard(vote) => group.maintenance.note(&vote),
            Effect::CheckNodes => group.maintenance_due.notify_one(),
            Effect::FindLeftover => {
                healer.leftovers.delete(SuspectedLeftover::of(goal.hold()), Suspicion::Unexplained);
            }
            Effect::Counted(round) => host.note_round(&round, group.now()),
            Effect::Fail { reason, votes, proposed, took } => {
                request.record_failure(reason, Some(votes), proposed);
                host.end_pass(reason, took);
            }
            Effect::NoteTicket(turn) => {
                host.ticket.upgrade().iter().for_each(|ticket| ticket.note(turn));
            }
            Effect::Reserve(limit) => _ = request.limit_for_others.set(limit),
            Effect::MayConvert => _ = request.conversions.fetch_add(1, Ordering::Relaxed),
            Effect::NotConverted => _ = request.conversions.fetch_sub(1, Ordering::Relaxed),
        }
    }
}

impl ProposerView for AttemptHost {
    fn goal(&self) -> &Goal {
        &self.request.goal
    }

    fn nodes(&self) -> usize {
        self.request.group().nodes.len()
    }

    fn node_timeout(&self) -> Duration {
        self.request.group().settings.node_timeout
    }

    fn drift(&self) -> Drift {
        self.request.group().settings.drift
    }

    fn lease_at(&self, now: Moment) -> Duration {
        self.request.state.lease_at(self.request.spec.lease, now, self.drift())
    }

    fn with_clock<T>(&self, draw: impl FnOnce(&mut TokenClock, &mut u64) -> T) -> T {
        // The mutex of the clock also orders the changes of the request's number.
        let mut clock = self.request.group().tokens.lock();
        let mut last = self.request.last_number.load(Ordering::Relaxed);
        let drawn = draw(&mut clock, &mut last);
        self.request.last_number.store(last, Ordering::Relaxed);
        drawn
    }

    fn random(&self) -> u64 {
        self.request.group().entropy.bits()
    }

    fn priority(&self, turn: Option<Turn>) -> u64 {
        self.request.priority(turn)
    }

    fn freed_permit(&self) -> Option<u16> {
        self.request.proposer.freed_permits.take(&self.request.goal.key)
    }

    fn first_nodes(&self, now: Moment) -> Option<u64> {
        self.request.proposer.first_quorum.get(now)
    }

    fn next_event(&self) -> u64 {
        next_event_index()
    }

    fn is_wanted(&self) -> bool {
        self.is_wanted.as_ref().is_none_or(|is_wanted| is_wanted())
    }
}
