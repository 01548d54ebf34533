//! `GET /events`: the state of the nodes and the recent requests, once per second, as server-sent events.
//!
//! Invariant: the nodes are asked only while a stream is open, and once for all streams. An event is created
//! only when the client has read the previous one, so a slow client needs no queue.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::prelude::*;
use everlock_http_api::{Code, millis};
use futures_util::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Bytes, Frame};
use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};

use super::MAX_CONNECTIONS;
use crate::app::App;
use crate::insights::advisor::shown;
use crate::problem::Problem;
use crate::routes::health;

const INTERVAL: Duration = Duration::from_secs(1);
/// Streams share an event for this time.
const FRESH: Duration = Duration::from_millis(900);
/// The time for each response of a node.
const NODE_TIME: Duration = Duration::from_millis(500);
/// The other connections remain for metrics and health checks.
const MAX_STREAMS: usize = MAX_CONNECTIONS / 2;
/// Clients connect again two seconds after the end of a stream.
const RETRY: &str = "retry: 2000\n";

pub(super) type Stream = UnsyncBoxBody<Bytes, Infallible>;

/// The source of all streams.
pub(super) struct EventSource {
    app: Arc<App>,
    force_release: bool,
    started: Moment,
    streams: Arc<Semaphore>,
    last: Mutex<Option<(Moment, String)>>,
}

impl EventSource {
    pub(super) fn new(app: &Arc<App>, force_release: bool) -> Arc<Self> {
        Arc::new(Self {
            app: Arc::clone(app),
            force_release,
            started: SystemClock.now(),
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            last: Mutex::default(),
        })
    }

    /// The body of a response. It counts as a stream until it is dropped.
    pub(super) fn stream(self: &Arc<Self>) -> Result<Stream, Problem> {
        let permit = Arc::clone(&self.streams).try_acquire_owned().map_err(|_| {
            let message =
                format!("{MAX_STREAMS} streams are open, which is the limit of this proxy");
            Problem::new(Code::TooManyRequests, message)
        })?;
        let first = (Arc::clone(self), permit, true);
        let events = stream::unfold(first, |(events, permit, is_first)| async move {
            if !is_first {
                tokio::time::sleep(INTERVAL).await;
            }
            let retry = if is_first { RETRY } else { "" };
            let event = format!("{retry}data: {}\n\n", events.shared().await);
            Some((Ok(Frame::data(event.into())), (events, permit, false)))
        });
        // The server considers the connection idle from now on, and would cut off the response.
        let events = events.take_until(tokio::time::sleep(self.app.limits.idle_timeout));
        Ok(StreamBody::new(events).boxed_unsync())
    }

    /// The current state as one line of JSON.
    async fn shared(&self) -> String {
        let mut last = self.last.lock().await;
        if let Some((at, state)) = &*last
            && SystemClock.now().saturating_since(*at) < FRESH
        {
            return state.clone();
        }
        let state = self.state().await.to_string();
        last.insert((SystemClock.now(), state)).1.clone()
    }

    async fn state(&self) -> Value {
        let app = &self.app;
        let quorum = quorum(app).await;
        // In a Redis Cluster, these are the nodes of all groups.
        let nodes = quorum["nodes"].as_array().map_or(0, Vec::len).max(app.redlock.node_count());
        json!({
            "quorum": quorum,
            "at": SystemClock.wall().as_micros() / 1_000,
            "forceRelease": self.force_release,
            "seen": app.insights.recent(),
            "instance": {
                "version": crate::telemetry::metrics::VERSION,
                "uptimeMs": millis(SystemClock.now().saturating_since(self.started)),
                "draining": app.leaving.is_cancelled(),
                "facts": [
                    ["Nodes", nodes.to_string()],
                    ["Longest lease", shown(millis(app.max_lease()))],
                    ["Longest wait", shown(millis(app.limits.max_wait))],
                    ["Waiters at most", app.limits.max_waiters.to_string()],
                ],
            },
        })
    }
}

async fn quorum(app: &App) -> Value {
    let (seen, statuses) =
        tokio::join!(health::check_nodes(app), app.redlock.node_status(NODE_TIME));
    let nodes = health::nodes(&seen).map(|node| {
        let status = statuses.iter().find(|status| status.id.as_str() == node.id);
        let answer = status.and_then(|status| status.answer.as_ref().ok());
        json!({
            "node": node.id,
            "group": node.group,
            "state": node.state,
            "why": node.why,
            "votesInMs": node.votes_in,
            "latencyMicros": answer.and(app.insights.latency(node.id)).map(|took| took.as_micros()),
            "version": answer.map(|(facts, _)| format!("{} {}", facts.product, facts.version)),
            "clockOffsetMicros": status.and_then(|status| status.clock_offset_us),
            "warnings": answer.map_or_default(|(facts, _)| facts.warnings()),
        })
    });
    let clocks_disagree = seen.iter().any(|group| group.clocks_disagree);
    json!({"needed": health::decisive(&seen).quorum, "clocksAstray": clocks_disagree, "nodes": nodes.collect::<Vec<_>>()})
}
