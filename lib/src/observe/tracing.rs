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

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ::tracing::field::{Empty, debug, display};
use ::tracing::{Level, Span, debug, enabled, info, trace, trace_span, warn};

use super::observer::health::ClusterMonitor;
use super::observer::{CommandTrace, Event, Observer, Trace};
use crate::error::messages::{MAY_HAVE_LOST, paused};
use crate::names::NodeId;
use crate::protocol::members::marker::Cause;
use crate::protocol::vote::Vote;

const TARGET: &str = "everlock";

/// Writes the events of one client to `tracing`.
#[derive(Default, derive_more::Debug)]
#[debug("TracingObserver")]
pub struct TracingObserver {
    monitor: ClusterMonitor,
    next: Option<Arc<dyn Observer>>,
    hides_names: bool,
    has_one_node: AtomicBool,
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
        write_node(event, self.monitor.event(event), self.has_one_node.load(Ordering::Relaxed));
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

/// `is_news` is whether the health of a node or of the cluster has changed. Many events are repeated until it does.
fn write_node(event: &Event<'_>, is_news: bool, is_alone: bool) {
    match *event {
        Event::NodeUp { node, version, warnings } => {
            info!(target: TARGET, %node, version, ?warnings, "node is up");
        }
        Event::MinHoldLost => {
            warn!(target: TARGET, "a minimum hold is lost, so its job can run again");
        }
        Event::Initialised { node, notice } | Event::UnsafeSetting { node, notice } => {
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
        Event::NodeGuarded { node, remaining, cause } => {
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
