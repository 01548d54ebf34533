//! Bounds the requests that a client has on a group of nodes. The others wait here, in a [`Line`].
//!
//! Each kind of request has its own gate, and finds at most one [window](crate::protocol::wait::window) of each other kind
//! before it. Undos pass none, and neither do the extensions of grants. No submitted command is reordered.
//!
//! Invariants:
//! - A request that waits here has sent nothing, and neither its lease nor its node timeout has begun.
//! - An attempt that is cancelled or times out keeps its pass until a quorum has undone it.
//! - A pass counts for two [`PERIOD`]s at most while others wait. So a future that is not polled does not block them.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::clock::Moment;
use crate::environment::Environment;
use crate::names::Resource;
use crate::protocol::vote::Vote;
pub(crate) use crate::protocol::wait::line::Rank;
use crate::protocol::wait::line::{Line, Position};
use crate::protocol::wait::progress::FailedAttempt;
use crate::protocol::wait::window::Window;

const PERIOD: Duration = Duration::from_millis(400);
/// So many requests can [bypass](Gate::bypass) a gate at once.
const BYPASSES: u32 = 64;

/// The gates of one group of nodes.
pub(crate) struct Gates {
    /// Bounds the attempts to acquire locks.
    pub(crate) attempts: Arc<Gate>,
    /// Bounds the renewals of tickets and reservations. They would expire in the line of the attempts.
    pub(crate) reminders: Arc<Gate>,
    /// Bound the extensions and the releases of callers without a grant, who can name any number of locks.
    pub(crate) extensions: Arc<Gate>,
    pub(crate) releases: Arc<Gate>,
    /// Bounds the releases of grants, which must not wait behind those.
    pub(crate) grant_releases: Arc<Gate>,
}

impl Gates {
    pub(super) fn new(environment: &Arc<Environment>) -> Self {
        let [attempts, reminders, extensions, releases, grant_releases] =
            std::array::from_fn(|_| Gate::new(environment));
        Self { attempts, reminders, extensions, releases, grant_releases }
    }

    /// Sets the distance of the nodes before the first request.
    pub(super) fn start_at(&self, distance: Duration) {
        let Self { attempts, reminders, extensions, releases, grant_releases } = self;
        for gate in [attempts, reminders, extensions, releases, grant_releases] {
            gate.state.lock().window.start_at(distance);
        }
    }
}

pub(crate) struct Gate {
    environment: Arc<Environment>,
    state: Mutex<State>,
    bypasses: AtomicU32,
}

struct State {
    window: Window,
    /// The number of the present period.
    period: u64,
    /// The passes of this period, and those of the last one.
    passes: [u32; 2],
    line: Line<GateWaiter>,
    /// Whether a task counts the periods.
    has_task: bool,
    /// The last attempt, unless a quorum of nodes has replied since.
    outage: Option<FailedAttempt>,
}

struct GateWaiter {
    since: Moment,
    /// It is dropped if the nodes are unavailable.
    sender: oneshot::Sender<Stamp>,
}

/// When a pass was given, and how many there were with it.
#[derive(Clone, Copy)]
struct Stamp {
    period: u64,
    active: u32,
    /// Whether the request got it for being the oldest in the line.
    was_oldest: bool,
}

/// Lets one request use the nodes until it is dropped.
pub(crate) struct Pass {
    gate: Arc<Gate>,
    stamp: Stamp,
    /// The time until a quorum had replied, or until the request timed out.
    pub(crate) took: Option<Duration>,
    is_cancelled: bool,
    has_found_outage: bool,
}

/// The pass of commands that no future waits for. It ends with the replies of a quorum, so a dead node does not hold it.
pub(crate) struct DetachedPass {
    since: Moment,
    /// The number of replies that are missing, and the pass until then.
    open: Mutex<(usize, Option<Pass>)>,
}

/// Lets one request use the nodes without a pass until it is dropped.
pub(crate) struct Bypass<'a>(&'a AtomicU32);

/// A place in the line. When it is dropped, the request leaves.
pub(crate) struct InLine {
    gate: Arc<Gate>,
    position: Position,
    receiver: oneshot::Receiver<Stamp>,
}

impl State {
    const fn active(&self) -> u32 {
        self.passes[0] + self.passes[1]
    }

    const fn has_room(&self) -> bool {
        self.active() < self.window.size()
    }

