//! Stores the [tombstone](crate::core::rebuild::tombstone) of a release that a node has not answered in time.
//!
//! Such a node may not have failed, so the release is not repeated. But a rebuild would copy its value meanwhile.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::clock::Moment;
use crate::core::op::Op;
use crate::redlock::Inner;

/// A release that exists for as long as a node has not answered it.
pub(crate) trait Unanswered: Send + Sync {
    /// Notes that it is overdue. Returns its operation with this number.
    fn overdue(&self, up_to: u64) -> Op;
}

/// The releases of one client that have returned before all nodes have answered.
#[derive(Default)]
pub(crate) struct Overdue(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each with the end of its time, and its number.
    releases: VecDeque<(Moment, Weak<dyn Unanswered>, u64)>,
    has_task: bool,
    /// The last one that was not answered by its time. While it exists, a node is silent.
    last: Option<Weak<dyn Unanswered>>,
}

impl Inner {
    /// Stores the tombstone of a release, unless all nodes have answered it at the time `due`. Beside a node that
    /// is silent already, it does so at once: the process may end before that time.
    pub(crate) fn bury_if_overdue(
        self: &Arc<Self>,
        due: Moment,
        release: Weak<dyn Unanswered>,
        up_to: u64,
    ) {
        let mut state = self.overdue.0.lock();
        if state.last.as_ref().is_some_and(|last| last.strong_count() > 0) {
            drop(state);
            return self.bury_overdue(&release, up_to);
        }
        while state.releases.front().is_some_and(|(_, first, _)| first.strong_count() == 0) {
            state.releases.pop_front();
        }
        state.releases.push_back((due, release, up_to));
        if !std::mem::replace(&mut state.has_task, true) {
            drop(state);
            let client = Arc::downgrade(self);
            self.background.spawn(move || run(Weak::clone(&client)));
        }
    }

    fn bury_overdue(&self, release: &Weak<dyn Unanswered>, up_to: u64) {
        if let Some(unanswered) = release.upgrade() {
            self.cleanup.bury(&unanswered.overdue(up_to));
        }
    }
}

/// Ends when no release is left. While it sleeps, it does not keep the client alive.
async fn run(client: Weak<Inner>) {
    while let Some(inner) = client.upgrade() {
        let now = inner.clock.now();
        let (first, next) = {
            let mut state = inner.overdue.0.lock();
            let is_due = state.releases.front().is_some_and(|(due, ..)| *due <= now);
            let first = is_due.then(|| state.releases.pop_front()).flatten();
            let next = state.releases.front().map(|(due, ..)| due.saturating_since(now));
            state.has_task = next.is_some();
            (first, next)
        };
        if let Some((_, release, up_to)) = first {
            inner.bury_overdue(&release, up_to);
            if release.strong_count() > 0 {
                inner.overdue.0.lock().last = Some(release);
            }
        }
        drop(inner);
        match next {
            Some(time) if time.is_zero() => {}
            Some(time) => tokio::time::sleep(time).await,
            None => return,
        }
    }
}
