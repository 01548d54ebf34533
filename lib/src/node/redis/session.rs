//! Serves one connection: sends commands, reads replies, and checks that the server is still there.
//!
//! Invariant: each command is answered: with its reply, or, if the session ends, by the drop of its sender.

pub(crate) mod back_off;
mod batch;
mod checks;
mod clock;
mod hidden_failover;
pub(crate) mod hints;
pub(crate) mod idle;
mod late;
mod old_primary;
mod overlap;
pub(crate) mod reconnect;
mod refusals;
mod retirement;
pub(crate) mod status;
pub(crate) mod task;
mod under_way;
mod wake_filter;
mod writes;

use std::time::Duration;

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt};
use redis::Pipeline;
use tokio::sync::watch;

use self::idle::{Activity, Unwritten, asks_for_vote};
use self::late::LateReply;
use self::overlap::{Overlap, after_woken_tasks};
use self::refusals::Refusals;
use self::task::{NodeTask, QueuedOp};
use self::under_way::UnderWay;
use self::wake_filter::WakeFilter;
use self::writes::Answered;
use super::connect::connection::{Connection, FirstAnswers};
use super::connect::listener::Channels;
use super::inspect::check::Check;
use super::look_up::schedule::{Dns, LookUpProgress, LookUpSchedule};
use super::marker::CachedMarker;
use crate::clock::{Moment, WallTime};
use crate::names::Resource;
use crate::node::ReplyReceiver;
use crate::protocol::members::marker::stored::{Marked, StoredMarker};
use crate::protocol::op::Op;
use crate::protocol::vote::Fault;

/// The most writes that are not answered. The redis crate queues 50. If it had to wait, a later write could overtake.
const MAX_WRITES: usize = 40;
/// While the last write is unanswered, the next one follows it after this time at the earliest, so that more commands
/// are sent together. Very few commands [don't wait](overlap) for that, and neither do many.
const BATCH_DELAY: Duration = Duration::from_millis(1);
const TICK: Duration = Duration::from_millis(250);
/// Unless the session is idle, the server is checked this often, since its persistence and other settings may change.
const CHECK_TICKS: u32 = 20;
/// Unless the session is idle, it uses the connection this often, so that it soon notices a loss of data.
const HEARTBEAT_TICKS: u32 = 4;
/// A server that closes a connection sooner than this counts as down. The shortest `timeout` of Redis is a second.
const SHORTEST_LIFE: Duration = Duration::from_secs(1);
/// An idle session checks the server itself if the maintenance has not read the marker for this long.
const MAX_MARKER_AGE: Duration = Duration::from_secs(7);
/// The first vote after a rest may need a name look-up, a connection with TLS and a login, and then its own round trip.
const WAKE_UP_ROUND_TRIPS: u32 = 8;

/// Why a session has ended without a fault.
pub(super) enum End {
    /// The node was dropped.
    Dropped,
    /// The server has closed the connection between two commands, as after its `timeout`.
    Closed,
}

pub(super) struct Session<'a> {
    task: &'a mut NodeTask,
    connection: Connection,
    channels: Channels,
    writes: UnderWay<Answered>,
    /// The memory of an earlier write, for the next one.
    spare_write: Option<Pipeline>,
    /// When commands were sent last; the origin of the clock if they were answered.
    last_sent_at: Moment,
    ticks: u32,
    ticked_at: Moment,
    /// The ticks since the server's settings were read.
    unchecked_ticks: u32,
    /// Whether the server was seen to have the commands that locks need.
    has_commands: bool,
    activity: Activity,
    /// The marker at the last check, if the node voted then.
    voting: Option<StoredMarker>,
    unwritten: Option<Unwritten>,
    marker: CachedMarker,
    /// When the client last asked for the marker, and could read it.
    marker_asked_at: Moment,
    /// The answers for the first check.
    first: Option<FirstAnswers>,
    refusals: Refusals,
    needs_check: bool,
    check: Fuse<BoxFuture<'static, Result<Check, Fault>>>,
    /// The number of the last request for a check when the present one began.
    check_number: u64,
    /// The warnings that were reported last; `None` if the node was reported as down since.
    reported: Option<Vec<String>>,
    look_ups: LookUpSchedule,
    late: Vec<LateReply>,
    /// The number of changes of the server that the last check has seen.
    changes: u64,
    /// When a write last asked for the watched sections of `INFO`.
    info_asked_at: Option<Moment>,
    /// Until then, each acquire has a `ZADD` of its own, since a shared one was refused.
    own_tokens_until: Moment,
    /// The number of commands in the last write.
    last_count: usize,
    overlap: Overlap,
    /// Loads the scripts that the server has lost. No command is sent meanwhile, since that may take two writes.
    loading: Fuse<BoxFuture<'static, Result<(), Fault>>>,
    /// Deletes old tokens. There may be millions.
    trim: Fuse<BoxFuture<'static, ()>>,
    /// The marker's highest time when that began.
    trimmed_for: Option<WallTime>,
    /// Asks for evidence that shortens the pause, and returns its explanation.
    evidence: Fuse<BoxFuture<'static, Option<&'static str>>>,
}

