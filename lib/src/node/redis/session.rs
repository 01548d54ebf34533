//! A session serves one connection to a node's server, from its first check until it breaks.
//!
//! [`Session`] is the loop that coordinates four parts, each of which owns its state:
//!
//! - [`writes`] sends the queued requests, and turns the answers into replies.
//! - [`checks`] knows whether the server may vote, and notices if it has lost data.
//! - [`look_ups`] knows whether the node's address still leads to this server.
//! - [`subscriptions`] subscribes to the releases of locks that have waiters.
//!
//! The node's [`task`] connects, and runs one session after another. [`shared`] has the state that the task shares with
//! the rest of the client.
//!
//! The client's maintenance reads each marker every few seconds. So a session whose client holds and requests no locks
//! is *idle*: it sends nothing, and looks at those answers instead.
//!
//! Invariants: each request is answered: with its reply, or, if the session ends, by the drop of its sender. An idle
//! session leaves out only work that no answer depends on, or that it does before its next vote.

mod checks;
mod look_ups;
pub(crate) mod shared;
mod subscriptions;
pub(crate) mod task;
pub(crate) mod writes;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::future::FutureExt;
use parking_lot::Mutex;

use self::checks::{Checks, FollowUps};
use self::look_ups::LookUps;
use self::shared::NodeContext;
use self::subscriptions::Subscriptions;
use self::task::{BackOff, NodeTask};
use self::writes::{Answered, Queue, QueuedOp, Writes, asks_for_vote};
use super::check::Check;
use super::codec;
use super::connect::connection::{Connection, FirstAnswers};
use super::look_up::{Dns, LookUpProgress};
use crate::clock::Moment;
use crate::names::Resource;
use crate::protocol::reading::Reading;
use crate::protocol::vote::Fault;

const TICK: Duration = Duration::from_millis(250);
/// Unless the session is idle, it uses the connection this often, so that it soon notices a loss of data.
const HEARTBEAT_TICKS: u32 = 4;
/// A server that closes a connection sooner than this counts as down. The shortest `timeout` of Redis is a second.
const SHORTEST_LIFE: Duration = Duration::from_secs(1);
/// The first vote after an idle time may need DNS, a connection with TLS and a login, and then its own round trip.
const WAKE_UP_ROUND_TRIPS: u32 = 8;

/// Why a session has ended without a fault.
enum End {
    /// The node was dropped.
    Dropped,
    /// The server has closed the connection between two commands, as after its `timeout`.
    Closed,
}

/// The loop that serves one connection. It borrows from the node's task whatever outlasts the connection.
struct Session<'a> {
    node: &'a NodeContext,
    queue: &'a mut Queue,
    back_off: &'a mut BackOff,
    connection: Connection,
    subscriptions: Subscriptions<'a>,
    writes: Writes,
    checks: Checks<'a>,
    look_ups: LookUps<'a>,
    follow_ups: FollowUps<'a>,
    ticks: u32,
    ticked_at: Moment,
}

/// A session may be dropped at any await point. The next one compares its server with this one.
impl Drop for Session<'_> {
    fn drop(&mut self) {
        let visit = self.look_ups.visit(self.checks.marker_asked_at());
        self.node.history.succession().leave(visit, self.node.now());
    }
}

impl<'a> Session<'a> {
    /// Prepares a session for a connection whose address was looked up after `started`.
    fn new(
        task: &'a mut NodeTask,
        connection: Connection,
        (started, dns): (Moment, Dns),
        first: Option<FirstAnswers>,
    ) -> Self {
        let NodeTask { node, queue, back_off, clock_watch, check_requests, changed_locks, .. } =
            task;
        let node = &*node;
        Self {
            node,
            queue,
            back_off,
            subscriptions: Subscriptions::new(&connection, &node.subscribers, changed_locks),
            writes: Writes::new(node.client.nodes()),
            checks: Checks::new(node, clock_watch, check_requests, first),
            look_ups: LookUps::new(node, &connection, (started, dns)),
            follow_ups: FollowUps::new(node),
            connection,
            ticks: 0,
            ticked_at: started,
        }
    }

