//! Runs a [machine](super) on replies that a test or a model gives it. Time passes only if they set it.

use super::{ClockUpdate, Count, Late, Machine, RoundWait, Work};
use crate::protocol::op::Op;
use crate::protocol::quorum::Details;
use crate::protocol::vote::{Reply, Vote};
use crate::time::Moment;

/// The client of a scripted machine.
pub(crate) trait ScriptedClient<M: Machine<Self>>: Sized {
    /// Draws what the machine needs for a round that begins `now`.
    fn draw(&mut self, needs: M::Needs, now: Moment) -> M::Input;

    /// By default, its token clock stands still.
    fn update_clock(&mut self, _update: ClockUpdate, _now: Moment) {}
}

/// A machine whose round has begun.
#[derive(Clone, Debug)]
pub(crate) struct Scripted<M: Machine<C>, C> {
    pub(crate) machine: M,
    pub(crate) caller: C,
    pub(crate) now: Moment,
    pub(crate) work: Work,
    count: M::Count,
    /// Whether the round waits for no further reply.
    is_over: bool,
}

impl<M: Machine<C, Count: Clone>, C: ScriptedClient<M>> Scripted<M, C> {
    pub(crate) fn new(mut machine: M, mut caller: C) -> Self {
        let now = Moment::default();
        let (work, count) = Self::begin_round(&mut machine, &mut caller, now);
        Self { machine, caller, now, work, count, is_over: false }
    }

    fn begin_round(machine: &mut M, caller: &mut C, now: Moment) -> (Work, M::Count) {
        let input = machine.needs(caller).map(|needs| caller.draw(needs, now));
        machine.begin_round(caller, input, now)
    }

    /// The command of the present round. A ping stands for a read.
    pub(crate) fn op(&self) -> Op {
        match &self.work {
            Work::Change { op, .. } | Work::Question(op) => op.clone(),
            Work::Read => Op::Ping,
        }
    }

    /// Passes on a node's reply to the last round that has begun. Returns whether that is over.
    pub(crate) fn reply(&mut self, node: usize, vote: Vote, details: Details) -> bool {
        let Self { machine, caller, now, work, count, is_over } = self;
        if !*is_over {
            count.replies().record_with(node, Reply::without_clock(vote), details, *now);
            *is_over = machine.reply(caller, count, node, *now) == RoundWait::Over;
        } else if let Work::Change { round, .. } = *work {
            machine.late_reply(
                caller,
                Late { round, node, vote: &vote, details: &details },
                || *now,
            );
        }
        *is_over
    }

    /// Ends the time that the machine has given the nodes. Returns whether the round is over.
    pub(crate) fn time_out(&mut self) -> bool {
        self.is_over = self.is_over
            || self.machine.time_out(&self.caller, &mut self.count, self.now).is_none();
        self.is_over
    }

    /// Ends the round. Returns the outcome, or begins the next round.
    pub(crate) fn end_round(&mut self) -> Option<M::Outcome> {
        if let Some(update) = self.machine.clock_update(&self.caller, &self.count, self.now) {
            self.caller.update_clock(update, self.now);
        }
        let outcome = self.machine.end_round(&self.caller, self.count.clone(), self.now);
        self.is_over = outcome.is_some();
        if outcome.is_none() {
            (self.work, self.count) =
                Self::begin_round(&mut self.machine, &mut self.caller, self.now);
        }
        outcome
    }

    /// Ends the round with the replies of these nodes, in this order. The others are silent.
    pub(crate) fn answer(
        &mut self,
        all: impl IntoIterator<Item = (usize, Vote, Details)>,
    ) -> Option<M::Outcome> {
        for (node, vote, details) in all {
            self.reply(node, vote, details);
        }
        while !self.time_out() {}
        self.end_round()
    }

    /// Lets the caller go away.
    pub(crate) fn abandon(&mut self) {
        self.machine.abandon(&self.caller, &self.count, self.now);
        self.is_over = true;
    }

    pub(crate) fn effects(&mut self) -> Vec<M::Effect> {
        std::mem::take(self.machine.effects())
    }
}
