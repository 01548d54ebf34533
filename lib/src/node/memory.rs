//! A node in this process's memory, with the rules of a Redis node.
//!
//! It is for development, tests and the simulation. Its locks exist only within the process. Each node can have a
//! clock of its own. A client that has only such nodes initialises them when it connects.
//!
//! A command is executed within the call of [`submit`](Node::submit): when that returns, the reply has been
//! delivered, and subscribers have been called for a published release. So callers must not hold a mutex that
//! a late reply or a subscriber needs.

pub(crate) mod state;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;

use self::state::NodeState;
use super::recovery::{RecoveryOp, Response};
use super::{
    Node, NodeFuture, OnRelease, RecoveryReply, RecoveryRequest, ReplySender, Subscribers,
    Subscription,
};
use crate::clock::{Clock, Moment, WallTime};
use crate::names::{NodeId, Resource};
use crate::protocol::locks::inspect::Seen;
use crate::protocol::members::admission::{Admission, ServerFacts, admit_marked};
use crate::protocol::members::marker::change::Change;
#[cfg(feature = "test-util")]
use crate::protocol::members::marker::{DataLoss, StoredMarker};
use crate::protocol::members::marker::{Marked, MarkerCommand, MarkerState, ServerRun};
#[cfg(feature = "test-util")]
use crate::protocol::members::recovery::Markers;
use crate::protocol::op::Op;
use crate::protocol::quorum::Details;
use crate::protocol::vote::{Reply, Vote};

/// What each in-memory node says of itself, apart from its run id.
static FACTS: LazyLock<ServerFacts> = LazyLock::new(|| ServerFacts {
    version: env!("CARGO_PKG_VERSION").to_owned(),
    product: "memory".to_owned(),
    eviction: Some("noeviction".to_owned()),
    durable: Some(false),
    ..ServerFacts::default()
});

/// An in-memory node.
#[derive(derive_more::Debug)]
#[debug("MemoryNode({id})")]
pub struct MemoryNode {
    id: NodeId,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    subscribers: Subscribers,
}

impl MemoryNode {
    /// A new node that uses `clock`'s wall clock. It is not initialised.
    pub fn new(name: &str, clock: Arc<dyn Clock>) -> Self {
        let state = State { node: NodeState::default(), run: ServerRun::new(name) };
        Self {
            id: NodeId::new(name),
            clock,
            state: Mutex::new(state),
            subscribers: Subscribers::default(),
        }
    }

    /// Executes one command, and calls the subscribers if it publishes a release.
    pub fn apply(&self, op: &Op) -> Reply {
        self.execute(op).0
    }

    /// Delivers a reply of [`MemoryNode::apply`] together with the node's generations, as `submit` does.
    #[cfg(feature = "test-util")]
    pub fn deliver(&self, op: &Op, reply: Reply, sender: ReplySender) {
        let details = self.state.lock().details(op, &reply.vote);
        sender.reply_with(reply, details);
    }

    pub(super) fn execute(&self, op: &Op) -> (Reply, Details) {
        let now = self.clock.wall();
        let mut state = self.state.lock();
        let State { node, run } = &mut *state;
        let mut reply = node.execute(now, run, op);
        let details = state.details(op, &reply.vote);
        drop(state);
        if let Some((resource, release)) = published(op, &reply.vote) {
            let count = self.subscribers.notify(resource.as_str(), Some(release));
            reply.subscribers = u32::try_from(count).ok();
        }
        (reply, details)
    }

    /// Restarts the node with its data, or with other data instead.
    pub fn restart(&self, data: Option<NodeState>) {
        let mut state = self.state.lock();
        state.run = ServerRun::new(&format!("{}+", state.run.id));
        state.node = data.unwrap_or_else(|| state.node.clone());
    }

    /// Reads the node's data. The closure gets the node's clock, too.
    pub fn read<T>(&self, read: impl FnOnce(&NodeState, WallTime) -> T) -> T {
        read(&self.state.lock().node, self.clock.wall())
    }

    fn mark_now(&self, change: Change) -> Marked {
        self.state.lock().mark(change, self.clock.wall())
    }

    fn check_now(&self) -> Admission {
        let state = self.mark_now(Change::READ);
        let nodes = state.marker().map_or(0, |marker| marker.cluster.nodes);
        let (admission, loss) = admit_marked(&FACTS, &state, None, nodes, None);
        if let Some(loss) = loss {
            self.mark_now(Change::Command(MarkerCommand::Guard(loss)));
        }
        admission
    }
}

// The simulation needs these methods to act as a server or as a client's connection. They are no part of the public
// API.
#[cfg(feature = "test-util")]
impl MemoryNode {
    /// Replaces the data of the running server. With a `promotion`, the server was a replica until now.
    pub fn load(&self, data: NodeState, promotion: Option<&str>) {
        let mut state = self.state.lock();
        state.node = data;
        state.run.promotion = promotion.map(Arc::from).or(state.run.promotion.take());
    }

    /// Exchanges the servers of two different nodes. The subscribers stay.
    pub fn swap(&self, other: &Self) {
        std::mem::swap(&mut *self.state.lock(), &mut *other.state.lock());
    }

