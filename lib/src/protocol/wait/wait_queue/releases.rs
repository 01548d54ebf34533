//! After a release in this process, the lock goes to the next waiter of the process, or to other processes.
//!
//! - Between calls of `with_lock`, the next call gets the lock without any request to the nodes.
//! - Otherwise, the lock is released on the nodes. The next attempt is sent right behind the release, on the same
//!   connections, so the next waiter has the lock within one round trip.
//!
//! Invariant: other processes learn of each release, unless an attempt of this process is sent right behind it and
//! acquires all of the lock.

use super::{Action, Actions, Position, Profile, WaitQueue};
use crate::protocol::op::Op;
use crate::protocol::want::Want;
use crate::time::Moment;

impl<W: Clone, L> WaitQueue<W, L> {
    /// Until when a new request must leave the lock to other processes. A plain reader never has to, because it keeps
    /// no other reader out.
    pub(crate) fn backs_off_until(&self, want: Want) -> Moment {
        if want.is_plain_reader() { Moment::default() } else { self.backs_off_until }
    }

    /// Whether the attempt behind a release of this process has no known rival, so that a quorum of nodes will do.
    pub(crate) fn is_alone(&self) -> bool {
        self.withheld.is_some() && self.fairness.is_alone()
    }

    /// The waiter to which a section may pass its lock on, and the event index since which that one has waited
    /// without a release.
    pub(crate) fn next_section(&self, now: Moment) -> Option<(Position, &W, u64)> {
        let (position, waiter) = self.waiters.waiting().next()?;
        let Profile { want, joined, .. } = waiter.profile;
        let may_keep = self.attempts.is_empty()
            && self.fairness.may_keep(now)
            && !self.list_view.must_yield(now);
        let asked = joined.max(self.last_release);
        (may_keep && want.is_exclusive()).then_some((position, &waiter.handle, asked))
    }

    pub(super) fn release(
        &mut self,
        number: u64,
        release: Op,
        event_index: u64,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        let try_at = self.record_release(event_index, now);
        let first = self.waiters.first().and_then(|first| self.waiters.get(first));
        let first = first.map(|waiter| waiter.profile);
        let want = first.map_or(Want::Whole, |first| first.want);
        // With tickets, the nodes decide which process is next.
        let has_ticket = first.is_some_and(|first| first.has_ticket);
        let takes_turns = !has_ticket && !want.is_plain_reader();
        let is_in_period = takes_turns && self.fairness.may_keep(now);
        if is_in_period {
            self.fairness.kept(now, true);
        } else if takes_turns {
            self.backs_off_until = now + self.fairness.end_period();
        }
        if first.is_none() || takes_turns && !is_in_period && self.list_view.has_rivals(now) {
            self.list_view.end_turn();
        }
        let (keeps, next) = (is_in_period && !self.list_view.must_yield(now), self.next_to_try());
        if keeps && next.is_some() && want.is_exclusive() {
            self.withheld = Some(release);
            out.push(Action::Withhold);
        } else {
            self.releases.record_own(number);
            self.list_view.released(now);
            // The replies to the release will show whether any rivals still listen.
            self.list_view.doubt_rivals(now);
            self.update_place(now);
        }
        let not_before = |profile| match want {
            _ if keeps && want.is_exclusive() => now,
            // The holders of other permits go on releasing them during the back-off.
            _ if keeps => self.backs_off_until,
            _ => self.others_go_first_until(profile, now),
        };
        let next = next.filter(|(_, profile)| try_at.max(not_before(*profile)) <= now);
        if let Some((position, profile)) = next {
            self.begin_attempt(position, profile, out);
        } else if first.is_some() {
            out.push(Action::ReportRelease { try_at });
        }
    }

    /// Handles a release that a quorum has published. `is_certain` is `false` if a subscription has only just begun, so
    /// that a release may merely have been missed.
    pub(super) fn released_by_another(
        &mut self,
        is_certain: bool,
        event_index: u64,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        let try_at = self.record_release(event_index, now);
        self.list_view.released(now);
        if is_certain && let Some((_, first)) = self.waiters.waiting().next() {
            self.backs_off_until = Moment::default();
            if first.profile.want.is_exclusive() {
                self.list_view.end_turn();
            }
        }
        self.wake_first(try_at, out);
    }

    /// Records a release. Returns when the first waiter should try.
    fn record_release(&mut self, event_index: u64, now: Moment) -> Moment {
        self.last_release = self.last_release.max(event_index);
        self.ahead = self.ahead.saturating_sub(1);
        self.interval = self.interval_after_release();
        if self.ahead > 1 { now + self.interval } else { now }
    }

    pub(super) fn wake_first(&mut self, try_at: Moment, out: &mut Actions<W, L>) {
        if self.has_waiters() {
            self.try_by(Some(try_at));
            out.push(Action::WakeTask);
        }
    }
}
