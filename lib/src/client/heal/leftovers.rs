//! Deletes [leftovers](crate::protocol::heal::leftover), like a holder deletes [stale](crate::protocol::stored::stale) keys.
//!
//! Invariant: values are deleted only up to a cutoff that a quorum of nodes without their owner has confirmed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::agenda::Agenda;
use super::cleanup::{Cleanup, RETRY_FOR};
use super::{Chore, Healer, confirm_cutoff};
use crate::client::group::Group;
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::hold::release::{slow_after, wait_for_release};
use crate::protocol::op::Hold;
use crate::protocol::stored::stale::{MOST_AHEAD, cutoff_at};
use crate::protocol::vote::Vote;

/// The most leftovers that a client searches for at once. Further ones stay until the lock's next holder deletes them.
const MAX_LEFTOVERS: usize = 1_024;
/// The most tries that are under way at once, apart from urgent ones. More would delay renewals on busy nodes.
const TRIES_AT_ONCE: usize = 16;
/// How often a search tries, with back-offs that double. A later try can succeed because a node was rebuilt meanwhile,
/// or because the owner has released a lock that it still held.
const TRIES: u32 = 7;
const FIRST_BACK_OFF: Duration = Duration::from_millis(50);

/// The leftovers that one client looks for. Each has a chore.
pub(crate) struct Leftovers {
    group: Arc<Group>,
    cleanup: Arc<Cleanup>,
    agenda: Arc<Agenda>,
    searches: Mutex<BTreeMap<SuspectedLeftover, Search>>,
    turns: Arc<Semaphore>,
}

#[derive(Clone, Copy, Default)]
struct Search {
    /// The number of tries since the leftover was last suspected.
    tries: u32,
    /// The highest sequence number that a node has shown.
    newer: u64,
    /// Whether a process that ends should wait for the next try.
    is_urgent: bool,
}

impl Leftovers {
    pub(super) fn new(group: &Arc<Group>, cleanup: &Arc<Cleanup>, agenda: &Arc<Agenda>) -> Self {
        Self {
            group: Arc::clone(group),
            cleanup: Arc::clone(cleanup),
            agenda: Arc::clone(agenda),
            searches: Mutex::default(),
            turns: Arc::new(Semaphore::new(TRIES_AT_ONCE)),
        }
    }

    /// The semaphore that limits how many tries run at once. `None` if the search is urgent, because it then does not
    /// wait.
    fn turns_for(&self, leftover: &SuspectedLeftover) -> Option<Arc<Semaphore>> {
        let is_urgent = self.searches.lock().get(leftover)?.is_urgent;
        (!is_urgent).then(|| Arc::clone(&self.turns))
    }

    /// Whether an urgent search has not made its first try.
    pub(crate) fn is_busy(&self) -> bool {
        self.searches.lock().values().any(|search| search.is_urgent)
    }

    /// Looks for a leftover, and deletes it.
    pub(crate) fn delete(&self, leftover: SuspectedLeftover, why: Suspicion) {
        let (newer, delay) = match why {
            Suspicion::Kept(number) => (number, Duration::ZERO),
            Suspicion::DeletedLate => (0, Duration::ZERO),
            Suspicion::Unexplained => (0, wait_for_release(self.group.env.settings.node_timeout)),
        };
        self.search(leftover, Search { newer, ..Search::default() }, delay);
    }

    /// Starts an urgent search for a leftover, because a request may have raised the sequence number of a value. No
    /// tombstone covers the raised number, and the former holder's process may be about to end.
    pub(crate) fn delete_raised(&self, hold: Hold<'_>) {
        // After this delay, a release that is under way counts as slow, and no longer reports that the lock was not
        // held if its values are gone.
        let delay = slow_after(self.group.env.settings.node_timeout);
        self.search(
            SuspectedLeftover::of(hold),
            Search { is_urgent: true, ..Search::default() },
            delay,
        );
    }

