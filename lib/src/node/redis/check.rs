//! Checks whether the server can be used as a node, on each new connection and every few seconds after that.
//!
//! A check takes two or three round trips. Commands don't wait for it, except on a new connection, and after the
//! machine was suspended.

use std::sync::Arc;

use futures_util::future::{FusedFuture, FutureExt};

use super::client_context::ClientContext;
use super::connection::Connection;
use super::marker::CachedMarker;
use super::session::Session;
use super::task::QueuedCommand;
use crate::core::admission::{ServerFacts, admit, unfit};
use crate::core::marker::{Marker, MarkerCommand, MarkerState};
use crate::core::vote::{Fault, FaultKind};
use crate::node::Admission;
use crate::observer::Event;

/// The result of a check.
pub(super) struct Check {
    facts: ServerFacts,
    admission: Admission,
    /// The marker of an admitted server.
    state: Option<MarkerState>,
}

/// Checks the server. An error means that the connection can't be used any more.
async fn check(
    mut connection: Connection,
    context: Arc<ClientContext>,
    node: usize,
) -> Result<Check, Fault> {
    let facts = connection.facts().await?;
    let allow_eviction = context.environment.settings.allow_eviction;
    let problem = context.claim(node, &facts.run_id);
    if let Some(problem) = problem.or_else(|| unfit(&facts, allow_eviction)) {
        return Ok(Check { facts, admission: Admission::Refused(problem), state: None });
    }
    let state = match connection.mark(&MarkerCommand::Read).await {
        // The node has another format. The connection stays open for an upgrade.
        Err(Fault { kind: FaultKind::Unsuitable, detail, .. }) => {
            let admission = Admission::Refused(detail.to_string());
            return Ok(Check { facts, admission, state: None });
        }
        state => state?,
    };
    let (nodes, nodes_time) = (context.nodes(), context.nodes_time());
    let (admission, guard) = if state.marker.is_none() && context.is_dropped() {
        // The address may belong to a new server, which other clients have not initialised yet.
        (Admission::Uninitialised, None)
    } else {
        admit(&facts, &state, context.cluster(), nodes, nodes_time)
    };
    let Admission::Admitted(cluster) = &admission else {
        return Ok(Check { facts, admission, state: None });
    };
    let state = match guard {
        Some(guard) => connection.mark(&guard).await?,
        None => state,
    };
    let state = connection.raise(state).await?;
    context.set_cluster(node, cluster);
    Ok(Check { facts, admission, state: Some(state) })
}

impl Session<'_> {
    /// Begins a check, unless one is running.
    pub(super) fn begin_check(&mut self) {
        if self.check.is_terminated() {
            self.needs_check = false;
            self.check_number = *self.task.checks.borrow_and_update();
            let context = Arc::clone(&self.task.context);
            let check = check(self.connection.clone(), context, self.task.index);
            self.check = check.boxed().fuse();
        }
    }

    /// Applies and reports the result of a check.
    pub(super) fn checked(&mut self, check: Check) {
        let Check { facts, admission, state } = check;
        let (node, environment) = (&self.task.id, &self.task.context.environment);
        if let Admission::Refused(problem) = &admission {
            environment.event(&Event::NodeDown { node, fault: &refused(problem) });
            self.reported = None;
        }
        let (version, warnings) = (&*facts.version, &*facts.warnings());
        if state.is_some() && self.reported.as_deref() != Some(warnings) {
            environment.event(&Event::NodeUp { node, version, warnings });
            self.reported = Some(warnings.to_owned());
        }
        if state.is_some() {
            self.trim = self.connection.clone().trim().boxed().fuse();
        }
        let (time, marker) = state.map(|state| (state.time, state.marker)).unwrap_or_default();
        if let Some(Marker { voting_from, cause, .. }) = marker
            && time < voting_from
        {
            let remaining = Some(voting_from.saturating_since(time));
            environment.event(&Event::NodeGuarded { node, remaining, cause });
        }
        self.marker = CachedMarker::new(marker, environment.clock.now());
        self.task.status.send_modify(|status| {
            status.admission = Some(admission);
            status.checked = self.check_number;
        });
    }

    /// Why a command is not sent to the server; `None` if it is.
    pub(super) fn refusal(&self, request: &QueuedCommand) -> Option<Fault> {
        if self.last_sent_at >= request.not_after {
            return Some(Fault::unsent(FaultKind::Timeout, "waited too long to be sent"));
        }
        match &self.task.status.borrow().admission {
            Some(Admission::Refused(problem)) => Some(refused(problem)),
            Some(Admission::Admitted(cluster))
                if request.command.can_grant() && self.task.context.cluster() != Some(cluster) =>
            {
                let why = "it answers, but too few other nodes do";
                Some(Fault::unsent(FaultKind::UnknownCluster, why))
            }
            _ => None,
        }
    }

    /// Whether the server belongs to the client's cluster, as far as that is known. If not, the problem may be
    /// solved, or other nodes may name the cluster soon.
    pub(super) fn is_member(&self) -> bool {
        let status = self.task.status.borrow();
        let named = status.admission.as_ref().and_then(Admission::cluster);
        let own = self.task.context.cluster();
        named.is_some() && (own.is_none() || named == own)
    }
}

fn refused(problem: &str) -> Fault {
    Fault::unsent(FaultKind::Unsuitable, problem)
}
