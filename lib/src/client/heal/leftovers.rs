//! Finds and deletes [leftovers](crate::protocol::healing), and sends nodes the releases that they have missed.
//!
//! [`Leftovers`] deletes those of one lock, like a holder deletes [stale](crate::protocol::stored) keys. A [`Sweep`]
//! looks for them among all locks, and [`MissedReleases`] passes releases on.
//!
//! Invariant: values are deleted only up to a cutoff that a quorum of nodes without their owner has confirmed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::cleanup::{Cleanup, RETRY_FOR};
use super::{Agenda, Chore, Healer, confirm_cutoff};
use crate::client::group::Group;
use crate::clock::Moment;
use crate::cluster::Peers;
use crate::names::Resource;
use crate::protocol::healing::rebuild::tombstone::{HolderId, Tombstone};
use crate::protocol::healing::{Missed, SuspectedLeftover, Suspicion};
use crate::protocol::locks::hold::release::{slow_after, wait_for_release};
use crate::protocol::op::Hold;
use crate::protocol::quorum::Replies;
use crate::protocol::stored::{Entry, MOST_AHEAD, cutoff_at};
use crate::protocol::vote::{Fault, Vote};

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
    /// `awaited` has the nodes that failed in the last try, if the others had no value. While these are down, nothing
    /// is sent: an overload makes many undos late, and their searches would prolong it.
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

#[derive(Clone, Copy, Default)]
struct Search {
    /// The number of tries since the leftover was last suspected.
    tries: u32,
    /// The highest sequence number that a node has shown.
    newer: u64,
    /// Whether a process that ends should wait for the next try.
    is_urgent: bool,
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

/// Each page is read from all nodes. After a failure, the sweep waits for the back-off, and after this many failures it
/// gives up.
const MAX_FAILURES: u32 = 120;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// After each page, the sweep rests this many times as long as the page took.
const REST: u32 = 3;

/// A sweep looks once through all held locks for leftovers. This value records how far it has come.
///
/// When a process is killed, nobody repeats the undos and releases that a node has not executed. The process that
/// replaces it finds their values with a sweep, before a rebuild spreads them.
#[derive(Clone)]
pub(super) struct Sweep {
    prefix: String,
    /// The token clock when the sweep began. Later values may belong to requests that are still under way.
    before: u64,
    node: usize,
    cursor: u64,
    failures: u32,
}

impl Sweep {
    /// A sweep of the locks whose keys begin with `prefix`. `None` if the group has too few nodes for leftovers.
    pub(super) fn new(group: &Group, prefix: &str) -> Option<Self> {
        // With fewer nodes, a quorum is all of them.
        (group.nodes.len() >= 3).then(|| {
            let (prefix, before) = (prefix.to_owned(), group.number());
            Self { prefix, before, node: 0, cursor: 0, failures: 0 }
        })
    }

    /// Looks at the next page. Returns the back-off before the one after it, unless the sweep is over.
    pub(super) async fn advance(
        &mut self,
        group: &Group,
        leftovers: &Leftovers,
    ) -> Option<Duration> {
        let started = group.now();
        let Ok(next) = self.search_page(group, leftovers).await else {
            self.failures += 1;
            return (self.failures < MAX_FAILURES).then_some(RETRY_AFTER);
        };
        (self.node, self.cursor) = next.map_or((self.node + 1, 0), |next| (self.node, next));
        let back_off = group.now().saturating_since(started) * REST;
        (self.node < group.nodes.len()).then_some(back_off)
    }

