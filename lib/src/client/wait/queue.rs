//! The queue of one lock: it passes events to the state machine, and carries out the actions.
//!
//! A [`LockQueue`] has one task, [`run`], which waits for each [`QueuedAttempt`]. Its [`List`] keeps the client's place
//! on the nodes' waiting lists.
//!
//! Invariant: the state is not locked while commands are sent, nor while a value is dropped whose `Drop`
//! sends commands. In-memory nodes publish releases within that call, which locks the state again.

mod list;

use std::sync::{Arc, Weak};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(super) use self::list::List;
pub(super) use self::list::ListSender;
use super::Waiters;
use crate::client::attempt::request::Request;
use crate::client::attempt::{
    Acquired, Attempt, AttemptResult, QueueInfo, Ticket, next_event_index,
};
use crate::client::grant::{Grant, LockRef};
use crate::client::group::concurrency::{ConcurrencyLimit, PendingSlot, Slot};
use crate::clock::{Clock, Moment};
use crate::entropy::roll;
use crate::names::Resource;
use crate::node::{Node, Subscription};
use crate::protocol::locks::acquire::requests_ahead;
use crate::protocol::op::Op;
use crate::protocol::token::FencingToken;
use crate::protocol::waiting::list::{ListView, Update};
use crate::protocol::waiting::queue::{self, Position, Profile, RENEW_EVERY};
use crate::protocol::waiting::retry::Progress;

pub(super) type Event = queue::Event<Waiter, Acquired>;
pub(super) type Action = queue::Action<Waiter, Acquired>;
type Actions = queue::Actions<Waiter, Acquired>;

/// To be called after a release was sent.
pub(crate) type AfterRelease = Box<dyn FnOnce() + Send>;

/// The queue of one lock.
pub(crate) struct LockQueue {
    pub(super) key: Resource,
    waiters: Weak<Waiters>,
    clock: Arc<dyn Clock>,
    concurrency: Arc<ConcurrencyLimit>,
    pub(super) state: Mutex<queue::WaitQueue<Waiter, Acquired>>,
    /// Attempts that have begun, and that the task has not taken yet.
    pub(super) sent: Mutex<Vec<QueuedAttempt>>,
    /// The update of the waiting list that the task has not taken yet.
    pub(super) update: Mutex<Option<Update>>,
    /// The last lock that this client has won while other processes waited for it.
    contested: Mutex<Option<Grant>>,
    subscriptions: Mutex<Subscriptions>,
    /// Wakes the queue's task.
    pub(super) changed: Arc<Notify>,
}

impl LockQueue {
    pub(super) fn new(waiters: &Arc<Waiters>, key: &Resource) -> Self {
        let (group, nodes) = (waiters.group(), waiters.list_senders().len());
        let list_view =
            ListView::new(nodes, if nodes > 0 { roll(&*group.env.entropy) } else { 0.0 });
        Self {
            key: key.clone(),
            waiters: Arc::downgrade(waiters),
            clock: Arc::clone(&group.env.clock),
            concurrency: Arc::clone(&group.concurrency.attempts),
            state: Mutex::new(queue::WaitQueue::new(group.quorum(), list_view, group.now())),
            sent: Mutex::default(),
            update: Mutex::default(),
            contested: Mutex::default(),
            subscriptions: Mutex::default(),
            changed: Arc::default(),
        }
    }

    /// Handles an event. Returns the action that is for the caller, if there is one.
    pub(super) fn handle(self: &Arc<Self>, event: Event) -> Option<Action> {
        let actions = self.state.lock().handle(event, self.clock.now());
        self.perform(actions, None, false)
    }

    /// Carries out actions, and returns the one that is for the caller. Attempts propose tokens above `above`,
    /// and have no known rival if `is_alone` is true.
    fn perform(
        self: &Arc<Self>,
        actions: Actions,
        above: Option<FencingToken>,
        is_alone: bool,
    ) -> Option<Action> {
        let mut answer = None;
        for action in actions {
            match action {
                Action::Attempt { position, waiter, progress } => {
                    waiter.request.history.set_progress(progress);
                    let report = AttemptReporter {
                        queue: Arc::downgrade(self),
                        position,
                        waiter,
                        _waiters: self.waiters.upgrade(),
                    };
                    let Request { context, spec, .. } = &*report.waiter.request;
                    let start = if let Some(cooldown) =
                        context.throttle.cooldown_before(spec.want.access())
                    {
                        FirstRound::AfterCooldown(cooldown)
                    } else if context.group.due_look_ups(None).is_some() {
                        FirstRound::AfterLookUps
                    } else {
                        report.start(above, is_alone)
                    };
                    self.sent.lock().push(QueuedAttempt { start, above, report });
                    self.changed.notify_one();
                }
                Action::Wake(waiter) => waiter.request.waiting.wake(),
                Action::WakeTask => self.changed.notify_one(),
                Action::UpdateList(update) => *self.update.lock() = Some(update),
                Action::Undo(acquired) => drop(acquired),
                Action::ReportRelease { try_at } => drop(self.handle(Event::Released { try_at })),
                Action::Withhold
                | Action::Publish(_)
                | Action::Return(_)
                | Action::Sleep(_)
                | Action::End => answer = Some(action),
            }
        }
        answer
    }

