//! Begins the checks of a session, applies their results, and refuses commands to a server that failed them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FusedFuture, FutureExt};

use super::Session;
use super::task::QueuedOp;
use crate::clock::Moment;
use crate::core::confirmation::Terms;
use crate::core::members::init::unprotected;
use crate::core::members::marker::NotVoting;
use crate::core::members::marker::stored::{Marked, StoredMarker};
use crate::core::members::moving::is_retired;
use crate::core::members::succession::UNFENCED;
use crate::core::op::Op;
use crate::core::vote::{Fault, FaultKind, Vote};
use crate::node::redis::client_context::Named;
use crate::node::redis::connect::connector::LOOK_UP_AGE;
use crate::node::redis::connect::info::Facts;
use crate::node::redis::inspect::check::{Check, Checker};
use crate::node::redis::inspect::marker::CachedMarker;
use crate::node::{Admission, Checked};
use crate::observer::Event;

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

    /// The same, but it does not ask for the server's settings again, since commands wait.
    pub(super) fn begin_short_check(&mut self) {
        if self.check.is_terminated() {
            self.start(Moment::default());
        }
    }

    fn start(&mut self, facts_after: Moment) {
        let checker = Checker {
            connection: self.connection.clone(),
            context: Arc::clone(&self.task.context),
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
        let took = state.as_ref().map(Checked::round_trip).unwrap_or_default();
        let state = state.map(|checked| checked.marked);
        self.changes = changes;
        self.note_replicas();
        self.warn_of_hidden_failover();
        self.task.back_off.note_clients(self.connection.latest().clients);
        self.has_commands = !matches!(admission, Admission::Refused(_));
        if facts.replica {
            self.task.moves.signal();
        }
        let (node, environment) = (&self.task.id, &self.task.context.environment);
        if let Admission::Refused(problem) = &admission {
            environment.event(&Event::NodeDown { node, fault: &refused(problem) });
            self.reported = None;
        }
        let evicted = state.as_ref().and_then(Marked::eviction_problem).map(str::to_owned);
        let mut warnings: Vec<_> =
            facts.warnings().into_iter().chain(self.discovery.warning()).chain(evicted).collect();
        let stored = state.as_ref().and_then(|state| state.stored.as_ref());
        warnings.extend(environment.settings.init.zip(stored).and_then(|(it, of)| it.mismatch(of)));
        warnings
            .extend(stored.and_then(|it| unprotected(it.settings()?, environment.settings.init)));
        if stored.is_some_and(StoredMarker::has_reclaims) && self.task.context.forbids_reclaims() {
            warnings.push(UNFENCED.to_owned());
        }
        let wait =
            stored.map(|it| it.settings().map_or_else(|| it.max_lease(), |it| it.recovery_wait));
        warnings.extend(wait.and_then(|wait| self.task.data.sentinel_warning(wait)));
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
            self.trim = self.connection.clone().trim().boxed().fuse();
        }
        let mut is_due = self.marker.has_news;
        if let Some(state @ Marked { stored: Some(stored), .. }) = &state {
            if let Some(NotVoting::Guarded(left)) = state.not_voting() {
                let (remaining, cause) = (Some(left), stored.marker.cause);
                environment.event(&Event::NodeGuarded { node, remaining, cause });
                is_due = true;
            }
            is_due |= self.marker.is_news(Some(stored));
            self.discovery.follow(self.terms_of(stored), self.connection.latest().replicates);
        }
        self.marker = CachedMarker::new(state, environment.clock.now());
        self.task.status.change(|status| {
            status.admission = Some(admission);
            status.checked = self.check_number;
        });
        if is_due {
            environment.maintenance_due.notify_one();
        }
    }

    pub(super) fn terms_of(&self, stored: &StoredMarker) -> Terms {
        let age = if self.connection.is_slot { LOOK_UP_AGE } else { Duration::ZERO };
        Terms::of(stored, self.task.context.environment.settings.drift, age)
    }

    /// Why a command is not sent to the server; `None` if it is. `own` is the client's cluster.
    pub(super) fn refusal(&mut self, request: &QueuedOp, own: Option<&Named>) -> Option<Fault> {
        if self.last_sent_at >= request.not_after {
            return Some(Fault::unsent(FaultKind::Timeout, "waited too long to be sent"));
        }
        let takes_lock = request.op.needs_own_cluster();
        let is_undo = matches!(request.op, Op::Undo { .. } | Op::UndoShare { .. });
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
            _ if self.is_forbidden(&request.op) => Some(unfenced()),
            _ if self.discovery.covers(&request.op, self.last_sent_at) => None,
            _ if request.op.can_grant() => self.discovery.refusal(self.last_sent_at),
            // Nobody reads the vote of a heartbeat.
            _ if self.discovery.has_long_wait()
                && matches!(request.op, Op::Ping)
                && !request.sender.is_awaited() =>
            {
                None
            }
            _ if matches!(request.op, Op::Ping) => {
                self.discovery.refusal_of_ping(self.last_sent_at)
            }
            _ => None,
        }
    }

    /// Whether this is a reclaim that must not count.
    pub(super) fn is_forbidden(&self, op: &Op) -> bool {
        matches!(op, Op::Reclaim { .. }) && self.task.context.forbids_reclaims()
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

pub(super) fn unfenced() -> Fault {
    Fault::unsent(FaultKind::FailedOver, UNFENCED)
}

fn refused(problem: &str) -> Fault {
    Fault::unsent(FaultKind::Unsuitable, problem)
}
