//! The retries of this client's requests, and the queues of its waiters, one for each contended lock.
//!
//! [`Waiters`] retries each request, also through an outage. A request that waits has a [`PlaceInQueue`], and may keep
//! a [`SentReservation`] on the nodes.
//!
//! Here, a *process* is one client: two clients in one process share a lock like two processes.
//!
//! A request joins the lock's queue if its first attempt failed, or if others wait already. From then on,
//! `protocol/waiting/queue.rs` decides when it tries, and one background task for each queue waits for the replies.
//!
//! Invariant: a waiter's future always uses a timeout when it waits for the task.
//!
//! An uncontended lock has no queue. Between processes, each Redis node keeps a waiting list
//! (`protocol/waiting/list.rs`). With FIFO, each node also has a queue of tickets (`node/memory/state/records.rs`),
//! whose order it enforces. The queue here has the same order, and only decides which request of this process tries
//! next.

mod queue;

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

pub(super) use self::queue::AfterRelease;
use self::queue::{Action, Event, ListSender, LockQueue};
use super::attempt::request::Request;
use super::attempt::{Acquired, AttemptContext, AttemptResult, Ticket};
use super::group::Group;
use super::heal::ReleaseListener;
use crate::client::attempt::Attempt;
use crate::client::attempt::request::Names;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::spec::{AcquireState, Spec};
use crate::clock::Moment;
use crate::config::{MIN_LEASE, QueuePlace};
use crate::entropy::roll;
use crate::error::{ConfigError, Error};
use crate::names::Resource;
use crate::protocol::locks::acquire::MAX_ROUNDS;
use crate::protocol::op::{Op, Turn};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Report;
use crate::protocol::waiting::queue::{CLAIM_TIMEOUT, Deadline, Exit, Position, RENEW_EVERY};
use crate::protocol::waiting::retry::{Obstacle, OutageRetry, Outlasts, Rests};

/// The requests for locks on one group of nodes, from their first attempt to their last.
pub(crate) struct Waiters {
    pub(crate) context: Arc<AttemptContext>,
    queues: Mutex<HashMap<Resource, Arc<LockQueue>>>,
    list_senders: OnceLock<Vec<Arc<ListSender>>>,
    /// Tells whether a request follows a long time in which the client had none.
    rests: Mutex<Rests>,
}

impl Waiters {
    /// `context` gets a reference to the result, which the healer reports to.
    pub(crate) fn new(context: impl FnOnce(Weak<Self>) -> Arc<AttemptContext>) -> Arc<Self> {
        Arc::new_cyclic(|waiters: &Weak<Self>| {
            let (context, waiters) = (context(waiters.clone()), waiters.clone());
            let is_cancelling = move || waiters.upgrade().is_some_and(|it| it.is_cancelling());
            context.group.env.background.wait_while(is_cancelling);
            let rests = Rests::new(context.group.now()).into();
            Self { context, queues: Mutex::default(), list_senders: OnceLock::new(), rests }
        })
    }

    pub(crate) fn group(&self) -> &Group {
        &self.context.group
    }

    fn list_senders(&self) -> &[Arc<ListSender>] {
        self.list_senders.get_or_init(|| ListSender::to_all(&self.group().nodes))
    }

    /// The queue of a lock, if it has one.
    pub(super) fn queue(&self, key: &Resource) -> Option<Arc<LockQueue>> {
        self.queues.lock().get(key).cloned()
    }

    /// Whether requests of this client wait for the lock.
    fn has_waiters(&self, key: &Resource) -> bool {
        self.queue(key).is_some_and(|queue| queue.state.lock().has_waiters())
    }

    /// How long a new request must leave the lock to other processes, and whether it must then ask the waiting list.
    fn before_request(&self, request: &Request) -> (Duration, bool) {
        let Some(queue) = self.queue(&request.goal.key) else { return (Duration::ZERO, false) };
        let (state, now) = (queue.state.lock(), request.group().now());
        // Tickets have their own order, so a request with `fifo` usually does not back off. But if it is the only
        // waiter of this process, it would always overtake rivals that have no ticket.
        let backs_off = !request.spec.fifo || state.has_rivals(now) && !state.has_waiters();
        let until = if backs_off { state.backs_off_until(request.spec.want) } else { now };
        (until.saturating_since(now), state.must_yield(now) && request.may_yield())
    }

