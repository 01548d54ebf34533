//! Tells wrong settings from outages, since a program must not wait for the first to pass.

use everlock::Error;
use everlock::internal::prelude::*;
use everlock::internal::{AWAITS_MOVE, IS_REPLICA, majority};
use everlock::protocol::{Fault, Vote};

/// Whether no quorum can be reached until a setting changes, even if all outages end.
pub fn is_misconfigured(error: &Error) -> bool {
    let Error::Unavailable { report, .. } = error else { return false };
    let is_excluded = |vote: &Option<Vote>| matches!(vote, Some(Vote::Failed(it)) if lasts(it));
    let excluded = report.nodes.iter().filter(|(_, vote)| is_excluded(vote)).count();
    excluded > 0 && report.nodes.len() - excluded < majority(report.nodes.len())
}

/// An unknown error of a server may pass, and so do a failover and a move.
pub(crate) fn lasts(fault: &Fault) -> bool {
    let mentions = |parts: [&str; 2]| parts.iter().any(|part| fault.detail.contains(part));
    (fault.needs_operator() && !mentions([IS_REPLICA, AWAITS_MOVE]))
        || fault.is_of_tls()
        || mentions(["DB index is out of range", "running in protected mode"])
}
