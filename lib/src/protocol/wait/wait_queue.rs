//! Decides which of a process's waiters for one lock tries next, and when.
//!
//! It is a state machine: an [`Event`] and the time go in, and [`Action`]s come out. `client/wait.rs` drives it.
//!
//! While others hold the lock, only the first waiter tries, and the rest learn of its result. `next_attempt.rs` says when.
//! Among processes, the order is that of the lock's waiting list on the nodes (`rivals.rs`).
//!
//! When a reader or a permit has won, all waiters that fit beside it try at once.
//!
//! Invariants:
//! - No waiter tries before one that is ahead of it.
//! - Attempts are under way at the same time only for waiters that can hold the lock together.
//! - Each lock that was won is taken by its waiter or undone, within [`CLAIM_TIMEOUT`]. So a future that is not polled
//!   does not block others.
//! - After such an undo, no lock is won for a waiter until its future was polled again, because the whole process may
//!   be blocked.

mod attempts;
mod events;
mod next_attempt;
mod releases;
mod rivals;
mod waiters;

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use self::events::{Action, Actions, Deadline, Event, Exit, Position, Profile};
use self::rivals::Arrival;
use self::waiters::{LocalWaiter, WaiterPhase, WaiterTable};
use super::fairness::Fairness;
use super::progress::{FailedAttempt, Progress};
use super::release_quorum::ReleaseQuorum;
use super::standing::ListView;
use crate::protocol::node_state::ticket_queue::TICKET_LIFE;
use crate::protocol::op::Op;
use crate::protocol::want::Want;
use crate::time::Moment;

/// A caller must take its lock within this time. Even on a busy machine, a future that is polled needs far
/// less.
pub(crate) const CLAIM_TIMEOUT: Duration = Duration::from_millis(250);
/// Tickets are renewed this often, so one renewal may fail. Then the first waiter also tries this often.
pub(crate) const RENEW_EVERY: Duration = TICKET_LIFE.checked_div(3).expect("3 is not zero");
/// The shortest [`WaitQueue::interval`].
const SHORTEST_INTERVAL: Duration = Duration::from_millis(5);

/// The queue of one lock. `W` is the driver's handle of a waiter, and `L` an acquired lock.
pub(crate) struct WaitQueue<W, L> {
    waiters: WaiterTable<W, L>,
    /// The attempts that are under way, also for waiters that have left.
    attempts: BTreeMap<Position, Want>,
    /// The earliest time for which a reason to try, such as a release, was recorded since the last attempt.
    prompted_at: Option<Moment>,
    /// Whether the first waiter has skipped an attempt for the sake of other processes.
    has_skipped: bool,
    /// The last attempt that failed, or the last waiter that was given the lock.
    last: Option<FailedAttempt>,
    /// The number of requests with earlier tickets than that of the first waiter, as a quorum of nodes
    /// reported it, less the releases since. After a release, the waiter tries at once if it is at most one:
    /// that one request may have got the lock already. Zero if it is not known, or without a ticket.
    ahead: u32,
    /// The first waiter tries after this time even if no release wakes it, if it has a ticket. Requests with
    /// earlier tickets can leave the queue without a release. The interval doubles with each attempt.
    interval: Duration,
    releases: ReleaseQuorum,
    /// The last release, as an event index.
    last_release: u64,
    /// A release that was sent without `PUBLISH`, since an attempt was sent right behind it. If that fails, the
    /// release is sent again, with `PUBLISH`.
    withheld: Option<Op>,
    fairness: Fairness,
    list_view: ListView,
    entry: Arrival,
    /// When the subscriptions to releases end; `None` while they are needed.
    listens_until: Option<Moment>,
    /// Until then, new requests leave the lock to other processes.
    backs_off_until: Moment,
    /// See [`Progress::leaves_nodes_until`].
    leaves_nodes_until: Moment,
    /// When the last waiter left.
    idle_since: Moment,
    /// See [`Self::allow_for_backlog`].
    served_until: Option<Moment>,
    /// Whether a waiter has not taken its lock in time, so that the other waiters must still be put
    /// [to sleep](WaiterPhase::Asleep).
    has_missed_claim: bool,
}