    /// Records an attempt that was made without the queue's task.
    fn tried(&self, request: &Request, tried: &AttemptResult) {
        if let Some(queue) = self.queue(&request.goal.key) {
            let acquired =
                if let AttemptResult::Acquired(lock) = tried { Some(lock) } else { None };
            acquired.inspect(|lock| queue.note_holder(lock));
            queue.handle(Event::TriedAlone {
                want: request.spec.want,
                acquired: acquired.is_some(),
            });
        }
    }

    /// Whether an attempt is under way for a request whose future was dropped.
    pub(super) fn is_cancelling(&self) -> bool {
        self.queues.lock().values().any(|queue| queue.state.lock().is_cancelling())
    }
}

/// The retries of a request: another [`Attempt`] after the delay and a random part of the jitter, as
/// `protocol/waiting/retry.rs` plans them.
///
/// The first attempt is made in the caller's future, unless other requests or processes are known to wait for the lock.
/// If it fails, the request joins the lock's queue, which makes the attempts from then on. With FIFO, it joins the
/// queue only once a quorum of nodes has accepted its ticket. Each attempt needs a slot of the client's concurrency
/// limit (`client/group/concurrency.rs`).
impl Waiters {
    /// Acquires one key, or an entry of it. It follows the retry plan, and goes on if that ends without a decision.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        names: Names,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> impl Future<Output = Result<Acquired, Error>> {
        let request = Request::new(&self.context, names, spec, state);
        self.rests.lock().note_request(request.began);
        async move {
            self.group().require_thread()?;
            let _reservation = EarlierReservation::of(&request);
            let retrying = match self.retry(&request).await {
                Err(error) if obstacle(&request, &error).is_some() => {
                    Box::pin(self.retry_through_outage(&request, error))
                }
                decided => return decided,
            };
            retrying.await
        }
    }

    /// Makes attempts until one acquires the lock, or the retry plan is over.
    async fn retry(self: &Arc<Self>, request: &Arc<Request>) -> Result<Acquired, Error> {
        let (group, spec, throttle) = (self.group(), &request.spec, &self.context.throttle);
        if !group.knows_time() {
            Box::pin(request.await_time()).await?;
        }
        let (left_to_others, mut must_yield) = self.before_request(request);
        if spec.wait.most_retries() > 0 && !left_to_others.is_zero() {
            request.report_waiting();
            sleep(left_to_others.min(group.remaining(request.history.end()))).await;
        }
        // A request with a given owner id may hold the lock already, so it must ask the nodes first.
        let may_join = spec.owner.is_none() && !spec.fifo && spec.wait.most_retries() > 0;
        let must_join = || may_join && self.has_waiters(&request.goal.key);
        let (mut must_try, mut ticket, mut collisions) =
            (!(must_join() || may_join && must_yield), None, 0);
        must_yield &= !may_join;
        loop {
            if must_try {
                if let Some(look_ups) = group.due_look_ups(None) {
                    look_ups.await;
                }
                let reserved = throttle.reserve(spec.want.access()).await;
                let mut slot = match request.slot_or_queue() {
                    Ok(slot) => slot,
                    Err(pending) => match Box::pin(request.await_slot(pending)).await {
                        None => return Err(request.give_up()),
                        Some(_) if must_join() => {
                            must_try = false;
                            continue;
                        }
                        Some(slot) => slot,
                    },
                };
                if std::mem::take(&mut must_yield)
                    && Box::pin(request.holds_nothing(&mut slot)).await
                {
                    must_try = false;
                    continue;
                }
                if spec.fifo && ticket.is_none() {
                    ticket = Some(Ticket::new(request));
                }
                let started = group.now();
                // The box and the block keep the attempt and its result out of the future, which may then wait for a
                // long time.
                {
                    let ended =
                        Box::pin(Attempt::make(request, ticket.as_ref(), slot, started)).await;
                    if let Some(reserved) = reserved {
                        throttle.release(reserved, group.now().saturating_since(started));
                    }
                    self.tried(request, &ended);
                    if let AttemptResult::Acquired(acquired) = ended {
                        return Ok(acquired);
                    }
                }
                if let Some(back_off) = request.back_off_after_collision(collisions, started) {
                    collisions += 1;
                    sleep(back_off).await;
                    continue;
                }
                // The time of the next attempt includes the delay and the jitter.
                let Some(next) = request.history.next_attempt() else {
                    return Err(request.give_up());
                };
                if ticket.as_ref().is_some_and(|ticket| ticket.accepted().is_none()) {
                    if request.full_queue().is_some() {
                        return Err(request.give_up());
                    }
                    // Meanwhile, the refused ticket must not delay others.
                    ticket = None;
                    request.report_waiting();
                    sleep(group.remaining(next)).await;
                    continue;
                }
            }
            // The queue tries at that time, and sooner if the lock is released.
            request.report_waiting();
            if let Some(result) = Box::pin(wait(self, request, ticket.as_ref())).await {
                return result;
            }
            must_try = spec.fifo || !self.has_waiters(&request.goal.key);
        }
    }
}

