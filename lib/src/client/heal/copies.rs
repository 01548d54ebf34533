//! Stores held locks on the nodes that did not grant or extend them.
//!
//! A node lacks a lock if a rival tried at the same time, or if it did not answer. Such locks wait in one table,
//! and one chore of the healer copies them: it inspects the lock on all nodes (`protocol/heal/copies.rs`), and sends a copy
//! to those that lack it. It tries again after back-offs that grow, and when a node is back or has another server. Another
//! process may release the lock while a copy is under way, so the chore looks once more afterwards, and deletes such
//! copies. If another owner's value stays in the way, the chore deletes it (`copies/stale.rs`).
//!
//! Invariant: a copy is sent only within the validity of the lock, and its lease is the rest of that validity.

mod released;
mod stale;
mod table;

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::table::{CopyAction, CopyTable, Sent};
use super::agenda::Agenda;
use super::cleanup::{Cleanup, RETRY_FOR};
use super::leftovers::Leftovers;
use super::{Chore, Healer};
use crate::client::grant::validity::Validity;
use crate::client::group::Group;
use crate::client::group::broadcast::Broadcast;
use crate::clock::Moment;
use crate::names::{OwnerId, Resource};
use crate::protocol::heal::copies::{
    Confirmation, FIRST_BACK_OFF, has_ended, is_later, is_own, may_be_held, stray_copies,
};
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::members::servers::Servers;
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::{Fault, FaultKind, Vote};

/// The most inspections at once.
const MAX_INSPECTIONS: usize = 256;
/// The chore looks this often for nodes that are back.
const TICK: Duration = Duration::from_millis(50);
/// Locks whose validity has ended are removed this often.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// If too few nodes have answered a check of the copies, it is repeated at most this many times, after this back-off.
const MAX_REPEATS: u32 = 8;
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// A lock that a quorum has granted or extended.
#[derive(Clone)]
pub(crate) struct HeldLock {
    key: Resource,
    owner: OwnerId,
    min_hold: Duration,
    /// The validity of its grant, which ends with a release. `None` if the lock was extended by its name.
    validity: Option<Validity>,
    confirmation: Confirmation,
}

impl Deref for HeldLock {
    type Target = Confirmation;

    fn deref(&self) -> &Confirmation {
        &self.confirmation
    }
}

impl HeldLock {
    pub(crate) fn new(
        hold: Hold<'_>,
        validity: Option<Validity>,
        confirmation: Confirmation,
    ) -> Self {
        let (key, owner) = (hold.lock.clone(), hold.owner.clone());
        Self { key, owner, min_hold: hold.min_hold, validity, confirmation }
    }

    /// The rest of the validity.
    fn remaining(&self, now: Moment) -> Duration {
        let until = self.validity.as_ref().map_or(self.valid_until, Validity::of_any_section);
        until.saturating_since(now)
    }

    fn hold(&self) -> Hold<'_> {
        Hold {
            lock: &self.key,
            owner: &self.owner,
            share: self.share.as_ref(),
            min_hold: self.min_hold,
        }
    }

    /// The operation that stores a copy. `None` if the validity has ended.
    fn copy(&self, number: u64, now: Moment) -> Option<Op> {
        let lease = self.remaining(now);
        (!lease.is_zero())
            .then(|| self.hold().copy(number, self.acquired_at, lease, self.has_all_permits))
    }
}

/// A node that may lack a lock.
#[derive(Clone, Copy)]
pub(crate) struct Gap {
    node: usize,
    /// Whether the node has reported another owner's value.
    is_blocked: bool,
}

impl Gap {
    /// The node that has given this vote on an acquire or an extension.
    pub(crate) const fn after(node: usize, vote: &Vote) -> Self {
        Self { node, is_blocked: matches!(vote, Vote::Exists | Vote::Held { .. }) }
    }
}