/// Completes at a value that this receiver has not seen. Unlike `changed`, it can stay alive for many turns of a loop.
async fn next_change(mut receiver: watch::Receiver<u64>) -> Result<(), watch::error::RecvError> {
    receiver.changed().await
}

/// A session may be dropped at any await point. The next one compares its server with this one.
impl Drop for Session<'_> {
    fn drop(&mut self) {
        let visit = self.look_ups.visit(self.marker_asked_at);
        self.task.lineage.succession().leave(visit, self.now());
    }
}

impl<'a> Session<'a> {
    /// For a connection whose address was looked up after `started`.
    pub(super) fn new(
        task: &'a mut NodeTask,
        connection: Connection,
        (started, dns): (Moment, Dns),
        first: Option<FirstAnswers>,
    ) -> Self {
        let (look_up, server) = (task.look_up.clone(), connection.server());
        let look_ups = LookUpSchedule::new(look_up, task.waking.clone(), server, (started, dns));
        Self {
            overlap: Overlap::new(task.context.nodes()),
            task,
            channels: Channels::new(connection.listener.clone()),
            connection,
            writes: UnderWay::new(),
            spare_write: None,
            last_sent_at: Moment::default(),
            ticks: 0,
            ticked_at: started,
            unchecked_ticks: 0,
            has_commands: false,
            activity: Activity::default(),
            voting: None,
            unwritten: None,
            marker: CachedMarker::default(),
            marker_asked_at: Moment::default(),
            first,
            refusals: Refusals::default(),
            needs_check: false,
            check: Fuse::terminated(),
            check_number: 0,
            reported: None,
            look_ups,
            late: Vec::new(),
            changes: 0,
            info_asked_at: None,
            own_tokens_until: Moment::default(),
            last_count: 0,
            loading: Fuse::terminated(),
            trim: Fuse::terminated(),
            trimmed_for: None,
            evidence: Fuse::terminated(),
        }
    }

    fn now(&self) -> Moment {
        self.task.context.environment.clock.now()
    }

    /// Runs until the connection breaks, or the node was dropped.
    pub(super) async fn run(mut self) -> Result<End, Fault> {
        let began = self.now();
        self.begin_check();
        let check = (&mut self.check).await?;
        self.checked(check);
        self.subscribe(self.task.subscribers.locks());
        self.ticked_at = self.now();
        self.serve(began).await.inspect_err(|_| self.note_running(self.now()))
    }

    /// Lets requests know of a freeze before they get a timeout that it has caused.
    fn note_running(&self, now: Moment) {
        self.task.context.environment.freezes.lock().note_running(self.ticked_at, now);
    }