/// A patient request that tries only once still outlasts an outage of this length, as the request of an HTTP client
/// does.
const OUTAGE_GRACE: Duration = Duration::from_millis(1_500);

/// Continues a request that has got no decision, for as long as `protocol/waiting/retry.rs` says.
impl Waiters {
    fn outage_retry(&self, request: &Request) -> OutageRetry {
        let settings = &self.group().env.settings;
        if request.spec.wait.is_single_try() {
            let grace = request.spec.is_patient.then_some(OUTAGE_GRACE);
            let patient_until =
                request.began + settings.given_patience.or(grace).unwrap_or_default();
            let reconnects = request.spec.caller.outlasts() == Outlasts::Everything
                || self.rests.lock().precede(request.began)
                || self.group().env.background.has_outlived_runtime();
            return OutageRetry::of_single_try(
                patient_until,
                reconnects.then(|| self.group().now()),
            );
        }
        let is_patient = request.spec.is_patient;
        OutageRetry::Wait {
            outlasts_pause: is_patient || settings.given_patience.is_none(),
            outlasts_full_queue: request.spec.caller.outlasts() == Outlasts::Everything,
            paused_until: if is_patient { request.history.end() } else { Moment::default() },
        }
    }

    /// Keeps retrying after the retry plan has ended with this `error`, as long as the cause is one that the request
    /// may outlast.
    async fn retry_through_outage(
        self: &Arc<Self>,
        request: &Arc<Request>,
        mut error: Error,
    ) -> Result<Acquired, Error> {
        let (group, mut outage_retry) = (self.group(), self.outage_retry(request));
        while let Some(cause) = obstacle(request, &error) {
            if request.spec.is_patient {
                // A client that has started in an outage learns the maximum only now. No wait would get it a longer
                // lease.
                ConfigError::check_lease(
                    "lease",
                    request.spec.lease,
                    MIN_LEASE..=group.max_lease(),
                )?;
            }
            let since = request.history.last_failure().since;
            let (now, roll) = (group.now(), roll(&*group.env.entropy));
            let Some(next) = outage_retry.next(cause, (since, request.history.end()), now, roll)
            else {
                break;
            };
            request.report_waiting();
            tokio::time::sleep(group.remaining(next)).await;
            request.history.resume();
            match self.retry(request).await {
                Ok(acquired) => return Ok(acquired),
                Err(again) => error = again,
            }
        }
        Err(error)
    }
}

impl ReleaseListener for Waiters {
    fn published_to(self: Arc<Self>, key: &Resource, node: usize, subscribers: u32) {
        // If nobody has subscribed, no queue is created. But a queue that exists must learn that it has no rival, so
        // that it does not back off.
        let queue = if subscribers == 0 {
            self.queue(key)
        } else {
            Some(with_queue(&self, key, Arc::clone))
        };
        if let Some(queue) = queue {
            queue.published_to(node, subscribers);
        }
    }
}

/// What has caused this error, if the request may go on after it.
fn obstacle(request: &Request, error: &Error) -> Option<Obstacle> {
    match error {
        // A conversion must end within the validity of its lock.
        _ if request.spec.caller.outlasts() == Outlasts::Nothing
            || request.spec.want.is_conversion() =>
        {
            None
        }
        Error::Unavailable { report, .. }
            if request.spec.is_patient && is_hopeless(request, report) =>
        {
            None
        }
        Error::Unavailable { report, .. } if !error.is_overloaded() => Some(
            request.group().env.freezes.lock().correct(Obstacle::of(report), request.group().now()),
        ),
        Error::QueueFull { .. } => Some(Obstacle::FullQueue),
        _ => None,
    }
}

