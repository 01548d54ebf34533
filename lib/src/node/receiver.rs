//! The receiver that collects the nodes' replies to one command, and its senders.
//!
//! Invariant: each sender delivers exactly one reply: to the receiver, or to its handler of late replies.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;

use super::unanswered::Unanswered;
use crate::observer::Trace;
use crate::protocol::quorum::replies::Details;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};

/// A reply with the number of its node, and its details.
type Arrived = (usize, Reply, Details);

/// Passes a reply on to a sender.
#[cfg(feature = "test-util")]
type PassOn = Box<dyn FnOnce(ReplySender, Reply) + Send>;

/// The state that a receiver shares with its senders.
#[derive(derive_more::Debug)]
#[debug("Shared")]
struct Shared<Late: ?Sized = dyn Fn(Arrived) + Send + Sync> {
    state: Mutex<State>,
    /// Handles replies after the receiver was dropped.
    late: Late,
}

#[derive(Default)]
struct State {
    /// The replies so far. Those before the index `read` were already taken out.
    arrived: SmallVec<Option<Arrived>, 3>,
    read: usize,
    closed: bool,
    waker: Option<Waker>,
}

impl State {
    fn take(&mut self) -> Option<Arrived> {
        let arrived = self.arrived.get_mut(self.read)?.take();
        self.read += 1;
        if self.read == self.arrived.len() {
            self.arrived.clear();
            self.read = 0;
        }
        arrived
    }
}

impl Shared {
    fn deliver(&self, arrived: Arrived) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            return (self.late)(arrived);
        }
        state.arrived.push(Some(arrived));
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Receives the replies of several nodes to one command. Once it is dropped, unread and further replies are
/// late.
#[derive(Debug)]
pub struct ReplyReceiver {
    shared: Arc<Shared>,
    /// Traces the operation.
    trace: Option<Arc<dyn Trace>>,
}

impl Default for ReplyReceiver {
    fn default() -> Self {
        Self::with_late_details(drop)
    }
}

impl ReplyReceiver {
    /// A receiver that ignores late replies.
    pub fn new() -> Self {
        Self::default()
    }

    /// A receiver that passes replies to `late` once it was dropped.
    pub fn with_late(late: impl Fn(usize, Reply) + Send + Sync + 'static) -> Self {
        Self::with_late_details(move |(node, reply, _)| late(node, reply))
    }

    /// Like [`ReplyReceiver::with_late`], with the details of each reply.
    pub(crate) fn with_late_details(late: impl Fn(Arrived) + Send + Sync + 'static) -> Self {
        Self { shared: Arc::new(Shared { state: Mutex::default(), late }), trace: None }
    }

    /// The sender for one node's reply.
    pub fn sender(&self, node: usize) -> ReplySender {
        ReplySender {
            node,
            shared: Some(Arc::clone(&self.shared)),
            unanswered: None,
            trace: self.trace.clone(),
            may_defer: false,
            checks_generations: false,
            may_share_token: true,
            purpose: Purpose::Vote,
        }
    }

    /// The same receiver with a trace for its commands.
    pub(crate) fn followed(mut self, trace: Option<&Arc<dyn Trace>>) -> Self {
        self.trace = trace.cloned();
        self
    }

    /// The next reply, with the node's number. Dropping the future loses no reply.
    pub async fn next(&mut self) -> (usize, Reply) {
        let (node, reply, _) = self.next_with_details().await;
        (node, reply)
    }

