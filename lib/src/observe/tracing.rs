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

use ::tracing::field::{Empty, debug, display};
use ::tracing::{Level, Span, debug, enabled, info, trace, trace_span, warn};

use super::observer::{CommandTrace, Event, Observer, Trace};
use super::warning::{Reported, Warning};
use crate::error::MAY_HAVE_LOST;
use crate::names::NodeId;
use crate::protocol::vote::Vote;

const TARGET: &str = "everlock";

/// Writes the events of one client to `tracing`.
#[derive(Default, derive_more::Debug)]
#[debug("TracingObserver")]
pub struct TracingObserver {
    reported: Reported,
    next: Option<Arc<dyn Observer>>,
    hides_names: bool,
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

    fn warn(&self, warning: Warning<'_>) {
        match warning {
            Warning::LockLost { name, reason, held, is_in_failover } => {
                let lock = (!self.hides_names).then_some(debug(name));
                let cause = is_in_failover.then_some("Redis has failed over");
                warn!(target: TARGET, ?reason, ?held, lock, cause, "lock lost");
            }
            Warning::ForceReleasing { acquisition } => {
                let acquisition = acquisition.map(|acquisition| acquisition.to_string());
                warn!(target: TARGET, acquisition, "releasing a lock by force");
            }
            Warning::Revoking { acquisition, held } => {
                warn!(target: TARGET, %acquisition, ?held, "revoking a lock");
            }
            Warning::Notice { node, text } => {
                warn!(target: TARGET, node = node.map(display), "{text}");
            }
            Warning::NodeDown { node, fault } => {
                warn!(target: TARGET, %node, fault = %fault.explained(), "node is down");
            }
            Warning::CommandFailed { node, fault } => {
                warn!(target: TARGET, %node, fault = name(fault.kind), "node is down");
            }
            Warning::NodeGuarded { node, effect, cause } => {
                let cause = cause.map(display);
                warn!(target: TARGET, %node, cause, "{effect}, because Redis {MAY_HAVE_LOST}");
            }
            Warning::RebuildFailed { node, fault } => {
                warn!(target: TARGET, %node, fault = name(fault.kind), "rebuild failed");
            }
            Warning::CleanUpGivenUp { node, operation, fault } => {
                let fault = name(fault.kind);
                warn!(target: TARGET, %node, operation, fault, "clean-up given up");
            }
        }
    }
}

impl Observer for TracingObserver {
    fn event(&self, event: &Event<'_>) {
        match self.reported.warning(event) {
            Some(warning) => self.warn(warning),
            None => write_progress(event),
        }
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

/// Writes the events below the level of a warning.
fn write_progress(event: &Event<'_>) {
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
        Event::NodeUp { node, version, warnings } => {
            info!(target: TARGET, %node, version, ?warnings, "node is up");
        }
        Event::Rebuilt { node, locks, took } => {
            info!(target: TARGET, %node, locks, ?took, "node was rebuilt");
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
