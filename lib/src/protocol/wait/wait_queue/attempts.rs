//! When the wait queue begins attempts, and what follows from their results.

use std::time::Duration;

use super::next_attempt::NextAttempt;
use super::waiters::WaiterPhase;
use super::{
    Action, Actions, CLAIM_TIMEOUT, Position, Profile, RENEW_EVERY, SHORTEST_INTERVAL, WaitQueue,
};
use crate::protocol::quorum::vote_count::Failure;
use crate::protocol::wait::progress::{FailedAttempt, Progress};
use crate::protocol::want::Want;
use crate::time::Moment;

/// A queue without waiters is kept for this long, in case a request waits again. Until then, the process keeps its order.
const LINGER: Duration = Duration::from_secs(5);

/// A busy application gets up to this much longer than [`CLAIM_TIMEOUT`] to take a lock. Meanwhile, the queue checks on
/// it at the interval below.
const LONGEST_BACKLOG: Duration = Duration::from_secs(2);
const BACKLOG_INTERVAL: Duration = Duration::from_millis(10);

impl<W: Clone, L> WaitQueue<W, L> {
    /// Gives a busy application more time to take its locks. A queue that does not run in the runtime of its waiters
    /// calls this before each tick.
    ///
    /// If the application's tasks wait 0.6 s for their turn, no waiter could take its lock in time. So the time to take
    /// a lock counts as over only when the runtime has `served` the tasks that were woken by then.
    pub(crate) fn allow_for_backlog(&mut self, now: Moment, served: impl FnOnce() -> Moment) {
        let is_overdue = self.waiters.first_granted().is_some_and(|(until, _)| until <= now);
        let served = if is_overdue { served() } else { Moment::default() };
        self.served_until = Some(served.max(now - LONGEST_BACKLOG));
    }

    pub(super) fn tick(&mut self, now: Moment, out: &mut Actions<W, L>) {
        let served = self.served_until.unwrap_or(now);
        while let Some((_, position)) = self.waiters.first_granted().filter(|it| it.0 <= served) {
            let phase = self.waiters.set_phase(position, WaiterPhase::Dismissed(None));
            if let Some(WaiterPhase::Granted { lock, .. }) = phase {
                self.undo(lock, now, out);
                self.has_missed_claim = true;
            }
        }
        if self.attempts.is_empty() && std::mem::take(&mut self.has_missed_claim) {
            self.put_all_to_sleep(now, out);
        }
        out.extend(self.list_view.tick(now).map(Action::UpdateList));
        let next = self.try_if_due(now, out).into_iter().chain(self.list_view.due_at()).min();
        if self.is_idle() && self.idle_since + LINGER <= now {
            return out.push(Action::End);
        }
        // A lock that is passed on does not wake the task, which must undo it if it is not taken.
        let claim = self.waiters.first_granted().map_or(now + CLAIM_TIMEOUT, |(until, _)| until);
        let claim = if claim <= now { now + BACKLOG_INTERVAL } else { claim };
        out.push(Action::Sleep(next.map_or(claim, |next| next.min(claim))));
    }

    /// Wakes all waiters, and makes no attempt for any of them until it has been polled. If the whole process is
    /// blocked, the lock would otherwise be won and left unused once for each waiter.
    fn put_all_to_sleep(&mut self, now: Moment, out: &mut Actions<W, L>) {
        while let Some(position) = self.waiters.first()
            && let Some(mut progress) = self.waiters.progress(position).cloned()
        {
            // The waiter joins again like a request that has not tried yet, because its process has had a turn.
            progress.last_failure.proposed = 0;
            self.end_wait(position, WaiterPhase::Asleep(progress), now, out);
        }
    }

    /// Begins the next attempt if it is due, and dismisses waiters whose plan is over. Otherwise returns when it is
    /// due, if that is known.
    fn try_if_due(&mut self, now: Moment, out: &mut Actions<W, L>) -> Option<Moment> {
        while let Some((position, profile)) = self.next_to_try() {
            match self.next_attempt(position, profile, now) {
                NextAttempt::At(at) if at > now => return Some(at),
                NextAttempt::At(_) => {
                    self.begin_attempt(position, profile, out);
                    break;
                }
                NextAttempt::Unknown => break,
                NextAttempt::Never => {
                    let progress = self.waiters.progress(position).cloned();
                    self.end_wait(position, WaiterPhase::Dismissed(progress), now, out);
                }
            }
        }
        None
    }

    /// The first waiter without an attempt, unless it must wait for the attempts that are under way.
    pub(super) fn next_to_try(&self) -> Option<(Position, Profile)> {
        let (position, waiter) =
            self.waiters.waiting().next().filter(|_| !self.has_missed_claim)?;
        let want = waiter.profile.want;
        let fits = self.attempts.values().next().is_none_or(|other| other.shares_with(want));
        fits.then_some((position, waiter.profile))
    }

