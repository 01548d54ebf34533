//! What users read if Redis can't be used. A message names its cause first, and then one remedy.
//!
//! `proxy/tests/it/messages/messages.txt` shows the messages, and the tests beside it follow their advice.

use std::time::Duration;

use crate::names::NodeId;
use crate::protocol::vote::{FaultKind, Report, Vote, majority};

/// The `need` of nodes that a client needs for its locks. It goes without saying.
pub(crate) const FOR_LOCKS: &str = "no quorum of the nodes can be used";

/// Why too few nodes grant locks.
pub(super) fn of_outage(report: &Report) -> String {
    let (all, votes) = (report.nodes.len(), report.nodes.iter());
    let problems = grouped(votes.filter_map(|(node, vote)| match vote.as_ref()? {
        // Such a node answers, so the cause is elsewhere.
        Vote::Failed(fault) if fault.kind == FaultKind::UnknownCluster => None,
        Vote::Failed(fault) => Some((node, fault.explained())),
        Vote::Guarded { .. } => Some((node, MAY_HAVE_LOST.to_owned())),
        _ => None,
    }));
    let left = report.votes_in();
    if problems.is_empty() {
        format!("no quorum of nodes can grant locks: {report}")
    } else if left.is_some() || matches!(report.nodes[..], [(_, Some(Vote::Guarded { .. }))]) {
        format!("{}, because {problems}. Try again after the pause", paused(left))
    } else if all == 1 {
        problems
    } else {
        format!("{problems}. Locks need {} of the {all} nodes", majority(all))
    }
}

/// The remedy for a problem of the client's own PEM files, with its separator. It is empty if the problem has one.
pub(super) fn pem_remedy(problem: &str) -> &'static str {
    if problem.ends_with("no certificate in PEM") {
        ": give the whole certificate, from its line with BEGIN CERTIFICATE to that with END CERTIFICATE"
    } else if problem.ends_with("no private key in PEM") {
        ": give the whole key, from its line with BEGIN to that with END, and without a password"
    } else if problem.ends_with("not that of its certificate") {
        ": give the key for which that certificate was issued"
    } else {
        ""
    }
}

/// What a message says after the name of a server that does not vote yet.
pub const MAY_HAVE_LOST: &str = "is new or may have lost data";

/// Such as `new locks are paused for 40 s`.
pub(crate) fn paused(left: Option<Duration>) -> String {
    let time = left.map(|left| format!(" for {} s", left.as_millis().div_ceil(1_000)));
    format!("new locks are paused{}", time.unwrap_or_default())
}

/// Why these servers can't be used for this `need`.
pub(super) fn of_unfit(need: &str, nodes: &[(NodeId, String)]) -> String {
    let problems = grouped(nodes.iter().map(|(node, problem)| {
        let said = problem.strip_prefix("it ");
        (node, said.map_or_else(|| format!("can't be used: {problem}"), str::to_owned))
    }));
    match need {
        FOR_LOCKS => problems,
        _ if nodes.is_empty() => need.to_owned(),
        _ => format!("{problems} ({need})"),
    }
}

/// One sentence for each problem, with all nodes that have it.
fn grouped<'a>(problems: impl Iterator<Item = (&'a NodeId, String)>) -> String {
    let mut groups: Vec<(Vec<&str>, String)> = Vec::new();
    for (node, problem) in problems {
        match groups.iter_mut().find(|(_, known)| *known == problem) {
            Some((nodes, _)) => nodes.push(node.as_str()),
            None => groups.push((vec![node.as_str()], problem)),
        }
    }
    let sentence =
        |(nodes, problem): &(Vec<&str>, String)| format!("Redis at {} {problem}", nodes.join(", "));
    groups.iter().map(sentence).collect::<Vec<_>>().join(". ")
}
