//! One process's connection to a node. It ends at the present server, or at the one that was replaced.

use everlock::NodeId;
use everlock::internal::ServerFacts;
use everlock::lease::Subscription;
use everlock::protocol::{Fault, FaultKind};
use everlock::testing::{
    Admission, MarkerCommand, MarkerState, NodeFuture, OnRelease, RecoveryReply, RecoveryRequest,
    ReplySender,
};

use super::prelude::*;
use super::sim_nodes::Server;
use super::sim_rules::Rule;

#[derive(Debug)]
pub(crate) struct Route {
    node: Arc<SimNode>,
    process: u64,
}

impl Route {
    pub(crate) fn new(node: &Arc<SimNode>, process: u64) -> Arc<Self> {
        Arc::new(Self { node: Arc::clone(node), process })
    }

    fn server(&self) -> Server {
        self.node.server_of(self.process)
    }

    /// Fails if the process can't reach the node.
    fn reach(&self) -> Result<(), Fault> {
        if self.node.cut_off.lock().unwrap().contains(&self.process) {
            return Err(Fault::unsent(FaultKind::Refused, "partitioned"));
        }
        Ok(())
    }

    async fn recover_now(&self, mut request: RecoveryRequest) -> Result<RecoveryReply, Fault> {
        self.reach()?;
        let (node, server, process) = (&self.node, self.server(), self.process);
        let (notes, memory) = (&node.notes, node.memory_of(server));
        if request.is_routine() {
            return memory.recover(request).await;
        }
        let number = node.number;
        notes.trace(format_args!("node {number} {server:?}, process {process}: {request:?}"));
        if server == Server::Former {
            if request.is_look_up() {
                return Err(Fault::unsent(FaultKind::Disconnected, "its address has moved"));
            }
            return memory.recover(request).await;
        }
        if notes.without == Some(Rule::Rebuild) {
            request.drop_copies();
        }
        let (copies, ends_rebuild) = (request.copies(), request.ends_rebuild());
        let is_waiting =
            async || memory.mark(MarkerCommand::Read).await.unwrap().not_voting().is_some();
        let was_waiting = ends_rebuild && is_waiting().await;
        let reply = memory.recover(request).await?;
        node.note_rebuild_step(&copies);
        if was_waiting && !is_waiting().await {
            node.note_rebuilt();
        }
        Ok(reply)
    }
}

impl Node for Route {
    fn id(&self) -> &NodeId {
        self.node.memory.id()
    }

    fn submit(&self, command: Op, _not_after: Moment, sender: ReplySender) {
        if let Err(fault) = self.reach() {
            return sender.fail(fault);
        }
        let server = self.server();
        let reply = self.node.execute(server, &command);
        if self.node.notes.without == Some(Rule::Generations) {
            return sender.reply(reply);
        }
        self.node.memory_of(server).deliver(&command, reply, sender);
    }

    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState> {
        Box::pin(async move { self.node.memory_of(self.server()).mark(command).await })
    }

    fn recover(&self, request: RecoveryRequest) -> NodeFuture<'_, RecoveryReply> {
        Box::pin(self.recover_now(request))
    }

    fn facts(&self) -> NodeFuture<'_, ServerFacts> {
        Box::pin(async move { Ok(self.node.facts(self.server()).await) })
    }

    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        self.node.memory.subscribe(resource, on_release)
    }

    fn admission(&self) -> Option<Admission> {
        let admitted = || self.node.cluster.get().cloned().map(Admission::Admitted);
        self.reach().err().map(Admission::Unreachable).or_else(admitted)
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>> {
        Box::pin(self.node.be_checked(self.server()))
    }
}
