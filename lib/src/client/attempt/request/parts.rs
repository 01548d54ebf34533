//! The parts of a request that change while it runs.
//!
//! The caller's future, the task of the lock's queue and the handlers of late replies share a request. So each part has its
//! own lock or atomics.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::client::spec::AcquireState;
use crate::clock::Moment;
use crate::protocol::acquire::input::TokenRule;
use crate::protocol::quorum::vote_count::{Failure, VoteCount};
use crate::protocol::stored::revocation;
use crate::protocol::token::{FencingToken, TokenClock};
use crate::protocol::wait::progress::{FailedAttempt, Progress};

/// What the attempts of a request have found so far. It decides when the next one is due, and what the error says.
pub(crate) struct History {
    progress: Mutex<Progress>,
    /// Whether the nodes have refused the request's last own attempt, since the owner holds the lock and is revoked.
    is_revoked: AtomicBool,
    /// Whether the last attempt has waited in vain for a slot.
    has_missed_slot: AtomicBool,
    /// Whether the request has only read the lock in place of its first attempt.
    has_inspected: AtomicBool,
    /// The rounds of a downgrade that a node may have executed.
    conversions: AtomicU32,
}

impl History {
    pub(super) const fn new(progress: Progress) -> Self {
        Self {
            progress: Mutex::new(progress),
            is_revoked: AtomicBool::new(false),
            has_missed_slot: AtomicBool::new(false),
            has_inspected: AtomicBool::new(false),
            conversions: AtomicU32::new(0),
        }
    }

    /// A copy of the progress, with which the lock's queue plans the attempts of a waiter.
    pub(crate) fn progress(&self) -> Progress {
        self.progress.lock().clone()
    }

    /// Takes the progress back from the lock's queue.
    pub(crate) fn set_progress(&self, progress: Progress) {
        *self.progress.lock() = progress;
    }

    /// The number of attempts so far. An inspection in place of the first attempt counts as one.
    pub(super) fn attempts(&self) -> u32 {
        let made = self.progress.lock().schedule.attempts();
        made.max(self.has_inspected.load(Ordering::Relaxed).into())
    }

    /// When the last attempt is due.
    pub(crate) fn end(&self) -> Moment {
        self.progress.lock().schedule.end()
    }

    /// When to try again. `None` if the request must give up.
    pub(crate) fn next_attempt(&self) -> Option<Moment> {
        self.progress.lock().next_attempt().filter(|_| !self.is_revoked())
    }

    pub(crate) fn last_failure(&self) -> FailedAttempt {
        self.progress.lock().last_failure.clone()
    }

    /// The votes of the last attempt that has failed. `None` if the nodes were not asked.
    pub(crate) fn last_votes(&self) -> Option<Arc<VoteCount>> {
        self.progress.lock().last_failure.votes.clone()
    }

