//! One timer for all releases that some node has not answered. If the answer is still missing when the timer rings, the
//! release stores a [tombstone](crate::protocol::rebuild::tombstone).

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::Chore;
use super::agenda::Agenda;
use crate::client::group::Group;
use crate::clock::Moment;

/// A release that waits for replies. It is dropped when the last node has answered, so a dead weak reference means that
/// nothing is overdue.
pub(crate) trait PendingRelease: Send + Sync {
    fn overdue(self: Arc<Self>);
}

/// The releases of one client that have returned before all nodes have answered.
pub(crate) struct Overdue {
    group: Arc<Group>,
    agenda: Arc<Agenda>,
    state: Mutex<Unanswered>,
}

#[derive(Default)]
struct Unanswered {
    /// Each release with the time at which it becomes overdue.
    releases: VecDeque<(Moment, Weak<dyn PendingRelease>)>,
    has_chore: bool,
    /// The last release that became overdue. As long as it is alive, some node has still not answered it.
    last: Option<Weak<dyn PendingRelease>>,
}

impl Overdue {
    pub(super) fn new(group: &Arc<Group>, agenda: &Arc<Agenda>) -> Self {
        Self { group: Arc::clone(group), agenda: Arc::clone(agenda), state: Mutex::default() }
    }

    /// Tells a release at the time `due` that it is overdue, unless all nodes have answered it by then. If a node still
    /// owes the answer to an earlier overdue release, it does so at once, because the process may end before `due`.
    pub(crate) fn check_at(&self, due: Moment, release: Weak<dyn PendingRelease>) {
        let mut state = self.state.lock();
        if state.last.as_ref().is_some_and(|last| last.strong_count() > 0) {
            drop(state);
            return report(&release);
        }
        while state.releases.front().is_some_and(|(_, first)| first.strong_count() == 0) {
            state.releases.pop_front();
        }
        state.releases.push_back((due, release));
        if !std::mem::replace(&mut state.has_chore, true) {
            drop(state);
            self.agenda.add(self.group.remaining(due), Chore::CheckOverdue);
        }
    }

    /// Tells each release whose time has come that it is overdue. Returns the time until the next one is due, if any is
    /// left.
    pub(super) fn check(&self) -> Option<Duration> {
        loop {
            let mut state = self.state.lock();
            let next = state.releases.front().map(|(due, _)| self.group.remaining(*due));
            state.has_chore = next.is_some();
            if next != Some(Duration::ZERO) {
                return next;
            }
            let (_, release) = state.releases.pop_front()?;
            drop(state);
            report(&release);
            if release.strong_count() > 0 {
                self.state.lock().last = Some(release);
            }
        }
    }
}

fn report(release: &Weak<dyn PendingRelease>) {
    if let Some(pending) = release.upgrade() {
        pending.overdue();
    }
}
