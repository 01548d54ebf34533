//! The one driver of the [machines](crate::protocol::machine): it sends their rounds, passes on the replies and the
//! timeouts, and has a [`Host`] perform their effects. It runs in the future of its caller.
//!
//! A [`Driver`] runs one [`Operation`]. A [`Broadcast`] sends one command, for a machine or for any other caller.
//!
//! Invariants:
//! - Each reply reaches the machine, in time or late, also if the future is dropped. The machine then learns of the
//!   drop first.
//! - The machine is not locked while a command is sent, since a node may reply within that call.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::Group;
use crate::clock::{Clock, Moment};
use crate::node::{Admission, Node, Purpose, ReplyReceiver, ReplySender};
use crate::observer::Trace;
use crate::protocol::machine::{Count, Late, Machine, RoundWait, Route, Work};
use crate::protocol::op::Op;
use crate::protocol::quorum::{Details, Replies};
use crate::protocol::vote::{Fault, FaultKind, Reply, Report, Vote};

/// The part of the client that a machine reads. It also draws the inputs of the rounds, and performs the effects.
pub(crate) trait Host<M: Machine<Self>>: Sized + Send + Sync + 'static {
    fn group(&self) -> &Group;

    fn trace(&self) -> Option<&Arc<dyn Trace>>;

    /// Draws what the machine needs for a round that begins `now`.
    fn draw(&self, needs: M::Needs, now: Moment) -> M::Input;

    /// A command that changes the nodes is about to be sent.
    fn before_change(&self, _op: &Op) {}

    /// Does a round of [`Work::Read`].
    fn read<'a>(&'a self, count: &'a mut M::Count) -> BoxFuture<'a, ()>;

    fn perform(operation: &Arc<Operation<Self, M>>, effect: M::Effect);
}

/// A machine with its host. It exists until the last node has replied.
pub(crate) struct Operation<H, M> {
    pub(crate) host: H,
    machine: Mutex<M>,
}

impl<H: Host<M>, M: Machine<H> + Send + 'static> Operation<H, M> {
    /// Calls the machine, and performs its effects.
    #[inline]
    pub(crate) fn step<T>(self: &Arc<Self>, call: impl FnOnce(&mut M, &H) -> T) -> T {
        let mut machine = self.machine.lock();
        let result = call(&mut machine, &self.host);
        self.perform_effects(machine);
        result
    }

    fn perform_effects(self: &Arc<Self>, mut machine: MutexGuard<'_, M>) {
        if !machine.effects().is_empty() {
            let effects = std::mem::take(machine.effects());
            drop(machine);
            for effect in effects {
                H::perform(self, effect);
            }
        }
    }

    /// Sends the command of a round that begins `now`, unless the round has none.
    fn send(self: &Arc<Self>, work: &Work, now: Moment) -> Option<Broadcast> {
        let (nodes, timeout) =
            (&self.host.group().nodes, self.host.group().env.settings.node_timeout);
        match work {
            Work::Change { op, round, route } => {
                let (this, round) = (Arc::clone(self), *round);
                let on_late = move |node, vote: &Vote, details: &Details| {
                    let late = Late { round, node, vote, details };
                    this.step(|machine, host| {
                        machine.late_reply(host, late, || host.group().now());
                    });
                };
                let mut broadcast = Broadcast::with_late_details(route.end(now, timeout), on_late)
                    .traced(self.host.trace());
                self.host.before_change(op);
                broadcast.send_by(nodes, op, route);
                Some(broadcast)
            }
            Work::Question(op) => {
                Some(Broadcast::new(now + timeout)).inspect(|it| it.send(nodes, op))
            }
            Work::Read => None,
        }
    }

    /// Passes replies and timeouts to the machine until its round is over. Returns the time of that.
    async fn collect(self: &Arc<Self>, broadcast: &mut Broadcast, count: &mut M::Count) -> Moment {
        let clock = &*self.host.group().env.clock;
        let change = |count: &mut M::Count, node, now| match self
            .step(|machine, host| machine.reply(host, count, node, now))
        {
            RoundWait::On => None,
            RoundWait::Until(later) => Some((now, Some(later))),
            RoundWait::Over => Some((now, None)),
        };
        loop {
            let (now, later) = broadcast.decide(clock, count, change).await.unwrap_or_else(|| {
                let now = clock.now();
                (now, self.step(|machine, host| machine.time_out(host, count, now)))
            });
            let Some(later) = later else { return now };
            broadcast.wait_until(later);
        }
    }
}

