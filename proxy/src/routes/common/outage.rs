//! The error of a request for which no quorum of nodes votes in time.
//!
//! Invariant: it contains no address of a node.

use everlock::internal::mistakes::unknown_authority;
use everlock::internal::prelude::*;
use everlock::protocol::{Fault, FaultKind, Report, Vote};
use everlock_http_api::{Code, millis_up};
use hyper::header::RETRY_AFTER;

use crate::problem::{OF_UNKNOWN_AUTHORITY, Problem};

const NO_QUORUM: &str = "no quorum of nodes can grant locks";
const BECAUSE: &str = "because Redis is new or may have lost data. Try again after the pause";

/// The error for these responses. If a quorum depends on nodes that wait, it has the rest of their wait.
pub(in crate::routes) fn problem(report: &Report) -> Problem {
    let Some(left) = report.votes_in() else {
        return Problem::new(Code::Unavailable, of_failures(report));
    };
    let seconds = millis_up(left).div_ceil(1_000);
    let message = format!("new locks are paused for {seconds} s, {BECAUSE}");
    let header = Some((RETRY_AFTER, seconds.into()));
    Problem { header: header.map(Box::new), ..Problem::new(Code::Unavailable, message) }
}

/// The cause and the remedy of one node's failure.
fn of_failures(report: &Report) -> String {
    let mut faults = report.nodes.iter().filter_map(|(_, vote)| match vote {
        Some(Vote::Failed(fault)) if fault.kind != FaultKind::UnknownCluster => Some(fault),
        _ => None,
    });
    if let Some(advice) = faults.clone().find_map(advice) {
        return advice;
    }
    let remedy = "`everlock cluster status` shows an operator the details";
    match (faults.next().map(Fault::cause), &report.nodes[..]) {
        (None, [(_, Some(Vote::Guarded { .. }))]) => format!("new locks are paused, {BECAUSE}"),
        (None, _) => NO_QUORUM.to_owned(),
        (Some(cause), [_]) => format!("Redis {cause}. {remedy}"),
        (Some(cause), _) => {
            format!("a Redis node {cause}, and too few others can grant locks. {remedy}")
        }
    }
}

/// The text of a fault that has its remedy, and no address.
fn advice(fault: &Fault) -> Option<String> {
    match fault.kind {
        FaultKind::OutOfMemory => Some(format!("Redis lacks memory: {}", fault.detail)),
        FaultKind::FailedOver => Some(fault.detail.to_string()),
        _ if unknown_authority(&fault.detail).is_some() => Some(OF_UNKNOWN_AUTHORITY.to_owned()),
        _ => fault.look_up_advice(),
    }
}

/// The error for the holder of a lock. Failed nodes may return at any time, so it must keep trying.
pub(in crate::routes) fn problem_of_holder(report: &Report) -> Problem {
    let mut votes = report.nodes.iter().filter_map(|(_, vote)| vote.as_ref());
    let has_failures = votes.any(|vote| matches!(vote, Vote::Failed(_)));
    let problem = problem(report);
    Problem { header: problem.header.filter(|_| !has_failures), ..problem }
}

/// The error for an extension whose result came too late to rely on. It says nothing about the lock.
pub(in crate::routes) fn late_extension(soft_fail: bool) -> Problem {
    let message = "the extension took longer than its validFor or its lease: repeat it if the lock is \
                   still valid";
    Problem { soft_fail, ..Problem::new(Code::Unavailable, message) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use everlock::NodeId;

    use super::*;

    #[test]
    fn the_remedy_for_a_node_that_evicts_keys_is_passed_on() {
        let vote = Vote::Failed(Fault::unsent(FaultKind::OutOfMemory, "give it more memory"));
        let report = Report::new(vec![(NodeId::new("a"), Some(vote))]);
        assert!(problem(&report).message.ends_with("give it more memory"));
    }

    #[test]
    fn a_holder_is_told_to_try_again_while_a_node_may_return() {
        let guarded = Vote::Guarded { remaining: Some(Duration::from_mins(5)), taken: false };
        let failed = Vote::Failed(Fault::unsent(FaultKind::Refused, ""));
        let seconds = |problem: Problem| problem.answer(None).headers[RETRY_AFTER].clone();
        for (last, of_holder) in [(failed, "1"), (guarded.clone(), "300")] {
            let votes = [Vote::Pong, guarded.clone(), last];
            let report = Report::new(votes.map(|vote| (NodeId::new("a"), Some(vote))).into());
            assert_eq!(seconds(problem(&report)), "300");
            assert_eq!(seconds(problem_of_holder(&report)), of_holder);
        }
    }
}
