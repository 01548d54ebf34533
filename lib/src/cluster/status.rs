//! Reports the status of each node.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Admissions, Cluster, STEP_TIMEOUT, within};
use crate::config::mistakes::evicted;
use crate::core::clocks::Span;
use crate::core::members::admission::ServerFacts;
use crate::core::members::clock_monitor::{ClockMonitor, ClockSample};
use crate::core::members::marker::MarkerCommand;
use crate::core::members::marker::change::Change;
use crate::core::members::recovery::Markers;
use crate::core::names::NodeId;
use crate::core::op::Op;
use crate::core::time::Moment;
use crate::core::vote::{Fault, Vote, majority};
use crate::error::ConfigError;
use crate::node::Sealed;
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
        self.used()
            .is_some_and(|clock| clock.state.not_voting().is_none() && clock.shift().is_some())
    }

    /// The clock and the marker, if clients use the server.
    fn used(&self) -> Option<&ClockSample> {
        let (_, clock) = self.answer.as_ref().ok()?;
        self.refused.is_none().then_some(clock)
    }
}

/// Whether the nodes of one [group](Cluster::groups) grant locks: a quorum votes, and the clocks of a quorum agree.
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

impl Cluster {
    /// The present status of each node. Like each client, this guards nodes that may have lost data.
    pub async fn status(&self) -> Vec<NodeStatus> {
        match self.own_groups().await {
            Ok(groups) => join_all(groups.iter().map(Self::status_group)).await.concat(),
            Err(error) => self.unknown_nodes(&error),
        }
    }

    /// Why a new client would refuse the server, by the `init` in its URL. This is not part of the stable interface.
    #[doc(hidden)]
    pub async fn url_problem(&self) -> Option<String> {
        let init = self.url_init?;
        let stored = self.maintenance.client(0).mark(Change::READ).await.ok()?.stored;
        init.mismatch(&stored.filter(|it| it.marker.nonce.is_none())?)
    }

    /// The servers whose failover may go unnoticed, each with its name and the warning. It relies on an earlier request
    /// to the nodes. This is not part of the stable interface.
    #[doc(hidden)]
    pub async fn failover_warnings(&self) -> Vec<(String, &'static str)> {
        if let Some(groups) = &self.slot_groups {
            let map = groups.slots.map();
            let facts = tokio::time::timeout(STEP_TIMEOUT, groups.slots.facts(&map)).await;
            let primaries = map.primaries().iter().zip(facts.unwrap_or_default());
            return primaries
                .filter_map(|(address, it)| Some((address.to_string(), it.failover_warning?)))
                .collect();
        }
        let checked = self.nodes().iter().filter(|node| node.admission().is_some());
        let all = checked.map(async |node| {
            let server = within(STEP_TIMEOUT, node.server()).await.ok()??;
            Some((node.id().to_string(), server.failover_warning()?))
        });
        join_all(all).await.into_iter().flatten().collect()
    }

    /// The error for nodes that are not initialised, if an eviction is the likely cause. This is not part of the stable
    /// interface.
    #[doc(hidden)]
    pub async fn eviction_problem(&self) -> Option<String> {
        let all = self.own_groups().await.ok()?.iter().flat_map(Self::nodes);
        let policies = all.map(async |node| {
            let asked = async { node.server().await.ok()??.evicting_policy().await };
            tokio::time::timeout(STEP_TIMEOUT, asked).await.ok()?
        });
        join_all(policies).await.into_iter().flatten().next().map(|policy| evicted(&policy))
    }

    /// Fails if a node that answers would refuse extensions. This is not part of the stable interface.
    #[doc(hidden)]
    pub async fn try_extensions(&self) -> Result<(), ConfigError> {
        let all = self.own_groups().await?.iter().flat_map(Self::nodes);
        let used = all.filter(|node| node.admission().is_some_and(|it| it.cluster().is_some()));
        let tried =
            used.map(async |node| Some((node.id().clone(), extension_problem(&**node).await?)));
        let nodes: Vec<_> = join_all(tried).await.into_iter().flatten().collect();
        let need = "the nodes are initialised, but locks could not be extended";
        if nodes.is_empty() { Ok(()) } else { Err(ConfigError::UnfitNodes { need, nodes }) }
    }

    async fn status_group(&self) -> Vec<NodeStatus> {
        let mut seen = self.members().await;
        let markers = self.maintenance.round().await;
        let outdated = (0..markers.len()).filter(|node| Markers(&markers).is_outdated(*node));
        let replaced = |node: usize| {
            (self.nodes()[node].id().clone(), "another server has replaced this one".to_owned())
        };
        seen.unfit.extend(outdated.map(replaced));
        self.status_after(&seen, STEP_TIMEOUT).await
    }

    /// Like [`Cluster::status`], with this timeout for each response, but it does not compare the nodes'
    /// generations. Without a quorum, it also waits a few seconds for connections.
    pub async fn status_within(&self, time: Duration) -> Vec<NodeStatus> {
        match self.own_groups().await {
            Ok(groups) => {
                join_all(groups.iter().map(|group| group.status_within_group(time))).await.concat()
            }
            Err(error) => self.unknown_nodes(&error),
        }
    }

    async fn status_within_group(&self, time: Duration) -> Vec<NodeStatus> {
        self.status_after(&self.check(time).await, time).await
    }

    /// One entry for a Redis Cluster whose nodes are not known.
    fn unknown_nodes(&self, error: &ConfigError) -> Vec<NodeStatus> {
        let whole = self.slot_groups.iter().map(|groups| NodeStatus {
            id: groups.slots.id().clone(),
            answer: Err(error.to_fault()),
            refused: None,
            clock_offset_us: None,
        });
        whole.collect()
    }

    async fn status_after(&self, seen: &Admissions, time: Duration) -> Vec<NodeStatus> {
        let all = self.nodes().iter().map(async |node| {
            let missing = seen.missing.iter().find(|(missing, _)| missing == node.id());
            let answer = async {
                if let Some((_, fault)) = missing {
                    return Err(fault.clone());
                }
                let facts = within(time, node.facts()).await?;
                let sent = self.clock().now();
                let state = within(time, node.mark(MarkerCommand::Read)).await?;
                Ok((facts, ClockSample::new(state, sent, self.clock().now())))
            };
            let answer = answer.await;
            let problem = seen.unfit.iter().find(|(unfit, _)| unfit == node.id());
            let refused = match (&answer, problem) {
                (Err(_), _) => None,
                (_, Some((_, problem))) => Some(problem.clone()),
                _ => self.write_fault(&**node, time).await.map(|fault| fault.to_string()),
            };
            let now = self.clock().now();
            let own = Span::measured(self.clock().wall(), now, now).middle();
            let ahead = |(_, clock): &(_, ClockSample)| clock.offset().saturating_sub(own);
            let clock_offset_us = answer.as_ref().ok().map(ahead);
            NodeStatus { id: node.id().clone(), answer, refused, clock_offset_us }
        });
        join_all(all).await
    }

    /// Why a node that responds refuses writes; `None` if it accepts them.
    async fn write_fault(&self, node: &dyn Node, time: Duration) -> Option<Fault> {
        let mut receiver = ReplyReceiver::new();
        let not_after = self.clock().now() + time;
        node.submit_op(Sealed(Op::Ping), not_after, receiver.sender(0));
        match within(time, async { Ok(receiver.next().await.1.vote) }).await {
            Ok(Vote::Failed(fault)) | Err(fault) => Some(fault),
            Ok(_) => None,
        }
    }
}
