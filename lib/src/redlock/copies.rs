//! Stores held locks on the nodes that did not grant or extend them.
//!
//! A node lacks a lock if a rival tried at the same time, or if it did not answer. Such locks wait in one table,
//! and one task copies them: it inspects the lock on all nodes (`core/copies.rs`), and sends a repair to those
//! that lack it. It tries again after pauses that grow, and when a node is back.
//!
//! Invariant: a copy is sent only within the validity of the lock, and its lease is the rest of that validity.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Inner;
use super::quorum::Driver;
use super::shared_validity::Validity;
use crate::clock::Moment;
use crate::core::command::Command;
use crate::core::copies::{FIRST_PAUSE, may_be_held, next_pause};
use crate::core::names::{OwnerId, Resource};
use crate::core::replies::Replies;
use crate::core::vote::Vote;
use crate::node::serves;

/// The most locks that wait for nodes that are down. Others get their copies with their next extension.
const MAX_LOCKS: usize = 65_536;
/// The most inspections at once.
const MAX_INSPECTIONS: usize = 256;
/// The task looks this often for nodes that are back.
const TICK: Duration = Duration::from_millis(50);
/// Locks whose validity has ended are removed this often.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// `drained` waits for the tries before the pause is this long.
const LONG_PAUSE: Duration = Duration::from_millis(30);

/// A node that knows a later release gets no more copies once the pause is this long.
const CLOCKS_APART: Duration = Duration::from_millis(200);

/// A lock that a quorum has granted or extended.
#[derive(Clone)]
pub(super) struct HeldLock {
    pub(super) key: Resource,
    pub(super) owner: OwnerId,
    /// When it was first taken, by the token clock.
    pub(super) since: u64,
    pub(super) valid_until: Moment,
    /// The validity of its grant, which ends with a release. `None` if the lock was extended by its name.
    pub(super) validity: Option<Validity>,
}

impl HeldLock {
    /// The rest of the validity.
    fn remaining(&self, now: Moment) -> Duration {
        let until = self.validity.as_ref().map_or(self.valid_until, Validity::of_any_section);
        until.saturating_since(now)
    }

    /// The command that stores a copy. `None` if the validity has ended.
    pub(super) fn repair(&self, number: u64, now: Moment) -> Option<Command> {
        let (lease, since) = (self.remaining(now), self.since);
        let (resource, owner) = (self.key.clone(), self.owner.clone());
        (!lease.is_zero()).then_some(Command::Repair { resource, owner, number, since, lease })
    }
}

/// The nodes that did not confirm one acquire or extension. Their replies may arrive before or after the caller
/// has the lock.
#[derive(Default)]
pub(super) struct Lacking(Mutex<(Vec<usize>, Option<HeldLock>)>);

impl Lacking {
    /// Notes a node that may lack the lock. Returns the lock if it is held.
    pub(super) fn add(&self, node: usize) -> Option<HeldLock> {
        let (nodes, lock) = &mut *self.0.lock();
        if lock.is_none() {
            nodes.push(node);
        }
        lock.clone()
    }

    /// Notes that the lock is held. Returns the nodes so far, each with the lock.
    pub(super) fn held(&self, held: HeldLock) -> Vec<(usize, HeldLock)> {
        let (nodes, lock) = &mut *self.0.lock();
        let lacking = nodes.drain(..).map(|node| (node, held.clone())).collect();
        *lock = Some(held);
        lacking
    }
}

/// The locks of one client that some nodes lack.
#[derive(Default)]
pub(super) struct Copies {
    table: Mutex<Table>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct Table {
    locks: BTreeMap<Resource, Incomplete>,
    /// The next try of each lock, unless only nodes that are down lack it.
    due: BTreeSet<(Moment, Resource)>,
    has_task: bool,
}

struct Incomplete {
    lock: HeldLock,
    nodes: BTreeSet<usize>,
    pause: Duration,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Only nodes that are down lack the lock.
    Parked,
    Due(Moment),
    Inspecting,
}

impl Table {
    fn set_phase(&mut self, key: &Resource, phase: Phase) {
        let Some(entry) = self.locks.get_mut(key) else { return };
        if let Phase::Due(at) = std::mem::replace(&mut entry.phase, phase) {
            self.due.remove(&(at, key.clone()));
        }
        if let Phase::Due(at) = phase {
            self.due.insert((at, key.clone()));
        }
    }

