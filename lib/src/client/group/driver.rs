//! The one driver of the [machines](crate::protocol::machine): it sends their rounds, passes on the replies and the
//! timeouts, and has their effects performed. It runs in the future of its caller.
//!
//! Invariants:
//! - Each reply reaches the machine, in time or late, also if the future is dropped. The machine then learns of the drop first.
//! - The machine is not locked while a command is sent, since a node may reply within that call.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::Group;
use super::broadcast::Broadcast;
use crate::clock::Moment;
use crate::observer::Trace;
use crate::protocol::machine::{Late, Machine, Wait, Work};
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Details;
use crate::protocol::vote::Vote;

/// The part of the client that a machine reads, and that performs its effects.
pub(crate) trait Host<M: Machine<Self>>: Sized + Send + Sync + 'static {
    fn group(&self) -> &Group;

    fn trace(&self) -> Option<&Arc<dyn Trace>>;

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
    pub(crate) fn step<T>(self: &Arc<Self>, call: impl FnOnce(&mut M, &H) -> T) -> T {
        let mut machine = self.machine.lock();
        let (result, effects) = (call(&mut machine, &self.host), machine.take_effects());
        drop(machine);
        if !effects.is_empty() {
            for effect in effects {
                H::perform(self, effect);
            }
        }
        result
    }

    fn begin_round(self: &Arc<Self>, now: Moment) -> Sent<M::Count> {
        let (work, count) = self.step(|machine, host| machine.begin_round(host, now));
        let Group { nodes, .. } = self.host.group();
        let timeout = self.host.group().settings.node_timeout;
        let broadcast = match &work {
            Work::Change { op, round, route } => {
                let (this, round) = (Arc::clone(self), *round);
                let on_late = move |node, vote: &Vote, details: &Details| {
                    let late = Late { round, node, vote, details };
                    this.step(|machine, host| {
                        machine.late_reply(host, late, || host.group().now())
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
        };
        Sent { broadcast, count }
    }

    /// Passes replies and timeouts to the machine until its round is over.
    async fn collect(self: &Arc<Self>, broadcast: &mut Broadcast, count: &mut M::Count) {
        let clock = &*self.host.group().clock;
        let change = |count: &mut M::Count, node, now| {
            let wait = self.step(|machine, host| machine.reply(host, count, node, now));
            (wait != Wait::On).then_some(wait)
        };
        loop {
            let later = match broadcast.decide(clock, count, change).await {
                Some(Wait::Until(time)) => Some(time),
                Some(_) => None,
                None => self.step(|machine, host| machine.time_out(host, count, clock.now())),
            };
            let Some(time) = later else { return };
            broadcast.wait_until(time);
        }
    }
}

/// A round that is under way. When its broadcast is dropped, the missing replies are late.
struct Sent<C> {
    broadcast: Option<Broadcast>,
    count: C,
}

/// Runs one machine to its outcome. If it is dropped before that, it tells the machine.
pub(crate) struct Driver<H: Host<M>, M: Machine<H> + Send + 'static> {
    pub(crate) operation: Arc<Operation<H, M>>,
    /// `None` after the outcome.
    round: Option<Sent<M::Count>>,
    /// The number of rounds so far.
    pub(crate) rounds: u32,
}

impl<H: Host<M>, M: Machine<H> + Send + 'static> Driver<H, M> {
    /// Sends the first round, which begins `now`.
    pub(crate) fn start(host: H, machine: M, now: Moment) -> Self {
        let operation = Arc::new(Operation { host, machine: Mutex::new(machine) });
        Self { round: Some(operation.begin_round(now)), operation, rounds: 1 }
    }

    /// Waits for the outcome, and returns it with its time. It can be called once.
    pub(crate) async fn finish(&mut self) -> (M::Outcome, Moment) {
        loop {
            match &mut self.round {
                Some(Sent { broadcast: Some(broadcast), count }) => {
                    self.operation.collect(broadcast, count).await
                }
                Some(Sent { count, .. }) => self.operation.host.read(count).await,
                None => {}
            }
            let Sent { broadcast, count } =
                self.round.take().expect("the machine has no outcome yet");
            drop(broadcast);
            let (operation, group) = (&self.operation, self.operation.host.group());
            let now = group.now();
            if let Some(outcome) =
                operation.step(|machine, host| machine.end_round(host, count, now))
            {
                return (outcome, now);
            }
            self.round = Some(operation.begin_round(group.now()));
            self.rounds += 1;
        }
    }

    /// Gives up a round that is under way.
    pub(crate) fn abandon(&mut self) {
        if let Some(Sent { count, .. }) = &self.round {
            self.operation.step(|machine, host| machine.abandon(host, count, host.group().now()));
            self.round = None;
        }
    }
}

impl<H: Host<M>, M: Machine<H> + Send + 'static> Drop for Driver<H, M> {
    fn drop(&mut self) {
        self.abandon();
    }
}
