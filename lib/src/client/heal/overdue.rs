//! One timer for all releases that a node has not answered. They store a [tombstone](crate::protocol::rebuild::tombstone)
//! when it is due.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Healer;
use crate::clock::Moment;

/// A release that exists for as long as a node has not answered it.
pub(crate) trait Unanswered: Send + Sync {
    fn overdue(self: Arc<Self>);
}

/// The releases of one client that have returned before all nodes have answered.
#[derive(Default)]
pub(crate) struct Overdue(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each with the end of its time.
    releases: VecDeque<(Moment, Weak<dyn Unanswered>)>,
    has_task: bool,
    /// The last one that was not answered by its time. While it exists, a node is silent.
    last: Option<Weak<dyn Unanswered>>,
}

impl Healer {
    /// Tells a release that it is overdue, unless all nodes have answered it at the time `due`. Beside a node that
    /// is silent already, it does so at once: the process may end before that time.
    pub(crate) fn check_at(self: &Arc<Self>, due: Moment, release: Weak<dyn Unanswered>) {
        let mut state = self.overdue.0.lock();
        if state.last.as_ref().is_some_and(|last| last.strong_count() > 0) {
            drop(state);
            return report(&release);
        }
        while state.releases.front().is_some_and(|(_, first)| first.strong_count() == 0) {
            state.releases.pop_front();
        }
        state.releases.push_back((due, release));
        if !std::mem::replace(&mut state.has_task, true) {
            drop(state);
            let client = Arc::downgrade(self);
            self.group.background.spawn(move || run(Weak::clone(&client)));
        }
    }
}

fn report(release: &Weak<dyn Unanswered>) {
    if let Some(unanswered) = release.upgrade() {
        unanswered.overdue();
    }
}

/// Ends when no release is left. While it sleeps, it does not keep the client alive.
async fn run(client: Weak<Healer>) {
    while let Some(healer) = client.upgrade() {
        let now = healer.group.clock.now();
        let (first, next) = {
            let mut state = healer.overdue.0.lock();
            let is_due = state.releases.front().is_some_and(|(due, ..)| *due <= now);
            let first = is_due.then(|| state.releases.pop_front()).flatten();
            let next = state.releases.front().map(|(due, ..)| due.saturating_since(now));
            state.has_task = next.is_some();
            (first, next)
        };
        if let Some((_, release)) = first {
            report(&release);
            if release.strong_count() > 0 {
                healer.overdue.0.lock().last = Some(release);
            }
        }
        drop(healer);
        match next {
            Some(time) if time.is_zero() => {}
            Some(time) => tokio::time::sleep(time).await,
            None => return,
        }
    }
}