    fn entry(&mut self, key: &Resource, owner: &OwnerId) -> Option<&mut Incomplete> {
        self.locks.get_mut(key).filter(|entry| entry.lock.owner == *owner)
    }

    fn remove(&mut self, key: &Resource, owner: &OwnerId) {
        if self.entry(key, owner).is_some() {
            self.set_phase(key, Phase::Parked);
            self.locks.remove(key);
        }
    }

    /// Makes all locks due now.
    fn wake_all(&mut self, now: Moment) {
        for entry in self.locks.values_mut() {
            (entry.phase, entry.pause) = (Phase::Due(now), FIRST_PAUSE);
        }
        self.due = self.locks.keys().map(|key| (now, key.clone())).collect();
    }

    fn sweep(&mut self, now: Moment) {
        let is_over =
            |it: &Incomplete| it.phase == Phase::Parked && it.lock.remaining(now).is_zero();
        self.locks.retain(|_, entry| !is_over(entry));
    }

    fn next_due(&mut self, now: Moment) -> Option<HeldLock> {
        let (_, key) = self.due.first().filter(|(at, _)| *at <= now)?.clone();
        self.set_phase(&key, Phase::Inspecting);
        self.locks.get(&key).map(|entry| entry.lock.clone())
    }
}

impl Copies {
    /// Ends the copying of a lock, since it is released.
    pub(super) fn cancel(&self, key: &Resource, owner: &OwnerId) {
        self.table.lock().remove(key, owner);
    }

    /// Whether any lock is in its first tries.
    pub(super) fn is_busy(&self) -> bool {
        let table = self.table.lock();
        table.locks.values().any(|entry| entry.phase != Phase::Parked && entry.pause < LONG_PAUSE)
    }
}

impl Inner {
    /// Copies the lock to a node soon.
    pub(super) fn copy_later(self: &Arc<Self>, lock: HeldLock, node: usize) {
        let (now, key) = (self.clock.now(), lock.key.clone());
        let is_up = serves(&*self.nodes[node]);
        let mut table = self.copies.table.lock();
        // Locks that wait for a node that is down must leave room for others.
        let most = if is_up { 2 * MAX_LOCKS } else { MAX_LOCKS };
        if lock.remaining(now).is_zero() || table.locks.len() >= most {
            return;
        }
        let (phase, nodes) = (Phase::Parked, BTreeSet::new());
        let new = Incomplete { lock: lock.clone(), nodes, pause: FIRST_PAUSE, phase };
        let entry = table.locks.entry(key.clone()).or_insert(new);
        if entry.lock.owner != lock.owner {
            entry.nodes.clear();
        }
        entry.nodes.insert(node);
        (entry.lock, entry.pause) = (lock, FIRST_PAUSE);
        let soon = now + FIRST_PAUSE;
        let is_later = match entry.phase {
            Phase::Parked => true,
            Phase::Due(at) => at > soon,
            Phase::Inspecting => false,
        };
        if is_up && is_later {
            table.set_phase(&key, Phase::Due(soon));
            self.copies.changed.notify_one();
        }
        let has_task = std::mem::replace(&mut table.has_task, true);
        drop(table);
        if !has_task {
            let client = Arc::downgrade(self);
            self.background.spawn(move || run(Weak::clone(&client)));
        }
    }

    /// Sends a copy to a node. `number` must be from before the nodes last showed that the lock is held.
    pub(super) fn send_copy(self: &Arc<Self>, lock: &HeldLock, node: usize, number: u64) {
        let now = self.clock.now();
        let Some(command) = lock.repair(number, now) else { return };
        let (client, key, owner) = (Arc::downgrade(self), lock.key.clone(), lock.owner.clone());
        let not_after = now + self.settings.node_timeout.min(lock.remaining(now));
        let driver = Driver::with_late(not_after, move |node, reply| {
            let Some(client) = client.upgrade() else { return };
            let mut table = client.copies.table.lock();
            let Some(entry) = table.entry(&key, &owner) else { return };
            match reply.vote {
                Vote::Granted | Vote::NotALock => {}
                // The release may be that of the previous owner, whose token clock is a little ahead.
                Vote::Absent if entry.pause >= CLOCKS_APART => {}
                _ => return,
            }
            entry.nodes.remove(&node);
            if entry.nodes.is_empty() {
                table.remove(&key, &owner);
            }
        });
        driver.send_to(&*self.nodes[node], node, command);
    }

