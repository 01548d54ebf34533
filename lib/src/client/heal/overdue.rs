//! One timer for all releases that a node has not answered. They store a [tombstone](crate::protocol::rebuild::tombstone)
//! when it is due.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::Chore;
use super::agenda::Agenda;
use crate::client::group::Group;
use crate::clock::Moment;

/// A release that exists for as long as a node has not answered it.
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
    /// Each with the end of its time.
    releases: VecDeque<(Moment, Weak<dyn PendingRelease>)>,
    has_chore: bool,
    /// The last one that was not answered by its time. While it exists, a node is silent.
    last: Option<Weak<dyn PendingRelease>>,
}

impl Overdue {
    pub(super) fn new(group: &Arc<Group>, agenda: &Arc<Agenda>) -> Self {
        Self { group: Arc::clone(group), agenda: Arc::clone(agenda), state: Mutex::default() }
    }

    /// Tells a release that it is overdue, unless all nodes have answered it at the time `due`. Beside a node that
    /// is silent already, it does so at once: the process may end before that time.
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

    /// Tells the releases whose time is over. Returns the time until the next one, if any is left.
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