    /// Like [`ReplyReceiver::next`], with the details of the reply.
    pub(crate) async fn next_with_details(&mut self) -> Arrived {
        poll_fn(|context| {
            let mut state = self.shared.state.lock();
            if let Some(arrived) = state.take() {
                return Poll::Ready(arrived);
            }
            state.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Drop for ReplyReceiver {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        // No reply is added from now on.
        while let Some(unread) = state.take() {
            MutexGuard::unlocked(&mut state, || (self.shared.late)(unread));
        }
    }
}

/// Takes one node's reply. If it is dropped, it reports a fault.
#[derive(Debug)]
pub struct ReplySender {
    node: usize,
    shared: Option<Arc<Shared>>,
    /// Reports the reply to the observer.
    pub(super) unanswered: Option<Unanswered>,
    /// Traces the operation, until the command is submitted.
    pub(super) trace: Option<Arc<dyn Trace>>,
    /// Whether the command is sent later, or not at all if the lock is released before.
    pub(crate) may_defer: bool,
    /// Whether the receiver compares the generations of the replies.
    pub(crate) checks_generations: bool,
    /// Whether the token of an acquire may be refused because of another one in the same write.
    pub(super) may_share_token: bool,
    pub(crate) purpose: Purpose,
}

/// What the caller wants to learn. A Redis node uses it to save a round trip, and other nodes may ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Vote,
    /// For a plain acquire: also the holder, if the key exists.
    Holder,
    /// For a ping: only that all earlier commands have been answered.
    Barrier,
}

impl ReplySender {
    /// The sender for a caller that expects the vote for its own token, and judges each node alone.
    #[cfg(feature = "test-util")]
    #[must_use]
    pub const fn with_own_token(mut self) -> Self {
        (self.may_share_token, self.checks_generations) = (false, true);
        self
    }

    /// Whether the caller still waits for replies.
    pub(crate) fn is_awaited(&self) -> bool {
        let shared = self.shared.as_ref();
        shared.is_some_and(|shared| !shared.state.lock().closed)
    }

    /// The command was sent, in one write with others. `together` is the number of all of them.
    pub(crate) fn sent(&mut self, together: usize) {
        let unanswered = self.unanswered.as_mut();
        if let Some(trace) = unanswered.and_then(|unanswered| unanswered.trace.as_mut()) {
            trace.sent(together);
        }
    }

    /// Delivers the reply.
    pub fn reply(mut self, reply: Reply) {
        self.deliver(reply, Details::default());
    }

    /// Delivers a reply with its details. If the node has generations, its grant or extension is safe only for a
    /// receiver that compares them, so any other receiver gets a fault instead.
    pub(crate) fn reply_with(mut self, mut reply: Reply, details: Details) {
        let counts = matches!(reply.vote, Vote::Granted | Vote::Extended { .. });
        if details.generations.is_some() && counts && !self.checks_generations {
            let why = "its vote does not count, since the caller does not compare generations";
            reply.vote = Vote::Failed(Fault::maybe_executed(FaultKind::Unsuitable, why));
        }
        self.deliver(reply, details);
    }

    /// A sender for a node that this one wraps. `then` gets that node's reply, and a function that passes a
    /// reply on to a sender, together with the parts that [`Reply`] has no fields for.
    #[cfg(feature = "test-util")]
    pub fn relay(then: impl FnOnce(Reply, PassOn) + Send + 'static) -> Self {
        let then = Mutex::new(Some(then));
        let receiver = ReplyReceiver::with_late_details(move |(_, reply, details)| {
            let then = then.lock().take();
            if let Some(then) = then {
                then(reply, Box::new(|sender, reply| sender.reply_with(reply, details)));
            }
        });
        // The receiver is dropped here, so the reply is a late one.
        let mut sender = receiver.sender(0);
        sender.checks_generations = true;
        sender
    }

    fn deliver(&mut self, reply: Reply, details: Details) {
        if let Some(shared) = self.shared.take() {
            if let Some(unanswered) = &mut self.unanswered {
                unanswered.report(&reply.vote);
            }
            shared.deliver((self.node, reply, details));
        }
    }

    /// Reports that there is no reply.
    pub fn fail(self, fault: Fault) {
        self.reply(Reply::failed(fault));
    }
}

impl Drop for ReplySender {
    fn drop(&mut self) {
        if self.shared.is_some() {
            let fault = Fault::maybe_executed(
                FaultKind::Disconnected,
                "the connection ended before the reply",
            );
            self.deliver(Reply::failed(fault), Details::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    fn pong() -> Reply {
        Reply::without_clock(Vote::Pong)
    }

    #[tokio::test]
    async fn a_dropped_sender_reports_a_fault_after_which_the_command_may_take_effect() {
        let mut receiver = ReplyReceiver::new();
        drop(receiver.sender(3));
        let (node, reply) = receiver.next().await;
        let Vote::Failed(fault) = reply.vote else { panic!("{reply:?}") };
        assert!(node == 3 && fault.maybe_done);
    }

    #[tokio::test]
    async fn late_replies_are_passed_on_whether_they_had_arrived_or_not() {
        let (sender, late) = mpsc::channel();
        let mut receiver = ReplyReceiver::with_late(move |node, _| sender.send(node).unwrap());
        let (first, second, third) = (receiver.sender(0), receiver.sender(1), receiver.sender(2));
        first.reply(pong());
        second.reply(pong());
        assert_eq!(receiver.next().await.0, 0);
        drop(receiver);
        assert_eq!(late.try_recv(), Ok(1), "arrived but unread");
        third.reply(pong());
        assert_eq!(late.try_recv(), Ok(2), "arrived after");
    }
}