    fn search(&self, leftover: SuspectedLeftover, new: Search, delay: Duration) {
        let Some(now) = self.group.tokens.lock().nodes_time(self.group.now()) else { return };
        let newer = new.newer;
        // With fewer than three nodes, a quorum is all of them. And nodes refuse a cutoff that is far ahead of their
        // clocks, which a client with a wrong clock can cause.
        if self.group.nodes.len() < 3 || newer > now.plus(MOST_AHEAD).as_micros() {
            return;
        }
        let mut all = self.searches.lock();
        if let Some(search) = all.get_mut(&leftover) {
            let is_urgent = search.is_urgent || new.is_urgent;
            *search = Search { tries: 0, newer: search.newer.max(newer), is_urgent };
        } else if all.len() < MAX_LEFTOVERS {
            all.insert(leftover.clone(), new);
            drop(all);
            self.agenda.add(delay, Chore::Search(leftover, Vec::new()));
        }
    }

    /// Makes one try to delete the leftover, with a cutoff of at least `newer`. Returns whether the search is over.
    ///
    /// `awaited` has the nodes that failed in the last try, if the others had no value. While these are down, nothing is
    /// sent: an overload makes many undos late, and their searches would prolong it.
    async fn try_to_delete(
        &self,
        leftover: &SuspectedLeftover,
        newer: u64,
        awaited: &mut Vec<usize>,
    ) -> bool {
        if !awaited.is_empty() && !awaited.iter().any(|node| self.group.nodes[*node].serves()) {
            return false;
        }
        // Inspect before setting a cutoff: most suspicions are unfounded, and a cutoff also stops slow requests of
        // other owners.
        let found = self.group.ask(&leftover.inspect()).await;
        *awaited = (0..found.len()).filter(|node| found[*node].vote != Vote::Absent).collect();
        if !awaited.iter().all(|node| matches!(found[*node].vote, Vote::Failed(_))) {
            awaited.clear();
        }
        let exists = leftover.exists(&found);
        if exists != Some(true) {
            if let Some(time) = leftover.hidden_for(&found) {
                self.agenda.add(time, Chore::Suspect(leftover.clone()));
            }
            return exists.is_some();
        }
        let started = self.group.now();
        let Some(now) = self.group.tokens.lock().nodes_time(started) else { return false };
        let cutoff = cutoff_at(now, true).max(newer);
        let Some(replies) = confirm_cutoff(&self.group, &leftover.cut_off(cutoff)).await else {
            return false;
        };
        for (node, vote) in replies.counted().enumerate() {
            if !matches!(vote, Some(Vote::Extended { .. })) {
                self.cleanup.send(node, leftover.release(cutoff), RETRY_FOR, None);
            }
        }
        true
    }
}

/// Makes the next try of a search, after waiting until fewer than [`TRIES_AT_ONCE`] are under way. Returns the back-off
/// before another try, or `None` if the search is over.
pub(super) async fn search(
    healer: &Weak<Healer>,
    leftover: &SuspectedLeftover,
    awaited: &mut Vec<usize>,
) -> Option<Duration> {
    let turns = healer.upgrade()?.leftovers.turns_for(leftover);
    let _turn = if let Some(turns) = &turns { turns.acquire().await.ok() } else { None };
    let healer = healer.upgrade()?;
    let begin = |search: &mut Search| {
        if search.tries == 0 {
            awaited.clear();
        }
        search.tries += 1;
        search.newer
    };
    let newer = healer.leftovers.searches.lock().get_mut(leftover).map(begin)?;
    let is_done = healer.leftovers.try_to_delete(leftover, newer, awaited).await;
    let mut all = healer.leftovers.searches.lock();
    let search = all.get_mut(leftover)?;
    // This is zero if the leftover was suspected again during the try.
    let tries = search.tries;
    search.is_urgent &= tries == 0;
    if tries >= if is_done { 1 } else { TRIES } {
        all.remove(leftover);
        return None;
    }
    Some(FIRST_BACK_OFF * 2_u32.pow(tries))
}
