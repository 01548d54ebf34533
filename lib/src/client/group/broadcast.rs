//! Sends one command to the nodes, and collects their replies until there is a verdict.
//!
//! Replies that arrive after the verdict go to a handler of late replies, which may undo, repeat or copy.
//!
//! Invariant: each reply is either counted or passed to that handler, also if the future is dropped.

use std::sync::Arc;

use crate::clock::{Clock, Moment};
use crate::node::{Admission, Node, Purpose, ReplyReceiver, ReplySender};
use crate::observer::Trace;
use crate::protocol::machine::{Count, Route};
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::{Details, Replies};
use crate::protocol::vote::{Fault, FaultKind, Reply, Report, Vote};

/// One command to several nodes.
pub(crate) struct Broadcast {
    receiver: ReplyReceiver,
    /// Commands are not sent later than this.
    not_after: Moment,
    /// The wait for replies ends then.
    until: Moment,
    purpose: Purpose,
}

impl Broadcast {
    /// A broadcast that ignores late replies.
    pub(crate) fn new(not_after: Moment) -> Self {
        Self { receiver: ReplyReceiver::new(), not_after, until: not_after, purpose: Purpose::Vote }
    }

    /// A broadcast that passes replies to `late` once it was dropped.
    pub(crate) fn with_late(
        not_after: Moment,
        late: impl Fn(usize, Reply) + Send + Sync + 'static,
    ) -> Self {
        Self {
            receiver: ReplyReceiver::with_late(late),
            not_after,
            until: not_after,
            purpose: Purpose::Vote,
        }
    }

    /// Like [`Broadcast::with_late`], with the vote and the details of each reply.
    pub(super) fn with_late_details(
        not_after: Moment,
        late: impl Fn(usize, &Vote, &Details) + Send + Sync + 'static,
    ) -> Self {
        let receiver = ReplyReceiver::with_late_details(move |(node, reply, details)| {
            late(node, &reply.vote, &details);
        });
        Self { receiver, not_after, until: not_after, purpose: Purpose::Vote }
    }

    /// Gives its commands a trace.
    pub(crate) fn traced(self, trace: Option<&Arc<dyn Trace>>) -> Self {
        Self { receiver: self.receiver.followed(trace), ..self }
    }

    pub(crate) const fn with_purpose(mut self, purpose: Purpose) -> Self {
        self.purpose = purpose;
        self
    }

    /// The sender for the reply with this index.
    pub(crate) fn sender(&self, index: usize) -> ReplySender {
        let mut sender = self.receiver.sender(index);
        sender.checks_generations = true;
        sender.purpose = self.purpose;
        sender
    }

    /// Submits the command to one node. Its reply has this index.
    pub(crate) fn send_to(&self, node: &dyn Node, index: usize, op: Op) {
        node.submit(op, self.not_after, self.sender(index));
    }

    /// Submits the command to every node. Each node sends it, even if the caller stops waiting after a quorum.
    pub(crate) fn send(&self, nodes: &[Arc<dyn Node>], op: &Op) {
        for (index, node) in nodes.iter().enumerate() {
            self.send_to(&**node, index, op.clone());
        }
    }

    /// Submits the command to every node, by this route.
    pub(super) fn send_by(&mut self, nodes: &[Arc<dyn Node>], op: &Op, route: &Route) {
        self.purpose = if route.wants_holder { Purpose::Holder } else { Purpose::Vote };
        for node in (route.begin..nodes.len()).chain(0..route.begin) {
            let mut sender = self.sender(node);
            sender.may_defer = route.defers(node);
            let not_after = route.latest.filter(|_| sender.may_defer).unwrap_or(self.not_after);
            nodes[node].submit(op.clone(), not_after, sender);
        }
    }

    /// Ends the wait for replies at this time, unless the node timeout ends sooner.
    pub(crate) fn wait_until(&mut self, time: Moment) {
        self.until = self.not_after.min(time);
    }

