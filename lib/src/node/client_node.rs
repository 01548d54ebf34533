//! A node as a client uses it: it defers attempts to acquire a lock that are probably not needed, and reports each
//! answer to the observer.
//!
//! Most locks are held for a few milliseconds. If the lock is released before a deferred attempt was sent, the node
//! needs neither.
//!
//! Invariants:
//! - The commands for each lock reach the node in their order, also if several threads submit them.
//! - Each command that reaches the node has exactly one event, since its sender is answered exactly once.

use std::cell::RefCell;
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use parking_lot::ReentrantMutex;

use super::recovery::{RecoveryOp, Response};
use super::{
    Checked, Node, NodeFuture, OnRelease, Purpose, RecoveryReply, RecoveryRequest, ReplySender,
    Reporter, Subscription, Unanswered,
};
use crate::clock::Moment;
use crate::environment::Environment;
use crate::names::{NodeId, Resource};
use crate::observer::Event;
use crate::protocol::members::admission::{Admission, ServerFacts};
use crate::protocol::members::marker::{MarkerCommand, MarkerState, NotVoting};
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, Reply, Vote};

/// Attempts are deferred for at least this time.
const DELAY: Duration = Duration::from_millis(5);
/// Before due attempts are sent, the task yields this often to the client's other tasks. In an idle client, that takes
/// no time.
const TURNS: usize = 3;
/// The operation's name for reads and changes of the marker.
const MARK: &str = "mark";

#[derive(derive_more::Debug)]
#[debug("{:?}", _0.node)]
pub(crate) struct ClientNode(Arc<Shared>);

struct Shared {
    node: Arc<dyn Node>,
    environment: Arc<Environment>,
    reporter: Arc<Reporter>,
    /// The deferred attempts; `None` while no task sends them.
    ///
    /// It is locked while a deferred attempt is passed to the node, so that later commands don't overtake it. The
    /// node may answer within that call, and the receiver may then submit other commands.
    deferred: ReentrantMutex<RefCell<Option<HashMap<Resource, Deferred, RandomState>>>>,
}

/// An attempt that was not passed to the node yet.
struct Deferred {
    op: Op,
    not_after: Moment,
    sender: ReplySender,
    since: Moment,
}

impl ClientNode {
    pub(crate) fn wrap(node: Arc<dyn Node>, environment: &Arc<Environment>) -> Arc<dyn Node> {
        let environment = Arc::clone(environment);
        let reporter =
            Arc::new(Reporter { node: node.id().clone(), environment: Arc::clone(&environment) });
        let deferred = ReentrantMutex::default();
        Arc::new(Self(Arc::new(Shared { node, environment, reporter, deferred })))
    }
}

impl Shared {
    /// Passes a command to the node.
    fn pass(&self, op: Op, not_after: Moment, mut sender: ReplySender) {
        if self.environment.observer.is_some() && sender.purpose != Purpose::Barrier {
            let operation = op.name();
            let trace = sender.trace.take();
            let trace = trace.and_then(|trace| trace.command(self.node.id(), operation));
            sender.unanswered = Some(Unanswered::new(&self.reporter, operation, trace));
        }
        self.node.submit(op, not_after, sender);
    }

    /// Passes attempts to the node in the order of their locks, so that a simulation can be replayed.
    fn pass_deferred(&self, mut attempts: Vec<(Resource, Deferred)>) {
        attempts.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        for (_, Deferred { op, not_after, sender, .. }) in attempts {
            self.pass(op, not_after, sender);
        }
    }

    fn has_due(&self, until: Moment) -> bool {
        self.deferred.lock().borrow().iter().flatten().any(|(_, it)| it.since <= until)
    }

    /// Sends the deferred attempts when they are due, until none is left.
    async fn send_deferred(self: Arc<Self>) {
        loop {
            tokio::time::sleep(DELAY).await;
            let until = self.environment.clock.now() - DELAY;
            // A busy client may not have read the other nodes' replies yet. More requests would make it busier.
            for _ in (0..TURNS).take_while(|_| self.has_due(until)) {
                tokio::task::yield_now().await;
            }
            let deferred = self.deferred.lock();
            let mut attempts = deferred.take().unwrap_or_default();
            let due: Vec<_> = attempts.extract_if(|_, it| it.since <= until).collect();
            if attempts.is_empty() && due.is_empty() {
                return;
            }
            deferred.replace(Some(attempts));
            self.pass_deferred(due);
        }
    }
}

/// The node's answer to a ping, by its marker.
fn as_vote(not_voting: Result<Option<NotVoting>, &Fault>) -> Vote {
    let remaining = match not_voting {
        Err(fault) => return Vote::Failed(fault.clone()),
        Ok(None) => return Vote::Pong,
        Ok(Some(NotVoting::Guarded(left))) => Some(left),
        Ok(Some(_)) => None,
    };
    Vote::Guarded { remaining, taken: false }
}

