//! Reports the status of each node.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Admissions, Cluster, STEP_TIMEOUT, sample_clock, within};
use crate::core::admission::ServerFacts;
use crate::core::clock_monitor::{ClockMonitor, ClockSample};
use crate::core::clocks::Span;
use crate::core::command::Command;
use crate::core::names::NodeId;
use crate::core::time::Moment;
use crate::core::vote::{Fault, Vote, majority};
use crate::node::{Node, ReplyReceiver};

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
        self.used().is_some_and(|clock| clock.state.not_voting().is_none())
    }

    /// The clock and the marker, if clients use the server.
    fn used(&self) -> Option<&ClockSample> {
        let (_, clock) = self.answer.as_ref().ok()?;
        self.refused.is_none().then_some(clock)
    }
}

/// Whether the nodes grant locks: a quorum votes, and the clocks of a quorum agree.
pub fn is_ready(nodes: &[NodeStatus]) -> bool {
    let quorum = majority(nodes.len());
    let samples: Vec<_> = nodes.iter().map(|node| node.used().cloned()).collect();
    let mut clocks = ClockMonitor::new(quorum);
    clocks.compare(&samples, Moment::default());
    nodes.iter().filter(|node| node.votes()).count() >= quorum && !clocks.disagree()
}

impl Cluster {
    /// The present status of each node. Like each client, this guards nodes that may have lost data.
    pub async fn status(&self) -> Vec<NodeStatus> {
        self.status_within(STEP_TIMEOUT).await
    }

    /// Like [`Cluster::status`], with this timeout for each response. Without a quorum, it also waits a
    /// few seconds for connections.
    pub async fn status_within(&self, time: Duration) -> Vec<NodeStatus> {
        let seen = Admissions::check(&self.nodes, &*self.clock, time).await;
        let all = self.nodes.iter().map(async |node| {
            let missing = seen.missing.iter().find(|(missing, _)| missing == node.id());
            let answer = async {
                if let Some((_, fault)) = missing {
                    return Err(fault.clone());
                }
                let facts = within(time, node.facts()).await?;
                Ok((facts, sample_clock(&**node, &*self.clock, time).await?))
            };
            let answer = answer.await;
            let problem = seen.unfit.iter().find(|(unfit, _)| unfit == node.id());
            let refused = match (&answer, problem) {
                (Err(_), _) => None,
                (_, Some((_, problem))) => Some(problem.clone()),
                _ => self.write_fault(&**node, time).await.map(|fault| fault.to_string()),
            };
            let now = self.clock.now();
            let own = Span::measured(self.clock.wall(), now, now).middle();
            let ahead = |(_, clock): &(_, ClockSample)| clock.offset().saturating_sub(own);
            let clock_offset_us = answer.as_ref().ok().map(ahead);
            NodeStatus { id: node.id().clone(), answer, refused, clock_offset_us }
        });
        join_all(all).await
    }

    /// Why a node that responds refuses writes; `None` if it accepts them.
    async fn write_fault(&self, node: &dyn Node, time: Duration) -> Option<Fault> {
        let mut receiver = ReplyReceiver::new();
        let not_after = self.clock.now() + time;
        node.submit(Command::Ping, not_after, receiver.sender(0));
        match within(time, async { Ok(receiver.next().await.1.vote) }).await {
            Ok(Vote::Failed(fault)) | Err(fault) => Some(fault),
            Ok(_) => None,
        }
    }
}
