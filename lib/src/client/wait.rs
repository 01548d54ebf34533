//! The retries of this client's requests, and the queues of its waiters, one for each contended lock.
//!
//! Here, a *process* is one client: two clients in one process share a lock like two processes.
//!
//! A request joins the lock's queue if its first attempt failed, or if others wait already. From then on,
//! `protocol/wait/wait_queue.rs` decides when it tries, and one background task for each queue waits for the replies.
//!
//! Invariant: a waiter's future always uses a timeout when it waits for the task.
//!
//! An uncontended lock has no queue. Between processes, each Redis node keeps a waiting list (`protocol/wait/list.rs`).
//! With FIFO, each node also has a queue of tickets (`protocol/node_state/ticket_queue.rs`),
//! whose order it enforces. The queue here has the same order, and only decides which request of
//! this process tries next.

mod list;
mod outage_retry;
mod queue;
mod reservation;
mod retry;
mod task;

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use self::list::ListSender;
pub(super) use self::queue::AfterRelease;
use self::queue::{Action, Event, LockQueue};
use self::reservation::SentReservation;
use super::attempt::request::Request;
use super::attempt::ticket::Ticket;
use super::attempt::{Acquired, AttemptContext, AttemptResult};
use super::group::Group;
use super::heal::ReleaseListener;
use crate::error::Error;
use crate::names::Resource;
use crate::protocol::acquire::MAX_ROUNDS;
use crate::protocol::wait::outage_retry::Rests;
use crate::protocol::wait::wait_queue::{CLAIM_TIMEOUT, Deadline, Exit, Position, RENEW_EVERY};

/// The requests for locks on one group of nodes, from their first attempt to their last.
pub(crate) struct Waiters {
    pub(crate) context: Arc<AttemptContext>,
    queues: Mutex<HashMap<Resource, Arc<LockQueue>>>,
    list_senders: OnceLock<Vec<Arc<ListSender>>>,
    /// Tells whether a request follows a long time in which the client had none.
    rests: Mutex<Rests>,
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

/// A request's place in a queue. When it is dropped, the request leaves the queue.
struct PlaceInQueue {
    queue: Arc<LockQueue>,
    position: Position,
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
        task::start(waiters, &queue);
    }
    result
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

/// Makes a shutdown wait for the undo of the request's attempt. It must be dropped after the request's place in the
/// queue.
struct Leaving<'a>(&'a Request);

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.0.group().env.background.wait_at_end_for_attempts();
    }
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
