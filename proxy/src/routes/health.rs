//! `GET /healthz` and `GET /readyz`: whether the process runs, and whether it can serve locks.
//!
//! `/healthz` does not check the nodes, since a restart of the proxy would not repair them. On the API,
//! `/readyz` is public and does not name the nodes. On the admin listener it also returns the state of each
//! node.
//!
//! In a Redis Cluster, a proxy is ready while most groups have a quorum. All proxies see the same groups fail, so a
//! stricter rule would let the load balancer turn a partial outage into a whole one.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::majority;
use everlock::internal::prelude::*;
use everlock::protocol::{FaultKind, Vote};
use everlock_http_api::{Code, millis_up};
use hyper::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;

use super::common::outage;
use super::common::pause::PauseNotice;
use crate::app::App;
use crate::problem::{Answer, Problem};

/// How long the state of the nodes is cached. Shorter than the interval of any health check. Floods of health
/// checks don't reach the nodes.
const FRESH: Duration = Duration::from_millis(200);

/// The process runs.
#[derive(Serialize, ToSchema)]
pub(crate) struct Health {
    status: &'static str,
}

/// Whether locks can be served.
#[derive(Serialize, ToSchema)]
pub(crate) struct Readiness {
    ready: bool,
    /// The number of nodes that must vote; in a Redis Cluster, in each group.
    quorum: usize,
    /// The reason if locks can't be served: `draining`, `auth_unavailable` or `unavailable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    code: Option<Code>,
    /// The reason as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<Cow<'static, str>>,
    /// In a Redis Cluster: a sentence about the groups of nodes whose locks can't be served, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    warning: Option<String>,
}

#[derive(Serialize)]
struct Body<'a> {
    #[serde(flatten)]
    readiness: Readiness,
    /// Only for operators, since it has the addresses of the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<Vec<NodeReadiness<'a>>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeReadiness<'a> {
    #[serde(rename = "node")]
    pub(crate) id: &'a str,
    /// The number of its group from 1 on, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<usize>,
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

/// `/readyz`. Operators also get the state of each node. With `?for=holders`, a node that takes renewals is enough.
pub(crate) async fn ready(app: &App, is_operator: bool, query: Option<&str>) -> Answer {
    let seen = check_nodes(app).await;
    let decisive = decisive(&seen);
    let is_for_holders = query.is_some_and(|it| it.split('&').any(|pair| pair == "for=holders"));
    let problem =
        problem(app, decisive).filter(|_| !(is_for_holders && serves_holders(app, decisive)));
    let (all, failed) = (seen.len(), seen.iter().filter(|group| !group.is_ready()).count());
    let warning =
        format!("no quorum in {failed} of {all} groups of nodes: their locks can't be served");
    let readiness = Readiness {
        ready: problem.is_none(),
        quorum: decisive.quorum,
        code: problem.as_ref().map(|problem| problem.code),
        message: problem.as_ref().map(|problem| problem.message.clone()),
        warning: (all > 1 && failed > 0).then_some(warning),
    };
    let body = Body { readiness, nodes: is_operator.then(|| nodes(&seen).collect()) };
    match problem {
        None => Answer::json(StatusCode::OK, &body),
        Some(problem) => problem.with_body(&body),
    }
}

/// Whether holders can renew or reclaim their locks through this proxy, now or within seconds.
fn serves_holders(app: &App, seen: &everlock::operator::Readiness) -> bool {
    let waits = match &seen.nodes[..] {
        [(_, Vote::Guarded { .. })] => true,
        // This is the vote after an eviction.
        [(_, Vote::Failed(fault))] => fault.kind == FaultKind::OutOfMemory,
        _ => false,
    };
    let renews =
        matches!(&seen.nodes[..], [(_, Vote::Failed(it))] if it.kind == FaultKind::Unconfirmed);
    (renews || waits && app.redlock.has_reclaims())
        && !app.leaving.is_cancelled()
        && app.authenticator.is_ready()
}

/// The group that stands for all: one that is ready if most are, and one that is not otherwise.
pub(crate) fn decisive(groups: &[everlock::operator::Readiness]) -> &everlock::operator::Readiness {
    let are_ready =
        groups.iter().filter(|group| group.is_ready()).count() >= majority(groups.len());
    groups.iter().find(|group| group.is_ready() == are_ready).expect("there is a group")
}

/// The state of each node.
pub(crate) fn nodes(
    groups: &[everlock::operator::Readiness],
) -> impl Iterator<Item = NodeReadiness<'_>> {
    let numbers = (1..).map(|number| (groups.len() > 1).then_some(number));
    groups.iter().zip(numbers).flat_map(|(seen, group)| nodes_of(seen, group))
}

fn nodes_of(
    seen: &everlock::operator::Readiness,
    group: Option<usize>,
) -> impl Iterator<Item = NodeReadiness<'_>> {
    seen.nodes.iter().map(move |(id, vote)| {
        let guard = seen.guards.iter().find(|(guarded, _)| guarded == id);
        let (state, votes_in, why) = match vote {
            Vote::Pong => ("up", None, None),
            Vote::Guarded { remaining, .. } => {
                let why = guard.map_or_else(|| vote.to_string(), |(_, cause)| cause.to_string());
                ("guarded", remaining.map(millis_up), Some(why))
            }
            _ => ("down", None, Some(vote.to_string())),
        };
        NodeReadiness { id: id.as_str(), group, state, votes_in, why }
    })
}

/// The reason if locks can't be served.
fn problem(app: &App, seen: &everlock::operator::Readiness) -> Option<Problem> {
    let (code, message) = if app.leaving.is_cancelled() {
        (Code::Draining, "the proxy is shutting down")
    } else if seen.clocks_disagree {
        (Code::Unavailable, "the clocks of the nodes jumped apart")
    } else if !seen.is_ready() {
        let nodes = seen.nodes.iter().map(|(id, vote)| (id.clone(), Some(vote.clone())));
        return Some(outage::problem(&everlock::protocol::Report::new(nodes.collect())));
    } else if !app.authenticator.is_ready() {
        (Code::AuthUnavailable, "API keys can't be checked")
    } else {
        return None;
    };
    Some(Problem::new(code, message))
}

/// The state of each group of nodes. Only one probe runs at a time: requests that arrive during a probe share its
/// result.
pub(crate) async fn check_nodes(app: &App) -> Arc<[everlock::operator::Readiness]> {
    let mut last = app.checked.lock().await;
    if let Some((checked_at, state)) = &*last
        && SystemClock.now().saturating_since(*checked_at) < FRESH
    {
        return Arc::clone(state);
    }
    let state: Arc<[_]> = app.redlock.group_readiness().await.into();
    *last = Some((SystemClock.now(), Arc::clone(&state)));
    state
}

/// The pause of a proxy's nodes, if there is one.
pub(crate) async fn current_pause(app: &App) -> Option<PauseNotice> {
    if check_nodes(app).await.iter().all(everlock::operator::Readiness::is_ready) {
        return None;
    }
    app.redlock.current_pause().await.as_ref().map(PauseNotice::of)
}
