//! Cleans up what requests leave on the nodes. The *healer* repeats undos and releases, copies held locks to the nodes
//! that lack them, and deletes the values of owners that are gone.
//!
//! This work outlives the request that has caused it. Only undos and releases also outlive the client.
//! Each job has its own type. All that can't be done at once is a [`Chore`] in the [`Agenda`], whose one task does the
//! chores.

pub(crate) mod cleanup;
pub(crate) mod copies;
mod leftovers;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::cleanup::{Cleanup, CleanupQueue, Overdue};
use self::copies::Copies;
use self::leftovers::{Leftovers, MissedReleases, Sweep};
use super::group::Group;
use crate::clock::{Clock, Moment};
use crate::environment::Environment;
use crate::names::Resource;
use crate::protocol::healing::{Missed, SuspectedLeftover, Suspicion};
use crate::protocol::op::Op;
use crate::protocol::quorum::{Counts, HoldOutcome, Replies};

/// Does this work for one group of nodes.
pub(crate) struct Healer {
    pub(crate) group: Arc<Group>,
    pub(crate) cleanup: Arc<Cleanup>,
    pub(crate) overdue: Overdue,
    pub(crate) copies: Arc<Copies>,
    pub(crate) leftovers: Arc<Leftovers>,
    pub(crate) missed: MissedReleases,
    listener: Weak<dyn ReleaseListener>,
    agenda: Arc<Agenda>,
}

impl Healer {
    pub(crate) fn new(group: &Arc<Group>, listener: Weak<dyn ReleaseListener>) -> Arc<Self> {
        Arc::new_cyclic(|healer| {
            let agenda = Agenda::new(&group.env, healer);
            let cleanup = Arc::new(Cleanup::new(&group.nodes, &group.env, healer, &agenda));
            let leftovers = Arc::new(Leftovers::new(group, &cleanup, &agenda));
            Self {
                group: Arc::clone(group),
                overdue: Overdue::new(group, &agenda),
                copies: Arc::new(Copies::new(group, &cleanup, &leftovers, &agenda)),
                missed: MissedReleases::new(group, &cleanup, &agenda),
                cleanup,
                leftovers,
                listener,
                agenda,
            }
        })
    }

    /// Begins a sweep of the locks whose keys begin with `prefix`.
    pub(crate) fn sweep(&self, prefix: &str) {
        if let Some(sweep) = Sweep::new(&self.group, prefix) {
            self.agenda.add(Duration::ZERO, Chore::Sweep(sweep));
        }
    }

    /// Whether a copy or an urgent search for a leftover is in its first tries. The end of a program waits for those.
    pub(crate) fn is_busy(&self) -> bool {
        self.copies.is_busy() || self.leftovers.is_busy()
    }
}

/// Sends a cutoff to all nodes. Returns their replies if a quorum has confirmed it, so that no round up to it can
/// win any more. Only then may a stale value or a leftover be deleted.
async fn confirm_cutoff(group: &Group, cut_off: &Op) -> Option<Replies> {
    let (outcome, replies) =
        group.ask_until(cut_off, |all| Counts::of(all.counted()).extend()).await;
    (outcome == Some(HoldOutcome::Done)).then_some(replies)
}

/// One piece of the healer's work.
#[derive(Clone)]
enum Chore {
    /// Sends a node the undos and releases again that it has failed to execute.
    Repeat(Arc<CleanupQueue>),
    /// Copies held locks until no node lacks one.
    Copy,
    /// Finds the releases that a node has not answered in time, so that they can store their tombstones.
    CheckOverdue,
    /// Makes one try to delete a leftover. The indexes are those of the nodes that failed in the last try.
    Search(SuspectedLeftover, Vec<usize>),
    /// Begins a new search for a leftover.
    Suspect(SuspectedLeftover),
    /// Sends all nodes the release that another process has begun.
    Forward(Op),
    /// Sends nodes the releases of a lock that they have missed.
    PassOn(Resource, Missed),
    /// Looks for leftovers in one page of a node's locks.
    Sweep(Sweep),
}

