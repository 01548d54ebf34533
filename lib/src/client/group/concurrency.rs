//! Limits how many requests a client has under way on a group of nodes. Each of them has a [`Slot`], and the others
//! wait for one in a queue. The number of slots [follows the nodes' speed](crate::protocol::waiting::window).
//!
//! Each kind of request has its own limit, so that a flood of one kind does not make the others wait here. Undos need
//! no slot, and neither do the extensions of grants. No submitted command is reordered.
//!
//! Invariants:
//! - A request that waits here has sent nothing, and neither its lease nor its node timeout has begun.
//! - An attempt that is cancelled or times out keeps its slot until a quorum has undone it.
//! - A slot counts for two [`PERIOD`]s at most while others wait. So a future that is not polled does not block them.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::clock::Moment;
use crate::environment::Environment;
use crate::names::Resource;
use crate::protocol::vote::Vote;
use crate::protocol::waiting::retry::FailedAttempt;
pub(crate) use crate::protocol::waiting::window::Rank;
use crate::protocol::waiting::window::{Line, Position, Window};

const PERIOD: Duration = Duration::from_millis(400);
/// So many requests can [bypass](ConcurrencyLimit::bypass) a limit at once.
const BYPASSES: u32 = 64;

/// The concurrency limits of one group of nodes.
pub(crate) struct ConcurrencyLimits {
    /// Limits the attempts to acquire locks.
    pub(crate) attempts: Arc<ConcurrencyLimit>,
    /// Limits the renewals of tickets and reservations. These would expire if they waited behind the attempts.
    pub(crate) waiter_renewals: Arc<ConcurrencyLimit>,
    /// Limit the extensions and the releases of callers without a grant, who can name any number of locks.
    pub(crate) extensions: Arc<ConcurrencyLimit>,
    pub(crate) releases: Arc<ConcurrencyLimit>,
    /// Limits the releases of grants, which must not wait behind those.
    pub(crate) grant_releases: Arc<ConcurrencyLimit>,
}

impl ConcurrencyLimits {
    pub(super) fn new(environment: &Arc<Environment>) -> Self {
        let [attempts, waiter_renewals, extensions, releases, grant_releases] =
            std::array::from_fn(|_| ConcurrencyLimit::new(environment));
        Self { attempts, waiter_renewals, extensions, releases, grant_releases }
    }

    /// Sets the round trip time of the nodes before the first request.
    pub(super) fn start_at(&self, distance: Duration) {
        let Self { attempts, waiter_renewals, extensions, releases, grant_releases } = self;
        for limit in [attempts, waiter_renewals, extensions, releases, grant_releases] {
            limit.state.lock().window.start_at(distance);
        }
    }
}

/// The slots for one kind of request, and the queue for them.
pub(crate) struct ConcurrencyLimit {
    environment: Arc<Environment>,
    state: Mutex<State>,
    bypasses: AtomicU32,
}

struct State {
    window: Window,
    /// The number of the present period.
    period: u64,
    /// The slots of this period, and those of the last one.
    slots: [u32; 2],
    line: Line<Waiter>,
    /// Whether a task counts the periods.
    has_task: bool,
    /// The last attempt, unless a quorum of nodes has replied since.
    outage: Option<FailedAttempt>,
}

struct Waiter {
    since: Moment,
    /// It is dropped if the nodes are unavailable.
    sender: oneshot::Sender<SlotInfo>,
}

/// When a slot was given out, and how many were in use then.
#[derive(Clone, Copy)]
struct SlotInfo {
    period: u64,
    active: u32,
    /// Whether the request got it for being the oldest in the queue.
    was_oldest: bool,
}

/// Lets one request use the nodes until it is dropped.
pub(crate) struct Slot {
    limit: Arc<ConcurrencyLimit>,
    info: SlotInfo,
    /// The time until a quorum had replied, or until the request timed out.
    pub(crate) took: Option<Duration>,
    is_cancelled: bool,
    has_found_outage: bool,
}

/// The slot of commands that no future waits for. It ends with the replies of a quorum, so a dead node does not hold
/// it.
pub(crate) struct DetachedSlot {
    since: Moment,
    /// The number of replies that are missing, and the slot until then.
    open: Mutex<(usize, Option<Slot>)>,
}

/// Lets one request use the nodes without a slot until it is dropped.
pub(crate) struct Bypass<'a>(&'a AtomicU32);

/// A place in the queue for a slot. When it is dropped, the request leaves that queue.
pub(crate) struct PendingSlot {
    limit: Arc<ConcurrencyLimit>,
    position: Position,
    receiver: oneshot::Receiver<SlotInfo>,
}

