//! An observer that writes events and spans to [`tracing`](https://docs.rs/tracing).
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), everlock::Error> {
//! use std::sync::Arc;
//!
//! use everlock::tracing::TracingObserver;
//!
//! let builder = everlock::Redlock::builder().memory_nodes(5);
//! let redlock = builder.observer(Arc::new(TracingObserver::new())).connect().await?;
//! # let _ = redlock;
//! # Ok(())
//! # }
//! ```
//!
//! The target is `everlock`.
//!
//! | level | content |
//! |---|---|
//! | warn | a lock is lost or revoked; a node is down, guarded, or initialised by its URL; a rebuild or a clean-up has failed; the clocks disagree; a renewal of certificates has gone wrong |
//! | info | a node is up, or was rebuilt |
//! | debug | an acquire waits or ends; a release; an extension |
//! | trace | each round of requests; a span `command` for each command to a node |
//!
//! The events of an operation are in the caller's span. So are the renewals and the loss of a guard, which keeps that
//! span open. To tell locks apart, give that span a field.
//!
//! Invariant: no event or span has an owner id, which is enough to release a lock, or a credential. So votes are shown by
//! their kind only. Only the warning of a loss names its lock, and [`TracingObserver::without_names`] turns that off.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ::tracing::field::{Empty, debug, display};
use ::tracing::{Level, Span, debug, enabled, info, trace, trace_span, warn};

use super::observer::health::{ClusterMonitor, NodeHealth};
use super::observer::{CommandTrace, Event, Observer, Trace};
use crate::error::messages::{MAY_HAVE_LOST, paused};
use crate::names::NodeId;
use crate::protocol::members::marker::Cause;
use crate::protocol::vote::Vote;

const TARGET: &str = "everlock";
/// A pause whose rest has grown by more than this has begun again.
const PAUSE_GROWS_BY: Duration = Duration::from_secs(1);

/// Writes the events of one client to `tracing`.
#[derive(Default, derive_more::Debug)]
#[debug("TracingObserver")]
pub struct TracingObserver {
    monitor: ClusterMonitor,
    next: Option<Arc<dyn Observer>>,
    hides_names: bool,
    has_one_node: AtomicBool,
    /// The last rest of each pause that was reported. This kind of mutex keeps the type unwind safe.
    pauses: Mutex<HashMap<NodeId, Option<Duration>>>,
}

impl TracingObserver {
    /// Writes to the subscriber of the thread on which an event happens. The library's threads use that under which
    /// a guard or a lease was created, and otherwise that of `connect`.
    pub fn new() -> Self {
        Self::default()
    }

    /// Also passes each event on to another observer, such as that for metrics. If that one
    /// [follows](Observer::follow) an operation, there are no spans for its commands.
    pub fn forwarding_to(next: Arc<dyn Observer>) -> Self {
        Self { next: Some(next), ..Self::default() }
    }

    /// Leaves the name out of the warning of a lost lock, for names that are personal data.
    #[must_use]
    pub fn without_names(self) -> Self {
        Self { hides_names: true, ..self }
    }

    /// Whether the health of a node or of the cluster has changed, or a pause has begun. Each check of a node repeats its
    /// pause, and other events may have changed its health before the first one.
    fn is_news(&self, event: &Event<'_>) -> bool {
        let has_changed = self.monitor.event(event);
        let pauses = || self.pauses.lock().unwrap_or_else(PoisonError::into_inner);
        if let Event::NodeGuarded { node, remaining, .. } = *event {
            let last = pauses().insert(node.clone(), remaining);
            return last.is_none_or(|last| remaining > last.map(|rest| rest + PAUSE_GROWS_BY));
        }
        if has_changed
            && let Some(node) = event.node()
            && self.monitor.health(node) == NodeHealth::Up
        {
            pauses().remove(node);
        }
        has_changed
    }
}

impl Observer for TracingObserver {
    fn event(&self, event: &Event<'_>) {
        if let Event::LockLost { name, reason, held } = *event {
            let lock = (!self.hides_names).then_some(debug(name));
            warn!(target: TARGET, ?reason, ?held, lock, "lock lost");
        }
        write_operation(event);
        if let Event::Opened { quorum, .. } = event {
            self.has_one_node.store(*quorum == 1, Ordering::Relaxed);
        }
        write_node(event, self.is_news(event), self.has_one_node.load(Ordering::Relaxed));
        if let Some(next) = &self.next {
            next.event(event);
        }
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        let own = || {
            let operation = || Arc::new(Operation(Span::current())) as Arc<dyn Trace>;
            enabled!(target: TARGET, Level::TRACE).then(operation)
        };
        self.next.as_ref().and_then(|next| next.follow()).or_else(own)
    }
}

fn name(value: impl Into<&'static str>) -> &'static str {
    value.into()
}

fn write_operation(event: &Event<'_>) {
    match *event {
        Event::Attempted { outcome, took } => {
            trace!(target: TARGET, outcome = name(outcome), ?took, "round ended");
        }
        Event::Waiting => debug!(target: TARGET, "waiting for the lock"),
        Event::Overloaded => debug!(target: TARGET, "the client is overloaded"),
        Event::Acquired { outcome, attempts, took, .. } => {
            debug!(target: TARGET, outcome = name(outcome), attempts, ?took, "acquire ended");
        }
        Event::Released { outcome, held, took } => {
            let outcome = outcome.map_or("dropped", name);
            debug!(target: TARGET, outcome, held = held.map(debug), ?took, "release ended");
        }
        Event::Extended { outcome, took } => {
            debug!(target: TARGET, outcome = name(outcome), ?took, "extension ended");
        }
        Event::ForceReleasing { acquisition } => {
            let acquisition = acquisition.map(|acquisition| acquisition.to_string());
            warn!(target: TARGET, acquisition, "releasing a lock by force");
        }
        Event::Revoking { acquisition, held } => {
            warn!(target: TARGET, %acquisition, ?held, "revoking a lock");
        }
        _ => {}
    }
}

/// Many events are repeated until something changes, so they are written only if they are news.
fn write_node(event: &Event<'_>, is_news: bool, is_alone: bool) {
    match *event {
        Event::NodeUp { node, version, warnings } => {
            info!(target: TARGET, %node, version, ?warnings, "node is up");
        }
        Event::MinHoldLost => {
            warn!(target: TARGET, "a minimum hold is lost, so its job can run again");
        }
        Event::Initialised { node, notice }
        | Event::UnsafeSetting { node, notice }
        | Event::ClockJumped { node, notice } => {
            warn!(target: TARGET, %node, "{notice}");
        }
        Event::CertificateProblem { notice } => warn!(target: TARGET, "{notice}"),
        Event::NodeDown { node, fault } if is_news => {
            warn!(target: TARGET, %node, fault = %fault.explained(), "node is down");
        }
        // The text of an error may quote the command.
        Event::Answered { node, vote: Vote::Failed(fault), .. } if is_news => {
            warn!(target: TARGET, %node, fault = name(fault.kind), "node is down");
        }
        Event::NodeGuarded { node, remaining, cause } if is_news => {
            let effect = if is_alone {
                paused(remaining)
            } else {
                "a node waits for its rebuild".to_owned()
            };
            let cause = cause.filter(|cause| *cause != Cause::Lost).map(display);
            warn!(target: TARGET, %node, cause, "{effect}, because Redis {MAY_HAVE_LOST}");
        }
        Event::Rebuilt { node, locks, took } => {
            info!(target: TARGET, %node, locks, ?took, "node was rebuilt");
        }
        Event::RebuildFailed { node, fault } => {
            warn!(target: TARGET, %node, fault = name(fault.kind), "rebuild failed");
        }
        Event::CleanedUp { node, operation, vote: Vote::Failed(fault) } => {
            warn!(target: TARGET, %node, operation, fault = name(fault.kind), "clean-up given up");
        }
        Event::ClocksSeen { disagree: true, .. } if is_news => {
            warn!(target: TARGET, "the clocks of the nodes disagree");
        }
        _ => {}
    }
}

/// The span in which an operation began. Other tasks may send its commands.
#[derive(Debug)]
struct Operation(Span);

impl Trace for Operation {
    fn command(&self, node: &NodeId, operation: &'static str) -> Option<Box<dyn CommandTrace>> {
        let parent = &self.0;
        let span =
            trace_span!(target: TARGET, parent: parent, "command", %node, operation, vote = Empty);
        Some(Box::new(Command(span)))
    }
}

struct Command(Span);

impl CommandTrace for Command {
    fn answered(self: Box<Self>, vote: &Vote) {
        self.0.record("vote", name(vote));
    }
}
