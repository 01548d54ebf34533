//! Stores held locks on the nodes that did not grant or extend them.
//!
//! A node lacks a lock if a rival tried at the same time, or if it did not answer. Such locks wait in one table,
//! and one chore of the healer copies them: it inspects the lock on all nodes (`protocol/healing.rs`), and sends a copy
//! to those that lack it. It tries again after back-offs that grow, and when a node is back or has another server.
//! Another process may release the lock while a copy is under way, so the chore looks once more afterwards, and deletes
//! such copies. If another owner's value stays in the way, the chore deletes it.
//!
//! [`Copies`] sends the commands, and the [`CopyTable`] decides on the next step for each [`HeldLock`].
//!
//! Invariant: a copy is sent only within the validity of the lock, and its lease is the rest of that validity.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::cleanup::{Cleanup, RETRY_FOR};
use super::leftovers::Leftovers;
use super::{Agenda, Chore, Healer};
use crate::client::grant::Validity;
use crate::client::group::Group;
use crate::client::group::driver::Broadcast;
use crate::client::heal::confirm_cutoff;
use crate::clock::Moment;
use crate::names::{OwnerId, Resource};
use crate::protocol::healing::rebuild::SETTLE_TIME;
use crate::protocol::healing::rebuild::tombstone::{HolderId, Tombstone};
use crate::protocol::healing::{
    Blocked, Confirmation, FIRST_BACK_OFF, SuspectedLeftover, Suspicion, has_ended, is_later,
    is_own, may_be_held, next_back_off, stray_copies,
};
use crate::protocol::locks::hold::release::{slow_after, wait_for_release};
use crate::protocol::members::recovery::Servers;
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::Replies;
use crate::protocol::stored::{Entry, cutoff_at};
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

impl Deref for HeldLock {
    type Target = Confirmation;

