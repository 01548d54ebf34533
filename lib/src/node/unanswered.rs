//! Reports the answer to a command to the observer, also if there is none.

use std::sync::Arc;

use crate::clock::Moment;
use crate::core::names::NodeId;
use crate::core::vote::{Fault, FaultKind, Vote};
use crate::environment::Environment;
use crate::observer::{CommandTrace, Event};

/// The node whose answers are reported, and the environment with the observer.
pub(super) struct Reporter {
    pub(super) node: NodeId,
    pub(super) environment: Arc<Environment>,
}

/// A command that was submitted. When this is dropped, it reports the node's vote to the observer.
#[derive(derive_more::Debug)]
#[debug("Unanswered({operation})")]
pub(super) struct Unanswered {
    by: Arc<Reporter>,
    operation: &'static str,
    started: Moment,
    pub(super) trace: Option<Box<dyn CommandTrace>>,
    /// Without a vote, the command timed out.
    pub(super) vote: Option<Vote>,
    pub(super) is_reported: bool,
}

impl Unanswered {
    pub(super) fn new(
        by: &Arc<Reporter>,
        operation: &'static str,
        trace: Option<Box<dyn CommandTrace>>,
    ) -> Self {
        let started = by.environment.clock.now();
        Self { by: Arc::clone(by), operation, started, trace, vote: None, is_reported: true }
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        if !self.is_reported {
            return;
        }
        let timeout = || Vote::Failed(Fault::maybe_executed(FaultKind::Timeout, ""));
        let vote = &self.vote.take().unwrap_or_else(timeout);
        let Reporter { node, environment } = &*self.by;
        let took = environment.clock.now().saturating_since(self.started);
        let operation = self.operation;
        environment.event(&Event::Answered { node, operation, vote, took });
        if let Some(trace) = self.trace.take() {
            trace.answered(vote);
        }
    }
}
