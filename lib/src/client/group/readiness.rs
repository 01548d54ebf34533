//! Asks whether the nodes of a group can grant locks.

use futures_util::future::join_all;

use super::Group;
use crate::names::NodeId;
use crate::node::within;
use crate::protocol::members::marker::{Cause, MarkerCommand};
use crate::protocol::op::Op;
use crate::protocol::vote::Vote;

/// Whether each node responds and may vote.
#[derive(Clone, Debug)]
pub struct Readiness {
    /// The response of each node, in the order of the configuration.
    pub nodes: Vec<(NodeId, Vote)>,
    /// Why nodes are guarded, for the nodes that reported a cause.
    pub guards: Vec<(NodeId, Cause)>,
    /// Whether too many clocks jumped. No lock can be acquired until ten seconds and the cluster's maximum lease
    /// have passed.
    pub clocks_disagree: bool,
    /// The size of a quorum.
    pub quorum: usize,
}

impl Readiness {
    /// Whether locks can be acquired: a quorum of nodes votes, and their clocks agree.
    pub fn is_ready(&self) -> bool {
        !self.clocks_disagree && self.votes() >= self.quorum
    }

    pub(crate) fn votes(&self) -> usize {
        self.nodes.iter().filter(|(_, vote)| *vote == Vote::Pong).count()
    }
}

impl Group {
    pub(crate) async fn readiness(&self) -> Readiness {
        let replies = self.ask(&Op::Ping).await;
        let nodes = self.nodes.iter().zip(replies);
        let nodes: Vec<_> = nodes.map(|(node, reply)| (node.id().clone(), reply.vote)).collect();
        Readiness {
            guards: self.guards(&nodes).await,
            nodes,
            clocks_disagree: self.maintenance.clocks_disagree(),
            quorum: self.quorum(),
        }
    }

    /// Asks the guarded nodes for the cause.
    async fn guards(&self, nodes: &[(NodeId, Vote)]) -> Vec<(NodeId, Cause)> {
        let time = self.settings.node_timeout;
        let asked = self.nodes.iter().zip(nodes);
        let guarded = asked.filter(|(_, (_, vote))| matches!(vote, Vote::Guarded { .. }));
        let all = guarded.map(|(node, (id, _))| async move {
            let state = within(time, node.mark(MarkerCommand::Read)).await.ok()?;
            Some((id.clone(), state.marker?.cause?))
        });
        let causes = join_all(all).await;
        causes.into_iter().flatten().collect()
    }
}
