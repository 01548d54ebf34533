//! Keeps track of whether the server of a session may vote.
//!
//! A [`Checker`] examines the server and its marker. This file decides when that happens, and applies the result. Between
//! two checks, it follows the marker and the time that come with the answers to each write. With all this, it refuses
//! commands before they are sent, and restricts the votes that come back.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt};
use redis::Value;
use tokio::sync::watch;

use super::look_ups::LookUps;
use super::shared::{NodeContext, UnwrittenBaseline};
use super::writes::{AnswerParts, is_release};
use crate::clock::{Moment, WallTime};
use crate::node::redis::check::{Check, Checker};
use crate::node::redis::client_context::Named;
use crate::node::redis::codec::{self, text};
use crate::node::redis::connect::connection::{Connection, Facts, FirstAnswers, Sections};
use crate::node::redis::evidence;
use crate::node::redis::marker::{self, CachedMarker};
use crate::node::{Admission, Checked};
use crate::observer::Event;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::clock_monitor::{ClockReading, ClockWatch, NOTICE};
use crate::protocol::members::init::{Init, unprotected};
use crate::protocol::members::marker::{Marked, NotVoting, StoredMarker};
use crate::protocol::members::moving::{Stage, is_retired};
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::members::succession::{Fence, PAUSE_BESIDE_OLD_PRIMARY, SEEN_TO_MOVE};
use crate::protocol::op::Op;
use crate::protocol::reading::Reading;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};

/// Unless the session is idle, the server is checked this often, since its persistence and other settings may change.
const CHECK_TICKS: u32 = 20;
/// An idle session checks the server itself if the maintenance has not read the marker for this long.
const MAX_MARKER_AGE: Duration = Duration::from_secs(7);
/// The regular checks of the nodes on one server share its facts for this long.
const FACTS_AGE: Duration = Duration::from_secs(2);

/// The checks of one session, and what they know of its server.
pub(super) struct Checks<'a> {
    node: &'a NodeContext,
    clock_watch: &'a mut ClockWatch,
    /// The number of checks that the node's users have requested.
    requests: &'a mut watch::Receiver<u64>,
    /// That number when the present check began.
    request_number: u64,
    running: Fuse<BoxFuture<'static, Result<Check, Fault>>>,
    /// Whether the next tick begins a check.
    is_due: bool,
    /// The ticks since the server's settings were read.
    unchecked_ticks: u32,
    /// The answers that came with the connection, until the first check uses them.
    first: Option<FirstAnswers>,
    /// Whether the server was seen to have the commands that locks need.
    has_commands: bool,
    /// The number of changes of the server that the last check has seen.
    changes: u64,
    /// The marker at the last check, if the node voted then.
    voting: Option<StoredMarker>,
    cached: CachedMarker,
    /// When the client last asked for the marker, and could read it.
    marker_asked_at: Moment,
    unwritten: Option<UnwrittenBaseline>,
    /// The warnings that were reported last; `None` if the node was reported as down since.
    reported: Option<Vec<String>>,
}

/// What the marker at the end of a write means for the write's replies, and for the next check.
pub(super) struct MarkerFindings {
    /// The fault for releases, if a move has retired the node.
    retired: Option<Fault>,
    /// Whether the marker is lost, and the next check can restore it.
    is_restorable: bool,
    needs_check: bool,
    /// Whether that check must not wait for a tick.
    is_urgent: bool,
}

impl<'a> Checks<'a> {
    pub(super) fn new(
        node: &'a NodeContext,
        clock_watch: &'a mut ClockWatch,
        requests: &'a mut watch::Receiver<u64>,
        first: Option<FirstAnswers>,
    ) -> Self {
        Self {
            node,
            clock_watch,
            requests,
            request_number: 0,
            running: Fuse::terminated(),
            is_due: false,
            unchecked_ticks: 0,
            first,
            has_commands: false,
            changes: 0,
            voting: None,
            cached: CachedMarker::default(),
            marker_asked_at: Moment::default(),
            unwritten: None,
            reported: None,
        }
    }

    /// The marker as it was read last.
    pub(super) const fn marker(&self) -> &CachedMarker {
        &self.cached
    }

    pub(super) const fn marker_asked_at(&self) -> Moment {
        self.marker_asked_at
    }

    /// Whether the node voted at the last check.
    pub(super) const fn is_voting(&self) -> bool {
        self.voting.is_some()
    }