    const fn give(&mut self) -> Stamp {
        self.passes[0] += 1;
        Stamp { period: self.period, active: self.active(), was_oldest: false }
    }

    const fn take_back(&mut self, stamp: Stamp) {
        match self.period - stamp.period {
            0 => self.passes[0] -= 1,
            1 => self.passes[1] -= 1,
            _ => {}
        }
    }
}

impl Gate {
    fn new(environment: &Arc<Environment>) -> Arc<Self> {
        let state = State {
            window: Window::new(environment.settings.node_timeout),
            period: 0,
            passes: [0; 2],
            line: Line::new(),
            has_task: false,
            outage: None,
        };
        Arc::new(Self {
            environment: Arc::clone(environment),
            state: Mutex::new(state),
            bypasses: 0.into(),
        })
    }

    /// Whether a request would get a pass at once.
    pub(crate) fn is_open(&self) -> bool {
        let state = self.state.lock();
        state.has_room() && state.line.is_empty()
    }

    /// The number of requests in the line.
    pub(crate) fn waiting(&self) -> usize {
        self.state.lock().line.len()
    }

    /// The last attempt, if the line is slow because no quorum of nodes replies.
    ///
    /// The attempts of one window also fail together if the process stalls. So a later one must have failed, too, or none
    /// has got its replies for a period. Nodes that hang confirm no undo, so the next window begins only after two periods.
    pub(crate) fn outage(&self) -> Option<FailedAttempt> {
        let Environment { settings, clock, .. } = &*self.environment;
        let (least, now) = (settings.node_timeout.min(settings.patience), clock.now());
        let lasts = |last: &FailedAttempt| last.since + least <= last.at || last.at + PERIOD <= now;
        self.state.lock().outage.clone().filter(lasts)
    }

    /// Saves a request the cost of a pass, unless many are under way.
    pub(crate) fn bypass(&self) -> Option<Bypass<'_>> {
        let bypass = Bypass(&self.bypasses);
        (self.bypasses.fetch_add(1, Ordering::Relaxed) < BYPASSES).then_some(bypass)
    }

    /// Records that the caller has left during the turn of a request that [was the oldest](Pass::was_oldest).
    pub(crate) fn record_waste(&self) {
        self.state.lock().line.record_waste();
    }

    /// A pass, or else a place in the line. Requests that name the same `lock` keep their order.
    pub(crate) fn enter(
        self: &Arc<Self>,
        rank: Rank,
        lock: Option<&Resource>,
    ) -> Result<Pass, InLine> {
        let mut state = self.state.lock();
        if state.has_room() && state.line.is_empty() {
            return Ok(self.pass(state.give()));
        }
        let (since, (sender, receiver)) = (self.environment.clock.now(), oneshot::channel());
        let position = state.line.join(GateWaiter { since, sender }, rank, lock);
        let has_task = std::mem::replace(&mut state.has_task, true);
        drop(state);
        if !has_task {
            let gate = Arc::downgrade(self);
            self.environment.background.spawn(move || count_periods(Weak::clone(&gate)));
        }
        Err(InLine { gate: Arc::clone(self), position, receiver })
    }

    /// Waits for a pass, like [`InLine::pass`].
    pub(crate) async fn turn(self: &Arc<Self>) -> Option<Pass> {
        self.turn_as(Rank::Ordinary).await
    }

    /// Waits for a pass in the part of the line that has this `rank`.
    pub(crate) async fn turn_as(self: &Arc<Self>, rank: Rank) -> Option<Pass> {
        match self.enter(rank, None) {
            Ok(pass) => Some(pass),
            Err(place) => Box::pin(place.pass()).await,
        }
    }

    /// A pass, also if the window is full.
    pub(crate) fn force(self: &Arc<Self>) -> Pass {
        self.pass(self.state.lock().give())
    }

    fn pass(self: &Arc<Self>, stamp: Stamp) -> Pass {
        Pass {
            gate: Arc::clone(self),
            stamp,
            took: None,
            is_cancelled: false,
            has_found_outage: false,
        }
    }
}

/// Gives passes to the next requests of the line while there is room.
fn admit(mut state: MutexGuard<'_, State>) {
    while state.has_room()
        && !state.line.is_empty()
        && let Some((GateWaiter { sender, .. }, was_oldest)) = state.line.take_next()
    {
        let stamp = Stamp { was_oldest, ..state.give() };
        if MutexGuard::unlocked(&mut state, || sender.send(stamp)).is_err() {
            state.take_back(stamp);
        }
    }
}

