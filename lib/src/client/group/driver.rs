//! The one driver of the [machines](crate::protocol::machine): it sends their rounds, passes on the replies and the
//! timeouts, and has a [`Host`] perform their effects. It runs in the future of its caller.
//!
//! Invariants:
//! - Each reply reaches the machine, in time or late, also if the future is dropped. The machine then learns of the drop first.
//! - The machine is not locked while a command is sent, since a node may reply within that call.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::Group;
use super::broadcast::Broadcast;
use crate::clock::Moment;
use crate::observer::Trace;
use crate::protocol::machine::{Late, Machine, RoundWait, Work};
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Details;
use crate::protocol::vote::Vote;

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
