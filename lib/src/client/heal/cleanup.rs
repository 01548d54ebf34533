//! Sends undos and releases in the background, and repeats them until the nodes have executed them.
//!
//! Each command is sent at once, so that it arrives after the command that it cancels and before later
//! commands of the client. If the node does not respond, or responds with an error, a chore of the healer
//! sends the command again. While the node fails, it gets one command at a time, after back-offs that double.
//! The process may end first, so the other nodes get a tombstone for each release that has failed.
//!
//! [`Cleanup`] has a [`CleanupQueue`] for each node, and [`Overdue`] watches the releases that a node leaves
//! unanswered.
//!
//! Invariant: each command is executed or given up, and the observer receives one event for it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::{Agenda, Chore, Healer};
use crate::client::group::Group;
use crate::client::group::concurrency::DetachedSlot;
use crate::client::group::driver::Broadcast;
use crate::clock::Moment;
use crate::entropy::roll;
use crate::environment::Environment;
use crate::node::Node;
use crate::observer::{Event, Trace};
use crate::protocol::healing::rebuild::tombstone::tombstone_for;
use crate::protocol::healing::{
    SuspectedLeftover, Suspicion, Undone, for_all_nodes, is_doubtful, may_be_copied,
};
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote, majority};

/// How long a command is repeated at least. A server process that was stopped may execute the commands that it has
/// received when it continues, and their leases start only then.
pub(crate) const RETRY_FOR: Duration = Duration::from_mins(10);
/// The most commands that are sent together once the node responds again.
const BATCH: usize = 256;
/// The most commands that are kept for one node. They need about ten megabytes.
const MAX_COMMANDS: usize = 65_536;
/// A node replies to each command within this time, if only with a fault. The limit guards against other
/// implementations of `Node` that don't.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The back-off doubles from the shortest to the longest. If the node can't be reached, the longest back-off is
/// shorter, so that the node gets the commands soon after it is back.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(20);
const LONGEST_BACK_OFF_UNREACHABLE: Duration = Duration::from_millis(250);
const LONGEST_BACK_OFF_REFUSED: Duration = Duration::from_secs(2);

/// The undos and releases that one client still has to deliver, in one queue for each node.
pub(crate) struct Cleanup {
    queues: Vec<Arc<CleanupQueue>>,
    environment: Arc<Environment>,
}

impl Cleanup {
    pub(super) fn new(
        nodes: &[Arc<dyn Node>],
        environment: &Arc<Environment>,
        healer: &Weak<Healer>,
        agenda: &Arc<Agenda>,
    ) -> Self {
        let queue = |node: &Arc<dyn Node>| {
            Arc::new(CleanupQueue {
                node: Arc::clone(node),
                environment: Arc::clone(environment),
                state: Arc::default(),
                changed: Notify::new(),
                others: OnceLock::new(),
                healer: Weak::clone(healer),
                agenda: Arc::clone(agenda),
            })
        };
        let queues: Vec<_> = nodes.iter().map(queue).collect();
        for queue in &queues {
            let others = queues.iter().filter(|other| !Arc::ptr_eq(other, queue));
            queue.others.get_or_init(|| others.map(Arc::downgrade).collect());
        }
        let states: Vec<_> = queues.iter().map(|queue| Arc::clone(&queue.state)).collect();
        let wait_until = move || may_end(&states);
        environment.background.wait_until(wait_until);
        let environment = Arc::clone(environment);
        Self { queues, environment }
    }

    /// Sends a command to a node, and repeats it for `retry_for` if it fails.
    pub(crate) fn send(
        &self,
        node: usize,
        op: Op,
        retry_for: Duration,
        trace: Option<&Arc<dyn Trace>>,
    ) {
        self.queues[node].send(op, retry_for, trace, Undone::default(), None);
    }

    /// Sends the undo of a round to a node, and repeats it for `retry_for` if it fails. The `slot` counts the node's
    /// first reply.
    pub(crate) fn undo(
        &self,
        (node, undone): (usize, Undone),
        op: Op,
        retry_for: Duration,
        trace: Option<&Arc<dyn Trace>>,
        slot: Option<Arc<DetachedSlot>>,
    ) {
        self.queues[node].send(op, retry_for, trace, undone, slot);
    }

