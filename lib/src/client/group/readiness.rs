//! Asks whether the nodes of a group can grant locks.

use std::time::Duration;

use futures_util::future::join_all;

use super::Group;
use crate::names::NodeId;
use crate::node::within;
use crate::protocol::members::marker::{Cause, MarkerCommand};
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::{Reply, Vote};

/// How long a probe waits for a quorum, whatever the node timeout is. Load balancers give up after one to three seconds.
const PROBE_TIME: Duration = Duration::from_millis(1_500);
/// How long it then waits for the other nodes, and for the causes of guards.
const PROBE_GRACE: Duration = Duration::from_millis(400);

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
        self.readiness_by(self.ask(&Op::Ping).await, self.env.settings.node_timeout).await
    }

    /// Like [`Group::readiness`], but in time for a health check. A node that hangs does not hide the answers of the others.
    pub(crate) async fn probe(&self) -> Readiness {
        let (started, mut broadcast) = (self.now(), self.broadcast());
        let mut replies = Replies::new(self.nodes.len(), started);
        self.send_to_known(&broadcast, &Op::Ping);
        let is_complete = |replies: &Replies| replies.pending() == 0;
        let is_decided = |replies: &Replies| {
            let votes = replies.votes().filter(|vote| *vote == Some(&Vote::Pong));
            (votes.count() >= self.quorum() || is_complete(replies)).then_some(())
        };
        let end = started + PROBE_TIME;
        broadcast.wait_until(end);
        broadcast.decide(&*self.env.clock, &mut replies, |all, _, _| is_decided(all)).await;
        broadcast.wait_until(end.min(self.now() + PROBE_GRACE));
        broadcast
            .outcome(&*self.env.clock, &mut replies, |all| is_complete(all).then_some(()))
            .await;
        let replies = replies.iter().flatten().cloned().collect();
        self.readiness_by(replies, self.env.settings.node_timeout.min(PROBE_GRACE)).await
    }

    /// Guarded nodes have this `time` to name the cause.
    async fn readiness_by(&self, replies: Vec<Reply>, time: Duration) -> Readiness {
        let nodes = self.nodes.iter().zip(replies);
        let nodes: Vec<_> = nodes.map(|(node, reply)| (node.id().clone(), reply.vote)).collect();
        Readiness {
            guards: self.guards(&nodes, time).await,
            nodes,
            clocks_disagree: self.maintenance.clocks_disagree(),
            quorum: self.quorum(),
        }
    }

    /// Asks the guarded nodes for the cause.
    async fn guards(&self, nodes: &[(NodeId, Vote)], time: Duration) -> Vec<(NodeId, Cause)> {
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
