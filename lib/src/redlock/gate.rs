//! Bounds the requests that a client has on a group of nodes. The others wait here, in their order.
//!
//! Each kind of request has its own gate, and finds at most one [window](crate::core::waiting::window) of each other kind
//! before it. Undos pass none, and neither do the extensions and releases of grants. No submitted command is reordered.
//!
//! Invariants:
//! - A request that waits here has sent nothing, and neither its lease nor its node timeout has begun.
//! - A pass counts for two [`PERIOD`]s at most while others wait. So a future that is not polled does not block them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::clock::Moment;
use crate::core::waiting::progress::FailedAttempt;
use crate::core::waiting::window::Window;
use crate::environment::Environment;

const PERIOD: Duration = Duration::from_millis(400);

pub(crate) struct Gate {
    environment: Arc<Environment>,
    state: Mutex<State>,
}

struct State {
    window: Window,
    /// The number of the present period.
    period: u64,
    /// The passes of this period, and those of the last one.
    passes: [u32; 2],
    line: BTreeMap<Position, Waiter>,
    joined: u64,
    /// Whether a task counts the periods.
    has_task: bool,
    /// The last attempt, unless a quorum of nodes has replied since.
    outage: Option<FailedAttempt>,
}

/// The part of the line that a request joins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// It has something on the nodes that expires meanwhile.
    Urgent,
    Ordinary,
}

type Position = (Rank, u64);

struct Waiter {
    since: Moment,
    /// It is dropped if the nodes are unavailable.
    sender: oneshot::Sender<Stamp>,
}

/// When a pass was given, and how many there were with it.
#[derive(Clone, Copy)]
struct Stamp {
    period: u64,
    active: u32,
}

/// Lets one request use the nodes until it is dropped.
pub(crate) struct Pass {
    gate: Arc<Gate>,
    stamp: Stamp,
    /// The time until a quorum had replied, or until the request timed out.
    pub(crate) took: Option<Duration>,
    has_found_outage: bool,
}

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
        Stamp { period: self.period, active: self.active() }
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
    pub(crate) fn new(environment: &Arc<Environment>) -> Arc<Self> {
        let state = State {
            window: Window::new(environment.settings.node_timeout),
            period: 0,
            passes: [0; 2],
            line: BTreeMap::new(),
            joined: 0,
            has_task: false,
            outage: None,
        };
        Arc::new(Self { environment: Arc::clone(environment), state: Mutex::new(state) })
    }

    /// Sets the distance of the nodes before the first request.
    pub(crate) fn start_at(&self, distance: Duration) {
        self.state.lock().window.start_at(distance);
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
    pub(crate) fn outage(&self) -> Option<FailedAttempt> {
        let least = self.environment.settings.node_timeout.min(self.environment.settings.patience);
        // The attempts of one window fail together if the process stalls.
        self.state.lock().outage.clone().filter(|last| last.since + least <= last.at)
    }

    /// A pass, or else a place in the line.
    pub(crate) fn enter(self: &Arc<Self>, rank: Rank) -> Result<Pass, InLine> {
        let mut state = self.state.lock();
        if state.has_room() && state.line.is_empty() {
            return Ok(self.pass(state.give()));
        }
        state.joined += 1;
        let (position, (sender, receiver)) = ((rank, state.joined), oneshot::channel());
        state.line.insert(position, Waiter { since: self.environment.clock.now(), sender });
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

    /// The same in this part of the line.
    pub(crate) async fn turn_as(self: &Arc<Self>, rank: Rank) -> Option<Pass> {
        match self.enter(rank) {
            Ok(pass) => Some(pass),
            Err(place) => Box::pin(place.pass()).await,
        }
    }

    /// A pass, also if the window is full.
    pub(crate) fn force(self: &Arc<Self>) -> Pass {
        self.pass(self.state.lock().give())
    }

    fn pass(self: &Arc<Self>, stamp: Stamp) -> Pass {
        Pass { gate: Arc::clone(self), stamp, took: None, has_found_outage: false }
    }
}

/// Gives passes to the first requests of the line while there is room.
fn admit(mut state: MutexGuard<'_, State>) {
    while state.has_room()
        && let Some((_, Waiter { sender, .. })) = state.line.pop_first()
    {
        let stamp = state.give();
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
    /// Ends a request that has taken this time.
    pub(crate) fn end_after(mut self, took: Duration) {
        self.took = Some(took);
    }

    /// Ends an attempt that has found no quorum of nodes. Requests leave the line once their patience with that is over.
    pub(crate) fn end_in_outage(mut self, failure: FailedAttempt) {
        self.has_found_outage = true;
        let (now, patience) = (failure.at, self.gate.environment.settings.patience);
        let mut state = self.gate.state.lock();
        let since = state.outage.as_ref().map_or(now, |earlier| earlier.since);
        state.outage = Some(FailedAttempt { since, ..failure });
        while let Some(first) = state.line.first_entry()
            && now.saturating_since(first.get().since.max(since)) >= patience
        {
            let waiter = first.remove();
            MutexGuard::unlocked(&mut state, || drop(waiter));
        }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let mut state = self.gate.state.lock();
        let at_end = state.active();
        state.take_back(self.stamp);
        if let Some(took) = self.took {
            state.window.record(self.stamp.active, at_end, took);
            if !self.has_found_outage {
                state.outage = None;
            }
        }
        admit(state);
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
            match self.gate.enter(Rank::Urgent) {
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
        let waiter = self.gate.state.lock().line.remove(&self.position);
        if let (None, Ok(stamp)) = (waiter, self.receiver.try_recv()) {
            drop(self.gate.pass(stamp));
        }
    }
}