    /// Looks at one page of a node's locks. Returns the next cursor, unless it was the last page.
    async fn search_page(
        &self,
        group: &Group,
        leftovers: &Leftovers,
    ) -> Result<Option<u64>, Fault> {
        let reader = |node| group.reader(node, group.env.settings.node_timeout);
        let (keys, next) = reader(self.node).find(&self.prefix, self.cursor).await?;
        let keys: Vec<_> = keys.into_iter().filter(|key| !key.is_reserved()).collect();
        if keys.is_empty() {
            return Ok(next);
        }
        let all = try_join_all((0..group.nodes.len()).map(|node| reader(node).read(&keys))).await?;
        for (index, key) in keys.iter().enumerate() {
            let values: Vec<_> = all.iter().map(|locks| locks[index].as_ref()).collect();
            for leftover in SuspectedLeftover::among(key, &values, self.before) {
                leftovers.delete(leftover, Suspicion::Unexplained);
            }
        }
        Ok(next)
    }
}

/// While a node is down, attempts that collide look like missed releases. So refused acquires search a lock's
/// tombstones only once in this time, and only for a limited number of locks.
const SEARCH_EVERY: Duration = Duration::from_secs(1);
const MAX_SEARCHES: usize = 256;

/// Finds the [releases that some nodes have missed](crate::protocol::healing), and sends them to these nodes, as a
/// rebuild does.
///
/// Invariant: a node gets a release only if another node has its tombstone. So the node can't tell it from the original
/// release arriving late.
pub(crate) struct MissedReleases {
    group: Arc<Group>,
    cleanup: Arc<Cleanup>,
    agenda: Arc<Agenda>,
    /// The locks for which refused acquires have just searched the tombstones, each with the time of its next search.
    searches: Mutex<BTreeMap<Resource, Moment>>,
}

impl MissedReleases {
    pub(super) fn new(group: &Arc<Group>, cleanup: &Arc<Cleanup>, agenda: &Arc<Agenda>) -> Self {
        Self {
            group: Arc::clone(group),
            cleanup: Arc::clone(cleanup),
            agenda: Arc::clone(agenda),
            searches: Mutex::default(),
        }
    }

    /// Returns whether a search for this lock may begin now, and records it if so.
    pub(crate) fn begin_search(&self, lock: &Resource, now: Moment) -> bool {
        let mut recent = self.searches.lock();
        recent.retain(|_, next| *next > now);
        let may_begin = recent.len() < MAX_SEARCHES && !recent.contains_key(lock);
        if may_begin {
            recent.insert(lock.clone(), now + SEARCH_EVERY);
        }
        may_begin
    }

    /// Sends nodes the release that they have missed, if the `replies` to an acquire show old values of the same owner.
    /// That takes one round trip. When this returns, the releases are sent, so they precede the next round.
    pub(crate) async fn pass_on_own(&self, hold: Hold<'_>, replies: &Replies) {
        let Some(Missed { answered, suspects }) = Missed::by_owner(replies) else { return };
        let holder = HolderId::of(hold.owner.as_str(), hold.share.map(|permits| &**permits));
        let (key, timeout) =
            (Arc::from([holder.key(hold.lock)]), self.group.env.settings.node_timeout);
        let found =
            join_all(answered.iter().map(|node| self.group.reader(*node, timeout).read(&key)))
                .await;
        let found = found.iter().flatten().flatten().flatten();
        let tombstones: Vec<_> = found.filter_map(|it| Tombstone::read(&it.value)).collect();
        for node in suspects {
            if let Some(&Vote::Newer { number }) = replies.of(node).map(|reply| &reply.vote)
                && tombstones.iter().any(|it| it.covers(Entry::Pinned { number, since: number }))
            {
                self.cleanup.send(node, holder.release(hold.lock, number), RETRY_FOR, None);
            }
        }
    }

    /// Sends nodes the releases of this lock that they have missed, whoever the owner was. When this returns, the
    /// releases are sent.
    pub(crate) async fn pass_on(&self, lock: &Resource, missed: &Missed) {
        let reader = |node: &usize| self.group.reader(*node, self.group.env.settings.node_timeout);
        let clients = missed.answered.iter().map(reader).collect();
        let peers = Peers { clients, nodes: self.group.nodes.len(), target: None };
        let witnesses = peers.witness(std::slice::from_ref(lock)).await.unwrap_or_default();
        for (peer, release) in witnesses.into_iter().flat_map(|witness| witness.missed) {
            let node = missed.answered[peer];
            if missed.suspects.contains(&node) {
                self.cleanup.send(node, release, RETRY_FOR, None);
            }
        }
    }

    /// Passes the releases on in the background.
    pub(crate) fn pass_on_later(&self, lock: Resource, missed: Missed) {
        self.agenda.add(Duration::ZERO, Chore::PassOn(lock, missed));
    }
}