    /// Checks the server, and then serves requests until the connection breaks or the node was dropped.
    async fn run(mut self) -> Result<End, Fault> {
        let began = self.node.now();
        self.checks.begin(&self.connection);
        let check = self.checks.result().await?;
        self.finish_check(check);
        self.subscribe(self.node.subscribers.locks());
        self.ticked_at = self.node.now();
        self.serve(began).await.inspect_err(|_| self.note_running(self.node.now()))
    }

    async fn serve(&mut self, began: Moment) -> Result<End, Fault> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let node = self.node;
        let mut look_up_request = std::pin::pin!(node.waking.asked.notified());
        let mut check_request = std::pin::pin!(self.checks.next_request().fuse());
        let [mut on_look_up, mut on_tick, mut on_check, mut on_change] =
            std::array::from_fn(|_| WakeFilter::new());
        loop {
            if self.connection.listener.is_closed()
                && self.writes.are_all_answered()
                && began + SHORTEST_LIFE <= node.now()
            {
                return Ok(End::Closed);
            }
            let (has_room, is_waiting) = (self.writes.has_room(), self.queue.is_waiting());
            let mut delay = Duration::ZERO;
            if is_waiting && has_room {
                let now = node.now();
                delay = self.writes.delay(self.queue, now);
                if delay.is_zero() && self.prepare_write(now) {
                    self.send(now);
                    continue;
                }
            }
            let (answered, scripts_loaded) = self.writes.events();
            tokio::select! {
                biased;
                Some(answered) = answered => {
                    let requests = answered.request_count();
                    self.receive(answered)?;
                    self.writes.yield_to_callers(requests, self.queue).await;
                }
                loaded = scripts_loaded => loaded?,
                check = self.checks.result() => self.finish_check(check?),
                progress = self.look_ups.progress() => self.finish_look_up(progress)?,
                () = on_look_up.next(|it| look_up_request.poll_unpin(it)) => {
                    look_up_request.set(node.waking.asked.notified());
                    self.wake();
                }
                evidence = self.follow_ups.next() => self.checks.report_evidence(evidence),
                // A timer costs a system call, so there is none while no command waits.
                () = async { tokio::time::sleep(delay).await }, if !delay.is_zero() => {}
                // The ticks come before the requests, which may never end.
                _ = on_tick.next(|it| ticks.poll_tick(it)) => {
                    if let Some(sooner) = self.tick().filter(|time| *time < TICK) {
                        ticks.reset_after(sooner);
                    }
                }
                Ok(()) = on_check.next(|it| check_request.poll_unpin(it)), if !self.checks.is_running() => {
                    self.checks.begin_if_requested(&self.connection);
                    check_request.set(self.checks.next_request().fuse());
                }
                Some(lock) = on_change.next(|it| self.subscriptions.poll_changed(it)), if has_room => {
                    self.subscribe(vec![lock]);
                }
                request = self.queue.recv(), if has_room && !is_waiting => match request {
                    // If the connection breaks, the task answers it.
                    Some(request) => self.writes.begin_with(request, self.queue),
                    None => return Ok(End::Dropped),
                },
            }
        }
    }

    /// Collects the requests for the next write, and returns whether they can be sent now. Otherwise it begins the
    /// look-up or the check that they must wait for.
    fn prepare_write(&mut self, now: Moment) -> bool {
        self.writes.collect(self.queue);
        if !self.queue.waiting_ops().any(asks_for_vote) {
            return true;
        }
        self.writes.note_demand(now);
        let needs_look_up = self.look_ups.note_votes(self.queue.waiting_ops(), now);
        let is_outdated = self.checks.marker().is_outdated(now) || self.checks.is_marker_lost();
        if is_outdated {
            self.checks.begin_short(&self.connection);
        }
        !(needs_look_up && self.look_ups.must_wait(now) || is_outdated)
    }

    /// Sends the waiting requests in one write. Those that must not reach this server fail instead.
    fn send(&mut self, now: Moment) {
        let cluster = self.node.client.cluster();
        let requests = self.writes.take_requests(self.queue, now, |request: &QueuedOp| {
            let fault = (request.timeout(now))
                .or_else(|| self.checks.refusal(&request.op, cluster.as_deref(), &self.connection))
                .or_else(|| self.look_ups.refusal(request, now))?;
            self.back_off.note_refused(&request.op, request.sender.is_awaited());
            Some(fault)
        });
        let is_idle = self.is_idle(now);
        self.writes.send(requests, &self.connection, self.checks.marker(), is_idle);
    }

    /// Replies to the requests of a write. The checks and the look-ups decide whether the server's votes count.
    fn receive(&mut self, answered: Answered) -> Result<(), Fault> {
        let Self { queue, connection, writes, checks, look_ups, .. } = self;
        let (write, answers) = writes.unpack(answered, connection)?;
        let (parts, now) = (write.parts(&answers.values), answers.arrived_at);

        // First, learn what the answers say about the server.
        let moved = checks.note_redirection(&answers.values);
        let lacks_script = answers.values.iter().any(codec::lacks_script);
        let (time, retired) = checks.read_marker(&parts, [write.sent_at, now], connection);
        let marker = time.and_then(|_| checks.marker_if_covered(write.sections, connection));
        let reading = time.zip(write.highest_time).zip(answers.run.as_ref());
        let reading =
            reading.map(|((time, highest_time), run)| Reading { time, marker, run, highest_time });
        let findings = checks.assess(reading.as_ref(), time.is_some(), retired);
        checks.note_server(reading.as_ref(), write.ops(), connection);
        if let Some(stored) = marker {
            look_ups.follow_upgrade(stored, connection);
        }

        // Then reply to each request.
        let is_late = !look_ups.is_confirmed(now);
        let late = writes.reply(write, &parts, reading.as_ref(), queue, now, |op, reply| {
            checks.restrict(op, reply, &findings, now);
            is_late && look_ups.restrict_late(op, &mut reply.vote, now)
        });

        // Last, begin the work that the answers call for.
        if is_late {
            look_ups.hold_back(late);
        }
        checks.act_on(&findings, connection);
        if lacks_script {
            writes.load_scripts(connection);
        }
        moved.map_or(Ok(()), Err)
    }

    fn finish_check(&mut self, check: Check) {
        self.back_off.note_clients(self.connection.latest().clients);
        let highest_time = self.checks.finish(check, &self.connection, &mut self.look_ups);
        self.follow_ups.begin(highest_time, &self.connection);
    }

    fn finish_look_up(&mut self, progress: LookUpProgress) -> Result<(), Fault> {
        self.note_running(self.node.now());
        if let LookUpProgress::Ended(found, _) = &progress {
            self.back_off.record_attempt(found.as_ref().err(), self.node.environment());
        }
        let has_warning_changed = self.look_ups.finish(progress)?;
        if has_warning_changed {
            // The check reports the warnings.
            self.checks.make_due();
        }
        Ok(())
    }

    /// Prepares for the vote of a request that waits for a look-up.
    fn wake(&mut self) {
        let now = self.node.now();
        self.writes.note_demand(now);
        self.look_ups.begin_if_requested(now);
        if self.checks.marker().is_outdated(now) {
            self.checks.begin_short(&self.connection);
        }
    }

    /// Subscribes to the releases of these locks and of those that have changed, or unsubscribes.
    fn subscribe(&mut self, locks: Vec<Resource>) {
        if let Some(commands) = self.subscriptions.update(locks, &self.connection) {
            self.writes.send_without_requests(commands);
        }
    }

    /// Begins the checks, look-ups and heartbeats that are due. Returns the time until the next look-up, if that must
    /// not wait for a tick.
    fn tick(&mut self) -> Option<Duration> {
        self.ticks = self.ticks.wrapping_add(1);
        let now = self.node.now();
        self.note_running(now);
        self.node.environment().backlog.lock().note_tick(self.ticked_at + TICK, TICK, now);
        self.ticked_at = now;
        let is_idle = self.is_idle(now);
        self.checks.tick(now, is_idle, &self.connection);
        let look_up_in = self.look_ups.tick(now, is_idle, self.is_far(), self.back_off.time());
        if !is_idle && self.ticks.is_multiple_of(HEARTBEAT_TICKS) && self.writes.are_all_answered()
        {
            self.queue.add_heartbeat(self.node.now() + TICK);
        }
        look_up_in
    }

    /// Records that the process runs. If it was frozen, requests learn that before they get a timeout because of it.
    fn note_running(&self, now: Moment) {
        self.node.environment().freezes.lock().note_running(self.ticked_at, now);
    }

    /// Whether the node votes, and the client has no use for it at present.
    fn is_idle(&self, now: Moment) -> bool {
        self.checks.is_voting() && self.writes.is_unused(now) && !self.is_far()
    }

    /// Whether a request after an idle time would take most of its timeout, so that the session must stay ready.
    fn is_far(&self) -> bool {
        let timeout = self.node.environment().settings.node_timeout;
        self.connection.known.round_trip() * WAKE_UP_ROUND_TRIPS > timeout
    }
}