    /// Sends a release, or the undo of a round's copies, to all nodes.
    pub(crate) fn send_to_all(&self, end: &Op) {
        let undone = Undone { is_expected: false, given_up: Some(self.environment.clock.now()) };
        for queue in &self.queues {
            queue.send(end.clone(), RETRY_FOR, None, undone, None);
        }
    }

    /// Stores the tombstone of a release on all nodes that are up.
    pub(crate) fn store_tombstone(&self, release: &Op, slot: &Arc<DetachedSlot>) {
        let Some(tombstone) = tombstone_for(release) else { return };
        for queue in self.queues.iter().filter(|queue| queue.node.serves()) {
            let slot = Some(Arc::clone(slot));
            queue.send(tombstone.clone(), REPLY_TIMEOUT, None, Undone::default(), slot);
        }
    }

    /// Takes over a command that the caller has sent without success, and repeats it for `retry_for`.
    pub(crate) fn send_again(&self, node: usize, op: Op, retry_for: Duration) {
        let queue = &self.queues[node];
        let sent = queue.environment.clock.now();
        let pending = PendingCommand {
            op,
            sent,
            until: sent + retry_for,
            has_failed: false,
            undone: Undone::default(),
        };
        queue.repeat_later(queue.state.lock(), pending, FaultKind::Timeout);
        self.environment.background.wait_at_end();
    }

    /// The number of commands that were neither executed nor given up.
    pub(crate) fn pending(&self) -> usize {
        let queues = self.queues.iter();
        queues.map(|queue| queue.state.lock().commands.len()).sum()
    }

    /// Waits until no command is pending, except on nodes that are unavailable.
    pub(crate) async fn done(&self) {
        let is_busy = |queue: &CleanupQueue| !queue.state.lock().is_idle() && queue.node.serves();
        // The reply of one node can cause commands for the others.
        while let Some(queue) = self.queues.iter().find(|queue| is_busy(queue)) {
            let changed = queue.changed.notified();
            if is_busy(queue) {
                changed.await;
            }
        }
    }
}

/// The undos and releases that one node has not executed yet.
pub(super) struct CleanupQueue {
    node: Arc<dyn Node>,
    environment: Arc<Environment>,
    /// The end of the program waits for the commands, also after the client was dropped.
    state: Arc<Mutex<State>>,
    /// Notified when no command is left, and when one has failed.
    changed: Notify,
    /// The queues of the other nodes.
    others: OnceLock<Vec<Weak<Self>>>,
    healer: Weak<Healer>,
    agenda: Arc<Agenda>,
}

impl CleanupQueue {
    fn send(
        self: &Arc<Self>,
        op: Op,
        retry_for: Duration,
        trace: Option<&Arc<dyn Trace>>,
        undone: Undone,
        slot: Option<Arc<DetachedSlot>>,
    ) {
        let now = self.environment.clock.now();
        let pending = PendingCommand {
            op: op.clone(),
            sent: now,
            until: now + retry_for,
            has_failed: false,
            undone,
        };
        let (number, given_up) = self.state.lock().add(pending);
        self.give_up(given_up);
        let replied = Arc::clone(self);
        let on_reply = move |_, reply| {
            replied.replied(number, &reply);
            if let Some(slot) = &slot {
                slot.count(&reply.vote);
            }
        };
        // The broadcast is dropped here, so the reply goes to the closure.
        let broadcast = Broadcast::with_late(now + REPLY_TIMEOUT, on_reply).traced(trace);
        broadcast.send_to(&*self.node, 0, op);
        drop(broadcast);
        self.environment.background.wait_at_end();
    }

    /// Stores a tombstone on the other nodes that are up.
    fn store_tombstone(&self, tombstone: &Op) {
        let others = self.others.get().into_iter().flatten().filter_map(Weak::upgrade);
        for other in others.filter(|other| other.node.serves()) {
            other.send(tombstone.clone(), REPLY_TIMEOUT, None, Undone::default(), None);
        }
    }