/// The locks of one client that some nodes lack.
pub(crate) struct Copies {
    group: Arc<Group>,
    cleanup: Arc<Cleanup>,
    leftovers: Arc<Leftovers>,
    agenda: Arc<Agenda>,
    table: Mutex<CopyTable>,
    /// Copies that still need their check, although a later owner's lock has taken their place in the table.
    unchecked: Mutex<Vec<(HeldLock, Sent)>>,
    /// The checks to repeat, in the order of their times.
    undecided: Mutex<VecDeque<(Moment, CopyAction)>>,
    changed: Arc<Notify>,
}

impl Copies {
    pub(super) fn new(
        group: &Arc<Group>,
        cleanup: &Arc<Cleanup>,
        leftovers: &Arc<Leftovers>,
        agenda: &Arc<Agenda>,
    ) -> Self {
        Self {
            group: Arc::clone(group),
            cleanup: Arc::clone(cleanup),
            leftovers: Arc::clone(leftovers),
            agenda: Arc::clone(agenda),
            table: Mutex::default(),
            unchecked: Mutex::default(),
            undecided: Mutex::default(),
            changed: Arc::default(),
        }
    }

    /// Stops copying a lock, because it is being released. If the release names a `step`, the lock of a later step is
    /// still copied.
    pub(crate) fn cancel(&self, hold: Hold<'_>, step: Option<u64>) {
        let mut table = self.table.lock();
        if step.is_none_or(|step| table.number(hold) <= Some(step)) {
            table.remove(hold);
        }
    }

    /// Whether any lock is in its first tries.
    pub(crate) fn is_busy(&self) -> bool {
        self.table.lock().is_busy()
    }

    /// Copies the lock to a node soon.
    pub(crate) fn copy_later(&self, lock: HeldLock, gap: Gap) {
        let (now, is_up) = (self.group.now(), self.takes_copies(gap.node));
        let mut table = self.table.lock();
        if table.is_outdated(&lock) {
            return;
        }
        let displaced = table.displaced(&lock);
        let is_sooner = table.add(lock, gap, is_up, now) || displaced.is_some();
        let has_chore = std::mem::replace(&mut table.has_chore, true);
        self.unchecked.lock().extend(displaced);
        drop(table);
        if !has_chore {
            self.agenda.add(Duration::ZERO, Chore::Copy);
        } else if is_sooner {
            self.changed.notify_one();
        }
    }

    /// Sends a copy to a node. The caller must have taken the sequence `number` before the nodes last showed that the
    /// lock is held.
    pub(crate) fn send_copy(self: &Arc<Self>, lock: &HeldLock, node: usize, number: u64) {
        let now = self.group.now();
        let Some(op) = lock.copy(number, now) else { return };
        self.table.lock().sending(lock, node, number, now);
        let (weak, copied) = (Arc::downgrade(self), lock.clone());
        let not_after = now + self.group.env.settings.node_timeout.min(lock.remaining(now));
        let broadcast = Broadcast::with_late(not_after, move |node, reply| {
            if let Some(copies) = weak.upgrade() {
                copies.table.lock().replied(copied.hold(), node, &reply.vote);
            }
        });
        broadcast.send_to(&*self.group.nodes[node], node, op);
    }

    async fn take_step(self: &Arc<Self>, step: CopyAction) {
        match step {
            CopyAction::Copy { lock, refused_by, blocked } => {
                if let Some(node) = refused_by
                    && self.end_if_released(&lock, node).await
                {
                    return;
                }
                // A cutoff that waits for a silent node must not delay the copies.
                join(self.delete_stale(&lock, &blocked), self.try_to_copy(&lock)).await;
            }
            CopyAction::Check(lock, sent) => self.check_copies(lock, &sent).await,
        }
    }

