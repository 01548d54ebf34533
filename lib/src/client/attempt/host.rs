//! Connects the machine of an attempt to the client. The host answers its questions, draws the inputs of its rounds, and
//! performs its effects.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::AttemptContext;
use super::request::Request;
use super::ticket::Ticket;
use crate::client::grant::validity::Validity;
use crate::client::group::Group;
use crate::client::group::concurrency::{DetachedSlot, Slot};
use crate::client::group::driver::{Host, Operation};
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::heal::copies::{Gap, HeldLock};
use crate::clock::Moment;
use crate::observer::{AttemptOutcome, Event, Trace};
use crate::protocol::acquire::Acquire;
use crate::protocol::acquire::input::{Input, Needs};
use crate::protocol::acquire::view::{AttemptView, Effect, Goal, LastRound, Summary};
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::quorum::vote_count::{Failure, VoteCount};
use crate::protocol::token::TokenClock;
use crate::protocol::validity::Drift;

/// A number that rises in the whole process. Joins of a lock's queue, rounds and releases each take one, so that the queue
/// can tell which came first.
pub(crate) fn next_event_index() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::SeqCst) + 1
}

pub(super) struct AttemptHost {
    pub(super) request: Arc<Request>,
    ticket: Weak<Ticket>,
    is_wanted: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    /// The attempt's slot. If the attempt ends without a quorum's replies, the undo takes the slot over.
    pub(super) slot: Mutex<Option<Slot>>,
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
        Self { request, ticket, is_wanted, slot: Mutex::default(), validity: OnceLock::new() }
    }

    /// Tells the concurrency limit, the next attempts and the observer how a round has ended.
    pub(super) fn note_round(&self, round: &Summary, now: Moment) {
        let AttemptContext { group, first_quorum, throttle, .. } = &*self.request.context;
        if let Some(result) = round.result {
            if let Some(slot) = &mut *self.slot.lock() {
                slot.took = round.took.or(slot.took);
            }
            first_quorum.record(round.first, result.is_ok().then_some(round.granted), now);
            throttle.cool_down_if_slow(group, self.request.goal.want.access(), round.started, now);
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
        if group.env.observer.is_some() {
            group
                .env
                .event(&Event::Attempted { outcome, took: now.saturating_since(round.started) });
        }
    }

    /// Gives up the slot of an attempt that has failed, unless its last round may still be in the nodes' queues.
    fn end_slot(&self, reason: Failure, took: Option<Duration>) {
        let (request, settings) = (&self.request, &self.request.group().env.settings);
        let Some(mut slot) = self.slot.lock().take() else { return };
        if reason == Failure::Unavailable && !request.goal.want.is_conversion() {
            let failure = request.history.last_failure();
            slot.record_outage(failure, settings.patience);
            if took >= Some(settings.node_timeout) {
                *self.slot.lock() = Some(slot);
            }
        }
    }

    /// Keeps the slot until a quorum of nodes has nothing left to do for the last round.
    fn detach_slot(&self, last: LastRound) -> Option<Arc<DetachedSlot>> {
        let mut slot = self.slot.lock().take()?;
        slot.cancel(last.waited, last.is_cancelled);
        let slot = slot.detach(last.started, self.request.group().quorum());
        slot.count_answers(last.settled);
        Some(Arc::new(slot))
    }
}

impl Host<Acquire> for AttemptHost {
    fn group(&self) -> &Group {
        self.request.group()
    }

    fn trace(&self) -> Option<&Arc<dyn Trace>> {
        self.request.trace.as_ref()
    }

    #[inline]
    fn draw(&self, needs: Needs, now: Moment) -> Input {
        let (request, group) = (&*self.request, self.request.group());
        let ticket_number = needs.ticket_number.then(|| group.tokens.lock().number(now));
        let event_index = next_event_index();
        let take_permit = || request.context.freed_permits.take(&request.goal.key);
        let freed_permit = needs.freed_permit.then(take_permit).flatten();
        let priority = needs.priority.then(|| request.priority(None));
        let (number, token) = request.numbers.draw(needs.token, &mut group.tokens.lock(), now);
        Input { ticket_number, event_index, freed_permit, priority, number, token }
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
                let slot = last.and_then(|last| host.detach_slot(last));
                let retry_for = RETRY_FOR + request.spec.lease.max(goal.min_hold);
                for node in nodes {
                    healer.cleanup.undo(
                        node,
                        op.clone(),
                        retry_for,
                        request.trace.as_ref(),
                        slot.clone(),
                    );
                }
            }
            Effect::CopyLater { lock, node, vote } => {
                let lock = HeldLock::new(goal.hold(), host.validity.get().cloned(), lock);
                healer.copies.copy_later(lock, Gap::after(node, &vote));
            }
            Effect::NoteGuard(vote) => group.maintenance.note(&vote),
            Effect::CheckNodes => group.env.maintenance_due.notify_one(),
            Effect::FindLeftover => {
                healer.leftovers.delete(SuspectedLeftover::of(goal.hold()), Suspicion::Unexplained);
            }
            Effect::RoundEnded(round) => host.note_round(&round, group.now()),
            Effect::Fail { reason, votes, proposed, took } => {
                request.record_failure(reason, Some(votes), proposed);
                host.end_slot(reason, took);
            }
            Effect::NoteTicket(turn) => {
                host.ticket.upgrade().iter().for_each(|ticket| ticket.note(turn));
            }
            Effect::Reserve(limit) => request.reservation.require(limit),
            Effect::MayConvert => request.history.record_conversion(),
            Effect::NotConverted => request.history.record_refused_conversion(),
        }
    }
}

impl AttemptView for AttemptHost {
    fn goal(&self) -> &Goal {
        &self.request.goal
    }

    fn nodes(&self) -> usize {
        self.request.group().nodes.len()
    }

    fn node_timeout(&self) -> Duration {
        self.request.group().env.settings.node_timeout
    }

    fn drift(&self) -> Drift {
        self.request.group().env.settings.drift
    }

    fn lease_at(&self, now: Moment) -> Duration {
        self.request.state.lease_at(self.request.spec.lease, now, self.drift())
    }

    fn token_clock(&self) -> TokenClock {
        *self.request.group().tokens.lock()
    }

    fn random(&self) -> u64 {
        self.request.group().env.entropy.bits()
    }

    fn first_nodes(&self, now: Moment) -> Option<u64> {
        self.request.context.first_quorum.get(now)
    }

    fn is_wanted(&self) -> bool {
        self.is_wanted.as_ref().is_none_or(|is_wanted| is_wanted())
    }
}
