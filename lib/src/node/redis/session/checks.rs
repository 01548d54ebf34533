//! Begins the checks of a session, applies their results, and refuses commands to a server that failed them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FusedFuture, FutureExt};

use super::Session;
use super::task::QueuedOp;
use crate::clock::Moment;
use crate::node::redis::client_context::Named;
use crate::node::redis::connect::connector::LOOK_UP_AGE;
use crate::node::redis::connect::info::Facts;
use crate::node::redis::inspect::check::{Check, Checker};
use crate::node::redis::marker::CachedMarker;
use crate::node::redis::{evidence, marker};
use crate::node::{Admission, Checked};
use crate::observer::Event;
use crate::protocol::confirmation::SuccessorTerms;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::init::unprotected;
use crate::protocol::members::marker::NotVoting;
use crate::protocol::members::marker::stored::{Marked, StoredMarker};
use crate::protocol::members::moving::is_retired;
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, FaultKind, Vote};

/// The regular checks of the nodes on one server share its facts for this long.
const FACTS_AGE: Duration = Duration::from_secs(2);

impl Session<'_> {
    /// Begins a check, unless one is running.
    pub(super) fn begin_check(&mut self) {
        if self.check.is_terminated() {
            (self.needs_check, self.unchecked_ticks) = (false, 0);
            let number = *self.task.checks.borrow_and_update();
            let is_asked = std::mem::replace(&mut self.check_number, number) != number;
            let now = self.connection.clock.now();
            self.start(if is_asked || !self.is_member() { now } else { now - FACTS_AGE });
        }
    }

    /// Begins a check, unless one is running. It does not ask for the server's settings again, since commands wait.
    pub(super) fn begin_short_check(&mut self) {
        if self.check.is_terminated() {
            self.start(Moment::default());
        }
    }

    fn start(&mut self, facts_after: Moment) {
        let checker = Checker {
            connection: self.connection.clone(),
            context: Arc::clone(&self.task.context),
            lineage: Arc::clone(&self.task.lineage),
            node: self.task.index,
            id: self.task.id.clone(),
            facts_after,
            has_commands: self.has_commands,
            voting: self.voting.clone(),
            redirected: self.task.hints.lock().redirected,
            first: self.first.take(),
        };
        self.check = checker.check().boxed().fuse();
    }

    /// Applies and reports the result of a check.
    pub(super) fn checked(&mut self, check: Check) {
        let Check { facts: Facts { server: facts, changes, .. }, admission, state } = check;
        self.task.hints.lock().checked.clone_from(&state);
        let took = state.as_ref().map_or_default(Checked::round_trip);
        let reading = state.as_ref().map(|it| (it.marked.time, [it.sent, it.received]));
        let state = state.map(|checked| checked.marked);
        self.changes = changes;
        if state.is_some() {
            self.warn_of_old_primary();
            self.warn_of_hidden_failover();
        }
        self.task.back_off.note_clients(self.connection.latest().clients);
        self.has_commands = !matches!(admission, Admission::Refused(_));
        if facts.replica {
            self.task.previous_answer.forget();
            self.task.moves.signal();
        }
        let (node, environment) = (&self.task.id, &self.task.context.environment);
        if let Admission::Refused(problem) = &admission {
            environment.event(&Event::NodeDown { node, fault: &refused(problem) });
            self.reported = None;
        }
        let settings = state.as_ref().and_then(|it| it.stored.as_ref()?.settings());
        self.task.previous_answer.forbid(settings.is_some_and(ClusterSettings::is_opt_out));
        let warnings = self.warnings(&facts, state.as_ref());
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
        // Tokens get old only when the highest time rises.
        let highest_time = state.as_ref().and_then(Marked::marker).map(|it| it.highest_time);
        if highest_time.is_some()
            && std::mem::replace(&mut self.trimmed_for, highest_time) != highest_time
        {
            self.trim = marker::trim(self.connection.clone()).boxed().fuse();
        }
        let mut is_due = self.marker.has_news;
        if let Some(state @ Marked { stored: Some(stored), .. }) = &state {
            if let Some(NotVoting::Guarded(left)) = state.not_voting()
                && !state.is_handed_over()
            {
                let (remaining, cause) = (Some(left), stored.marker.cause);
                environment.event(&Event::NodeGuarded { node, remaining, cause });
                is_due = true;
            }
            is_due |= self.marker.is_news(Some(stored));
            self.look_ups.follow(self.terms_of(stored), self.connection.latest().replicates);
        }
        self.marker = CachedMarker::new(state, environment.clock.now());
        self.task.status.change(|status| {
            status.admission = Some(admission);
            status.checked = self.check_number;
        });
        if is_due {
            environment.maintenance_due.notify_one();
        }
        if let Some((time, moments)) = reading {
            self.note_reading(time, moments);
        }
        self.seek_evidence();
    }

    /// Begins to ask for evidence, if the node waits for an old server that this client has used.
    fn seek_evidence(&mut self) {
        let lineage = &self.task.lineage;
        lineage.close_needless(&self.connection);
        if self.evidence.is_terminated() && lineage.old_primary(&self.connection).is_some() {
            let gathering = evidence::gather(self.connection.clone(), Arc::clone(lineage));
            self.evidence = gathering.boxed().fuse();
        }
    }

    /// Corrects the earlier report of a long pause.
    pub(super) fn report_evidence(&mut self, evidence: Option<&'static str>) {
        if let Some(evidence) = evidence {
            let notice = &format!("the pause is shortened, since {evidence}");
            self.task
                .context
                .environment
                .event(&Event::PauseShortened { node: &self.task.id, notice });
            self.needs_check = true;
        }
    }

    /// The problems that an operator should know of.
    fn warnings(&self, facts: &ServerFacts, state: Option<&Marked>) -> Vec<String> {
        let (environment, lineage) = (&self.task.context.environment, &self.task.lineage);
        let stored = state.and_then(|state| state.stored.as_ref());
        let needs_reclaims = stored.is_some_and(StoredMarker::has_reclaims)
            && !state.is_some_and(Marked::is_handed_over);
        let settings = stored.and_then(StoredMarker::settings);
        let texts = [
            facts.aof_warning().filter(|_| lineage.statements.trusts_aof),
            self.task.previous_answer.warning(),
            state.and_then(Marked::eviction_problem),
            lineage.reclaim_refusal(environment).filter(|_| needs_reclaims),
        ];
        let others = [
            self.look_ups.warning(),
            environment.settings.init.zip(stored).and_then(|(it, of)| it.mismatch(of)),
            settings.filter(|_| !environment.settings.allows_no_pause).and_then(unprotected),
            settings.and_then(|it| self.task.data.sentinel_warning(it.is_opt_out())),
        ];
        let texts = texts.into_iter().flatten().map(str::to_owned);
        facts.warnings().into_iter().chain(texts).chain(others.into_iter().flatten()).collect()
    }

    pub(super) fn terms_of(&self, stored: &StoredMarker) -> SuccessorTerms {
        let age = if self.connection.is_slot { LOOK_UP_AGE } else { Duration::ZERO };
        SuccessorTerms::of(stored, self.task.context.environment.settings.drift, age)
    }

    /// Why a command is not sent to the server; `None` if it is. `own` is the client's cluster.
    pub(super) fn refusal(&mut self, request: &QueuedOp, own: Option<&Named>) -> Option<Fault> {
        if self.last_sent_at >= request.not_after {
            return Some(Fault::unsent(FaultKind::Timeout, "waited too long to be sent"));
        }
        let takes_lock = request.op.needs_own_cluster();
        let is_undo = matches!(request.op, Op::Undo { .. } | Op::UndoShare { .. });
        let reclaim_refusal = self.reclaim_refusal(&request.op);
        match &self.task.status.read().admission {
            // The move would copy the value. A release must fail, since the lock may be copied already.
            Some(Admission::Refused(problem)) if is_undo && is_retired(problem) => None,
            Some(Admission::Refused(problem)) => Some(refused(problem)),
            Some(Admission::Admitted(cluster))
                if takes_lock && own.is_none_or(|own| own.cluster != *cluster) =>
            {
                let why = "it answers, but too few other nodes do";
                Some(Fault::unsent(FaultKind::UnknownCluster, why))
            }
            // Someone may initialise it at any moment, and only a check compares it with the last server.
            Some(Admission::Uninitialised) if takes_lock && self.is_unchecked() => {
                Some(Fault::unsent(FaultKind::UnknownCluster, "it is not initialised yet"))
            }
            _ if reclaim_refusal.is_some() => reclaim_refusal,
            _ if self.look_ups.covers(&request.op, self.last_sent_at) => None,
            _ if request.op.can_grant() => self.look_ups.refusal(self.last_sent_at),
            // Nobody reads the vote of a heartbeat.
            _ if self.look_ups.has_long_wait()
                && matches!(request.op, Op::Ping)
                && !request.sender.is_awaited() =>
            {
                None
            }
            _ if matches!(request.op, Op::Ping) => self.look_ups.refusal_of_ping(self.last_sent_at),
            _ => None,
        }
    }

    /// Whether the client has used another server for this node, and no check has admitted this one yet.
    pub(super) fn is_unchecked(&self) -> bool {
        self.task.lineage.succession().is_unchecked(&self.connection.run_id)
    }

    /// The fault if this is a reclaim that must not count.
    pub(super) fn reclaim_refusal(&self, op: &Op) -> Option<Fault> {
        let Op::Reclaim { .. } = op else { return None };
        let problem = self.task.lineage.reclaim_refusal(&self.task.context.environment)?;
        Some(Fault::unsent(FaultKind::FailedOver, problem))
    }

    /// Whether the server belongs to the client's cluster, as far as that is known. If not, the problem may be
    /// solved, or other nodes may name the cluster soon.
    pub(super) fn is_member(&self) -> bool {
        let status = self.task.status.read();
        let named = status.admission.as_ref().and_then(Admission::cluster);
        let own = self.task.context.cluster();
        named.is_some_and(|named| own.is_none_or(|own| own.cluster == *named))
    }
}

fn refused(problem: &str) -> Fault {
    Fault::unsent(FaultKind::Unsuitable, problem)
}