/// Polls a source of events only after it has woken its task.
///
/// A session waits for many sources at once, and is woken twice for each write. Most of them, such as its ticks, have
/// nothing to report then, and polling them all would cost more than sending the write.
///
/// Invariant: only the filter polls its source. Another poll would replace the waker that the source has.
struct WakeFilter {
    relay: Arc<Relay>,
    /// The `relay` as the waker that the source gets.
    waker: Waker,
    /// A copy of the relay's waker, which can be compared without a lock.
    task: Waker,
}

/// Notes that the source has an event, and wakes the task.
struct Relay {
    is_due: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.task.lock().wake_by_ref();
    }
}

impl WakeFilter {
    fn new() -> Self {
        let task = Waker::noop().clone();
        let relay = Arc::new(Relay { is_due: true.into(), task: Mutex::new(task.clone()) });
        Self { waker: Arc::clone(&relay).into(), relay, task }
    }

    /// The next event of the `source`. Dropping the future loses nothing.
    fn next<T>(
        &mut self,
        mut source: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |context| self.poll(context, &mut source))
    }

    /// Polls the `source`, unless it was pending and has not woken the task since.
    fn poll<T>(
        &mut self,
        context: &Context<'_>,
        source: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if !self.task.will_wake(context.waker()) {
            self.follow(context.waker());
        }
        if self.relay.is_due.load(Ordering::Acquire) {
            self.poll_now(source)
        } else {
            Poll::Pending
        }
    }

    /// Polls the `source` in any case. A new source needs that, since it has no waker yet.
    fn poll_now<T>(&self, source: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        // Unlike a store, the swap also shows this thread the event of a wake that it clears.
        self.relay.is_due.swap(false, Ordering::Acquire);
        let polled = source(&mut Context::from_waker(&self.waker));
        if polled.is_ready() {
            // A source that is ready keeps no waker for its next event.
            self.relay.is_due.store(true, Ordering::Release);
        }
        polled
    }

    #[cold]
    fn follow(&mut self, task: &Waker) {
        self.task.clone_from(task);
        self.relay.task.lock().clone_from(task);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_source_is_polled_only_at_first_after_a_wake_and_after_an_event() {
        let (mut filter, mut polls) = (WakeFilter::new(), 0);
        let (sender, mut events) = mpsc::unbounded_channel();
        let mut next = || {
            let source = |context: &mut Context<'_>| {
                polls += 1;
                events.poll_recv(context)
            };
            (filter.next(source).now_or_never().flatten(), polls)
        };
        assert_eq!([next(), next()], [(None, 1), (None, 1)]);
        sender.send('a').unwrap();
        sender.send('b').unwrap();
        let expected = [(Some('a'), 2), (Some('b'), 3), (None, 4), (None, 4)];
        assert_eq!([next(), next(), next(), next()], expected);
    }

    #[tokio::test]
    async fn a_source_wakes_the_task_that_has_waited_last() {
        let (mut filter, (sender, mut events)) = (WakeFilter::new(), mpsc::unbounded_channel());
        assert_eq!(filter.next(|context| events.poll_recv(context)).now_or_never(), None);
        let moved = tokio::spawn(async move { filter.next(|it| events.poll_recv(it)).await });
        tokio::task::yield_now().await;
        sender.send('a').unwrap();
        assert_eq!(moved.await.unwrap(), Some('a'));
    }
}
