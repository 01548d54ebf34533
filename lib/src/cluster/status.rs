//! Reports the status of each node.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Admissions, Cluster, STEP_TIMEOUT, within};
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::{Node, ReplyReceiver};
use crate::protocol::clocks::Span;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::clock_monitor::{ClockMonitor, ClockSample};
use crate::protocol::members::marker::MarkerCommand;
use crate::protocol::members::recovery::Markers;
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, Vote, majority};
use crate::time::Moment;

/// The status of one node.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// The node.
    pub id: NodeId,
    /// The server's description of itself, its clock and its marker; or why it does not answer.
    pub answer: Result<(ServerFacts, ClockSample), Fault>,
    /// Why clients don't use the server although it responds. For example, it refuses writes.
    pub refused: Option<String>,
    /// How far the node's clock is ahead of this machine's, in microseconds.
    pub clock_offset_us: Option<i64>,
}

impl NodeStatus {
    /// Whether the node votes now.
    pub fn votes(&self) -> bool {
        self.used()
            .is_some_and(|clock| clock.state.not_voting().is_none() && clock.shift().is_some())
    }

    /// The clock and the marker, if clients use the server.
    fn used(&self) -> Option<&ClockSample> {
        let (_, clock) = self.answer.as_ref().ok()?;
        self.refused.is_none().then_some(clock)
    }
}

/// Whether the nodes of one group grant locks: a quorum votes, and the clocks of a quorum agree.
pub fn is_ready(nodes: &[NodeStatus]) -> bool {
    let quorum = majority(nodes.len());
    let samples: Vec<_> = nodes.iter().map(|node| node.used().cloned()).collect();
    let mut clocks = ClockMonitor::new(quorum);
    clocks.compare(&samples, Moment::default());
    nodes.iter().filter(|node| node.votes()).count() >= quorum && !clocks.disagree()
}

/// Why a node would refuse extensions, if it says so in time.
pub(super) async fn extension_problem(node: &dyn Node) -> Option<String> {
    let tried = async { node.server().await.ok()??.extension_problem().await };
    tokio::time::timeout(STEP_TIMEOUT, tried).await.ok()?
}

pub(super) async fn status_group(group: &Cluster) -> Vec<NodeStatus> {
    let mut seen = group.members().await;
    let markers = group.maintenance.round().await;
    let outdated = (0..markers.len()).filter(|node| Markers(&markers).is_outdated(*node));
    let replaced = |node: usize| {
        (group.nodes()[node].id().clone(), "another server has replaced this one".to_owned())
    };
    seen.unfit.extend(outdated.map(replaced));
    status_after(group, &seen, STEP_TIMEOUT).await
}

pub(super) async fn status_within_group(group: &Cluster, time: Duration) -> Vec<NodeStatus> {
    status_after(group, &group.check(time).await, time).await
}

/// One entry for a Redis Cluster whose nodes are not known.
pub(super) fn unknown_nodes(cluster: &Cluster, error: &ConfigError) -> Vec<NodeStatus> {
    let whole = cluster.slot_groups.iter().map(|groups| NodeStatus {
        id: groups.slots.id().clone(),
        answer: Err(error.to_fault()),
        refused: None,
        clock_offset_us: None,
    });
    whole.collect()
}

async fn status_after(group: &Cluster, seen: &Admissions, time: Duration) -> Vec<NodeStatus> {
    let all = group.nodes().iter().map(async |node| {
        let missing = seen.missing.iter().find(|(missing, _)| missing == node.id());
        let answer = async {
            if let Some((_, fault)) = missing {
                return Err(fault.clone());
            }
            let facts = within(time, node.facts()).await?;
            let sent = group.clock().now();
            let state = within(time, node.mark(MarkerCommand::Read)).await?;
            Ok((facts, ClockSample::new(state, sent, group.clock().now())))
        };
        let answer = answer.await;
        let problem = seen.unfit.iter().find(|(unfit, _)| unfit == node.id());
        let refused = match (&answer, problem) {
            (Err(_), _) => None,
            (_, Some((_, problem))) => Some(problem.clone()),
            _ => write_fault(group, &**node, time).await.map(|fault| fault.to_string()),
        };
        let now = group.clock().now();
        let own = Span::measured(group.clock().wall(), now, now).middle();
        let ahead = |(_, clock): &(_, ClockSample)| clock.offset().saturating_sub(own);
        let clock_offset_us = answer.as_ref().ok().map(ahead);
        NodeStatus { id: node.id().clone(), answer, refused, clock_offset_us }
    });
    join_all(all).await
}

/// Why a node that responds refuses writes; `None` if it accepts them.
async fn write_fault(group: &Cluster, node: &dyn Node, time: Duration) -> Option<Fault> {
    let mut receiver = ReplyReceiver::new();
    let not_after = group.clock().now() + time;
    node.submit(Op::Ping, not_after, receiver.sender(0));
    match within(time, async { Ok(receiver.next().await.1.vote) }).await {
        Ok(Vote::Failed(fault)) | Err(fault) => Some(fault),
        Ok(_) => None,
    }
}