impl<W: Clone, L> WaitQueue<W, L> {
    /// An empty queue, for nodes with this quorum.
    pub(crate) fn new(quorum: usize, list_view: ListView, now: Moment) -> Self {
        Self {
            waiters: WaiterTable::new(),
            attempts: BTreeMap::new(),
            prompted_at: None,
            has_skipped: false,
            last: None,
            ahead: 0,
            interval: Duration::ZERO,
            releases: ReleaseQuorum::new(quorum),
            last_release: 0,
            withheld: None,
            fairness: Fairness::default(),
            list_view,
            entry: Arrival::Again,
            listens_until: Some(now + rivals::LISTEN),
            backs_off_until: Moment::default(),
            leaves_nodes_until: Moment::default(),
            idle_since: now,
            served_until: None,
            has_missed_claim: false,
        }
    }

    /// Changes the state for an event, and returns what to do.
    pub(crate) fn handle(&mut self, event: Event<W, L>, now: Moment) -> Actions<W, L> {
        let mut actions = Actions::new();
        let out = &mut actions;
        match event {
            Event::Joined { position, waiter, profile, progress, ahead } => {
                self.join(position, waiter, profile, progress, ahead, now);
                out.push(Action::WakeTask);
            }
            Event::Polled { position, deadline } => self.poll(position, deadline, now, out),
            Event::Left { position } => self.leave(position, now, out),
            Event::TicketRenewed => self.try_by(Some(now + RENEW_EVERY)),
            Event::Tick => self.tick(now, out),
            Event::Won { position, lock, free, roll } => {
                self.win(position, lock, free, roll, now, out);
            }
            Event::Failed { position, progress, ahead } => {
                self.fail(position, progress, ahead, now, out);
            }
            Event::Abandoned { position, progress } => self.abandon(position, progress, now, out),
            Event::TriedAlone { want, acquired } => {
                self.fairness.tried(acquired);
                // A plain reader has overtaken the waiters of its process, so it must not use up their place on the
                // waiting list.
                if acquired && !want.is_plain_reader() {
                    self.begin_turn(now);
                }
            }
            Event::PassedOn { position, lock, roll } => {
                self.fairness.kept(now, false);
                self.list_view.served();
                self.prompted_at = None;
                self.grant(position, lock, roll, now, out);
            }
            Event::Releasing { number, release, event_index } => {
                self.release(number, release, event_index, now, out);
            }
            Event::Released { try_at } => self.wake_first(try_at, out),
            Event::Published { node, release, event_index } => {
                if self.releases.record(node, release) {
                    self.released_by_another(release.is_some(), event_index, now, out);
                }
            }
            Event::PublishedTo { subscribers } => self.published_to(subscribers),
            Event::Called { node, call } => self.called(node, call, now, out),
        }
        self.update_place(now);
        if self.list_view.has_news() {
            actions.insert(0, Action::WakeTask);
        }
        actions
    }