    /// Whether the marker is gone since the last check.
    pub(super) const fn is_marker_lost(&self) -> bool {
        self.voting.is_some() && self.cached.marker.is_none()
    }

    /// Whether the server belongs to the client's cluster, as far as that is known. If not, the problem may be
    /// solved, or other nodes may name the cluster soon.
    fn is_member(&self) -> bool {
        let status = self.node.status.read();
        let named = status.admission.as_ref().and_then(Admission::cluster);
        let own = self.node.client.cluster();
        named.is_some_and(|named| own.is_none_or(|own| own.cluster == *named))
    }

    /// Whether the client has used another server for this node, and no check has admitted this one yet.
    fn is_unchecked(&self, connection: &Connection) -> bool {
        self.node.history.succession().is_unchecked(&connection.run_id)
    }

    // Beginning a check.

    pub(super) fn is_running(&self) -> bool {
        !self.running.is_terminated()
    }

    /// Lets the next tick begin a check.
    pub(super) const fn make_due(&mut self) {
        self.is_due = true;
    }

    /// Completes when a user of the node has requested a check that has not begun yet. The future does not borrow the
    /// checks, so it can stay alive for many turns of a loop.
    pub(super) fn next_request(
        &self,
    ) -> impl Future<Output = Result<(), watch::error::RecvError>> + use<> {
        let mut requests = self.requests.clone();
        async move { requests.changed().await }
    }

    /// Begins a check, unless another one has begun after the last request.
    pub(super) fn begin_if_requested(&mut self, connection: &Connection) {
        if self.requests.has_changed().unwrap_or(false) {
            self.begin(connection);
        }
    }

    /// Begins a check if one is due.
    pub(super) fn tick(&mut self, now: Moment, is_idle: bool, connection: &Connection) {
        self.unchecked_ticks = self.unchecked_ticks.saturating_add(1);
        self.follow_maintenance(is_idle, connection);
        let is_old = if is_idle {
            self.cached.read_at + MAX_MARKER_AGE < now
        } else {
            self.unchecked_ticks >= CHECK_TICKS
        };
        let has_changed =
            self.changes != connection.latest().changes || connection.listener.is_closed();
        if is_old || has_changed || self.is_due || !self.is_member() {
            self.begin(connection);
        }
    }

    /// Looks at the maintenance's last answer, which saves an idle session its own requests.
    fn follow_maintenance(&mut self, is_idle: bool, connection: &Connection) {
        let mut state = self.node.marker_state.lock();
        let shared = &mut state.idle;
        (shared.is_idle, self.unwritten) = (is_idle, shared.unwritten);
        self.is_due |= std::mem::take(&mut shared.has_failed);
        let is_new = |(marked, at): &&(Marked, Moment)| {
            is_idle && *at > self.cached.read_at && marked.run.id == connection.run_id
        };
        let Some((marked, at)) = shared.last.as_ref().filter(is_new).cloned() else { return };
        drop(state);
        let is_behind = |it: &StoredMarker| it.lacks_statistics(&marked.run, marked.time);
        if marked.not_voting().is_some()
            || self.cached.has_news
            || self.cached.is_news(marked.stored.as_ref())
            || marked.stored.as_ref().is_some_and(is_behind)
        {
            self.is_due = true;
        } else {
            let time = marked.time;
            self.cached = CachedMarker::new(Some(marked), at);
            self.note_time(time, [at, self.node.now()], connection);
        }
    }

    /// Begins a check, unless one is running.
    pub(super) fn begin(&mut self, connection: &Connection) {
        if self.running.is_terminated() {
            (self.is_due, self.unchecked_ticks) = (false, 0);
            let number = *self.requests.borrow_and_update();
            let is_requested = std::mem::replace(&mut self.request_number, number) != number;
            let now = connection.clock.now();
            let facts_after = if is_requested || !self.is_member() { now } else { now - FACTS_AGE };
            self.start(facts_after, connection);
        }
    }

    /// Begins a check, unless one is running. It does not ask for the server's settings again, since commands wait.
    pub(super) fn begin_short(&mut self, connection: &Connection) {
        if self.running.is_terminated() {
            self.start(Moment::default(), connection);
        }
    }

    fn start(&mut self, facts_after: Moment, connection: &Connection) {
        let checker = Checker {
            connection: connection.clone(),
            context: Arc::clone(&self.node.client),
            history: Arc::clone(&self.node.history),
            node: self.node.index,
            id: self.node.id.clone(),
            facts_after,
            has_commands: self.has_commands,
            voting: self.voting.clone(),
            redirected: self.node.marker_state.lock().redirected,
            first: self.first.take(),
        };
        self.running = checker.check().boxed().fuse();
    }