    /// Makes one try to copy the lock: inspects it on all nodes, and sends the copies if it may still be held.
    async fn try_to_copy(self: &Arc<Self>, lock: &HeldLock) {
        let started = self.group.now();
        let mut broadcast = self.group.broadcast();
        broadcast.send(&self.group.nodes, &lock.hold().inspect());
        let mut replies = Replies::new(self.group.nodes.len(), started);
        let verdict = |replies: &Replies| may_be_held(replies.votes(), &lock.owner, lock.number);
        let mut is_held = broadcast.outcome(&*self.group.env.clock, &mut replies, verdict).await;
        // A reply that is still missing may show that the lock has ended, so wait for it. The wait is short, because a
        // node that hangs must not delay the copies.
        let is_missing = |replies: &Replies| {
            replies
                .votes()
                .take(64)
                .enumerate()
                .any(|(node, it)| it.is_none() && lock.nodes >> node & 1 == 1)
        };
        if is_held == Some(true) && is_missing(&replies) {
            let now = self.group.now();
            broadcast.wait_until(now + now.saturating_since(started).max(FIRST_BACK_OFF));
            broadcast
                .outcome(&*self.group.env.clock, &mut replies, |all| {
                    (!is_missing(all)).then_some(())
                })
                .await;
        }
        let has_lock = |vote: &Vote| is_own(vote, &lock.owner);
        let is_doubtful =
            is_held == Some(false) || has_ended(replies.votes(), &lock.owner, lock.nodes);
        if is_doubtful && replies.votes().flatten().any(has_lock) {
            is_held = self.is_held_on_voters(lock, &replies).await.or(is_held.filter(|it| *it));
            self.leftovers.delete(SuspectedLeftover::of(lock.hold()), Suspicion::Unexplained);
        }
        let now = self.group.now();
        let took = now.saturating_since(started);
        let lacking = self.table.lock().inspected(lock, is_held, took, now);
        // A copy would pin the value of a later request, which may still fail.
        let has_later =
            |node| replies.of(node).is_some_and(|it| is_later(&it.vote, &lock.owner, lock.number));
        for node in lacking.into_iter().filter(|node| self.takes_copies(*node) && !has_later(*node))
        {
            self.send_copy(lock, node, lock.number);
        }
    }

    /// Judges an inspection again, without the nodes that have just lost data or whose clocks have jumped.
    async fn is_held_on_voters(&self, lock: &HeldLock, inspection: &Replies) -> Option<bool> {
        let pings = self.group.ask_for(&Op::Ping, |_| false).await;
        let unknown = Vote::Failed(Fault::unsent(FaultKind::Unsuitable, ""));
        let votes = inspection.votes().zip(pings.voting());
        let votes: Vec<_> =
            votes.map(|(vote, votes)| vote.filter(|_| votes).or(Some(&unknown))).collect();
        if has_ended(votes.iter().copied(), &lock.owner, lock.nodes) {
            return Some(false);
        }
        may_be_held(votes, &lock.owner, lock.number)
    }

    /// Checks the copies that were sent. If nothing but these copies is left of the lock, it deletes them. If the lock
    /// is still held and a node has lost its copy in a failback, it copies the lock again.
    async fn check_copies(&self, lock: HeldLock, sent: &Sent) {
        let inspect = async || {
            let replies = self.group.ask(&lock.hold().inspect()).await;
            let is_copy = |node| sent.nodes.contains(&node);
            let left = stray_copies(replies.iter().map(|reply| &reply.vote), &lock.owner, is_copy);
            (replies, left)
        };
        let (mut replies, mut left) = inspect().await;
        if !left.is_empty() {
            // A copy may have a sequence number that no quorum knows. Once it is recorded, the owner's next acquire gets a
            // higher one, or the second inspection shows it.
            let is_recorded = self.group.record_step(&lock.key, sent.number).await.is_ok();
            (replies, left) = inspect().await;
            left.retain(|_| is_recorded);
        }
        // After the validity, the original keys may have expired although an extension has counted a copy.
        if lock.remaining(self.group.now()).is_zero() {
            return;
        }
        let own = replies.iter().filter(|reply| is_own(&reply.vote, &lock.owner)).count();
        if left.is_empty() && (1..self.group.quorum()).contains(&own) {
            self.leftovers.delete(SuspectedLeftover::of(lock.hold()), Suspicion::Unexplained);
        }
        let has_failed = replies.iter().any(|reply| matches!(reply.vote, Vote::Failed(_)));
        if own >= self.group.quorum() {
            // The old server may have the key of an earlier owner, or may not answer yet.
            let lacks = |vote: &Vote| !is_own(vote, &lock.owner) && *vote != Vote::NotALock;
            let may_lack = |node: usize| lacks(&replies[node].vote) || !self.takes_copies(node);
            for node in sent.stored.iter().filter(|node| may_lack(**node)) {
                self.copy_later(lock.clone(), Gap::after(*node, &Vote::Absent));
            }
        } else if left.is_empty() && has_failed && sent.repeats < MAX_REPEATS {
            let mut sent = sent.clone();
            sent.repeats += 1;
            let again = (self.group.now() + REPEAT_AFTER, CopyAction::Check(lock.clone(), sent));
            self.undecided.lock().push_back(again);
        }
        // This leaves no tombstone: the lock may still be valid, if some nodes have lost it and others are silent.
        let release = lock.hold().release(sent.number, true, false);
        for node in left {
            self.cleanup.send(node, release.clone(), RETRY_FOR, None);
        }
    }