    /// Begins an attempt for the waiter that [`Self::next_to_try`] named.
    pub(super) fn begin_attempt(
        &mut self,
        position: Position,
        profile: Profile,
        out: &mut Actions<W, L>,
    ) {
        let phase = self.waiters.set_phase(position, WaiterPhase::Trying);
        if let (Some(WaiterPhase::Waiting(mut progress)), Some(waiter)) =
            (phase, self.waiters.get(position))
        {
            self.prompted_at = None;
            if std::mem::take(&mut self.has_skipped) {
                // An attempt that is late would lengthen the retry plan.
                progress.schedule.begin_turn();
            }
            self.attempts.insert(position, profile.want);
            out.push(Action::Attempt { position, waiter: waiter.handle.clone(), progress });
        }
    }

    pub(super) fn win(
        &mut self,
        position: Position,
        lock: L,
        free: Option<u32>,
        roll: f64,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        let want = self.attempts.remove(&position).unwrap_or(Want::Whole);
        self.fairness.tried(true);
        self.begin_turn(now);
        self.withheld = None;
        if want.shares_with(want) {
            self.interval = SHORTEST_INTERVAL;
            self.grant(position, lock, roll, now, out);
            self.try_beside(want, free, now, out);
        } else {
            self.interval = RENEW_EVERY;
            self.prompted_at = None;
            self.entry.must_wait();
            self.grant(position, lock, roll, now, out);
            let next = self.waiters.waiting().next().map(|(_, waiter)| waiter.profile.want);
            if want == Want::UpgradableRead && next != Some(want) {
                self.try_beside(want, free, now, out);
            }
        }
    }

    /// Begins attempts for all waiters that fit beside a reader or a permit that has won.
    fn try_beside(
        &mut self,
        winner: Want,
        free: Option<u32>,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        if self.waiters.waiting().next().is_none() {
            return;
        }
        let is_permit = winner.count() > 0;
        if is_permit && (now < self.backs_off_until || self.list_view.must_yield(now)) {
            return self.try_by(Some(now));
        }
        // Attempts that are under way may take some of the free permits.
        let asked = || self.attempts.values().map(|want| want.count());
        let unasked = |free: u32| asked().fold(free, u32::saturating_sub);
        // If the number of free permits is unknown, the number of attempts doubles with each round trip, until they
        // fail.
        let guess = winner.count().saturating_mul(2);
        let mut room = free.filter(|_| is_permit).map_or(guess, unasked);
        while let Some((position, profile)) = self.next_to_try()
            && winner.shares_with(profile.want)
            && let Some(rest) = room.checked_sub(profile.want.count())
        {
            room = rest;
            self.begin_attempt(position, profile, out);
        }
        let Some((_, next)) = self.waiters.waiting().next() else { return };
        // A writer must let the nodes know that it waits. More permits may be free than the guess says.
        let is_other_kind = !winner.shares_with(next.profile.want);
        if is_other_kind || free.is_none() && self.attempts.is_empty() {
            self.try_by(Some(now));
        }
    }

    pub(super) fn fail(
        &mut self,
        position: Position,
        mut progress: Progress,
        ahead: u32,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        self.attempts.remove(&position);
        self.fairness.tried(false);
        if progress.last_failure.is_contended() {
            self.list_view.refused();
        } else {
            // During an outage, new requests must not give way, so that their own attempts show them the outage.
            self.list_view.forget_rivals();
        }
        self.entry.must_wait();
        self.leaves_nodes_until = progress.leaves_nodes_until();
        self.releases.count_own();
        self.ahead = ahead;
        self.interval = (self.interval * 2).min(RENEW_EVERY);
        self.last = Some(progress.last_failure.clone());
        let FailedAttempt { reason, roll, .. } = progress.last_failure;
        let backoff = progress.schedule.backoff(reason, roll);
        // A lease that is too short for the distance to the nodes must not hold up the other waiters, and neither must a
        // conversion of a lock that has ended.
        if matches!(reason, Failure::Late | Failure::NotALock) && self.waiters.len() > 1 {
            self.end_wait(position, WaiterPhase::Dismissed(None), now, out);
            self.try_by(Some(now));
        } else {
            self.try_by(progress.next_attempt());
            self.waiters.set_phase(position, WaiterPhase::Waiting(progress));
            // Its plan may be over, and it may not be the first waiter any more.
            self.wake(position, out);
        }
        if self.attempts.is_empty() {
            let delays = self.waiters.waiting().map(|(_, waiter)| waiter.profile.longest_delay);
            self.try_by(delays.min().map(|delay| now + delay.max(backoff)));
        }
        // Waiters of other processes may try now.
        out.extend(self.withheld.take().map(Action::Publish));
    }

    pub(super) fn abandon(
        &mut self,
        position: Position,
        progress: Progress,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        self.attempts.remove(&position);
        self.waiters.set_phase(position, WaiterPhase::Waiting(progress));
        self.try_by(Some(now));
        out.push(Action::WakeTask);
    }
}
