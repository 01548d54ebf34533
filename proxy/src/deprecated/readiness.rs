//! The field `status` of `/readyz`. `code` and `message` replace it.

use crate::problem::{Code, Problem};

/// The value of `status`. Programs compare it, so these texts never change.
pub(crate) fn status(problem: Option<&Problem>, seen: &everlock::Readiness) -> &'static str {
    match problem.map(|problem| problem.code) {
        None => "ready",
        Some(Code::Draining) => "draining",
        Some(Code::AuthUnavailable) => "which API keys are deleted is not known",
        Some(_) if seen.clocks_disagree => "the nodes' clocks jumped apart",
        Some(_) => "no quorum of nodes votes",
    }
}