    pub(super) fn note_holder(&self, lock: &Acquired) {
        if self.state.lock().has_rivals(self.clock.now()) {
            *self.contested.lock() = Some(lock.grant().clone());
        }
    }

    /// Whether the queue must stay without waiters. After a dropped guard, the next request can come before the reply
    /// to the release, and only the queue knows that it must yield to others.
    fn has_holder_with_rivals(&self) -> bool {
        self.contested.lock().as_ref().is_some_and(Grant::is_valid)
    }

    /// Adds a waiter.
    pub(super) fn add(
        self: &Arc<Self>,
        request: &Arc<Request>,
        ticket: Option<&Arc<Ticket>>,
    ) -> Position {
        let spec = &request.spec;
        let profile = Profile {
            want: spec.want,
            joined: next_event_index(),
            has_ticket: ticket.is_some(),
            lease: spec.lease,
            longest_delay: spec.wait.delay + spec.wait.jitter,
        };
        let turn = ticket.and_then(|ticket| ticket.accepted());
        let position = (request.priority(turn), request.goal.id);
        let waiter = Waiter { request: Arc::clone(request), ticket: ticket.cloned() };
        let progress = request.history.progress();
        let ahead = waiter.ahead(&progress);
        self.handle(Event::Joined { position, waiter, profile, progress, ahead });
        position
    }

    /// Removes a waiter. If it was given the lock, the lock is undone. A round that was sent for it is undone, too,
    /// unless the task already waits for the replies.
    pub(super) fn leave(self: &Arc<Self>, position: Position) {
        self.handle(Event::Left { position });
        let mut sent = self.sent.lock();
        let index = sent.iter().position(|attempt| attempt.report.position == position);
        let attempt = index.map(|index| sent.remove(index));
        drop(sent);
        drop(attempt);
    }

    /// Subscribes or unsubscribes, as the waiters need it. Returns when to call it again, at the latest.
    fn listen(self: &Arc<Self>, nodes: &[Arc<dyn Node>]) -> Option<Moment> {
        let until = self.state.lock().listens_until();
        if until.is_some_and(|until| until <= self.clock.now()) {
            let last = std::mem::take(&mut self.subscriptions.lock().present);
            drop(last);
            return None;
        }
        if self.subscriptions.lock().present.is_empty() {
            self.subscribe(nodes);
        }
        until
    }

    /// Subscribes to the lock's releases.
    pub(super) fn subscribe(self: &Arc<Self>, nodes: &[Arc<dyn Node>]) {
        let subscribe = |(node, source): (usize, &Arc<dyn Node>)| {
            let queue = Arc::downgrade(self);
            let on_release = move |release| {
                if let Some(queue) = Weak::upgrade(&queue) {
                    let event_index = next_event_index();
                    queue.handle(Event::Published { node, release, event_index });
                }
            };
            source.subscribe(&self.key, Arc::new(on_release))
        };
        let present: Vec<_> = nodes.iter().enumerate().map(subscribe).collect();
        let are_supported = present.iter().map(Subscription::is_active).collect();
        let subscriptions = Subscriptions { present, are_supported };
        let last = std::mem::replace(&mut *self.subscriptions.lock(), subscriptions);
        drop(last);
    }

    /// Records how many subscribers received a release of this client from a node.
    pub(super) fn published_to(self: &Arc<Self>, node: usize, subscribers: u32) {
        let own = self.subscriptions.lock();
        // If this process can't subscribe, others may wait without a subscription, too.
        if own.are_supported.get(node) != Some(&false) {
            // The event expects a count that includes this process, so add it if it has no subscription.
            let subscribers = subscribers.saturating_add(own.present.is_empty().into());
            drop(own);
            self.handle(Event::PublishedTo { subscribers });
        }
    }

