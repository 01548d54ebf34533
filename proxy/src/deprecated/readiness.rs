//! The field `status` of `/readyz`. `code` and `message` replace it.

use crate::problem::{Code, Problem};

pub(crate) const NO_QUORUM: &str = "no quorum of nodes votes";

/// The value of `status`. Programs compare it, so these texts never change.
pub(crate) fn status(
    problem: Option<&Problem>,
    seen: &everlock::operator::Readiness,
) -> &'static str {
    match problem.map(|problem| problem.code) {
        None => "ready",
        Some(Code::Draining) => "draining",
        Some(Code::AuthUnavailable) => "which API keys are deleted is not known",
        Some(_) if seen.clocks_disagree => "the nodes' clocks jumped apart",
        Some(_) => NO_QUORUM,
    }
}