    /// One try: inspects the lock, and copies it if it may still be held.
    async fn try_to_copy(self: Arc<Self>, lock: HeldLock) {
        let (started, number) = (self.clock.now(), self.number());
        let mut is_held = Some(false);
        if !lock.remaining(started).is_zero() {
            if let Some(validity) = &lock.validity {
                // The release must end the copies, too.
                validity.raise(number);
            }
            let mut driver = self.driver();
            driver.send(&self.nodes, &Command::Inspect { resource: lock.key.clone() });
            let mut replies = Replies::new(self.nodes.len(), started);
            let verdict = |replies: &Replies| may_be_held(replies.votes(), &lock.owner);
            is_held = driver.outcome(&*self.clock, &mut replies, verdict).await;
        }
        let nodes = self.plan_next_try(&lock, is_held, started);
        for node in nodes.into_iter().filter(|_| is_held == Some(true)) {
            self.send_copy(&lock, node, number);
        }
    }

    /// Returns the nodes that are up and lack the lock, after an inspection that began at `started`.
    fn plan_next_try(&self, lock: &HeldLock, is_held: Option<bool>, started: Moment) -> Vec<usize> {
        let (now, is_up) = (self.clock.now(), self.serving());
        let mut table = self.copies.table.lock();
        // The entry may be for a later acquire or extension by now.
        let is_same = |entry: &&mut Incomplete| entry.lock.valid_until == lock.valid_until;
        let Some(entry) = table.entry(&lock.key, &lock.owner).filter(is_same) else {
            table.set_phase(&lock.key, Phase::Due(now));
            return Vec::new();
        };
        let nodes: Vec<_> = entry.nodes.iter().copied().filter(|node| is_up[*node]).collect();
        // The replies to the copies take as long as those to the inspection.
        let next = now + entry.pause.max(now.saturating_since(started));
        entry.pause = next_pause(entry.pause);
        if is_held == Some(false) {
            table.remove(&lock.key, &lock.owner);
        } else {
            table.set_phase(
                &lock.key,
                if nodes.is_empty() { Phase::Parked } else { Phase::Due(next) },
            );
        }
        nodes
    }

    fn serving(&self) -> Vec<bool> {
        self.nodes.iter().map(|node| serves(&**node)).collect()
    }
}

/// Copies locks until the table is empty. If the task is dropped, the next one begins with all of them.
async fn run(client: Weak<Inner>) {
    let mut tries = FuturesUnordered::new();
    let mut were_up: Option<Vec<bool>> = None;
    let mut swept = Moment::default();
    while let Some(inner) = client.upgrade() {
        let (now, are_up) = (inner.clock.now(), inner.serving());
        let time = {
            let mut table = inner.copies.table.lock();
            let is_back = |were: &Vec<bool>| were.iter().zip(&are_up).any(|(was, is)| !was && *is);
            if were_up.as_ref().is_none_or(is_back) {
                table.wake_all(now + FIRST_PAUSE);
            }
            if swept + SWEEP_EVERY <= now {
                table.sweep(now);
                if were_up.is_some() && table.locks.is_empty() && tries.is_empty() {
                    table.has_task = false;
                    return;
                }
                swept = now;
            }
            while tries.len() < MAX_INSPECTIONS
                && let Some(lock) = table.next_due(now)
            {
                tries.push(Arc::clone(&inner).try_to_copy(lock));
            }
            let next = table.due.first().filter(|_| tries.len() < MAX_INSPECTIONS);
            next.map_or(TICK, |(at, _)| at.saturating_since(now).min(TICK))
        };
        were_up = Some(are_up);
        // While the task sleeps, it must not keep the client alive.
        let changed = Arc::clone(&inner.copies.changed);
        drop(inner);
        tokio::select! {
            biased;
            Some(()) = tries.next() => {}
            _ = tokio::time::timeout(time, changed.notified()) => {}
        }
    }
}
