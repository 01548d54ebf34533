//! `GET /healthz` and `GET /readyz`: whether the process runs, and whether it can serve locks.
//!
//! `/healthz` does not check the nodes, since a restart of the proxy would not repair them. On the API,
//! `/readyz` is public and does not name the nodes. On the admin listener it also returns the state of each
//! node.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::{Fault, FaultKind, Vote, majority};
use hyper::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::App;
use crate::deprecated;
use crate::millis::millis_up;
use crate::problem::{Answer, Code, Problem};

/// How long the state of the nodes is cached. Shorter than the interval of any health check. Floods of health
/// checks don't reach the nodes.
const FRESH: Duration = Duration::from_millis(200);
/// The timeout of a probe, independent of `--node-timeout`. Load balancers give up after about two
/// seconds.
const PROBE_TIME: Duration = Duration::from_millis(1500);

/// The process runs.
#[derive(Serialize, ToSchema)]
pub(crate) struct Health {
    status: &'static str,
}

/// Whether locks can be served.
#[derive(Serialize, ToSchema)]
pub(crate) struct Readiness {
    ready: bool,
    /// `ready`, `draining`, or the reason as a sentence. Use `ready` and `code` instead.
    #[schema(deprecated)]
    status: &'static str,
    /// The number of nodes that must vote.
    quorum: usize,
    /// The reason if locks can't be served: `draining`, `auth_unavailable` or `unavailable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    code: Option<Code>,
    /// The reason as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<Cow<'static, str>>,
}

#[derive(Serialize)]
struct Body<'a> {
    #[serde(flatten)]
    readiness: Readiness,
    /// Only for operators, since it has the addresses of the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<Vec<Node<'a>>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Node<'a> {
    #[serde(rename = "node")]
    pub(crate) id: &'a str,
    pub(crate) state: &'static str,
    /// Milliseconds until a guarded node votes again, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) votes_in: Option<u64>,
    /// The reason why it does not vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) why: Option<String>,
}

pub(crate) fn alive() -> Answer {
    Answer::json(StatusCode::OK, &Health { status: "ok" })
}

/// `/readyz`. Operators also get the state of each node.
pub(crate) async fn ready(app: &App, is_operator: bool) -> Answer {
    let seen = check_nodes(app).await;
    let problem = problem(app, &seen);
    let readiness = Readiness {
        ready: problem.is_none(),
        status: deprecated::readiness::status(problem.as_ref(), &seen),
        quorum: seen.quorum,
        code: problem.as_ref().map(|problem| problem.code),
        message: problem.as_ref().map(|problem| problem.message.clone()),
    };
    let body = Body { readiness, nodes: is_operator.then(|| nodes(&seen).collect()) };
    match problem {
        None => Answer::json(StatusCode::OK, &body),
        Some(problem) => problem.with_body(&body),
    }
}

/// The state of each node.
pub(crate) fn nodes(seen: &everlock::Readiness) -> impl Iterator<Item = Node<'_>> {
    seen.nodes.iter().map(|(id, vote)| {
        let guard = seen.guards.iter().find(|(guarded, _)| guarded == id);
        let (state, votes_in, why) = match vote {
            Vote::Pong => ("up", None, None),
            Vote::Guarded { remaining, .. } => {
                let why = guard.map_or_else(|| vote.to_string(), |(_, cause)| cause.to_string());
                ("guarded", remaining.map(millis_up), Some(why))
            }
            _ => ("down", None, Some(vote.to_string())),
        };
        Node { id: id.as_str(), state, votes_in, why }
    })
}

/// The reason if locks can't be served.
fn problem(app: &App, seen: &everlock::Readiness) -> Option<Problem> {
    let (code, message) = if app.leaving.is_cancelled() {
        (Code::Draining, "the proxy is shutting down")
    } else if seen.clocks_disagree {
        (Code::Unavailable, "the clocks of the nodes jumped apart")
    } else if !seen.is_ready() {
        let nodes = seen.nodes.iter().map(|(id, vote)| (id.clone(), Some(vote.clone())));
        return Some(super::outage::problem(&everlock::Report { nodes: nodes.collect() }));
    } else if !app.authenticator.is_ready() {
        (Code::AuthUnavailable, "API keys can't be checked")
    } else {
        return None;
    };
    Some(Problem::new(code, message))
}

/// The state of the nodes. Only one probe runs at a time: requests that arrive during a probe share its result.
pub(crate) async fn check_nodes(app: &App) -> Arc<everlock::Readiness> {
    let mut last = app.checked.lock().await;
    if let Some((checked_at, state)) = &*last
        && SystemClock.now().saturating_since(*checked_at) < FRESH
    {
        return Arc::clone(state);
    }
    let state = tokio::time::timeout(PROBE_TIME, app.redlock.readiness()).await;
    let state = state.unwrap_or_else(|_| {
        // All nodes have timed out.
        let timeout = || Vote::Failed(Fault::maybe_executed(FaultKind::Timeout, ""));
        let nodes = last.iter().flat_map(|(_, state)| &state.nodes);
        everlock::Readiness {
            nodes: nodes.map(|(id, _)| (id.clone(), timeout())).collect(),
            guards: Vec::new(),
            clocks_disagree: false,
            quorum: majority(app.redlock.node_count()),
        }
    });
    let state = Arc::new(state);
    *last = Some((SystemClock.now(), Arc::clone(&state)));
    state
}
