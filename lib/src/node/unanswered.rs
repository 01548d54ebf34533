//! Reports the answer to a command to the observer, also if there is none.

use std::sync::Arc;

use crate::clock::Moment;
use crate::environment::Environment;
use crate::names::NodeId;
use crate::observer::{CommandTrace, Event};
use crate::protocol::vote::{Fault, FaultKind, Vote};

/// The node whose answers are reported, and the environment with the observer.
pub(super) struct Reporter {
    pub(super) node: NodeId,
    pub(super) environment: Arc<Environment>,
}

/// A command that was submitted. If this is dropped without a report, the command has timed out.
#[derive(derive_more::Debug)]
#[debug("Unanswered({operation})")]
pub(super) struct Unanswered {
    /// `None` after the report.
    by: Option<Arc<Reporter>>,
    operation: &'static str,
    started: Moment,
    pub(super) trace: Option<Box<dyn CommandTrace>>,
}

impl Unanswered {
    pub(super) fn new(
        by: &Arc<Reporter>,
        operation: &'static str,
        trace: Option<Box<dyn CommandTrace>>,
    ) -> Self {
        let started = by.environment.clock.now();
        Self { by: Some(Arc::clone(by)), operation, started, trace }
    }

    pub(super) fn report(&mut self, vote: &Vote) {
        let Some(by) = self.by.take() else { return };
        let Reporter { node, environment } = &*by;
        let took = environment.clock.now().saturating_since(self.started);
        let operation = self.operation;
        environment.event(&Event::Answered { node, operation, vote, took });
        if let Some(trace) = self.trace.take() {
            trace.answered(vote);
        }
    }

    /// Ends it without a report.
    pub(super) fn cancel(mut self) {
        self.by = None;
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        if self.by.is_some() {
            self.report(&Vote::Failed(Fault::maybe_executed(FaultKind::Timeout, "")));
        }
    }
}