    /// Prepares for this `release` with the sequence number `up_to`, which is about to be sent. Returns whether the
    /// nodes must publish it, and a function to call once it was sent.
    pub(crate) fn before_release(self: Arc<Self>, up_to: u64, release: Op) -> (bool, AfterRelease) {
        let event = Event::Releasing { number: up_to, release, event_index: next_event_index() };
        let mut state = self.state.lock();
        let (actions, is_alone) = (state.handle(event, self.clock.now()), state.is_alone());
        drop(state);
        if actions.is_empty() {
            return (true, Box::new(|| ()));
        }
        // While the next attempt waits for its slot, other processes can use the lock.
        let is_published = !actions.iter().any(|action| matches!(action, Action::Withhold))
            || !self.concurrency.has_free_slot();
        // Nodes that did not have the lock accept only higher tokens after the release.
        let above = Some(FencingToken::new(up_to));
        (
            is_published,
            Box::new(move || drop(self.perform(actions, above, is_alone && !is_published))),
        )
    }

    /// Passes a held lock on to the next section of this process, without a request to the nodes. Returns
    /// whether a section has it now. If that does not take the lock, `release` gets it.
    pub(crate) fn pass_on_locally(
        self: &Arc<Self>,
        grant: &Grant,
        release: impl FnOnce(&LockRef) + Send + Sync + 'static,
    ) -> bool {
        let now = self.clock.now();
        let mut state = self.state.lock();
        let Some((position, Waiter { request, .. }, asked)) = state.next_section(now) else {
            return false;
        };
        let next = || grant.passed_on(&request.spec, request.attempts(), asked);
        let Some(grant) = request.is_section().then(next).flatten() else {
            return false;
        };
        let (lock, roll) =
            (Acquired::passed_on(request, grant, release), roll(&*request.group().env.entropy));
        let actions = state.handle(Event::PassedOn { position, lock, roll }, now);
        drop(state);
        self.perform(actions, None, false);
        true
    }
}

#[derive(Default)]
struct Subscriptions {
    /// One for each node, or none while the queue does not listen.
    present: Vec<Subscription>,
    /// For each node, whether it has subscriptions at all.
    are_supported: Vec<bool>,
}

#[derive(Clone)]
pub(super) struct Waiter {
    request: Arc<Request>,
    ticket: Option<Arc<Ticket>>,
}

impl Waiter {
    /// The number of requests with earlier tickets, as the replies to the last attempt have shown it.
    fn ahead(&self, progress: &Progress) -> u32 {
        let votes = progress.last_failure.votes.as_deref().filter(|_| self.ticket.is_some());
        votes.map_or(0, requests_ahead)
    }
}

/// An attempt for a waiter. If it is dropped, its round is undone first, and then the queue learns of it.
pub(super) struct QueuedAttempt {
    start: FirstRound,
    above: Option<FencingToken>,
    report: AttemptReporter,
}

impl QueuedAttempt {
    /// Waits for the end of the attempt.
    pub(super) async fn run(self) {
        let Self { mut start, above, mut report } = self;
        let (mut attempt, slot) = loop {
            start = match start {
                FirstRound::AfterCooldown(cooldown) => {
                    cooldown.cancelled().await;
                    FirstRound::AfterLookUps
                }
                FirstRound::AfterLookUps => {
                    if let Some(look_ups) = report.waiter.request.group().due_look_ups(None) {
                        look_ups.await;
                    }
                    if !report.is_wanted() {
                        return;
                    }
                    report.start(above, false)
                }
                FirstRound::AwaitingSlot(place) => match Box::pin(report.await_slot(place)).await {
                    Some(slot) => FirstRound::Sent(report.send(above, false), slot),
                    None => return,
                },
                FirstRound::Sent(attempt, slot) => break (attempt, slot),
            };
        };
        let was_oldest = slot.was_oldest();
        let tried = attempt.finish(slot, report.waiter.request.group().now()).await;
        drop(attempt);
        if was_oldest && !report.is_wanted() {
            report.waiter.request.group().concurrency.attempts.record_waste();
        }
        if matches!(tried, AttemptResult::Abandoned) {
            return;
        }
        let Some(queue) = std::mem::take(&mut report.queue).upgrade() else { return };
        let (position, request) = (report.position, &report.waiter.request);
        let group = request.group();
        let event = if let AttemptResult::Acquired(lock) = tried {
            queue.note_holder(&lock);
            Event::Won { position, free: None, lock, roll: roll(&*group.env.entropy) }
        } else {
            let progress = request.history.progress();
            Event::Failed { position, ahead: report.waiter.ahead(&progress), progress }
        };
        if let Some(Action::Publish(release)) = queue.handle(event) {
            group.broadcast().send(&group.nodes, &release);
        }
    }
}

/// The first round of an attempt, or what it waits for.
enum FirstRound {
    /// The nodes get time to catch up after a request for very many permits.
    AfterCooldown(CancellationToken),
    /// The attempt waits for look-ups of the nodes' addresses, which are due because the client was idle while the
    /// waiter slept.
    AfterLookUps,
    AwaitingSlot(PendingSlot),
    Sent(Box<Attempt>, Slot),
}