/// Runs one machine to its outcome. If it is dropped before that, it tells the machine.
pub(crate) struct Driver<H: Host<M>, M: Machine<H> + Send + 'static> {
    pub(crate) operation: Arc<Operation<H, M>>,
    /// The replies to the round that is under way, if one is.
    count: Option<M::Count>,
    /// The command of that round. When it is dropped, the missing replies are late.
    broadcast: Option<Broadcast>,
    /// The number of rounds so far.
    pub(crate) rounds: u32,
}

impl<H: Host<M>, M: Machine<H> + Send + 'static> Driver<H, M> {
    /// It sends nothing until [`Self::begin_round`]. Without the inlining, the machine would be copied several times.
    #[inline]
    pub(crate) fn new(host: H, machine: M) -> Self {
        let operation = Arc::new(Operation { host, machine: Mutex::new(machine) });
        Self { operation, count: None, broadcast: None, rounds: 0 }
    }

    /// Sends a round that begins `now`. The caller does that for the first one.
    pub(crate) fn begin_round(&mut self, now: Moment) {
        let (host, mut machine) = (&self.operation.host, self.operation.machine.lock());
        let input = machine.needs(host).map(|needs| host.draw(needs, now));
        let (work, count) = machine.begin_round(host, input, now);
        self.count = Some(count);
        self.operation.perform_effects(machine);
        self.broadcast = self.operation.send(&work, now);
        self.rounds += 1;
    }

    /// Waits for the outcome, and returns it with its time. It can be called once, after the first round has begun.
    pub(crate) async fn finish(&mut self) -> (M::Outcome, Moment) {
        while let Some(count) = &mut self.count {
            let operation = &self.operation;
            let now = if let Some(broadcast) = &mut self.broadcast {
                operation.collect(broadcast, count).await
            } else {
                operation.host.read(count).await;
                operation.host.group().now()
            };
            self.broadcast = None;
            let end = |machine: &mut M, host: &H| {
                let count = self.count.take()?;
                if let Some(update) = machine.clock_update(host, &count, now) {
                    update.apply(&mut host.group().tokens.lock(), now);
                }
                machine.end_round(host, count, now)
            };
            if let Some(outcome) = operation.step(end) {
                return (outcome, now);
            }
            self.begin_round(self.operation.host.group().now());
        }
        unreachable!("no round is under way")
    }

    /// Gives up a round that is under way.
    pub(crate) fn abandon(&mut self) {
        if let Some(count) = &self.count {
            self.operation.step(|machine, host| machine.abandon(host, count, host.group().now()));
            (self.count, self.broadcast) = (None, None);
        }
    }
}

impl<H: Host<M>, M: Machine<H> + Send + 'static> Drop for Driver<H, M> {
    fn drop(&mut self) {
        self.abandon();
    }
}

/// Sends one command to the nodes, and collects their replies until there is a verdict.
///
/// Replies that arrive after the verdict go to a handler of late replies, which may undo, repeat or copy.
///
/// Invariant: each reply is either counted or passed to that handler, also if the future is dropped.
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
    fn send_by(&mut self, nodes: &[Arc<dyn Node>], op: &Op, route: &Route) {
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

    /// Waits for the replies to different commands for one node. These are no votes on one question, so they are not
    /// compared.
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

/// A healthy node refuses a request because too many others are down. That may decide the request before all of those
/// have replied, but the error must name them.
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
