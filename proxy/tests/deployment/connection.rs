//! The connection of one proxy to one node.
//!
//! Invariant: messages of one direction arrive in the order in which they were sent.

use std::pin::Pin;
use std::sync::Arc;

use everlock::clock::Moment;
use everlock::node::{
    Admission, Node, NodeFuture, OnRelease, RecoveryReply, RecoveryRequest, ReplySender,
    Subscription,
};
use everlock::protocol::{Command, MarkerCommand, MarkerState, ServerFacts};
use everlock::{Fault, FaultKind, NodeId, Resource};
use tokio::sync::{mpsc, oneshot};

use crate::plan::Message;
use crate::process::Process;
use crate::servers::{Servers, at_once};
use crate::wire::Wire;

/// Gets `true` when its message arrives, and `false` if that is lost.
type Arrival = Box<dyn FnOnce(bool) + Send>;

/// One direction. It takes messages with the time at which they leave.
#[derive(Clone)]
pub(crate) struct Lane(mpsc::UnboundedSender<(u64, Arrival)>);

impl Lane {
    /// Messages wait while their `receiver` stalls.
    pub(crate) fn new(wire: &Arc<Wire>, receiver: Option<Arc<Process>>) -> Self {
        let (lane, mut messages) = mpsc::unbounded_channel::<(u64, Arrival)>();
        let wire = Arc::clone(wire);
        tokio::spawn(async move {
            while let Some((leaves, arrival)) = messages.recv().await {
                let arrives = wire.carries(leaves).await;
                if let Some(process) = &receiver {
                    process.notes.wait_until(|| process.time()).await;
                }
                arrival(arrives);
            }
        });
        Self(lane)
    }

    pub(crate) fn send(&self, leaves: u64, arrival: impl FnOnce(bool) + Send + 'static) {
        // This fails only when the run has ended.
        let _ = self.0.send((leaves, Box::new(arrival)));
    }
}

#[derive(derive_more::Debug)]
#[debug("node {node}")]
pub(crate) struct Connection {
    process: Arc<Process>,
    servers: Arc<Servers>,
    node: usize,
    wire: Arc<Wire>,
    there: Lane,
    back: Lane,
}

fn refused() -> Fault {
    Fault::unsent(FaultKind::Refused, "cut")
}

fn broken() -> Fault {
    Fault::maybe_executed(FaultKind::Disconnected, "cut")
}

impl Connection {
    pub(crate) fn new(
        process: &Arc<Process>,
        servers: &Arc<Servers>,
        node: usize,
        wire: Arc<Wire>,
    ) -> Self {
        let (there, back) = (Lane::new(&wire, None), Lane::new(&wire, Some(Arc::clone(process))));
        Self { process: Arc::clone(process), servers: Arc::clone(servers), node, wire, there, back }
    }

    /// Sends a request that is no command.
    fn ask<T: Send + 'static>(
        &self,
        request: impl FnOnce(&Servers, usize) -> Result<T, Fault> + Send + 'static,
    ) -> NodeFuture<'_, T> {
        Box::pin(async move {
            if self.wire.is_cut() {
                return Err(refused());
            }
            let (sender, reply) = oneshot::channel();
            let (servers, node, back) = (Arc::clone(&self.servers), self.node, self.back.clone());
            let notes = Arc::clone(&self.process.notes);
            self.there.send(self.process.sends(Message::Other), move |arrives| {
                let result = arrives.then(|| request(&servers, node));
                back.send(notes.now(), move |arrives| {
                    drop(sender.send(result.filter(|_| arrives)));
                });
            });
            reply.await.ok().flatten().unwrap_or_else(|| Err(broken()))
        })
    }
}

impl Node for Connection {
    fn id(&self) -> &NodeId {
        self.servers.memory[self.node].id()
    }

    fn submit(&self, command: Command, not_after: Moment, sender: ReplySender) {
        if self.wire.is_cut() {
            return sender.fail(refused());
        }
        let (message, owner) = match &command {
            Command::Acquire { owner, .. } => (Message::Acquire, Some(owner)),
            Command::Extend { owner, .. } => (Message::Extend, Some(owner)),
            Command::Release { owner, .. } | Command::Undo { owner, .. } => {
                (Message::Release, Some(owner))
            }
            Command::Repair { owner, .. } => (Message::Other, Some(owner)),
            _ => (Message::Other, None),
        };
        let (memory, back) = (Arc::clone(&self.servers.memory[self.node]), self.back.clone());
        let notes = Arc::clone(&self.process.notes);
        let line = notes.is_traced.then(|| {
            let key = command.resource().map_or("-", Resource::as_str);
            let owner = owner.map_or("-", |owner| owner.as_str());
            format!(
                "  proxy {} > node {}: {key} {owner} {command:?}",
                self.process.number, self.node
            )
        });
        self.there.send(self.process.sends(message), move |arrives| {
            if !arrives {
                return back.send(notes.now(), |_| sender.fail(broken()));
            }
            let relay = ReplySender::relay(move |reply, pass_on| {
                let line = line.unwrap_or_default();
                notes.trace(format_args!(
                    "{line} => {:?}, accepted: {}",
                    reply.vote, reply.accepted
                ));
                back.send(notes.now(), move |arrives| {
                    if arrives { pass_on(sender, reply) } else { sender.fail(broken()) }
                });
            });
            memory.submit(command, not_after, relay);
        });
    }

    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState> {
        self.ask(move |servers, node| at_once(servers.memory[node].mark(command)))
    }

    fn recover(&self, request: RecoveryRequest) -> NodeFuture<'_, RecoveryReply> {
        let process = Arc::clone(&self.process);
        self.ask(move |servers, node| {
            if !request.is_routine() {
                process
                    .notes
                    .trace(format_args!("  proxy {} > node {node}: {request:?}", process.number));
            }
            at_once(servers.memory[node].recover(request))
        })
    }

    fn facts(&self) -> NodeFuture<'_, ServerFacts> {
        self.ask(|servers, node| Ok(servers.facts(node)))
    }

    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        let (back, notes) = (self.back.clone(), Arc::clone(&self.process.notes));
        let published = move |release| {
            let on_release = Arc::clone(&on_release);
            back.send(notes.now(), move |arrives| {
                if arrives {
                    on_release(release);
                }
            });
        };
        self.servers.memory[self.node].subscribe(resource, Arc::new(published))
    }

    fn admission(&self) -> Option<Admission> {
        Some(if self.wire.is_cut() {
            Admission::Unreachable(refused())
        } else {
            Admission::Admitted(self.servers.cluster.clone())
        })
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>> {
        let checked = self.ask(|servers, node| Ok(servers.check(node)));
        Box::pin(async { checked.await.unwrap_or_else(Admission::Unreachable) })
    }
}