    fn replied(self: &Arc<Self>, number: u64, reply: &Reply) {
        let mut state = self.state.lock();
        let Some(pending) = state.commands.remove(&number) else {
            return;
        };
        if let Vote::Failed(fault) = &reply.vote {
            state.is_down = is_unreachable(fault.kind);
            self.repeat_later(state, pending, fault.kind);
        } else {
            state.is_down = false;
            state.ending += 1;
            drop(state);
            self.note_subscribers(&pending.op, reply);
            self.end(&pending, &reply.vote);
            let mut state = self.state.lock();
            state.ending -= 1;
            self.notify_if_idle(state);
        }
    }

    /// Tells the client's waiters how many processes have received a release. The release of a dropped guard gets its
    /// replies here, and nowhere else.
    fn note_subscribers(&self, op: &Op, reply: &Reply) {
        if let Some(count) = reply.subscribers
            && let Op::Release { lock, .. }
            | Op::Finish { lock, .. }
            | Op::ReleaseShare { lock, .. } = op
            && let Some(healer) = self.healer.upgrade()
            && let Some(node) = healer.group.nodes.iter().position(|it| Arc::ptr_eq(it, &self.node))
            && let Some(listener) = healer.listener.upgrade()
        {
            listener.published_to(lock, node, count);
        }
    }

    /// Sends a command that has failed again later.
    fn repeat_later(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        mut pending: PendingCommand,
        fault: FaultKind,
    ) {
        // The other nodes get a tombstone only after the first failure, and only while this queue has room. Otherwise a
        // long outage would fill their memory.
        let is_new = !pending.has_failed && state.commands.len() < MAX_COMMANDS;
        let tombstone = is_new.then(|| tombstone_for(&pending.op)).flatten();
        pending.has_failed = true;
        // Waiters may have found the lock held in the meantime, so the repeated command must wake them.
        pending.op.publish();
        let (_, given_up) = state.add(pending);
        state.back_off(fault, self.environment.clock.now(), roll(&*self.environment.entropy));
        let repeats = std::mem::replace(&mut state.repeats, true);
        let back_off = state.repeat_at.saturating_since(self.environment.clock.now());
        drop(state);
        self.give_up(given_up);
        if let Some(tombstone) = tombstone {
            self.store_tombstone(&tombstone);
        }
        self.changed.notify_waiters();
        if !repeats {
            self.agenda.add(back_off, Chore::Repeat(Arc::clone(self)));
        }
    }

    /// Repeats the commands that have failed. Returns the delay before the next repetition, or `None` if no failed
    /// command is left.
    pub(super) async fn repeat(self: &Arc<Self>) -> Option<Duration> {
        let (due, clock) = (self.due(), &*self.environment.clock);
        let broadcast = Broadcast::new(clock.now() + REPLY_TIMEOUT);
        for (index, (_, op)) in due.iter().enumerate() {
            broadcast.send_to(&*self.node, index, op.clone());
        }
        let replies = broadcast.each(clock, due.len()).await;
        for ((number, _), reply) in due.iter().zip(&replies) {
            if !matches!(reply.vote, Vote::Failed(_)) {
                let mut state = self.state.lock();
                (state.back_off, state.repeat_at) = (Duration::ZERO, Moment::default());
            }
            self.replied(*number, reply);
        }
        let mut state = self.state.lock();
        state.repeats = state.commands.values().any(|pending| pending.has_failed);
        // Even without a back-off, other work gets a turn first.
        state
            .repeats
            .then(|| state.repeat_at.saturating_since(clock.now()).max(Duration::from_nanos(1)))
    }

    /// The commands to send now. Those whose time is over are given up.
    fn due(&self) -> Vec<(u64, Op)> {
        let now = self.environment.clock.now();
        let mut state = self.state.lock();
        let over = state.commands.extract_if(.., |_, pending| pending.until <= now);
        let over: Vec<_> = over.collect();
        let most = if state.back_off.is_zero() { BATCH } else { 1 };
        let failed = state.commands.iter().filter(|(_, pending)| pending.has_failed);
        let due = failed.map(|(number, pending)| (*number, pending.op.clone()));
        let due = due.take(most).collect();
        drop(state);
        self.give_up(over.into_iter().map(|(_, pending)| pending));
        due
    }