    async fn serve(&mut self, began: Moment) -> Result<End, Fault> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let waking = self.task.waking.clone();
        let mut asked = std::pin::pin!(waking.asked.notified());
        let mut check_is_asked = std::pin::pin!(next_change(self.task.checks.clone()).fuse());
        let [mut on_asked, mut on_tick, mut on_check, mut on_change] =
            std::array::from_fn(|_| WakeFilter::new());
        loop {
            if self.connection.listener.is_closed()
                && self.writes.is_empty()
                && began + SHORTEST_LIFE <= self.now()
            {
                return Ok(End::Closed);
            }
            let has_room = self.writes.len() < MAX_WRITES && self.loading.is_terminated();
            let is_waiting = !self.task.waiting.is_empty();
            let mut delay = Duration::ZERO;
            if is_waiting && has_room {
                let now = self.now();
                if !self.overlap.sends_at_once(self.submitted(), self.writes.len()) {
                    delay = BATCH_DELAY.saturating_sub(now.saturating_since(self.last_sent_at));
                }
                if delay.is_zero() && self.is_ready_to_send(now) {
                    self.send_waiting(now);
                    continue;
                }
            }
            tokio::select! {
                biased;
                Some(answered) = self.writes.next() => {
                    let commands = answered.commands();
                    self.receive(answered)?;
                    self.await_next_commands(commands).await;
                }
                loaded = &mut self.loading => loaded?,
                check = &mut self.check => self.checked(check?),
                progress = &mut self.look_ups.running => self.looked_up(progress)?,
                () = on_asked.next(|it| asked.poll_unpin(it)) => {
                    asked.set(waking.asked.notified());
                    self.wake();
                }
                () = &mut self.trim => {}
                evidence = &mut self.evidence => self.report_evidence(evidence),
                // A timer costs a system call, so there is none while no command waits.
                () = async { tokio::time::sleep(delay).await }, if !delay.is_zero() => {}
                // Before the requests, which may never end.
                _ = on_tick.next(|it| ticks.poll_tick(it)) => {
                    if let Some(sooner) = self.tick().filter(|time| *time < TICK) {
                        ticks.reset_after(sooner);
                    }
                }
                Ok(()) = on_check.next(|it| check_is_asked.poll_unpin(it)), if self.check.is_terminated() => {
                    // Another check may have begun after that request.
                    if self.task.checks.has_changed().unwrap_or(false) {
                        self.begin_check();
                    }
                    check_is_asked.set(next_change(self.task.checks.clone()).fuse());
                }
                Some(lock) = on_change.next(|it| self.task.changed.poll_recv(it)), if has_room => {
                    self.subscribe(vec![lock]);
                }
                request = self.task.requests.recv(), if has_room && !is_waiting => match request {
                    // If the connection breaks, the task answers it.
                    Some(request) => {
                        self.task.waiting.reserve(self.last_count);
                        self.task.waiting.push(request);
                    }
                    None => return Ok(End::Dropped),
                },
            }
        }
    }

    /// The number of commands that were submitted, and are not sent yet.
    fn submitted(&self) -> usize {
        self.task.waiting.len() + self.task.requests.len()
    }

    /// Lets the callers of so many answered commands submit their next ones.
    async fn await_next_commands(&mut self, answered: usize) {
        if self.overlap.are_many(answered) {
            // Their commands leave before the answers to the other write are delivered.
            after_woken_tasks().await;
            if self.task.waiting.is_empty() {
                self.task.waiting.extend(self.task.requests.try_recv().ok());
            }
        } else if self.last_count > 1 && !self.task.waiting.is_empty() {
            // Otherwise, they and those that wait would take turns, with twice as many writes.
            tokio::task::yield_now().await;
        }
    }

    /// Takes the next commands. Returns whether they can be sent now; otherwise it begins what they wait for.
    fn is_ready_to_send(&mut self, now: Moment) -> bool {
        let size = self.overlap.write_size(self.submitted());
        let NodeTask { requests, waiting, .. } = self.task;
        if !requests.is_empty() {
            let room = size.saturating_sub(waiting.len());
            tokio::task::unconstrained(requests.recv_many(waiting, room)).now_or_never();
        }
        if !self.task.waiting.iter().any(|request| asks_for_vote(&request.op)) {
            return true;
        }
        self.activity.asked(now);
        let needs_look_up = (self.task.waiting.iter())
            .any(|request| asks_for_vote(&request.op) && !self.look_ups.covers(&request.op, now));
        if needs_look_up {
            self.look_ups.used();
        }
        let is_outdated = self.marker.is_outdated(now) || self.is_emptied();
        if is_outdated {
            self.begin_short_check();
        }
        !(needs_look_up && self.look_ups.must_wait(now) || is_outdated)
    }

    /// Prepares for the vote of a request that waits for a look-up.
    fn wake(&mut self) {
        let now = self.now();
        self.activity.asked(now);
        self.look_ups.wake(now);
        if self.marker.is_outdated(now) {
            self.begin_short_check();
        }
    }

    /// Subscribes to the releases of these locks and of those that have changed, or unsubscribes.
    fn subscribe(&mut self, mut locks: Vec<Resource>) {
        while let Ok(lock) = self.task.changed.try_recv() {
            locks.push(lock);
        }
        let (subscribers, mut connection) =
            (self.task.subscribers.clone(), self.connection.clone());
        let mut write = Pipeline::new();
        for lock in &locks {
            let channel = connection.keys.channel(lock);
            if let Some(op) = self.channels.update(&channel, lock, &subscribers) {
                write.cmd(op).arg(channel);
            }
        }
        if write.is_empty() {
            return;
        }
        let answered = async move {
            let answers = connection.send(&write).await;
            for lock in &locks {
                // The lock may have been released before.
                subscribers.notify(lock.as_str(), None);
            }
            Answered::without_requests(answers)
        };
        self.writes.begin(answered.boxed());
    }

    /// After a look-up that failed, the other nodes may confirm the server. The next check reports a change.
    fn looked_up(&mut self, progress: LookUpProgress) -> Result<(), Fault> {
        self.note_running(self.now());
        let was_failing = self.look_ups.warning().is_some();
        match progress {
            LookUpProgress::Slow(rest) => self.look_ups.run_on(rest),
            LookUpProgress::Ended(found, dns) => {
                self.task.record_connect(found.as_ref().err());
                self.look_ups.ended(found, dns, self.now())?;
            }
        }
        let has_failed = self.look_ups.warning().is_some();
        self.needs_check |= has_failed != was_failing;
        if has_failed {
            self.task.context.environment.maintenance_due.notify_one();
        }
        self.pass_late_replies();
        Ok(())
    }

    /// Whether the marker is gone since the last check.
    fn is_emptied(&self) -> bool {
        self.voting.is_some() && self.marker.marker.is_none()
    }

    /// Whether the node votes, and the client has no use for it at present.
    fn is_idle(&self, now: Moment) -> bool {
        self.voting.is_some() && self.activity.is_idle(now) && !self.is_far()
    }

    /// Whether a request after a rest would take most of its timeout, so that the session must stay ready.
    fn is_far(&self) -> bool {
        let timeout = self.task.context.environment.settings.node_timeout;
        self.connection.known.round_trip() * WAKE_UP_ROUND_TRIPS > timeout
    }

    /// Looks at the maintenance's last answer, which saves an idle session its own requests.
    fn follow_maintenance(&mut self, is_idle: bool) {
        let mut hints = self.task.hints.lock();
        let shared = &mut hints.idle;
        (shared.is_idle, self.unwritten) = (is_idle, shared.unwritten);
        self.needs_check |= std::mem::take(&mut shared.has_failed);
        let is_new = |(marked, at): &&(Marked, Moment)| {
            is_idle && *at > self.marker.read_at && marked.run.id == self.connection.run_id
        };
        let Some((marked, at)) = shared.last.as_ref().filter(is_new).cloned() else { return };
        drop(hints);
        let is_behind = |it: &StoredMarker| it.lacks_statistics(&marked.run, marked.time);
        if marked.not_voting().is_some()
            || self.marker.has_news
            || self.marker.is_news(marked.stored.as_ref())
            || marked.stored.as_ref().is_some_and(is_behind)
        {
            self.needs_check = true;
        } else {
            let time = marked.time;
            self.marker = CachedMarker::new(Some(marked), at);
            self.note_reading(time, [at, self.now()]);
        }
    }

    /// Returns the time until the next look-up, if that must not wait for a tick.
    fn tick(&mut self) -> Option<Duration> {
        self.ticks = self.ticks.wrapping_add(1);
        self.unchecked_ticks = self.unchecked_ticks.saturating_add(1);
        let now = self.now();
        self.note_running(now);
        self.task.context.environment.backlog.lock().note_tick(self.ticked_at + TICK, TICK, now);
        self.ticked_at = now;
        let is_idle = self.is_idle(now);
        self.follow_maintenance(is_idle);
        let is_due = if is_idle {
            self.marker.read_at + MAX_MARKER_AGE < now
        } else {
            self.unchecked_ticks >= CHECK_TICKS
        };
        let has_changed = self.changes != self.connection.latest().changes
            || self.connection.listener.is_closed();
        if is_due || has_changed || self.needs_check || !self.is_member() {
            self.begin_check();
        }
        if self.is_far() {
            self.look_ups.used();
        }
        self.look_ups.refresh_within(self.task.previous_answer.refresh_within(), now);
        let look_up_in = self.look_ups.tick(now, is_idle, self.task.back_off.time());
        if !is_idle && self.ticks.is_multiple_of(HEARTBEAT_TICKS) && self.writes.is_empty() {
            // The answer shows whether the connection works, and whether the marker was lost.
            self.task.waiting.push(QueuedOp {
                op: Op::Ping,
                not_after: self.now() + TICK,
                sender: ReplyReceiver::new().sender(0),
                is_repeated: false,
            });
        }
        look_up_in
    }
}