impl State {
    const fn active(&self) -> u32 {
        self.slots[0] + self.slots[1]
    }

    const fn has_room(&self) -> bool {
        self.active() < self.window.size()
    }

    const fn give(&mut self) -> SlotInfo {
        self.slots[0] += 1;
        SlotInfo { period: self.period, active: self.active(), was_oldest: false }
    }

    const fn take_back(&mut self, info: SlotInfo) {
        match self.period - info.period {
            0 => self.slots[0] -= 1,
            1 => self.slots[1] -= 1,
            _ => {}
        }
    }
}

impl ConcurrencyLimit {
    fn new(environment: &Arc<Environment>) -> Arc<Self> {
        let state = State {
            window: Window::new(environment.settings.node_timeout),
            period: 0,
            slots: [0; 2],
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

    /// Whether a request would get a slot at once.
    pub(crate) fn has_free_slot(&self) -> bool {
        let state = self.state.lock();
        state.has_room() && state.line.is_empty()
    }

    /// The number of requests in the queue.
    pub(crate) fn waiting(&self) -> usize {
        self.state.lock().line.len()
    }

    /// The last attempt, if the queue is slow because no quorum of nodes replies.
    ///
    /// If the process stalls, all attempts that are under way fail together, too. So it is an outage only if a later
    /// attempt has also failed, or if none has got its replies for a period. The second case is for nodes that hang:
    /// they confirm no undo, so the next attempts begin only after two periods.
    pub(crate) fn outage(&self) -> Option<FailedAttempt> {
        let Environment { settings, clock, .. } = &*self.environment;
        let (least, now) = (settings.node_timeout.min(settings.patience), clock.now());
        let lasts = |last: &FailedAttempt| last.since + least <= last.at || last.at + PERIOD <= now;
        self.state.lock().outage.clone().filter(lasts)
    }

    /// Saves a request the cost of a slot, unless many are under way.
    pub(crate) fn bypass(&self) -> Option<Bypass<'_>> {
        let bypass = Bypass(&self.bypasses);
        (self.bypasses.fetch_add(1, Ordering::Relaxed) < BYPASSES).then_some(bypass)
    }

    /// Records that a request which [was the oldest](Slot::was_oldest) has wasted its slot, since its caller has left.
    pub(crate) fn record_waste(&self) {
        self.state.lock().line.record_waste();
    }

    /// A slot, or else a place in the queue. Requests that name the same `lock` keep their order.
    pub(crate) fn slot_or_queue(
        self: &Arc<Self>,
        rank: Rank,
        lock: Option<&Resource>,
    ) -> Result<Slot, PendingSlot> {
        let mut state = self.state.lock();
        if state.has_room() && state.line.is_empty() {
            return Ok(self.new_slot(state.give()));
        }
        let (since, (sender, receiver)) = (self.environment.clock.now(), oneshot::channel());
        let position = state.line.join(Waiter { since, sender }, rank, lock);
        let has_task = std::mem::replace(&mut state.has_task, true);
        drop(state);
        if !has_task {
            let limit = Arc::downgrade(self);
            self.environment.background.spawn(move || count_periods(Weak::clone(&limit)));
        }
        Err(PendingSlot { limit: Arc::clone(self), position, receiver })
    }

    /// Waits for a slot, like [`PendingSlot::slot`].
    pub(crate) async fn slot(self: &Arc<Self>) -> Option<Slot> {
        self.slot_as(Rank::Ordinary).await
    }

    /// Waits for a slot in the part of the queue that has this `rank`.
    pub(crate) async fn slot_as(self: &Arc<Self>, rank: Rank) -> Option<Slot> {
        match self.slot_or_queue(rank, None) {
            Ok(slot) => Some(slot),
            Err(place) => Box::pin(place.slot()).await,
        }
    }

    /// A slot, also if all are in use.
    pub(crate) fn force_slot(self: &Arc<Self>) -> Slot {
        self.new_slot(self.state.lock().give())
    }

    fn new_slot(self: &Arc<Self>, info: SlotInfo) -> Slot {
        Slot {
            limit: Arc::clone(self),
            info,
            took: None,
            is_cancelled: false,
            has_found_outage: false,
        }
    }
}

/// Gives slots to the next requests of the queue while there is room.
fn hand_out_slots(mut state: MutexGuard<'_, State>) {
    while state.has_room()
        && !state.line.is_empty()
        && let Some((Waiter { sender, .. }, was_oldest)) = state.line.take_next()
    {
        let info = SlotInfo { was_oldest, ..state.give() };
        if MutexGuard::unlocked(&mut state, || sender.send(info)).is_err() {
            state.take_back(info);
        }
    }
}

/// Begins a new period at each interval, which frees the slots that are too old. It ends when the queue is empty.
async fn count_periods(limit: Weak<ConcurrencyLimit>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(limit) = limit.upgrade() else { return };
        let mut state = limit.state.lock();
        state.line.forget_waste();
        if state.line.is_empty() {
            state.has_task = false;
            return;
        }
        state.period += 1;
        state.slots = [0, state.slots[0]];
        hand_out_slots(state);
    }
}

