//! Connects the waiters of this process with its [place](super::super::standing) on the waiting list of all processes.
//!
//! Invariant: a process does not wait on the list while those ahead may wait for one of its requests.

use std::time::Duration;

use super::{Action, Actions, Profile, WaitQueue};
use crate::protocol::wait::list::ListCall;
use crate::protocol::wait::progress::FailedAttempt;
use crate::protocol::wait::standing::Order;
use crate::time::Moment;

/// A subscription ends this soon after it was last needed, because other processes take each subscriber for a waiter.
pub(super) const LISTEN: Duration = Duration::from_millis(100);

/// How the process has come to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// The nodes have refused a request, and the process has not had the lock since.
    Refused,
    /// It has yielded to others, and the lock may well be free. It does not listen to releases yet: two processes that never meet
    /// would otherwise take each other for rivals for ever.
    Asking,
    /// It has had the lock, and must wait for it again.
    Again,
}

impl Arrival {
    pub(super) const fn of(has_tried: bool, must_yield: bool) -> Self {
        match (has_tried, must_yield) {
            (true, _) => Self::Refused,
            (false, true) => Self::Asking,
            (false, false) => Self::Again,
        }
    }

    /// Records that the lock is taken.
    pub(super) fn must_wait(&mut self) {
        if *self == Self::Asking {
            *self = Self::Again;
        }
    }
}

impl<W: Clone, L> WaitQueue<W, L> {
    /// Whether a new request must join the queue without an attempt.
    pub(crate) fn must_yield(&self, now: Moment) -> bool {
        self.list_view.must_yield(now)
    }

    pub(crate) fn has_rivals(&self, now: Moment) -> bool {
        self.list_view.has_rivals(now)
    }

    /// When the subscriptions to releases end; `None` while they are needed.
    pub(crate) const fn listens_until(&self) -> Option<Moment> {
        self.listens_until
    }

    /// When the subscriptions to calls end; `None` while they are needed.
    pub(crate) fn takes_calls_until(&self) -> Option<Moment> {
        (!self.has_waiters()).then(|| self.idle_since + LISTEN)
    }

    /// Whether this first waiter must wait for the processes ahead on the list. A plain reader need not, because it
    /// keeps no other reader out.
    pub(super) fn follows_list(&self, first: Profile) -> bool {
        let hides_ticket = !first.has_ticket && self.waiters.any_has_ticket();
        !first.want.is_plain_reader() && !hides_ticket && !self.waiters.any_blocks_others()
    }

    /// Takes or leaves the place, and decides whether to listen to releases.
    pub(super) fn update_place(&mut self, now: Moment) {
        let first = self.waiters.first().and_then(|it| Some((it, self.waiters.get(it)?.profile)));
        // The process takes no place if it reaches no quorum, because others must not wait for it then. Nor does it
        // while it has a reservation for permits, because others must not wait for the permits that the reservation
        // leaves to them.
        let is_refused = self.last.as_ref().is_none_or(FailedAttempt::is_contended);
        let reserves =
            |position, it: Profile| it.want.count() > 0 && self.waiters.blocks_others(position);
        match first {
            Some((position, profile)) if is_refused && !reserves(position, profile) => {
                let order = match self.entry {
                    _ if profile.has_ticket => Order::Ticket(position.0),
                    Arrival::Refused => Order::Since(position.0),
                    Arrival::Asking | Arrival::Again => Order::Last,
                };
                self.list_view.line_up(order, profile.want.total(), now);
            }
            _ => self.list_view.leave(),
        }
        self.listens_until = match first {
            Some((_, first)) if self.list_view.is_far_back() && self.follows_list(first) => {
                Some(Moment::default())
            }
            Some(_) if self.entry != Arrival::Asking => None,
            _ => self.listens_until.or(Some(now + LISTEN)),
        };
    }

    pub(super) fn begin_turn(&mut self, now: Moment) {
        self.list_view.won(now);
        if self.entry == Arrival::Refused {
            self.entry = Arrival::Again;
        }
    }

    /// Records how many processes have received a release. `subscribers` includes this process.
    pub(super) fn published_to(&mut self, subscribers: u32) {
        self.fairness.published_to(subscribers);
        if subscribers > 1 {
            self.list_view.saw_rivals();
        }
    }

    pub(super) fn called(
        &mut self,
        node: usize,
        call: ListCall,
        now: Moment,
        out: &mut Actions<W, L>,
    ) {
        let Some(should_try) = self.list_view.called(node, call, now) else { return };
        if should_try {
            self.ahead = 0;
            self.try_by(Some(now));
        }
        if !call.admits() {
            self.entry.must_wait();
        }
        if (should_try && call.has_rivals || !call.admits()) && self.list_view.must_yield(now) {
            self.fairness.record_yield();
            self.backs_off_until = Moment::default();
        }
        out.push(Action::WakeTask);
    }
}