    // The result of a check.

    /// The result of the running check. The future stays pending if there is none, and its drop loses nothing.
    pub(super) fn result(&mut self) -> impl Future<Output = Result<Check, Fault>> {
        &mut self.running
    }

    /// Applies and reports the result of a check, and gives the `look_ups` the marker's settings. Returns the marker's
    /// highest time.
    pub(super) fn finish(
        &mut self,
        check: Check,
        connection: &Connection,
        look_ups: &mut LookUps<'_>,
    ) -> Option<WallTime> {
        let Check { facts: Facts { server: facts, changes, .. }, admission, state } = check;
        self.node.marker_state.lock().checked.clone_from(&state);
        let took = state.as_ref().map_or_default(Checked::round_trip);
        let reading = state.as_ref().map(|it| (it.marked.time, [it.sent, it.received]));
        let state = state.map(|checked| checked.marked);
        self.changes = changes;
        if state.is_some() {
            self.warn_of_old_primary(connection);
            self.warn_of_hidden_failover(connection);
        }
        self.has_commands = !matches!(admission, Admission::Refused(_));
        if facts.replica {
            self.node.previous_answer.forget();
            self.node.moves.signal();
        }
        let (node, environment) = (&self.node.id, self.node.environment());
        if let Admission::Refused(problem) = &admission {
            environment.event(&Event::NodeDown { node, fault: &refused(problem) });
            self.reported = None;
        }
        let settings = state.as_ref().and_then(|it| it.stored.as_ref()?.settings());
        self.node.previous_answer.forbid(settings.is_some_and(ClusterSettings::is_opt_out));
        let warnings = self.warnings(&facts, state.as_ref(), look_ups.warning());
        let (version, warnings) = (&*facts.version, &*warnings);
        if state.is_some() && self.reported.as_deref() != Some(warnings) {
            // Observers must know of the wait first, or they would count the node for a moment.
            if let Some(NotVoting::Guarded(left)) = state.as_ref().and_then(Marked::not_voting) {
                let vote = &Vote::Guarded { remaining: Some(left), taken: false };
                environment.event(&Event::Answered { node, operation: "mark", vote, took });
            }
            environment.event(&Event::NodeUp { node, version, warnings });
            self.reported = Some(warnings.to_owned());
        }
        let votes = |state: &&Marked| state.not_voting().is_none();
        self.voting = state.as_ref().filter(votes).and_then(|state| state.stored.clone());
        let highest_time = state.as_ref().and_then(Marked::marker).map(|it| it.highest_time);
        let mut needs_maintenance = self.cached.has_news;
        if let Some(state @ Marked { stored: Some(stored), .. }) = &state {
            if let Some(NotVoting::Guarded(left)) = state.not_voting()
                && !state.is_handed_over()
            {
                let (remaining, cause) = (Some(left), stored.marker.cause);
                environment.event(&Event::NodeGuarded { node, remaining, cause });
                needs_maintenance = true;
            }
            needs_maintenance |= self.cached.is_news(Some(stored));
            look_ups.follow(stored, connection);
        }
        self.cached = CachedMarker::new(state, environment.clock.now());
        self.node.status.change(|status| {
            status.admission = Some(admission);
            status.checked = self.request_number;
        });
        if needs_maintenance {
            environment.maintenance_due.notify_one();
        }
        if let Some((time, moments)) = reading {
            self.note_time(time, moments, connection);
        }
        highest_time
    }

    /// The problems that an operator should know of.
    fn warnings(
        &self,
        facts: &ServerFacts,
        state: Option<&Marked>,
        of_look_ups: Option<String>,
    ) -> Vec<String> {
        let (environment, history) = (self.node.environment(), &self.node.history);
        let stored = state.and_then(|state| state.stored.as_ref());
        let needs_reclaims = stored.is_some_and(StoredMarker::has_reclaims)
            && !state.is_some_and(Marked::is_handed_over);
        let settings = stored.and_then(StoredMarker::settings);
        let texts = [
            facts.aof_warning().filter(|_| history.statements.trusts_aof),
            self.node.previous_answer.warning(),
            state.and_then(Marked::eviction_problem),
            history.reclaim_refusal(environment).filter(|_| needs_reclaims),
        ];
        let others = [
            of_look_ups,
            environment.settings.init.zip(stored).and_then(|(it, of)| it.mismatch(of)),
            settings.filter(|_| !environment.settings.allows_no_pause).and_then(unprotected),
            settings.and_then(|it| self.node.data.sentinel_warning(it.is_opt_out())),
        ];
        let texts = texts.into_iter().flatten().map(str::to_owned);
        facts.warnings().into_iter().chain(texts).chain(others.into_iter().flatten()).collect()
    }

