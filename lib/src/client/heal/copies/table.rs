//! The locks of one client that some nodes lack, and the next step for each. It has no I/O and reads no clock.
//!
//! Invariant: a lock is in `due` exactly if its phase is `Due`, with the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Gap, HeldLock};
use crate::clock::Moment;
use crate::names::Resource;
use crate::protocol::heal::copies::{FIRST_BACK_OFF, next_back_off};
use crate::protocol::op::Hold;
use crate::protocol::rebuild::SETTLE_TIME;
use crate::protocol::vote::Vote;

/// The most locks that wait for nodes that are down. Further locks get their copies with their next extension.
const MAX_LOCKS: usize = 65_536;
/// `drained` waits for the tries before the back-off is this long.
const LONG_BACK_OFF: Duration = Duration::from_millis(30);
/// Copies are checked twice. The first check comes before a rebuild would keep them, and the second one after a
/// slow release has reached the other nodes.
const FIRST_CHECK: Duration = SETTLE_TIME.checked_div(3).expect("3 is not zero");
const SECOND_CHECK: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct CopyTable {
    locks: BTreeMap<Resource, LackedLock>,
    due: BTreeSet<(Moment, Resource)>,
    pub(super) has_chore: bool,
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
pub(super) struct Sent {
    pub(super) nodes: BTreeSet<usize>,
    /// The nodes that have confirmed them.
    pub(super) stored: BTreeSet<usize>,
    /// The highest of their sequence numbers.
    pub(super) number: u64,
    /// How often the check was repeated, since too few nodes answered.
    pub(super) repeats: u32,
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
pub(super) enum CopyAction {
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
fn id(hold: Hold<'_>) -> Resource {
    match hold.share {
        None => hold.lock.clone(),
        Some(permits) => hold.lock.of_holder(&(hold.owner.as_str().into(), permits.is_exclusive())),
    }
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
        self.locks.get_mut(&id(hold)).filter(|entry| entry.lock.owner == *hold.owner)
    }

    /// The sequence number of the owner's lock, if it is in the table.
    pub(super) fn number(&mut self, hold: Hold<'_>) -> Option<u64> {
        self.entry(hold).map(|entry| entry.lock.number)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    /// Whether any lock is in its first tries.
    pub(super) fn is_busy(&self) -> bool {
        let is_busy =
            |it: &LackedLock| it.phase != CopyPhase::Parked && it.back_off < LONG_BACK_OFF;
        self.locks.values().any(|entry| is_busy(entry) && !entry.lacking.is_empty())
    }

    /// When the next step is due.
    pub(super) fn next_due(&self) -> Option<Moment> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Adds a node that lacks the lock. Returns whether the next step is due sooner.
    pub(super) fn add(&mut self, lock: HeldLock, gap: Gap, is_up: bool, now: Moment) -> bool {
        // Locks that wait for a node that is down must leave room for others.
        let most = if is_up { 2 * MAX_LOCKS } else { MAX_LOCKS };
        if lock.remaining(now).is_zero() || self.locks.len() >= most {
            return false;
        }
        let (key, soon) = (id(lock.hold()), now + FIRST_BACK_OFF);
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

    pub(super) fn remove(&mut self, hold: Hold<'_>) {
        if self.entry(hold).is_some() {
            let key = &id(hold);
            self.set_phase(key, CopyPhase::Parked);
            self.locks.remove(key);
        }
    }

    /// Marks the nodes as lacking the lock again if their copies were not checked yet, because those may have gone to a
    /// server that has been replaced since.
    pub(super) fn doubt_copies(&mut self) {
        for entry in self.locks.values_mut() {
            entry.lacking.extend(entry.sent.iter().flat_map(|sent| &sent.stored));
        }
    }

    /// Makes all locks due at this time.
    pub(super) fn wake_all(&mut self, at: Moment) {
        for entry in self.locks.values_mut() {
            (entry.phase, entry.back_off) = (CopyPhase::Due(at), FIRST_BACK_OFF);
        }
        self.due = self.locks.keys().map(|key| (at, key.clone())).collect();
    }

    /// Removes the parked locks whose validity has ended.
    pub(super) fn sweep(&mut self, now: Moment) {
        self.locks
            .retain(|_, it| it.phase != CopyPhase::Parked || !it.lock.remaining(now).is_zero());
    }

    /// Takes the next step that is due. `are_up` says which nodes can be reached.
    pub(super) fn next_step(&mut self, are_up: &[bool], now: Moment) -> Option<CopyAction> {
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
    pub(super) fn inspected(
        &mut self,
        lock: &HeldLock,
        is_held: Option<bool>,
        took: Duration,
        now: Moment,
    ) -> Vec<usize> {
        // The entry may be for a later acquire or extension by now.
        let is_same = |entry: &&mut LackedLock| entry.lock.valid_until == lock.valid_until;
        let Some(entry) = self.entry(lock.hold()).filter(is_same) else {
            self.set_phase(&id(lock.hold()), CopyPhase::Due(now));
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
        self.set_phase(&id(lock.hold()), CopyPhase::Due(next));
        lacking
    }

    /// The nodes that still lack the lock.
    pub(super) fn lacking(&mut self, lock: &HeldLock) -> BTreeSet<usize> {
        let entry = self.entry(lock.hold());
        let entry = entry.filter(|entry| entry.lock.valid_until == lock.valid_until);
        entry.map_or_default(|entry| entry.lacking.clone())
    }

    /// Notes a copy that is about to be sent.
    pub(super) fn sending(&mut self, lock: &HeldLock, node: usize, number: u64, now: Moment) {
        if let Some(entry) = self.entry(lock.hold()) {
            let sent = entry.sent.get_or_insert_default();
            sent.nodes.insert(node);
            sent.number = sent.number.max(number);
            (sent.check_at, sent.was_checked) = (now + FIRST_CHECK, false);
        }
    }

    /// Notes a node's reply to a copy.
    pub(super) fn replied(&mut self, hold: Hold<'_>, node: usize, vote: &Vote) {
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
    pub(super) fn is_outdated(&self, lock: &HeldLock) -> bool {
        self.locks.get(&id(lock.hold())).is_some_and(|LackedLock { lock: known, .. }| {
            known.owner != lock.owner
                && known.acquired_at > lock.acquired_at
                && known.number > lock.number
        })
    }

    /// Removes and returns the previous owner's copies that were not checked yet. Call it before `lock` replaces that
    /// owner's entry.
    pub(super) fn displaced(&mut self, lock: &HeldLock) -> Option<(HeldLock, Sent)> {
        let entry =
            self.locks.get_mut(&id(lock.hold())).filter(|it| it.lock.owner != lock.owner)?;
        Some((entry.lock.clone(), entry.sent.take()?))
    }
}