/// Ends when the line is empty.
async fn count_periods(gate: Weak<Gate>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(gate) = gate.upgrade() else { return };
        let mut state = gate.state.lock();
        state.line.forget_waste();
        if state.line.is_empty() {
            state.has_task = false;
            return;
        }
        state.period += 1;
        state.passes = [0, state.passes[0]];
        admit(state);
    }
}

impl Pass {
    /// Whether the request got it for being the oldest in the line.
    pub(crate) const fn was_oldest(&self) -> bool {
        self.stamp.was_oldest
    }

    /// Keeps the pass for a request that was sent `since` then, until this many nodes have replied without an error.
    pub(crate) const fn detach(self, since: Moment, replies: usize) -> DetachedPass {
        DetachedPass { since, open: Mutex::new((replies, Some(self))) }
    }

    /// Records that the request has `waited` in vain for a quorum's replies: it has timed out, or the caller `has_left`.
    pub(crate) fn cancel(&mut self, waited: Duration, has_left: bool) {
        (self.is_cancelled, self.took) = (true, None);
        let mut state = self.gate.state.lock();
        let active = state.active();
        state.window.record_cancelled(active, waited);
        if has_left && self.stamp.was_oldest {
            state.line.record_waste();
        }
    }

    /// Ends a request that has taken this time.
    pub(crate) fn end_after(mut self, took: Duration) {
        self.took = Some(took);
    }

    /// Records that the request has found no quorum of nodes. Others leave the line once their `patience` is over.
    pub(crate) fn record_outage(&mut self, failure: FailedAttempt, patience: Duration) {
        self.has_found_outage = true;
        let now = failure.at;
        let mut state = self.gate.state.lock();
        let since = state.outage.as_ref().map_or(now, |earlier| earlier.since);
        state.outage = Some(FailedAttempt { since, ..failure });
        let is_over = |first: &GateWaiter| now.saturating_since(first.since.max(since)) >= patience;
        while let Some(waiter) = state.line.remove_first_if(is_over) {
            MutexGuard::unlocked(&mut state, || drop(waiter));
        }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let mut state = self.gate.state.lock();
        let at_end = state.active();
        state.take_back(self.stamp);
        if let Some(took) = self.took.filter(|_| self.is_cancelled) {
            // Nodes that don't vote reply to undos, too. So this ends no outage.
            state.window.record_undone(self.stamp.active.max(at_end), took);
        } else if let Some(took) = self.took {
            state.window.record(self.stamp.active, at_end, took);
            if !self.has_found_outage {
                state.outage = None;
            }
        }
        admit(state);
    }
}

impl DetachedPass {
    /// Counts the reply of a node.
    pub(crate) fn count(&self, vote: &Vote) {
        if !matches!(vote, Vote::Failed(_)) {
            self.count_answers(1);
        }
    }

    /// Counts so many replies without an error.
    pub(crate) fn count_answers(&self, count: usize) {
        let ended = {
            let (missing, pass) = &mut *self.open.lock();
            *missing = missing.saturating_sub(count);
            pass.take_if(|_| *missing == 0)
        };
        if let Some(pass) = ended {
            let took = pass.gate.environment.clock.now().saturating_since(self.since);
            pass.end_after(took);
        }
    }
}

impl Drop for Bypass<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl InLine {
    /// Waits for the request's turn. `None` after an [outage](Gate::outage) that was too long for it.
    pub(crate) async fn pass(mut self) -> Option<Pass> {
        loop {
            let stamp = (&mut self.receiver).await.ok()?;
            if self.gate.state.lock().period <= stamp.period + 1 {
                return Some(self.gate.pass(stamp));
            }
            // The future was not polled in time, and neither may thousands of others have been.
            match self.gate.enter(Rank::Urgent, None) {
                Ok(pass) => return Some(pass),
                Err(again) => self = again,
            }
        }
    }
}

impl Drop for InLine {
    fn drop(&mut self) {
        if self.receiver.is_terminated() {
            return;
        }
        self.receiver.close();
        let waiter = self.gate.state.lock().line.remove(self.position);
        if let (None, Ok(stamp)) = (waiter, self.receiver.try_recv()) {
            drop(self.gate.pass(stamp));
        }
    }
}