    fn give_up(&self, given_up: impl IntoIterator<Item = PendingCommand>) {
        for pending in given_up {
            let fault = Fault::maybe_executed(FaultKind::Timeout, "given up");
            self.end(&pending, &Vote::Failed(fault));
            self.notify_if_idle(self.state.lock());
        }
    }

    fn notify_if_idle(&self, state: MutexGuard<'_, State>) {
        let is_idle = state.is_idle();
        drop(state);
        if is_idle {
            self.changed.notify_waiters();
        }
    }

    fn end(&self, pending: &PendingCommand, vote: &Vote) {
        let Environment { clock, settings, .. } = &*self.environment;
        let is_late = || {
            let now = clock.now();
            pending.has_failed
                || now > pending.sent + settings.node_timeout
                || pending.undone.given_up.is_some_and(|began| may_be_copied(began, now))
        };
        let is_doubtful = is_doubtful(vote, pending.undone, is_late);
        // A node that has failed may have lost the value after a rebuild has copied it from there to another node.
        let may_be_lost = pending.has_failed && matches!(vote, Vote::Undone { .. });
        if (is_doubtful || may_be_lost)
            && let Some(healer) = self.healer.upgrade()
        {
            // The command goes to all nodes again only if it has deleted something, or if that makes it a different
            // undo. Otherwise the repetitions would never end.
            let again = for_all_nodes(&pending.op, pending.undone);
            let has_deleted =
                matches!(vote, Vote::Released { .. } | Vote::Undone { deleted: true });
            if let Some(again) = again.filter(|it| {
                has_deleted || matches!(vote, Vote::Undone { .. }) && *it != pending.op
            }) {
                healer.cleanup.send_to_all(&again);
            }
            if let Some(leftover) = SuspectedLeftover::of_end(&pending.op).filter(|_| is_doubtful) {
                healer.leftovers.delete(leftover, Suspicion::after(vote));
            }
        }
        self.environment.event(&Event::CleanedUp {
            node: self.node.id(),
            operation: pending.op.name(),
            vote,
        });
    }
}

#[derive(Default)]
struct State {
    /// The commands that were neither executed nor given up. Those that fail move to the end.
    commands: BTreeMap<u64, PendingCommand>,
    /// The number of commands whose replies are being handled. Each may cause more commands.
    ending: usize,
    /// The number of the last command.
    last: u64,
    /// Whether a chore repeats the commands that have failed.
    repeats: bool,
    repeat_at: Moment,
    /// The present back-off; zero while the node responds.
    back_off: Duration,
    /// Whether the node could not be reached for the last command.
    is_down: bool,
}

struct PendingCommand {
    op: Op,
    sent: Moment,
    /// When the command is given up.
    until: Moment,
    has_failed: bool,
    undone: Undone,
}

impl State {
    fn is_idle(&self) -> bool {
        self.commands.is_empty() && self.ending == 0
    }

    /// Adds a command, and returns its number. If there are too many, it also returns the oldest one, which is
    /// given up since its lock expires first.
    fn add(&mut self, pending: PendingCommand) -> (u64, Option<PendingCommand>) {
        self.last += 1;
        self.commands.insert(self.last, pending);
        let is_full = self.commands.len() > MAX_COMMANDS;
        let oldest = is_full.then(|| self.commands.pop_first()).flatten();
        (self.last, oldest.map(|(_, pending)| pending))
    }

    /// Begins the next back-off after a failure. `roll` is a random number in `0.0..1.0`.
    fn back_off(&mut self, fault: FaultKind, now: Moment, roll: f64) {
        if self.repeat_at <= now {
            let longest = if is_connection_fault(fault) {
                LONGEST_BACK_OFF_UNREACHABLE
            } else {
                LONGEST_BACK_OFF_REFUSED
            };
            self.back_off = (self.back_off * 2).clamp(SHORTEST_BACK_OFF, longest);
            // The random part spreads the retries of clients that failed at the same time.
            self.repeat_at = now + self.back_off.mul_f64(f64::midpoint(1.0, roll));
        }
    }
}