    /// Guards the node, like a client that knows the settings in the data of a `peer`.
    pub fn guard(&self, loss: DataLoss, peer: &NodeState) {
        self.mark_now(match peer.stored_marker().and_then(StoredMarker::settings) {
            Some(settings) => Change::Guard(loss, settings.clone()),
            None => Change::Command(MarkerCommand::Guard(loss)),
        });
    }

    /// Whether the votes of each node of a cluster count.
    pub fn voting<'a>(nodes: impl IntoIterator<Item = &'a Self>) -> Vec<bool> {
        let read = |node: &Self| Some(node.mark_now(Change::READ));
        let markers: Vec<_> = nodes.into_iter().map(read).collect();
        (0..markers.len()).map(|node| Markers(&markers).votes(node)).collect()
    }
}

impl Node for MemoryNode {
    fn id(&self) -> &NodeId {
        &self.id
    }

    fn submit(&self, op: Op, _not_after: Moment, sender: ReplySender) {
        let (reply, details) = self.execute(&op);
        sender.reply_with(reply, details);
    }

    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState> {
        Box::pin(async move { Ok(self.mark_now(Change::Command(command)).to_public()) })
    }

    fn recover(&self, request: RecoveryRequest) -> NodeFuture<'_, RecoveryReply> {
        Box::pin(async move {
            let mut state = self.state.lock();
            let request = request.for_server(&state.run.id)?;
            Ok(RecoveryReply(state.recover(request, &self.subscribers, self.clock.wall())))
        })
    }

    fn facts(&self) -> NodeFuture<'_, ServerFacts> {
        Box::pin(async move {
            Ok(ServerFacts { run_id: self.state.lock().run.id.to_string(), ..FACTS.clone() })
        })
    }

    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        let subscription = self.subscribers.add(resource, Arc::clone(&on_release), |_| {});
        on_release(None);
        subscription
    }

    fn admission(&self) -> Option<Admission> {
        Some(self.check_now())
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>> {
        Box::pin(async move { self.check_now() })
    }
}

struct State {
    node: NodeState,
    run: ServerRun,
}

impl State {
    /// The details of the reply to a command that was just executed.
    fn details(&self, op: &Op, vote: &Vote) -> Details {
        let marker = self.node.stored_marker().filter(|_| op.needs_marker());
        Details {
            generations: marker.and_then(|stored| stored.generations().cloned()),
            permits: self.node.permits_of(op, vote).map(Arc::new),
            number: self.node.number_of(op),
            note: self.node.note_of(op, vote).map(Arc::from),
        }
    }

    fn mark(&mut self, change: Change, time: WallTime) -> Marked {
        let stored = self.node.change(time, &self.run, change).cloned();
        Marked { time, run: self.run.clone(), stored }
    }

    fn recover(
        &mut self,
        request: RecoveryOp,
        subscribers: &Subscribers,
        now: WallTime,
    ) -> Response {
        match request {
            RecoveryOp::Mark(change) => Response::Marked(Box::new(self.mark(change, now))),
            RecoveryOp::Scan(_) => Response::Page { names: self.node.held_names(now), next: 0 },
            RecoveryOp::Read(names) => {
                Response::Locks(names.iter().map(|name| self.node.stored_lock(name, now)).collect())
            }
            RecoveryOp::Find { start, cursor } => {
                let (names, next) = self.node.find(&start, cursor, now);
                Response::Page { names, next }
            }
            RecoveryOp::Lacking(names) => {
                let lacking = names.iter().filter(|name| self.node.holder(name, now).is_none());
                Response::Page { names: lacking.cloned().collect(), next: 0 }
            }
            RecoveryOp::Shorten { lock, owner, most } => {
                Response::Done(self.node.shorten(&lock, &owner, most, now))
            }
            RecoveryOp::Survey(names) => {
                let survey = |name| {
                    let seen = self.node.survey(name, now);
                    Seen { waiters: seen.waiters.max(subscribers.count(name)), ..seen }
                };
                Response::Surveyed(names.iter().map(survey).collect())
            }
            RecoveryOp::Store { claim, locks } => {
                Response::Done(self.node.store(claim, &locks, now))
            }
            RecoveryOp::DeleteShares { claim, ended } => {
                Response::Done(self.node.delete_shares(claim, &ended, now))
            }
            RecoveryOp::HighestToken(up_to) => Response::Token(self.node.highest_token(up_to)),
            RecoveryOp::LookUp | RecoveryOp::Confirm(_) => Response::Done(true),
        }
    }
}

/// The lock and the sequence number of the release that a command publishes. `None` if it publishes none.
fn published<'a>(op: &'a Op, vote: &Vote) -> Option<(&'a Resource, u64)> {
    let number = match (op, vote) {
        (
            Op::Release { up_to, publish: true, .. }
            | Op::Finish { up_to, publish: true, .. }
            | Op::ReleaseShare { up_to, publish: true, .. },
            Vote::Released { .. } | Vote::Absent,
        ) => *up_to,
        (
            Op::Undo { round_id, publish: true, .. }
            | Op::UndoShare { round_id, publish: true, .. },
            Vote::Undone { deleted: true },
        ) => round_id.number(),
        (
            Op::LeaveQueue { turn, .. } | Op::RemoveReservation { turn, .. },
            Vote::LeftQueue { wakes: true },
        ) => turn.ticket.as_u64(),
        _ => return None,
    };
    Some((op.lock()?, number))
}
