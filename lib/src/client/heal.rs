//! Cleans up what requests leave on the nodes. The *healer* repeats undos and releases, copies held locks to the nodes
//! that lack them, and deletes the values of owners that are gone.
//!
//! This work outlives the request that has caused it. Only undos and releases also outlive the client.
//! Each job has its own type. All that can't be done at once is a [`Chore`] in one table, and one task does these (`heal/agenda.rs`).

mod agenda;
pub(crate) mod cleanup;
pub(crate) mod copies;
mod leftovers;
mod missed;
pub(crate) mod overdue;
mod sweep;

use std::sync::{Arc, Weak};
use std::time::Duration;

use self::agenda::Agenda;
use self::cleanup::{Cleanup, CleanupQueue};
use self::copies::Copies;
use self::leftovers::Leftovers;
use self::missed::MissedReleases;
use self::overdue::Overdue;
use self::sweep::Sweep;
use super::group::Group;
use crate::names::Resource;
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::heal::missed::Missed;
use crate::protocol::op::Op;
use crate::protocol::quorum::hold_outcome::{Counts, HoldOutcome};
use crate::protocol::quorum::replies::Replies;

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