/// Whether it is useless for a patient request to go on after this report: a setting is wrong, or the request tries
/// only once and the pause is too long.
fn is_hopeless(request: &Request, report: &Report) -> bool {
    let is_paused_for_long = || report.votes_in().is_some_and(|left| left > OUTAGE_GRACE);
    report.needs_remedy() || request.spec.wait.is_single_try() && is_paused_for_long()
}

/// Waits until the queue's task has acquired the lock, or the retry plan is over. Returns `None` if the request must
/// begin again, since its future was not polled in time to take the lock.
async fn wait(
    waiters: &Arc<Waiters>,
    request: &Arc<Request>,
    ticket: Option<&Arc<Ticket>>,
) -> Option<Result<Acquired, Error>> {
    let _leaving = Leaving(request);
    let mut place = PlaceInQueue::join(waiters, request, ticket);
    let group = request.group();
    // The last attempt ends within this time after the plan. The waiter needs this limit because, with custom nodes,
    // the queue's task may have ended with its runtime.
    let longest =
        request.spec.wait.jitter + group.env.settings.node_timeout * MAX_ROUNDS + CLAIM_TIMEOUT;
    // The ticket is not renewed within this time of the plan's end. Such a renewal could arrive after the waiter's next
    // request has left the queue.
    let quiet = group.env.settings.node_timeout.min(RENEW_EVERY / 2);
    let is_ending =
        || request.state.place.is_some() && group.remaining(request.history.end()) <= quiet;
    let (mut overdue, mut reservation) = (None, None);
    loop {
        let left = group.remaining(request.history.end());
        // `longest` counts from when the request notices the end of its plan, because the process may have been
        // suspended.
        overdue = left.is_zero().then(|| overdue.unwrap_or_else(|| group.now() + longest));
        let deadline = match overdue {
            None => Deadline::Ahead,
            Some(overdue) if group.remaining(overdue).is_zero() => Deadline::Overdue,
            Some(_) => Deadline::Reached,
        };
        let polled = Event::Polled { position: place.position, deadline };
        if let Some(Action::Return(exit)) = place.queue.handle(polled) {
            if let ControlFlow::Break(result) = result_of(exit, request) {
                return result;
            }
            // Both places have the same position, so the old one must end first.
            drop(place);
            place = PlaceInQueue::join(waiters, request, ticket);
            continue;
        }
        if request.history.is_revoked() {
            // No later attempt can succeed.
            return Some(Err(request.give_up()));
        }
        // The task makes the last attempt at the end of the plan, and responds after that.
        let mut time = if left.is_zero() { RENEW_EVERY } else { left };
        if ticket.is_some() {
            time = time.min(RENEW_EVERY);
        }
        reservation = reservation.or_else(|| SentReservation::of(request, place.position.0));
        if let Some(reservation) = &mut reservation {
            reservation.keep().await;
            let due = if left.is_zero() {
                reservation.due
            } else {
                reservation.due.min(request.history.end())
            };
            time = time.min(group.remaining(due));
        }
        let changed = tokio::time::timeout(time, request.waiting.woken()).await;
        if let (Err(_), Some(ticket), false) = (changed, ticket, is_ending())
            && let Some(slot) = request.slot_for_renewal().await
            && !is_ending()
        {
            ticket.renew(slot);
            place.queue.handle(Event::TicketRenewed);
        }
    }
}

/// The result of [`wait`], unless the request must join the queue again.
fn result_of(
    exit: Exit<Acquired>,
    request: &Request,
) -> ControlFlow<Option<Result<Acquired, Error>>> {
    let is_refused = matches!(exit, Exit::Refused(_)) || request.history.has_missed_slot();
    ControlFlow::Break(match exit {
        Exit::Rejoin(progress) => {
            request.history.set_progress(progress);
            return ControlFlow::Continue(());
        }
        Exit::Acquired(acquired) => Some(acquired).filter(Acquired::is_valid).map(Ok),
        Exit::Refused(progress) | Exit::Dismissed(progress) => {
            if let Some(progress) = progress {
                request.history.set_progress(progress);
            }
            (is_refused || request.history.next_attempt().is_none()).then(|| Err(request.give_up()))
        }
    })
}