impl Chore {
    /// Does the chore once. Returns the chore that follows it, and the delay before that one. If the client was
    /// dropped, so that the `healer` is gone, only undos and releases are still repeated.
    async fn perform(self, healer: &Weak<Healer>) -> Option<(Duration, Self)> {
        match self {
            Self::Repeat(queue) => return Some((queue.repeat().await?, Self::Repeat(queue))),
            Self::Copy => copies::run(healer).await,
            Self::CheckOverdue => {
                return Some((healer.upgrade()?.overdue.check()?, Self::CheckOverdue));
            }
            Self::Search(leftover, mut awaited) => {
                let back_off = leftovers::search(healer, &leftover, &mut awaited).await?;
                return Some((back_off, Self::Search(leftover, awaited)));
            }
            Self::Suspect(leftover) => {
                healer.upgrade()?.leftovers.delete(leftover, Suspicion::Unexplained);
            }
            Self::Forward(release) => healer.upgrade()?.cleanup.send_to_all(&release),
            Self::PassOn(lock, missed) => healer.upgrade()?.missed.pass_on(&lock, &missed).await,
            Self::Sweep(mut sweep) => {
                let healer = healer.upgrade()?;
                let back_off = sweep.advance(&healer.group, &healer.leftovers).await?;
                return Some((back_off, Self::Sweep(sweep)));
            }
        }
        None
    }
}

/// Learns from the replies to releases that other processes wait for a lock.
pub(crate) trait ReleaseListener: Send + Sync {
    /// Reports that this node has published one of the client's releases, and how many subscribers have received it.
    fn published_to(self: Arc<Self>, key: &Resource, node: usize, subscribers: u32);
}

/// The table of the healer's chores, and the one task that does them. They run side by side, so none delays another.
///
/// Invariant: a chore stays in the table until it is done. So a task that is dropped with its runtime can begin again.
struct Agenda {
    environment: Arc<Environment>,
    healer: Weak<Healer>,
    /// The task owns the table, and ends when that is empty.
    table: Mutex<Weak<Table>>,
}

impl Agenda {
    fn new(environment: &Arc<Environment>, healer: &Weak<Healer>) -> Arc<Self> {
        let (environment, healer) = (Arc::clone(environment), Weak::clone(healer));
        Arc::new(Self { environment, healer, table: Mutex::default() })
    }

    /// Adds a chore that begins after this `delay`, and starts the task if none runs.
    fn add(&self, delay: Duration, chore: Chore) {
        let (clock, mut present) = (&self.environment.clock, self.table.lock());
        if let Some(table) = present.upgrade() {
            let mut chores = table.chores.lock();
            // The task of an empty table is about to end.
            if !chores.all.is_empty() {
                chores.add(&**clock, delay, chore);
                return table.added.notify_one();
            }
        }
        let mut chores = Chores::default();
        chores.add(&**clock, delay, chore);
        let table = Arc::new(Table {
            clock: Arc::clone(clock),
            chores: chores.into(),
            added: Notify::new(),
        });
        *present = Arc::downgrade(&table);
        drop(present);
        let healer = Weak::clone(&self.healer);
        self.environment
            .background
            .spawn(move || run_chores(Arc::clone(&table), Weak::clone(&healer)));
    }
}

struct Table {
    clock: Arc<dyn Clock>,
    chores: Mutex<Chores>,
    added: Notify,
}

impl Table {
    /// Does a chore at its time, and replaces it by the one that follows it.
    async fn work(
        &self,
        number: u64,
        (due, chore): (Option<Moment>, Chore),
        healer: &Weak<Healer>,
    ) {
        if let Some(due) = due {
            tokio::time::sleep(due.saturating_since(self.clock.now())).await;
        }
        // The box is allocated only now, so that a chore that waits stays small. A chore that panics must not end the
        // others.
        let next = AssertUnwindSafe(Box::pin(chore.perform(healer))).catch_unwind().await;
        let mut chores = self.chores.lock();
        if let Ok(Some((delay, next))) = next {
            chores.add(&*self.clock, delay, next);
        }
        let done = chores.all.remove(&number);
        drop(chores);
        drop(done);
    }
}

#[derive(Default)]
struct Chores {
    /// Each chore with the time at which it is due, in the order in which they were added. A chore without a time
    /// begins at once.
    all: BTreeMap<u64, (Option<Moment>, Chore)>,
    last_number: u64,
}

impl Chores {
    fn add(&mut self, clock: &dyn Clock, delay: Duration, chore: Chore) {
        self.last_number += 1;
        self.all.insert(self.last_number, ((!delay.is_zero()).then(|| clock.now() + delay), chore));
    }
}

/// Does the chores until the table is empty. The reference to the healer is weak, so that chores that wait don't keep
/// the client alive.
async fn run_chores(table: Arc<Table>, healer: Weak<Healer>) {
    let (mut running, mut last_begun) = (FuturesUnordered::new(), 0);
    loop {
        for (&number, chore) in table.chores.lock().all.range(last_begun + 1..) {
            running.push(table.work(number, chore.clone(), &healer));
            last_begun = number;
        }
        tokio::select! {
            biased;
            done = running.next() => if done.is_none() { return },
            () = table.added.notified() => {}
        }
    }
}