    /// Warns once if the URL has `pause`, and an old primary could grant locks for longer than its successor waits.
    fn warn_of_old_primary(&self, connection: &Connection) {
        let (node, client) = (&self.node.id, &self.node.client);
        if client.environment.settings.init.is_some_and(Init::has_pause)
            && connection.latest().replicates
            && self.node.history.fence(connection) == Fence::None
            && !client.has_warned_of_old_primary.swap(true, Ordering::Relaxed)
        {
            let notice = PAUSE_BESIDE_OLD_PRIMARY;
            client.environment.event(&Event::UnsafeSetting { node, notice });
        }
    }

    /// Warns once if `replica=unchecked` has admitted a server whose failover may go unnoticed. All nodes and groups of a
    /// client share one warning, since a service treats its servers alike.
    fn warn_of_hidden_failover(&self, connection: &Connection) {
        let (node, environment) = (&self.node.id, self.node.environment());
        if connection.latest().replicates
            && let Some(notice) = connection.failover_warning()
            && !environment.has_warned_of_hidden_failover.swap(true, Ordering::Relaxed)
        {
            environment.event(&Event::UnsafeSetting { node, notice });
        }
    }

    /// Corrects the earlier report of a long pause, if [`FollowUps`] has found evidence that shortens it.
    pub(super) fn report_evidence(&mut self, evidence: Option<&'static str>) {
        if let Some(evidence) = evidence {
            let notice = &format!("the pause is shortened, since {evidence}");
            self.node.environment().event(&Event::PauseShortened { node: &self.node.id, notice });
            self.is_due = true;
        }
    }

    // Before a write.

    /// Why a command must not be sent to the server; `None` if the checks allow it. `own` is the client's cluster.
    pub(super) fn refusal(
        &self,
        op: &Op,
        own: Option<&Named>,
        connection: &Connection,
    ) -> Option<Fault> {
        let takes_lock = op.needs_own_cluster();
        let is_undo = matches!(op, Op::Undo { .. } | Op::UndoShare { .. });
        let reclaim_refusal = self.reclaim_refusal(op);
        match &self.node.status.read().admission {
            // A retired node still takes undos, or the move would copy their values. A release must fail, since the lock
            // may be copied already.
            Some(Admission::Refused(problem)) if is_undo && is_retired(problem) => None,
            Some(Admission::Refused(problem)) => Some(refused(problem)),
            Some(Admission::Admitted(cluster))
                if takes_lock && own.is_none_or(|own| own.cluster != *cluster) =>
            {
                let why = "it answers, but too few other nodes do";
                Some(Fault::unsent(FaultKind::UnknownCluster, why))
            }
            // Someone may initialise it at any moment, and only a check compares it with the last server.
            Some(Admission::Uninitialised) if takes_lock && self.is_unchecked(connection) => {
                Some(Fault::unsent(FaultKind::UnknownCluster, "it is not initialised yet"))
            }
            _ => reclaim_refusal,
        }
    }

    /// The fault if this is a reclaim that must not count.
    fn reclaim_refusal(&self, op: &Op) -> Option<Fault> {
        let Op::Reclaim { .. } = op else { return None };
        let problem = self.node.history.reclaim_refusal(self.node.environment())?;
        Some(Fault::unsent(FaultKind::FailedOver, problem))
    }

    // After a write, in the order in which the session calls them.

    /// Notes answers that point to another server. Returns the fault if the slot moves: the next check treats its
    /// generation as lost.
    pub(super) fn note_redirection(&mut self, answers: &[Value]) -> Option<Fault> {
        if answers.iter().any(codec::is_read_only) {
            self.is_due = true;
            self.node.moves.signal();
        }
        let fault = answers.iter().find_map(codec::redirection)?;
        let generations = self.cached.marker.as_ref().and_then(StoredMarker::generations);
        let redirected = &mut self.node.marker_state.lock().redirected;
        *redirected = generations.map(|generations| generations.own).or(*redirected);
        Some(fault)
    }