    /// Whether a node can be reached, and the client's connection is not known to lead to its former server.
    fn takes_copies(&self, node: usize) -> bool {
        self.group.nodes[node].serves()
            && !self.group.maintenance.servers(|all| all.is_replaced(node))
    }
}

/// Copies locks until the table is empty. If the chore is dropped with its task, it begins again with all of them.
pub(super) async fn run(weak: &Weak<Healer>) {
    let mut steps = FuturesUnordered::new();
    let mut were_up: Option<Vec<bool>> = None;
    let (mut swept, mut last_returns) = (Moment::default(), 0);
    while let Some(healer) = weak.upgrade() {
        let are_up: Vec<_> =
            (0..healer.group.nodes.len()).map(|node| healer.copies.takes_copies(node)).collect();
        let (now, returns) =
            (healer.group.now(), healer.group.maintenance.servers(Servers::returns));
        let time = {
            let mut table = healer.copies.table.lock();
            let mut unchecked = healer.copies.unchecked.lock();
            let mut undecided = healer.copies.undecided.lock();
            let is_back = |were: &Vec<bool>| were.iter().zip(&are_up).any(|(was, is)| !was && *is);
            let has_returned = were_up.is_some() && returns != last_returns;
            if has_returned {
                table.doubt_copies();
            }
            if has_returned || were_up.as_ref().is_none_or(is_back) {
                table.wake_all(now + FIRST_BACK_OFF);
            }
            if swept + SWEEP_EVERY <= now {
                table.sweep(now);
                let is_checked = unchecked.is_empty() && undecided.is_empty();
                if were_up.is_some() && table.is_empty() && steps.is_empty() && is_checked {
                    table.has_chore = false;
                    return;
                }
                swept = now;
            }
            while steps.len() < MAX_INSPECTIONS
                && let Some(step) = unchecked
                    .pop()
                    .map(|(lock, sent)| CopyAction::Check(lock, sent))
                    .or_else(|| table.next_step(&are_up, now))
                    .or_else(|| {
                        undecided.front().filter(|(at, _)| *at <= now)?;
                        Some(undecided.pop_front()?.1)
                    })
            {
                let healer = Arc::clone(&healer);
                steps.push(async move { healer.copies.take_step(step).await });
            }
            let next = table.next_due().filter(|_| steps.len() < MAX_INSPECTIONS);
            next.map_or(TICK, |at| at.saturating_since(now).min(TICK))
        };
        (were_up, last_returns) = (Some(are_up), returns);
        // While the chore sleeps, it must not keep the client alive.
        let changed = Arc::clone(&healer.copies.changed);
        drop(healer);
        tokio::select! {
            biased;
            Some(()) = steps.next() => {}
            _ = tokio::time::timeout(time, changed.notified()) => {}
        }
    }
}
