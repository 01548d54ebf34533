//! Decides when the first waiter of a process tries.
//!
//! Other files only record reasons for an attempt, with [`WaitQueue::try_by`]. [`WaitQueue::next_attempt`] weighs them.

use super::{Position, Profile, WaitQueue};
use crate::time::Moment;

pub(super) enum NextAttempt {
    At(Moment),
    /// It depends on the attempts that are under way.
    Unknown,
    /// The waiter's retry plan is over.
    Never,
}

impl<W: Clone, L> WaitQueue<W, L> {
    /// Records a reason to try at this time, such as a release or a call. It lasts until the next attempt begins.
    pub(super) fn try_by(&mut self, at: Option<Moment>) {
        self.prompted_at = self.prompted_at.into_iter().chain(at).min();
    }

    /// When this waiter tries. A later rule wins over an earlier one:
    ///
    /// 1. It tries at the earliest time for which it has a reason: one that was [recorded](Self::try_by), its retry plan, or
    ///    the interval of a ticket.
    /// 2. It does not try while [other processes go first](Self::others_go_first_until).
    /// 3. It does make the last attempt of its plan.
    pub(super) fn next_attempt(
        &mut self,
        position: Position,
        profile: Profile,
        now: Moment,
    ) -> NextAttempt {
        let not_before = self.others_go_first_until(profile, now);
        let Some(progress) = self.waiters.progress(position) else { return NextAttempt::Unknown };
        let wanted = match self.prompted_at {
            Some(at) if at <= now || !self.attempts.is_empty() => at,
            None if !self.attempts.is_empty() => return NextAttempt::Unknown,
            prompted => {
                progress.learn(self.last.as_ref(), profile.has_ticket);
                let Some(planned) = progress.next_attempt() else { return NextAttempt::Never };
                let last = self.last.as_ref().filter(|_| profile.has_ticket);
                let polled = last.map(|last| last.at + self.interval);
                prompted.into_iter().chain(polled).fold(planned, Ord::min)
            }
        };
        let allowed = not_before.min(progress.schedule.end());
        self.has_skipped |= allowed > wanted.max(now);
        NextAttempt::At(wanted.max(allowed))
    }

    /// Until when this waiter leaves the lock to other processes. The reason may be the waiting list, a back-off, or
    /// that a holder needs a free node for its copy.
    pub(super) fn others_go_first_until(&self, profile: Profile, now: Moment) -> Moment {
        let by_list = self.list_view.holds_back_until(now).filter(|_| self.follows_list(profile));
        let backs_off = !profile.has_ticket && !profile.want.is_plain_reader();
        by_list
            .max(backs_off.then_some(self.backs_off_until))
            .unwrap_or_default()
            .max(self.leaves_nodes_until)
    }
}