    /// Reads the time and the marker among the answers to a write, if it has asked for them. Returns the server's time,
    /// and the fault for releases if the node is retired. `moments` are those at which the write was sent and answered.
    pub(super) fn read_marker(
        &mut self,
        parts: &AnswerParts<'_>,
        moments @ [_, now]: [Moment; 2],
        connection: &Connection,
    ) -> (Option<WallTime>, Option<Fault>) {
        let (time, unparsed) = match (parts.time, parts.marker) {
            (Some(time), Some(marker)) => {
                let time = self.cached.read(time, marker, now);
                let time = time.inspect(|time| self.note_time(*time, moments, connection));
                (time, self.cached.marker.is_none().then_some(marker))
            }
            (_, marker) => (None, marker),
        };
        (time, unparsed.and_then(retirement_fault))
    }

    /// Gives the [`ClockWatch`] the server's time from the answer that has just brought the marker, and reports a jump.
    fn note_time(
        &mut self,
        time: WallTime,
        [sent, received]: [Moment; 2],
        connection: &Connection,
    ) {
        let Some(stored) = &self.cached.marker else { return };
        self.marker_asked_at = self.marker_asked_at.max(sent);
        let reading = ClockReading { run_id: &connection.run_id, time, sent, received };
        if self.clock_watch.note(reading, stored) && !self.node.client.is_dropped() {
            let jump = Event::ClockJumped { node: &self.node.id, notice: NOTICE };
            self.node.environment().event(&jump);
        }
    }

    /// The marker, if these `sections` of `INFO` are all that its votes need. The server or its marker may have changed
    /// since the write was sent, so that more sections are needed.
    pub(super) fn marker_if_covered(
        &self,
        sections: Sections,
        connection: &Connection,
    ) -> Option<&StoredMarker> {
        let marker = self.cached.marker.as_ref();
        marker.filter(|_| sections.cover(connection.sections_for(marker)))
    }

    /// Draws the conclusions from a write's `reading`. `has_marker_answer` says whether the write has read the time and the
    /// marker, even if that is absent.
    pub(super) fn assess(
        &self,
        reading: Option<&Reading<'_>>,
        has_marker_answer: bool,
        retired: Option<Fault>,
    ) -> MarkerFindings {
        let needs_check =
            self.cached.has_news || retired.is_some() || reading.is_some_and(Reading::needs_check);
        let is_lost = has_marker_answer && self.is_marker_lost();
        let is_restorable = reading
            .filter(|_| is_lost)
            .zip(self.voting.as_ref())
            .is_some_and(|(it, voting)| voting.may_restore(it.run, it.time));
        // A server that has lost its marker may vote again right after the check. And if its statistics were reset, the
        // counters would soon exceed the recorded ones again, and hide that.
        let is_urgent = is_lost || reading.is_some_and(Reading::shows_new_loss);
        MarkerFindings { retired, is_restorable, needs_check, is_urgent }
    }