    /// Counts replies until there is a verdict. `verdict` gets the index and the time of each new reply. Returns
    /// `None` if the time for replies is over.
    pub(super) async fn decide<C: Count, T>(
        &mut self,
        clock: &dyn Clock,
        count: &mut C,
        mut verdict: impl FnMut(&mut C, usize, Moment) -> Option<T>,
    ) -> Option<T> {
        let time = self.until.saturating_since(clock.now());
        let decided = async {
            loop {
                let (index, reply, details) = self.receiver.next_with_details().await;
                let now = clock.now();
                count.replies().record_with(index, reply, details, now);
                if let Some(verdict) = verdict(count, index, now) {
                    return verdict;
                }
            }
        };
        tokio::time::timeout(time, decided).await.ok()
    }

    /// Like [`Broadcast::decide`], but missing replies count as timeouts in the end.
    pub(crate) async fn outcome<T>(
        &mut self,
        clock: &dyn Clock,
        replies: &mut Replies,
        verdict: impl Fn(&Replies) -> Option<T>,
    ) -> Option<T> {
        if replies.pending() > 0
            && let Some(outcome) = self.decide(clock, replies, |all, _, _| verdict(all)).await
        {
            return Some(outcome);
        }
        replies.time_out();
        verdict(replies)
    }

    /// Waits for this number of replies. A missing reply counts as a timeout of the node.
    pub(crate) async fn all(mut self, clock: &dyn Clock, count: usize) -> Vec<Reply> {
        let mut replies = Replies::new(count, clock.now());
        self.outcome(clock, &mut replies, |all| (all.pending() == 0).then_some(())).await;
        replies.iter().flatten().cloned().collect()
    }

    /// Waits for the replies to different commands for one node. These are no votes on one question, so they are not compared.
    pub(crate) async fn each(mut self, clock: &dyn Clock, count: usize) -> Vec<Reply> {
        let mut replies = vec![Reply::failed(Fault::maybe_executed(FaultKind::Timeout, "")); count];
        let receive = async {
            for _ in 0..count {
                let (index, reply, _) = self.receiver.next_with_details().await;
                replies[index] = reply;
            }
        };
        let _ = tokio::time::timeout(self.not_after.saturating_since(clock.now()), receive).await;
        replies
    }
}

/// The response of each node, for error messages and logs.
pub(super) fn report<'a>(
    nodes: &[Arc<dyn Node>],
    votes: impl IntoIterator<Item = Option<&'a Vote>>,
) -> Report {
    let named = nodes.iter().zip(votes);
    let named = named.map(|(node, vote)| (node.id().clone(), vote.map(|it| advised(&**node, it))));
    let mut report = Report::new(named.collect());
    name_unreachable(nodes, &mut report);
    report
}

/// A healthy node refuses a request because too many others are down. That may decide the request before all of those have
/// replied, but the error must name them.
fn name_unreachable(nodes: &[Arc<dyn Node>], report: &mut Report) {
    let blames_others = |vote: &Vote| matches!(vote, Vote::Failed(fault) if fault.kind == FaultKind::UnknownCluster);
    if !report.nodes.iter().any(|(_, vote)| vote.as_ref().is_some_and(blames_others)) {
        return;
    }
    for (node, (_, vote)) in nodes.iter().zip(&mut report.nodes) {
        if let (None, Some(Admission::Unreachable(fault))) = (&vote, node.admission()) {
            *vote = Some(Vote::Failed(fault));
        }
    }
}

/// Gives a timeout the remedy that suits the caller, if the usual one does not.
fn advised(node: &dyn Node, vote: &Vote) -> Vote {
    if let Vote::Failed(fault @ Fault { kind: FaultKind::Timeout, .. }) = vote
        && let Some(advice) = node.timeout_advice()
    {
        let detail = format!("the server may be healthy; {advice}").into();
        return Vote::Failed(Fault { detail, ..fault.clone() });
    }
    vote.clone()
}