/// Reports the end of an attempt to its queue, also if the attempt is dropped.
struct AttemptReporter {
    /// Empty once the end was reported.
    queue: Weak<LockQueue>,
    position: Position,
    waiter: Waiter,
    /// Keeps the waiters alive, even after the client was dropped. The end of the program finds the attempt through
    /// them, and waits for its undo.
    _waiters: Option<Arc<Waiters>>,
}

impl AttemptReporter {
    /// Sends the first round if a slot is free.
    fn start(&self, above: Option<FencingToken>, has_no_rival: bool) -> FirstRound {
        let entered = self.waiter.request.slot_or_queue();
        entered.map_or_else(FirstRound::AwaitingSlot, |slot| {
            FirstRound::Sent(self.send(above, has_no_rival), slot)
        })
    }

    /// Sends the first round. Without a rival, the attempt needs no ticket.
    fn send(&self, above: Option<FencingToken>, has_no_rival: bool) -> Box<Attempt> {
        let (queue, position) = (Weak::clone(&self.queue), self.position);
        let is_wanted = Box::new(move || has_waiter(&queue, position));
        let info = QueueInfo { above, has_no_rival, is_wanted: Some(is_wanted) };
        let ticket = self.waiter.ticket.as_ref().filter(|_| !has_no_rival);
        Attempt::begin(&self.waiter.request, ticket, info)
    }

    /// Waits for the attempt's slot. `None` if the waiter has left, or must leave now.
    async fn await_slot(&self, place: PendingSlot) -> Option<Slot> {
        let request = &self.waiter.request;
        let slot = request.await_slot(place).await;
        let queue = self.queue.upgrade()?;
        if slot.is_none() {
            queue.handle(Event::Left { position: self.position });
            request.waiting.wake();
        }
        slot.filter(|_| self.is_wanted())
    }

    /// Whether the waiter is still in the queue.
    fn is_wanted(&self) -> bool {
        has_waiter(&self.queue, self.position)
    }
}

impl Drop for AttemptReporter {
    fn drop(&mut self) {
        if let Some(queue) = self.queue.upgrade() {
            let progress = self.waiter.request.history.progress();
            queue.handle(Event::Abandoned { position: self.position, progress });
        }
    }
}

fn has_waiter(queue: &Weak<LockQueue>, position: Position) -> bool {
    queue.upgrade().is_some_and(|queue| queue.state.lock().has_waiter(position))
}

pub(super) fn start(waiters: &Arc<Waiters>, queue: &Arc<LockQueue>) {
    let (weak, queue) = (Arc::downgrade(waiters), Arc::downgrade(queue));
    let run = move || run(Weak::clone(&weak), Weak::clone(&queue));
    waiters.group().env.background.spawn(run);
}

/// The task of one queue, which is its timer and waits for the replies to its attempts.
///
/// Invariant: it may be dropped at any await point, and started again in another runtime. Its attempts are undone then.
async fn run(weak: Weak<Waiters>, queue: Weak<LockQueue>) {
    if let (Some(waiters), Some(own)) = (weak.upgrade(), queue.upgrade()) {
        own.subscribe(&waiters.group().nodes);
    }
    let (mut attempts, mut list) = (FuturesUnordered::new(), List::default());
    while let (Some(waiters), Some(own)) = (weak.upgrade(), queue.upgrade()) {
        if let Some(application) = waiters.group().env.background.application() {
            own.state
                .lock()
                .allow_for_backlog(waiters.group().now(), || application.served_until());
        }
        let until = match own.handle(Event::Tick) {
            Some(Action::Sleep(until)) => until,
            _ if own.has_holder_with_rivals() => waiters.group().now() + RENEW_EVERY,
            _ => {
                let mut queues = waiters.queues.lock();
                // A request may have joined since.
                if own.state.lock().is_idle() {
                    queues.remove(&own.key);
                    return;
                }
                continue;
            }
        };
        let sooner = [own.listen(&waiters.group().nodes), list.sync(&waiters, &own)];
        let until = sooner.into_iter().flatten().fold(until, Ord::min);
        attempts.extend(own.sent.lock().drain(..).map(QueuedAttempt::run));
        let (time, changed) = (waiters.group().remaining(until), Arc::clone(&own.changed));
        // While the task sleeps, it must not keep the client or the queue alive.
        drop((waiters, own));
        tokio::select! {
            biased;
            Some(()) = attempts.next() => {}
            Some(()) = list.answered() => {}
            () = changed.notified() => {}
            () = tokio::time::sleep(time) => {}
        }
    }
}