impl Node for ClientNode {
    fn id(&self) -> &NodeId {
        self.0.node.id()
    }

    fn submit(&self, op: Op, not_after: Moment, sender: ReplySender) {
        let Self(shared) = self;
        let deferred = shared.deferred.lock();
        if matches!(op, Op::Ping) {
            // The reply to a ping shows that the node has executed all earlier commands.
            let attempts = deferred.borrow_mut().as_mut().map(std::mem::take);
            shared.pass_deferred(attempts.into_iter().flatten().collect());
        }
        let earlier = |lock: &Resource| deferred.borrow_mut().as_mut()?.remove(lock);
        if let Some(attempt) = op.lock().and_then(earlier) {
            if shared.node.serves() && op.cancels(&attempt.op) {
                let is_undo = matches!(op, Op::Undo { .. } | Op::UndoShare { .. });
                let vote = if is_undo { Vote::Undone { deleted: false } } else { Vote::Absent };
                drop(deferred);
                attempt.sender.reply(Reply::without_clock(Vote::Absent));
                return sender.reply(Reply::without_clock(vote));
            }
            shared.pass(attempt.op, attempt.not_after, attempt.sender);
        } else if sender.may_defer
            && let Some(lock) = op.lock().cloned()
        {
            let is_first = deferred.borrow().is_none();
            let since = shared.environment.clock.now();
            let attempt = Deferred { op, not_after, sender, since };
            deferred.borrow_mut().get_or_insert_default().insert(lock, attempt);
            drop(deferred);
            if is_first {
                let shared = Arc::clone(shared);
                let send = move || Arc::clone(&shared).send_deferred();
                self.0.environment.background.spawn(send);
            }
            return;
        }
        drop(deferred);
        shared.pass(op, not_after, sender);
    }

    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState> {
        Box::pin(async move {
            let mut unanswered = Unanswered::new(&self.0.reporter, MARK, None);
            let state = self.0.node.mark(command).await;
            unanswered.report(&as_vote(state.as_ref().map(MarkerState::not_voting)));
            state
        })
    }

    fn recover(&self, request: RecoveryRequest) -> NodeFuture<'_, RecoveryReply> {
        if !matches!(request.request, RecoveryOp::Mark(_)) {
            return self.0.node.recover(request);
        }
        Box::pin(async move {
            let mut unanswered = Unanswered::new(&self.0.reporter, MARK, None);
            let reply = self.0.node.recover(request).await;
            match &reply {
                Ok(RecoveryReply(Response::Marked(marked))) => {
                    unanswered.report(&as_vote(Ok(marked.not_voting())));
                }
                Err(fault) => unanswered.report(&as_vote(Err(fault))),
                // The request is repeated with `mark`.
                Ok(_) => unanswered.cancel(),
            }
            reply
        })
    }

    fn take_checked(&self) -> Option<Checked> {
        let checked = self.0.node.take_checked()?;
        let (vote, took) = (&as_vote(Ok(checked.marked.not_voting())), checked.round_trip());
        self.0.environment.event(&Event::Answered { node: self.id(), operation: MARK, vote, took });
        Some(checked)
    }

    fn due_look_up(&self, now: Moment, renews_for: Option<Duration>) -> Option<NodeFuture<'_, ()>> {
        self.0.node.due_look_up(now, renews_for)
    }

    fn is_connecting(&self) -> bool {
        self.0.node.is_connecting()
    }

    fn forbids_reclaims(&self) -> bool {
        self.0.node.forbids_reclaims()
    }

    fn has_sentinels(&self) -> bool {
        self.0.node.has_sentinels()
    }

    fn has_waiting_lists(&self) -> bool {
        self.0.node.has_waiting_lists()
    }

    fn max_memory(&self) -> Option<u64> {
        self.0.node.max_memory()
    }

    fn timeout_advice(&self) -> Option<&'static str> {
        self.0.environment.background.timeout_advice()
    }

    fn facts(&self) -> NodeFuture<'_, ServerFacts> {
        self.0.node.facts()
    }

    fn server(&self) -> NodeFuture<'_, Option<crate::node::redis::server::Server>> {
        self.0.node.server()
    }

    fn data(&self) -> Option<crate::node::redis::DataNode> {
        self.0.node.data()
    }

    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        self.0.node.subscribe(resource, on_release)
    }

    fn admission(&self) -> Option<Admission> {
        self.0.node.admission()
    }

    fn serves(&self) -> bool {
        self.0.node.serves()
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>> {
        self.0.node.check()
    }
}