impl Slot {
    /// Whether the request got it for being the oldest in the queue.
    pub(crate) const fn was_oldest(&self) -> bool {
        self.info.was_oldest
    }

    /// Keeps the slot for a request that was sent `since` then, until this many nodes have replied without an error.
    pub(crate) const fn detach(self, since: Moment, replies: usize) -> DetachedSlot {
        DetachedSlot { since, open: Mutex::new((replies, Some(self))) }
    }

    /// Records that the request has `waited` in vain for a quorum's replies: it has timed out, or the caller
    /// `has_left`.
    pub(crate) fn cancel(&mut self, waited: Duration, has_left: bool) {
        (self.is_cancelled, self.took) = (true, None);
        let mut state = self.limit.state.lock();
        let active = state.active();
        state.window.record_cancelled(active, waited);
        if has_left && self.info.was_oldest {
            state.line.record_waste();
        }
    }

    /// Ends a request that has taken this time.
    pub(crate) fn end_after(mut self, took: Duration) {
        self.took = Some(took);
    }

    /// Records that the request has found no quorum of nodes. Others leave the queue once their `patience` is over.
    pub(crate) fn record_outage(&mut self, failure: FailedAttempt, patience: Duration) {
        self.has_found_outage = true;
        let now = failure.at;
        let mut state = self.limit.state.lock();
        let since = state.outage.as_ref().map_or(now, |earlier| earlier.since);
        state.outage = Some(FailedAttempt { since, ..failure });
        let is_over = |first: &Waiter| now.saturating_since(first.since.max(since)) >= patience;
        while let Some(waiter) = state.line.remove_first_if(is_over) {
            MutexGuard::unlocked(&mut state, || drop(waiter));
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.limit.state.lock();
        let at_end = state.active();
        state.take_back(self.info);
        if let Some(took) = self.took.filter(|_| self.is_cancelled) {
            // Nodes that don't vote reply to undos, too. So this ends no outage.
            state.window.record_undone(self.info.active.max(at_end), took);
        } else if let Some(took) = self.took {
            state.window.record(self.info.active, at_end, took);
            if !self.has_found_outage {
                state.outage = None;
            }
        }
        hand_out_slots(state);
    }
}

impl DetachedSlot {
    /// Counts the reply of a node.
    pub(crate) fn count(&self, vote: &Vote) {
        if !matches!(vote, Vote::Failed(_)) {
            self.count_answers(1);
        }
    }

    /// Counts so many replies without an error.
    pub(crate) fn count_answers(&self, count: usize) {
        let ended = {
            let (missing, slot) = &mut *self.open.lock();
            *missing = missing.saturating_sub(count);
            slot.take_if(|_| *missing == 0)
        };
        if let Some(slot) = ended {
            let took = slot.limit.environment.clock.now().saturating_since(self.since);
            slot.end_after(took);
        }
    }
}

impl Drop for Bypass<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl PendingSlot {
    /// Waits for the request's slot. `None` after an [outage](ConcurrencyLimit::outage) that was too long for it.
    pub(crate) async fn slot(mut self) -> Option<Slot> {
        loop {
            let info = (&mut self.receiver).await.ok()?;
            if self.limit.state.lock().period <= info.period + 1 {
                return Some(self.limit.new_slot(info));
            }
            // The future was polled so late that its slot no longer counts. Thousands of others may be as late, and
            // must not all begin at once.
            match self.limit.slot_or_queue(Rank::Urgent, None) {
                Ok(slot) => return Some(slot),
                Err(again) => self = again,
            }
        }
    }
}

impl Drop for PendingSlot {
    fn drop(&mut self) {
        if self.receiver.is_terminated() {
            return;
        }
        self.receiver.close();
        let waiter = self.limit.state.lock().line.remove(self.position);
        if let (None, Ok(info)) = (waiter, self.receiver.try_recv()) {
            drop(self.limit.new_slot(info));
        }
    }
}