    /// Whether requests are waiting or trying.
    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters.len() > 0
    }

    /// Whether the waiter at this position has not left.
    pub(crate) fn has_waiter(&self, position: Position) -> bool {
        self.waiters.get(position).is_some()
    }

    /// Whether an attempt is under way for a waiter that has left.
    pub(crate) fn is_cancelling(&self) -> bool {
        self.attempts.keys().any(|position| self.waiters.get(*position).is_none())
    }

    /// Whether the queue has nothing left to do.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_waiters() && self.attempts.is_empty() && self.waiters.first_granted().is_none()
    }

    fn join(
        &mut self,
        position: Position,
        handle: W,
        profile: Profile,
        mut progress: Progress,
        ahead: u32,
        now: Moment,
    ) {
        let FailedAttempt { at, proposed, .. } = progress.last_failure;
        if self.last.as_ref().is_none_or(|last| last.at < at) {
            self.last = Some(progress.last_failure.clone());
        }
        if proposed == 0 {
            progress.learn(self.last.as_ref(), profile.has_ticket);
        } else if !self.has_waiters() {
            self.leaves_nodes_until = progress.leaves_nodes_until();
        }
        self.try_by(progress.next_attempt());
        if !self.has_waiters() {
            self.entry = Arrival::of(proposed > 0, self.list_view.must_yield(now));
        }
        self.waiters.insert(
            position,
            LocalWaiter { handle, profile, phase: WaiterPhase::Waiting(progress) },
        );
        if self.waiters.first() == Some(position) {
            self.ahead = ahead;
            self.interval = self.interval_after_release();
            // A release since its last attempt did not wake this request, so it tries now. So does a request that has
            // not tried yet.
            if self.last_release >= proposed {
                self.try_by(Some(at));
            }
        }
    }

    fn poll(
        &mut self,
        position: Position,
        deadline: Deadline,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        let goes_on = match self.waiters.get(position).map(|waiter| &waiter.phase) {
            _ if deadline == Deadline::Overdue => false,
            // The first waiter makes the last attempt of its plan. Those behind it get the result of the last one.
            Some(WaiterPhase::Waiting(_)) => {
                deadline == Deadline::Ahead || self.waiters.first() == Some(position)
            }
            Some(WaiterPhase::Trying) => true,
            Some(
                WaiterPhase::Granted { .. } | WaiterPhase::Dismissed(_) | WaiterPhase::Asleep(_),
            )
            | None => false,
        };
        if goes_on {
            return;
        }
        let exit = match self.remove(position, now, out) {
            Some(WaiterPhase::Waiting(progress)) => Exit::Refused(Some(progress)),
            Some(WaiterPhase::Trying) => Exit::Refused(None),
            Some(WaiterPhase::Granted { lock, .. }) => Exit::Acquired(lock),
            Some(WaiterPhase::Dismissed(progress)) => Exit::Dismissed(progress),
            Some(WaiterPhase::Asleep(progress)) => Exit::Rejoin(progress),
            None => Exit::Dismissed(None),
        };
        out.push(Action::Return(exit));
    }

    fn leave(&mut self, position: Position, now: Moment, out: &mut Actions<W, L>) {
        if let Some(WaiterPhase::Granted { lock, .. }) = self.remove(position, now, out) {
            self.undo(lock, now, out);
            out.push(Action::WakeTask);
        }
    }

    /// Removes a waiter, and returns its last phase.
    fn remove(
        &mut self,
        position: Position,
        now: Moment,
        out: &mut Actions<W, L>,
    ) -> Option<WaiterPhase<L>> {
        let was_first = self.waiters.first() == Some(position);
        let LocalWaiter { mut phase, profile, .. } = self.waiters.remove(position)?;
        if let WaiterPhase::Waiting(progress) = &mut phase {
            progress.learn(self.last.as_ref(), profile.has_ticket);
        }
        if let WaiterPhase::Waiting(_) | WaiterPhase::Trying = phase {
            self.advance(was_first, now);
            out.push(Action::WakeTask);
        }
        Some(phase)
    }

    /// Ends the wait of a request that is waiting or trying, and wakes it in its new phase.
    fn end_wait(
        &mut self,
        position: Position,
        phase: WaiterPhase<L>,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        let was_first = self.waiters.first() == Some(position);
        self.waiters.set_phase(position, phase);
        self.advance(was_first, now);
        self.wake(position, out);
    }

    /// Lets the others move up after a waiter has given up its place.
    fn advance(&mut self, was_first: bool, now: Moment) {
        if was_first {
            self.ahead = 0;
        }
        let Some(first) = self.waiters.first() else {
            self.idle_since = now;
            return;
        };
        if let Some(progress) = self.waiters.progress(first) {
            progress.schedule.begin_turn();
        }
    }

    /// Gives the lock to a waiter, or undoes it if the waiter has left.
    fn grant(
        &mut self,
        position: Position,
        lock: L,
        roll: f64,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        let Some(waiter) = self.waiters.get(position) else {
            return self.undo(lock, now, out);
        };
        let behind = FailedAttempt::behind_others(Some(waiter.profile.lease), now);
        self.last = Some(FailedAttempt { roll, ..behind });
        self.end_wait(
            position,
            WaiterPhase::Granted { lock, until: now + CLAIM_TIMEOUT },
            now,
            out,
        );
    }

    /// Gives a lock back. The first waiter tries right after that.
    fn undo(&mut self, lock: L, now: Moment, out: &mut Actions<W, L>) {
        self.try_by(Some(now));
        out.push(Action::Undo(lock));
    }

    fn wake(&self, position: Position, out: &mut Actions<W, L>) {
        out.extend(self.waiters.get(position).map(|waiter| Action::Wake(waiter.handle.clone())));
    }

    /// The interval doubles with each request that is ahead, up to five times. So waiters that are far back rarely try.
    fn interval_after_release(&self) -> Duration {
        SHORTEST_INTERVAL * (1 << self.ahead.min(5))
    }
}

#[cfg(test)]
mod table;
#[cfg(test)]
mod tests;