    /// Adds to the node's history what can't wait for the next check: that the server has begun to vote, or that it was
    /// promoted just before a reclaim among these `ops`.
    pub(super) fn note_server<'b>(
        &self,
        reading: Option<&Reading<'_>>,
        mut ops: impl Iterator<Item = &'b Op>,
        connection: &Connection,
    ) {
        if let Some(&Reading { marker: Some(stored), run, time, .. }) = reading
            && (self.voting.is_none() || ops.any(|op| matches!(op, Op::Reclaim { .. })))
            && !self.is_unchecked(connection)
        {
            let marked = Marked { time, run: run.clone(), stored: Some(stored.clone()) };
            self.node.history.note_marker(connection, &marked);
            self.node.history.succession().admit(&marked, self.node.now());
        }
    }

    /// Restricts a reply to what is safe, given all that is known of the server.
    pub(super) fn restrict(
        &self,
        op: &Op,
        reply: &mut Reply,
        findings: &MarkerFindings,
        now: Moment,
    ) {
        if let (Some(unwritten), Some(clock)) = (self.unwritten, &mut reply.clock) {
            unwritten.replace(&mut clock.baseline);
        }
        let vote = &mut reply.vote;
        if let Some(fault) = findings.retired.as_ref().filter(|_| is_release(op)) {
            *vote = Vote::Failed(fault.clone());
        }
        if findings.is_restorable {
            ask_for_another_round(op, vote);
        }
        if let Some(fault) = self.reclaim_refusal(op) {
            *vote = Vote::Failed(Fault { maybe_done: true, ..fault });
        } else if matches!(op, Op::Reclaim { .. }) && self.cached.has_closed_reclaims() {
            *vote = Vote::Failed(Fault::maybe_executed(FaultKind::FailedOver, SEEN_TO_MOVE));
        }
        self.withhold_after_clock_jump(op, vote, now);
    }

    /// Replaces a vote for a new lock by that of a guarded node, while a jump of the server's clock may have ended
    /// leases early.
    fn withhold_after_clock_jump(&self, op: &Op, vote: &mut Vote, now: Moment) {
        let watch = &*self.clock_watch;
        // An operator's commands take no locks, and report the node itself.
        let left = watch.pause_left(now).filter(|_| !self.node.client.is_dropped());
        let Some(left) = left else { return };
        *vote = match (op, &*vote) {
            (Op::Reclaim { .. }, answer) if answer.is_confirmation() => {
                let Some(left) = watch.reclaims_in(now) else { return };
                Vote::Guarded { remaining: Some(left), taken: false }
            }
            (Op::Ping, Vote::Pong) => Vote::Guarded { remaining: Some(left), taken: false },
            (_, Vote::Granted | Vote::Unfenced { .. }) if op.acquires() => {
                Vote::Guarded { remaining: Some(left), taken: true }
            }
            _ => return,
        };
    }

    /// Begins or schedules the check that these findings call for.
    pub(super) fn act_on(&mut self, findings: &MarkerFindings, connection: &Connection) {
        self.is_due |= findings.needs_check;
        if findings.is_urgent && self.is_member() {
            self.begin(connection);
        }
    }
}

fn refused(problem: &str) -> Fault {
    Fault::unsent(FaultKind::Unsuitable, problem)
}

/// The fault for releases, if this marker is that of a retired node.
fn retirement_fault(marker: &Value) -> Option<Fault> {
    let problem = Stage::of(text(marker)?).0.problem().filter(|problem| is_retired(problem))?;
    Some(Fault::maybe_executed(FaultKind::Unsuitable, problem))
}

/// Changes a vote so that its attempt sends another round, which waits until the node has its marker again.
fn ask_for_another_round(op: &Op, vote: &mut Vote) {
    match vote {
        Vote::Guarded { taken: true, .. } if op.acquires() => {
            *vote = Vote::Unfenced { floor: None }
        }
        Vote::Guarded { .. } if op.acquires() => *vote = Vote::Exists,
        _ => {}
    }
}

/// The slow work that follows a check. Neither commands nor the next check wait for it.
pub(super) struct FollowUps<'a> {
    node: &'a NodeContext,
    /// Deletes old tokens. There may be millions.
    trim: Fuse<BoxFuture<'static, ()>>,
    /// The marker's highest time when that began.
    trimmed_for: Option<WallTime>,
    /// Asks for evidence that shortens the pause, and returns its explanation.
    evidence: Fuse<BoxFuture<'static, Option<&'static str>>>,
}

impl<'a> FollowUps<'a> {
    pub(super) fn new(node: &'a NodeContext) -> Self {
        Self { node, trim: Fuse::terminated(), trimmed_for: None, evidence: Fuse::terminated() }
    }

    /// Begins the work that is due after a check that has found a marker with this `highest_time`, or no marker.
    pub(super) fn begin(&mut self, highest_time: Option<WallTime>, connection: &Connection) {
        // Tokens get old only when the highest time rises.
        if highest_time.is_some()
            && std::mem::replace(&mut self.trimmed_for, highest_time) != highest_time
        {
            self.trim = marker::trim(connection.clone()).boxed().fuse();
        }
        // Evidence helps if the node waits for an old server that this client has used.
        let history = &self.node.history;
        history.close_unneeded_connection(connection);
        if self.evidence.is_terminated() && history.old_primary(connection).is_some() {
            let gathering = evidence::gather(connection.clone(), Arc::clone(history));
            self.evidence = gathering.boxed().fuse();
        }
    }

    /// Runs the work until a part of it ends. Returns the explanation if that part has found evidence. Dropping the future
    /// loses nothing.
    pub(super) fn next(&mut self) -> impl Future<Output = Option<&'static str>> {
        poll_fn(|context| match self.trim.poll_unpin(context) {
            Poll::Ready(()) => Poll::Ready(None),
            Poll::Pending => self.evidence.poll_unpin(context),
        })
    }
}
