//! Tells wrong settings from outages, since a program must not wait for the first to pass.

use crate::error::Error;
use crate::protocol::members::admission::IS_REPLICA;
use crate::protocol::members::moving::AWAITS_MOVE;
use crate::protocol::vote::{Fault, Vote, majority};

/// Whether no quorum can be reached until a setting changes, even if all outages end.
pub fn is_misconfigured(error: &Error) -> bool {
    let Error::Unavailable { report, .. } = error else { return false };
    let is_excluded = |vote: &Option<Vote>| matches!(vote, Some(Vote::Failed(it)) if lasts(it));
    let excluded = report.nodes.iter().filter(|(_, vote)| is_excluded(vote)).count();
    excluded > 0 && report.nodes.len() - excluded < majority(report.nodes.len())
}

/// An unknown error of a server may pass, and so do a failover and a move.
pub(super) fn lasts(fault: &Fault) -> bool {
    let mentions = |parts: [&str; 2]| parts.iter().any(|part| fault.detail.contains(part));
    (fault.needs_operator() && !mentions([IS_REPLICA, AWAITS_MOVE]))
        || fault.is_of_tls()
        || mentions(["DB index is out of range", "running in protected mode"])
}