/// A request's place in a queue. When it is dropped, the request leaves the queue.
struct PlaceInQueue {
    queue: Arc<LockQueue>,
    position: Position,
}

impl PlaceInQueue {
    fn join(waiters: &Arc<Waiters>, request: &Arc<Request>, ticket: Option<&Arc<Ticket>>) -> Self {
        with_queue(waiters, &request.goal.key, |queue| Self {
            queue: Arc::clone(queue),
            position: queue.add(request, ticket),
        })
    }
}

impl Drop for PlaceInQueue {
    fn drop(&mut self) {
        self.queue.leave(self.position);
    }
}

/// Uses the queue of a lock. It is created if there is none.
fn with_queue<T>(
    waiters: &Arc<Waiters>,
    key: &Resource,
    use_queue: impl FnOnce(&Arc<LockQueue>) -> T,
) -> T {
    let mut is_new = false;
    let mut queues = waiters.queues.lock();
    let queue = queues.entry(key.clone()).or_insert_with(|| {
        is_new = true;
        Arc::new(LockQueue::new(waiters, key))
    });
    let queue = Arc::clone(queue);
    let result = use_queue(&queue);
    drop(queues);
    if is_new {
        queue::start(waiters, &queue);
    }
    result
}

/// Makes a shutdown wait for the undo of the request's attempt. It must be dropped after the request's place in the
/// queue.
struct Leaving<'a>(&'a Request);

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.0.group().env.background.wait_at_end_for_attempts();
    }
}

/// A waiter's reservation on the nodes, which keeps later readers and permits from starving it. When it is dropped, it
/// is removed from all nodes, unless another request continues the wait.
///
/// It holds nothing, and no promise of safety depends on it. It expires like a ticket unless it is renewed. Over HTTP,
/// a wait has several requests. They share one reservation through their [`QueuePlace`].
///
/// Invariant: reservations restrict only requests with a higher priority number, which is also the order of the waiters
/// in a process. So no two waiters wait for each other.
struct SentReservation {
    request: Arc<Request>,
    limit: u16,
    turn: Turn,
    due: Moment,
}

impl SentReservation {
    /// The reservation of a waiter, if its attempts have shown that it needs one.
    fn of(request: &Arc<Request>, priority: u64) -> Option<Self> {
        let limit = request.reservation.limit()?;
        let own =
            Turn { request: request.goal.id, ticket: FencingToken::new(priority), accepted: true };
        Some(Self {
            request: Arc::clone(request),
            limit,
            turn: request.state.place.as_ref().and_then(QueuePlace::turn).unwrap_or(own),
            due: Moment::default(),
        })
    }

    /// Sets or renews the reservation if that is due.
    async fn keep(&mut self) {
        let (request, turn, limit) = (&self.request, self.turn, self.limit);
        if self.due <= request.group().now() {
            if let Some(slot) = request.slot_for_renewal().await {
                request.send_renewal(
                    &Op::SetReservation { lock: request.goal.key.clone(), turn, limit },
                    slot,
                );
            }
            self.due = request.group().now() + RENEW_EVERY;
        }
    }
}

impl Drop for SentReservation {
    fn drop(&mut self) {
        remove_reservation(&self.request, self.turn, self.limit);
    }
}

/// The reservation that the waiter's previous request may have left. It is removed when this request ends, even if this
/// request sets none.
pub(crate) struct EarlierReservation<'a>(&'a Request, Turn);

impl<'a> EarlierReservation<'a> {
    pub(crate) fn of(request: &'a Request) -> Option<Self> {
        let turn = request.state.place.as_ref()?.turn()?;
        Some(Self(request, turn))
    }
}

impl Drop for EarlierReservation<'_> {
    fn drop(&mut self) {
        if let Some(limit) =
            self.0.spec.want.access().map_or(Some(0), |it| it.limit_for_others(true))
        {
            remove_reservation(self.0, self.1, limit);
        }
    }
}

fn remove_reservation(request: &Request, turn: Turn, limit: u16) {
    if !request.reservation.is_handed_over() {
        let leave = Op::RemoveReservation { lock: request.goal.key.clone(), turn, limit };
        for node in 0..request.group().nodes.len() {
            request.healer().cleanup.send(node, leave.clone(), RETRY_FOR, None);
        }
    }
}