    fn deref(&self) -> &Confirmation {
        &self.confirmation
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
            // A copy may have a sequence number that no quorum knows. Once it is recorded, the owner's next acquire
            // gets a higher one, or the second inspection shows it.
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

/// How long the healer waits before it forwards the release. The other process's own release should arrive first, or
/// that process would be told that the lock was not held. Meanwhile, the tombstone keeps rebuilds from copying the
/// lock.
const FORWARD_AFTER: Duration = Duration::from_secs(2);

/// Ends the copies of a lock that another process has released, although some nodes still have it.
impl Copies {
    /// Looks for the lock's tombstone on a node that has refused a copy, and returns whether it is there. If so, the
    /// copying stops, and the healer later sends the release to all nodes.
    async fn end_if_released(&self, lock: &HeldLock, node: usize) -> bool {
        if !self.takes_copies(node) {
            return false;
        }
        let holder = HolderId::of(lock.owner.as_str(), lock.share.as_deref());
        let timeout = self.group.env.settings.node_timeout;
        let reader = self.group.reader(node, timeout);
        let found = reader.read(&[holder.key(&lock.key)]).await.unwrap_or_default();
        let mut tombstones = found.iter().flatten().filter_map(|it| Tombstone::read(&it.value));
        if !tombstones
            .any(|it| it.covers(Entry::Pinned { number: lock.number, since: lock.acquired_at }))
        {
            return false;
        }
        self.table.lock().inspected(lock, Some(false), Duration::ZERO, self.group.now());
        let delay = wait_for_release(timeout).max(FORWARD_AFTER);
        self.agenda.add(delay, Chore::Forward(holder.release(&lock.key, lock.number)));
        true
    }
}

/// A new holder waits at most this long for the previous holder's release to arrive. The wait is short, because one
/// more failed node could cost the new holder its lock.
const LONGEST_WAIT: Duration = Duration::from_millis(50);

/// Deletes the stale values that prevent a holder from storing its copies (`protocol/stored.rs`).
impl Copies {
    /// Deletes the stale values on the `blocked` nodes.
    async fn delete_stale(self: &Arc<Self>, lock: &HeldLock, blocked: &[usize]) {
        if !blocked.is_empty() {
            // The previous holder's release may be under way. If it found its values gone before it counts as slow, it
            // would report that the lock was not held.
            let slow = slow_after(self.group.env.settings.node_timeout).min(LONGEST_WAIT);
            let rest = if slow > FIRST_BACK_OFF {
                slow.saturating_sub(self.group.age(lock.acquired_at).max(FIRST_BACK_OFF))
            } else {
                Duration::ZERO
            };
            if !rest.is_zero() {
                tokio::time::sleep(rest).await;
            }
            self.delete_overtaken(lock, blocked);
            self.delete_up_to_a_cutoff(lock, blocked).await;
        }
    }

    /// Deletes the keys of attempts whose tokens are not above that of the grant.
    fn delete_overtaken(&self, lock: &HeldLock, blocked: &[usize]) {
        let Some(token) = lock.token else { return };
        let (owner, acquired_at) = (lock.owner.clone(), lock.acquired_at);
        let delete = Op::DeleteOvertaken { lock: lock.key.clone(), owner, token, acquired_at };
        let broadcast = self.group.broadcast();
        for node in blocked {
            broadcast.send_to(&*self.group.nodes[*node], *node, delete.clone());
        }
    }

    /// Sets a cutoff on all nodes. If a quorum confirms it, deletes the values up to it, and copies the lock.
    async fn delete_up_to_a_cutoff(self: &Arc<Self>, lock: &HeldLock, blocked: &[usize]) {
        let started = self.group.now();
        let Some(time) = self.group.tokens.lock().nodes_time(started) else { return };
        let number = cutoff_at(time, lock.share.is_some());
        self.group.tokens.lock().pass(started, number);
        let permits = lock.share.clone();
        if permits
            .as_ref()
            .is_some_and(|permits| permits.numbers.is_empty() && !permits.is_exclusive())
        {
            // If the holder does not know its permits, the nodes can't confirm that no other entry conflicts with them.
            return;
        }
        let (key, owner) = (lock.key.clone(), lock.owner.clone());
        let cut_off = Op::CutOff {
            lock: key.clone(),
            owner: owner.clone(),
            permits: permits.clone(),
            cutoff: number,
        };
        if confirm_cutoff(&self.group, &cut_off).await.is_none()
            || lock.remaining(self.group.now()).is_zero()
        {
            return;
        }
        let delete = Op::DeleteStale {
            lock: key,
            owner,
            permits,
            cutoff: number,
            acquired_at: lock.acquired_at,
        };
        // The owner may have released the lock meanwhile, also with another grant.
        let lacking = self.table.lock().lacking(lock);
        let blocked = blocked.iter().filter(|node| lacking.contains(node));
        join_all(blocked.map(|node| self.replace_stale(lock, *node, (&delete, number)))).await;
    }

    /// Deletes the stale values on one node, and copies the lock to it.
    async fn replace_stale(
        self: &Arc<Self>,
        lock: &HeldLock,
        node: usize,
        (delete, cutoff): (&Op, u64),
    ) {
        // A placeholder becomes a copy with this sequence number, which must be checked like the others.
        self.table.lock().sending(lock, node, cutoff, self.group.now());
        let broadcast = self.group.broadcast();
        broadcast.send_to(&*self.group.nodes[node], 0, delete.clone());
        // The cutoff has shown that the lock is held, as an inspection does.
        self.send_copy(lock, node, lock.number);
        if lock.share.is_some()
            && broadcast
                .each(&*self.group.env.clock, 1)
                .await
                .iter()
                .any(|reply| reply.vote == Vote::Exists)
        {
            self.replace_writers(lock, node, cutoff).await;
        }
    }

    /// Ends the writers' values that block the copy of a reader or a permit on this node, and then sends the copy.
    async fn replace_writers(self: &Arc<Self>, lock: &HeldLock, node: usize, cutoff: u64) {
        let (names, timeout) =
            (&Arc::from([lock.key.clone()]), self.group.env.settings.node_timeout);
        let read = async |index: usize| {
            let reader = self.group.reader(index, timeout);
            (index, reader.read(names).await.ok().and_then(|mut locks| locks.pop()?))
        };
        let mut reads: FuturesUnordered<_> = (0..self.group.nodes.len()).map(read).collect();
        let mut values = vec![None; self.group.nodes.len()];
        let blocked = Blocked { lock: &lock.key, holder: &lock.owner, cutoff };
        // Decide after each reply, so that a node that hangs does not delay the copy.
        while let Some((index, value)) = reads.next().await {
            values[index] = value;
            let Some(ends) = blocked.end_writers(node, &values) else { continue };
            for end in ends {
                self.group.broadcast().send_to(&*self.group.nodes[node], node, end);
            }
            if self.table.lock().lacking(lock).contains(&node) {
                self.send_copy(lock, node, lock.number);
            }
            return;
        }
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

/// The most locks that wait for nodes that are down. Further locks get their copies with their next extension.
const MAX_LOCKS: usize = 65_536;
/// `drained` waits for the tries before the back-off is this long.
const LONG_BACK_OFF: Duration = Duration::from_millis(30);
/// Copies are checked twice. The first check comes before a rebuild would keep them, and the second one after a
/// slow release has reached the other nodes.
const FIRST_CHECK: Duration = SETTLE_TIME.checked_div(3).expect("3 is not zero");
const SECOND_CHECK: Duration = Duration::from_secs(1);

/// The locks of one client that some nodes lack, and the next step for each. It has no I/O and reads no clock.
///
/// Invariant: a lock is in `due` exactly if its phase is `Due`, with the same time.
#[derive(Default)]
struct CopyTable {
    locks: BTreeMap<Resource, LackedLock>,
    due: BTreeSet<(Moment, Resource)>,
    has_chore: bool,
}

impl CopyTable {
    fn set_phase(&mut self, key: &Resource, phase: CopyPhase) {
        let Some(entry) = self.locks.get_mut(key) else { return };
        if let CopyPhase::Due(at) = std::mem::replace(&mut entry.phase, phase) {
            self.due.remove(&(at, key.clone()));
        }
        if let CopyPhase::Due(at) = phase {
            self.due.insert((at, key.clone()));
        }
    }

    fn entry(&mut self, hold: Hold<'_>) -> Option<&mut LackedLock> {
        self.locks.get_mut(&table_key(hold)).filter(|entry| entry.lock.owner == *hold.owner)
    }

    /// The sequence number of the owner's lock, if it is in the table.
    fn number(&mut self, hold: Hold<'_>) -> Option<u64> {
        self.entry(hold).map(|entry| entry.lock.number)
    }

    fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    /// Whether any lock is in its first tries.
    fn is_busy(&self) -> bool {
        let is_busy =
            |it: &LackedLock| it.phase != CopyPhase::Parked && it.back_off < LONG_BACK_OFF;
        self.locks.values().any(|entry| is_busy(entry) && !entry.lacking.is_empty())
    }

    /// When the next step is due.
    fn next_due(&self) -> Option<Moment> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Adds a node that lacks the lock. Returns whether the next step is due sooner.
    fn add(&mut self, lock: HeldLock, gap: Gap, is_up: bool, now: Moment) -> bool {
        // Locks that wait for a node that is down must leave room for others.
        let most = if is_up { 2 * MAX_LOCKS } else { MAX_LOCKS };
        if lock.remaining(now).is_zero() || self.locks.len() >= most {
            return false;
        }
        let (key, soon) = (table_key(lock.hold()), now + FIRST_BACK_OFF);
        let entry = self.locks.entry(key.clone()).or_insert_with(|| LackedLock {
            lock: lock.clone(),
            lacking: BTreeSet::new(),
            blocked: BTreeSet::new(),
            sent: None,
            refused_by: None,
            back_off: FIRST_BACK_OFF,
            phase: CopyPhase::Parked,
        });
        if entry.lock.owner != lock.owner {
            entry.lacking.clear();
            entry.blocked.clear();
            entry.sent = None;
        }
        entry.lacking.insert(gap.node);
        // A cutoff also stops other holders. So readers and permits set one only after a node has refused a copy.
        if gap.is_blocked && lock.share.is_none() {
            entry.blocked.insert(gap.node);
        }
        (entry.lock, entry.back_off, entry.refused_by) = (lock, FIRST_BACK_OFF, None);
        let is_later = match entry.phase {
            CopyPhase::Parked => true,
            CopyPhase::Due(at) => at > soon,
            CopyPhase::Inspecting => false,
        };
        if is_up && is_later {
            self.set_phase(&key, CopyPhase::Due(soon));
        }
        is_up && is_later
    }

    fn remove(&mut self, hold: Hold<'_>) {
        if self.entry(hold).is_some() {
            let key = &table_key(hold);
            self.set_phase(key, CopyPhase::Parked);
            self.locks.remove(key);
        }
    }

    /// Marks the nodes as lacking the lock again if their copies were not checked yet, because those may have gone to a
    /// server that has been replaced since.
    fn doubt_copies(&mut self) {
        for entry in self.locks.values_mut() {
            entry.lacking.extend(entry.sent.iter().flat_map(|sent| &sent.stored));
        }
    }

    /// Makes all locks due at this time.
    fn wake_all(&mut self, at: Moment) {
        for entry in self.locks.values_mut() {
            (entry.phase, entry.back_off) = (CopyPhase::Due(at), FIRST_BACK_OFF);
        }
        self.due = self.locks.keys().map(|key| (at, key.clone())).collect();
    }

    /// Removes the parked locks whose validity has ended.
    fn sweep(&mut self, now: Moment) {
        self.locks
            .retain(|_, it| it.phase != CopyPhase::Parked || !it.lock.remaining(now).is_zero());
    }

    /// Takes the next step that is due. `are_up` says which nodes can be reached.
    fn next_step(&mut self, are_up: &[bool], now: Moment) -> Option<CopyAction> {
        loop {
            let (_, key) = self.due.first().filter(|(at, _)| *at <= now)?.clone();
            self.set_phase(&key, CopyPhase::Inspecting);
            let entry = self.locks.get_mut(&key)?;
            let lock = entry.lock.clone();
            if lock.remaining(now).is_zero() {
                self.remove(lock.hold());
            } else if entry.lacking.iter().any(|node| are_up[*node]) {
                let refused_by = entry.refused_by.take();
                let blocked = entry.blocked.intersection(&entry.lacking).copied();
                let blocked = blocked.filter(|node| are_up[*node]).collect();
                return Some(CopyAction::Copy { lock, refused_by, blocked });
            } else if let Some(sent) = entry.sent.take_if(|sent| sent.check_at <= now) {
                let again =
                    Sent { check_at: now + SECOND_CHECK, was_checked: true, ..sent.clone() };
                entry.sent = (!sent.was_checked).then_some(again);
                self.rest(&key);
                return Some(CopyAction::Check(lock, sent));
            } else {
                self.rest(&key);
            }
        }
    }

    /// Plans the next step of a lock that no reachable node lacks.
    fn rest(&mut self, key: &Resource) {
        let Some(entry) = self.locks.get_mut(key) else { return };
        entry.back_off = entry.back_off.max(LONG_BACK_OFF);
        let check = entry.sent.as_ref().map(|sent| CopyPhase::Due(sent.check_at));
        let is_done = check.is_none() && entry.lacking.is_empty();
        self.set_phase(key, check.unwrap_or(CopyPhase::Parked));
        if is_done {
            self.locks.remove(key);
        }
    }

    /// Plans the next try after an inspection that `took` this long. Returns the nodes that lack the lock.
    fn inspected(
        &mut self,
        lock: &HeldLock,
        is_held: Option<bool>,
        took: Duration,
        now: Moment,
    ) -> Vec<usize> {
        // The entry may be for a later acquire or extension by now.
        let is_same = |entry: &&mut LackedLock| entry.lock.valid_until == lock.valid_until;
        let Some(entry) = self.entry(lock.hold()).filter(is_same) else {
            self.set_phase(&table_key(lock.hold()), CopyPhase::Due(now));
            return Vec::new();
        };
        if is_held == Some(false) {
            entry.lacking.clear();
        }
        let lacking = entry.lacking.iter().copied().filter(|_| is_held == Some(true)).collect();
        // The value that blocks the copy may expire shortly before the validity ends, when a copy can still save the
        // lock. So the tries become more frequent towards that end.
        let longest = LONG_BACK_OFF.max(lock.remaining(now) / 4);
        // The replies to the copies take as long as those to the inspection.
        let next = now + entry.back_off.min(longest).max(took);
        entry.back_off = next_back_off(entry.back_off).min(longest);
        self.set_phase(&table_key(lock.hold()), CopyPhase::Due(next));
        lacking
    }

    /// The nodes that still lack the lock.
    fn lacking(&mut self, lock: &HeldLock) -> BTreeSet<usize> {
        let entry = self.entry(lock.hold());
        let entry = entry.filter(|entry| entry.lock.valid_until == lock.valid_until);
        entry.map_or_default(|entry| entry.lacking.clone())
    }

    /// Notes a copy that is about to be sent.
    fn sending(&mut self, lock: &HeldLock, node: usize, number: u64, now: Moment) {
        if let Some(entry) = self.entry(lock.hold()) {
            let sent = entry.sent.get_or_insert_default();
            sent.nodes.insert(node);
            sent.number = sent.number.max(number);
            (sent.check_at, sent.was_checked) = (now + FIRST_CHECK, false);
        }
    }

    /// Notes a node's reply to a copy.
    fn replied(&mut self, hold: Hold<'_>, node: usize, vote: &Vote) {
        let Some(entry) = self.entry(hold) else { return };
        if *vote == Vote::Absent {
            entry.refused_by = Some(node);
        }
        if *vote == Vote::Exists {
            entry.blocked.insert(node);
        } else {
            entry.blocked.remove(&node);
        }
        if let (Vote::Granted, Some(sent)) = (vote, &mut entry.sent) {
            sent.stored.insert(node);
        }
        if matches!(vote, Vote::Granted | Vote::NotALock) {
            entry.lacking.remove(&node);
        }
    }

    /// Whether the table has this lock for a later owner of this client. A late reply can report a gap of the earlier
    /// owner.
    fn is_outdated(&self, lock: &HeldLock) -> bool {
        self.locks.get(&table_key(lock.hold())).is_some_and(|LackedLock { lock: known, .. }| {
            known.owner != lock.owner
                && known.acquired_at > lock.acquired_at
                && known.number > lock.number
        })
    }

    /// Removes and returns the previous owner's copies that were not checked yet. Call it before `lock` replaces that
    /// owner's entry.
    fn displaced(&mut self, lock: &HeldLock) -> Option<(HeldLock, Sent)> {
        let entry =
            self.locks.get_mut(&table_key(lock.hold())).filter(|it| it.lock.owner != lock.owner)?;
        Some((entry.lock.clone(), entry.sent.take()?))
    }
}

struct LackedLock {
    lock: HeldLock,
    /// The nodes that lack the lock.
    lacking: BTreeSet<usize>,
    /// Those of the lacking nodes that had another owner's value at their last answer.
    blocked: BTreeSet<usize>,
    /// The copies that were not checked yet.
    sent: Option<Sent>,
    /// The last node that has refused a copy for its sequence number.
    refused_by: Option<usize>,
    back_off: Duration,
    phase: CopyPhase,
}

/// Copies that were sent.
#[derive(Clone, Default)]
struct Sent {
    nodes: BTreeSet<usize>,
    /// The nodes that have confirmed them.
    stored: BTreeSet<usize>,
    /// The highest of their sequence numbers.
    number: u64,
    /// How often the check was repeated, since too few nodes answered.
    repeats: u32,
    check_at: Moment,
    was_checked: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyPhase {
    /// Only nodes that are down lack the lock.
    Parked,
    Due(Moment),
    Inspecting,
}

/// The next step for a lock. Both begin with an inspection.
enum CopyAction {
    Copy {
        lock: HeldLock,
        /// The node that may have the lock's tombstone.
        refused_by: Option<usize>,
        /// The nodes whose stale values are deleted first.
        blocked: Vec<usize>,
    },
    /// Deletes these copies if the lock was released meanwhile.
    Check(HeldLock, Sent),
}

/// The key of a lock in the table. Each holder of a shared lock has its own.
fn table_key(hold: Hold<'_>) -> Resource {
    match hold.share {
        None => hold.lock.clone(),
        Some(permits) => hold.lock.of_holder(&(hold.owner.as_str().into(), permits.is_exclusive())),
    }
}