/// Whether the process may end: a quorum of nodes has executed all commands, or no quorum can be reached.
fn may_end(nodes: &[Arc<Mutex<State>>]) -> bool {
    let quorum = majority(nodes.len());
    let up = nodes.iter().map(|node| node.lock());
    let up: Vec<_> = up.filter(|node| !node.is_down).map(|node| node.commands.is_empty()).collect();
    up.len() < quorum || up.iter().filter(|is_done| **is_done).count() >= quorum
}

/// Whether the node can't be reached, or the connection failed. Other faults are responses of the node.
const fn is_connection_fault(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Refused
            | FaultKind::Unreachable
            | FaultKind::Timeout
            | FaultKind::Disconnected
            | FaultKind::Backlog
            | FaultKind::Unsuitable
            | FaultKind::Redirected
    )
}

/// Whether the node can't be reached at all. After other faults, a new connection may succeed.
const fn is_unreachable(kind: FaultKind) -> bool {
    is_connection_fault(kind) && !matches!(kind, FaultKind::Disconnected | FaultKind::Backlog)
}

/// A release that waits for replies. It is dropped when the last node has answered, so a dead weak reference means that
/// nothing is overdue.
pub(crate) trait PendingRelease: Send + Sync {
    fn overdue(self: Arc<Self>);
}

/// The releases of one client that have returned before all nodes have answered.
///
/// They share one timer. If an answer is still missing when the timer rings, the release stores a
/// [tombstone](crate::protocol::healing::rebuild::tombstone).
pub(crate) struct Overdue {
    group: Arc<Group>,
    agenda: Arc<Agenda>,
    state: Mutex<Unanswered>,
}

impl Overdue {
    pub(super) fn new(group: &Arc<Group>, agenda: &Arc<Agenda>) -> Self {
        Self { group: Arc::clone(group), agenda: Arc::clone(agenda), state: Mutex::default() }
    }

    /// Tells a release at the time `due` that it is overdue, unless all nodes have answered it by then. If a node still
    /// owes the answer to an earlier overdue release, it does so at once, because the process may end before `due`.
    pub(crate) fn check_at(&self, due: Moment, release: Weak<dyn PendingRelease>) {
        let mut state = self.state.lock();
        if state.last.as_ref().is_some_and(|last| last.strong_count() > 0) {
            drop(state);
            return report_overdue(&release);
        }
        while state.releases.front().is_some_and(|(_, first)| first.strong_count() == 0) {
            state.releases.pop_front();
        }
        state.releases.push_back((due, release));
        if !std::mem::replace(&mut state.has_chore, true) {
            drop(state);
            self.agenda.add(self.group.remaining(due), Chore::CheckOverdue);
        }
    }

    /// Tells each release whose time has come that it is overdue. Returns the time until the next one is due, if any is
    /// left.
    pub(super) fn check(&self) -> Option<Duration> {
        loop {
            let mut state = self.state.lock();
            let next = state.releases.front().map(|(due, _)| self.group.remaining(*due));
            state.has_chore = next.is_some();
            if next != Some(Duration::ZERO) {
                return next;
            }
            let (_, release) = state.releases.pop_front()?;
            drop(state);
            report_overdue(&release);
            if release.strong_count() > 0 {
                self.state.lock().last = Some(release);
            }
        }
    }
}

#[derive(Default)]
struct Unanswered {
    /// Each release with the time at which it becomes overdue.
    releases: VecDeque<(Moment, Weak<dyn PendingRelease>)>,
    has_chore: bool,
    /// The last release that became overdue. As long as it is alive, some node has still not answered it.
    last: Option<Weak<dyn PendingRelease>>,
}

fn report_overdue(release: &Weak<dyn PendingRelease>) {
    if let Some(pending) = release.upgrade() {
        pending.overdue();
    }
}