    /// Whether others may wait for the request, since it has a reservation or holds a lock already.
    pub(super) fn blocks_others(&self) -> bool {
        self.progress.lock().blocks_others
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Relaxed)
    }

    pub(crate) fn has_missed_slot(&self) -> bool {
        self.has_missed_slot.load(Ordering::Relaxed)
    }

    /// Whether a node may have executed the request's downgrade. No undo restores the writer there, so the caller must
    /// not get a refusal.
    pub(super) fn may_have_converted(&self) -> bool {
        self.conversions.load(Ordering::Relaxed) > 0
    }

    pub(super) fn begin_attempt(&self, now: Moment) {
        self.progress.lock().schedule.begin(now);
    }

    /// Lets a request whose retries have ended in an outage try again.
    pub(crate) fn resume(&self) {
        self.progress.lock().schedule.begin_turn();
        self.record_wait_for_slot(true);
    }

    pub(super) fn record_wait_for_slot(&self, has_slot: bool) {
        self.has_missed_slot.store(!has_slot, Ordering::Relaxed);
    }

    /// Records an attempt that has failed. An outage keeps the time at which it began.
    pub(super) fn record_failure(&self, mut failure: FailedAttempt, has_reservation: bool) {
        let FailedAttempt { reason, ref votes, at, roll, .. } = failure;
        let is_revoked = matches!(reason, Failure::Contended { .. })
            && votes.as_ref().is_some_and(|it| revocation::is_refused(it.replies().votes()));
        self.is_revoked.store(is_revoked, Ordering::Relaxed);
        let progress = &mut *self.progress.lock();
        // The time of the attempt uses up no retries.
        progress.schedule.after(reason, at, roll);
        progress.blocks_others |= has_reservation;
        if reason == Failure::Unavailable && progress.last_failure.reason == reason {
            failure.since = progress.last_failure.since;
        }
        progress.last_failure = failure;
    }

    /// Records that the request has only read the lock, which is free after `free_in` at the latest.
    pub(super) fn record_inspection(&self, free_in: Option<Duration>, now: Moment, roll: f64) {
        self.progress.lock().last_failure =
            FailedAttempt { roll, ..FailedAttempt::behind_others(free_in, now) };
        self.has_inspected.store(true, Ordering::Relaxed);
    }

    /// Records that a round of a downgrade is about to be sent.
    pub(crate) fn record_conversion(&self) {
        self.conversions.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that all nodes have refused such a round.
    pub(crate) fn record_refused_conversion(&self) {
        self.conversions.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The request as one of the waiters for its lock.
#[derive(Default)]
pub(crate) struct Waiting {
    /// Whether it has waited, unless the [`AcquireState`] records that for several requests.
    has_begun: AtomicBool,
    /// Its place among the waiters, unless it has a ticket.
    priority: OnceLock<u64>,
    changed: Notify,
}

impl Waiting {
    fn flag<'a>(&'a self, call: &'a AcquireState) -> &'a AtomicBool {
        call.has_waited.as_deref().unwrap_or(&self.has_begun)
    }

    /// Records that the caller waits. Returns whether it does so for the first time.
    pub(super) fn begin(&self, call: &AcquireState) -> bool {
        !self.flag(call).swap(true, Ordering::Relaxed)
    }

    pub(super) fn has_begun(&self, call: &AcquireState) -> bool {
        self.flag(call).load(Ordering::Relaxed)
    }

    /// The priority, which is chosen only once.
    pub(super) fn priority_or(&self, choose: impl FnOnce() -> u64) -> u64 {
        *self.priority.get_or_init(choose)
    }

    /// Wakes the request's future, since it may have the lock, or has left the queue.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    /// Waits for the next [`Self::wake`], unless one has come since the last wait.
    pub(crate) fn woken(&self) -> Notified<'_> {
        self.changed.notified()
    }
}

/// Whether the request needs a reservation on the nodes, and whether that outlives the request.
#[derive(Default)]
pub(crate) struct Reservation {
    limit: OnceLock<u16>,
    is_handed_over: AtomicBool,
}

impl Reservation {
    /// The highest permit that later requests may get. `None` until an attempt has shown that they could starve this one.
    pub(crate) fn limit(&self) -> Option<u16> {
        self.limit.get().copied()
    }

    /// Sets the limit, unless an earlier attempt has done so.
    pub(crate) fn require(&self, limit: u16) {
        self.limit.get_or_init(|| limit);
    }

    /// Whether the request has ended, and leaves the reservation to the next request of its waiter.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.is_handed_over.load(Ordering::Relaxed)
    }

    pub(super) fn set_handed_over(&self, is_handed_over: bool) {
        self.is_handed_over.store(is_handed_over, Ordering::Relaxed);
    }
}

/// Gives each round of a request its own sequence number.
#[derive(Default)]
pub(crate) struct RoundNumbers {
    /// The number of the last round that a node's highest token has put ahead of the clock.
    last: AtomicU64,
}

impl RoundNumbers {
    /// Draws the sequence number and the token of a round. The mutex of the `clock` also orders the changes of `last`.
    #[inline]
    pub(crate) fn draw(
        &self,
        rule: TokenRule,
        clock: &mut TokenClock,
        now: Moment,
    ) -> (u64, FencingToken) {
        let mut last = self.last.load(Ordering::Relaxed);
        let drawn = rule.draw(clock, &mut last, now);
        self.last.store(last, Ordering::Relaxed);
        drawn
    }
}
