//! Runs a [state machine](super::machine) on replies that a test or a model gives it. No time passes.

use std::sync::Arc;
use std::time::Duration;

use super::machine::{Client, Late, Machine, Request, Wait};
use super::receipt::ReceiptPart;
use crate::names::{OwnerId, Resource};
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::replies::{Details, Replies};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::vote::{Reply, Vote};
use crate::time::Moment;

/// A caller that has only the name of its lock, with a token clock that stands still.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) nodes: usize,
    pub(crate) lock: Resource,
    pub(crate) owner: OwnerId,
    pub(crate) share: Option<Arc<PermitNumbers>>,
    pub(crate) step: Option<u64>,
    pub(crate) valid_until: Option<Moment>,
    pub(crate) number: u64,
}

impl Client for Caller {
    fn nodes(&self) -> usize {
        self.nodes
    }

    fn node_timeout(&self) -> Duration {
        Duration::from_millis(300)
    }

    fn hold(&self) -> Hold<'_> {
        Hold {
            lock: &self.lock,
            owner: &self.owner,
            share: self.share.as_ref(),
            min_hold: Duration::ZERO,
        }
    }

    fn has_grant(&self) -> bool {
        false
    }

    fn step(&self) -> Option<u64> {
        self.step
    }

    fn valid_until(&self) -> Option<Moment> {
        self.valid_until
    }

    fn knows_of_rebuild(&self) -> bool {
        false
    }

    fn is_connecting(&self) -> bool {
        false
    }

    fn reclaimable(&self) -> Option<(Arc<ReceiptPart>, Duration)> {
        None
    }
}

/// A machine whose round has begun.
#[derive(Clone)]
pub(crate) struct Scripted<M> {
    pub(crate) machine: M,
    pub(crate) caller: Caller,
    request: Request,
    replies: Replies,
}

impl<M: Machine> Scripted<M> {
    pub(crate) fn new(mut machine: M, caller: Caller) -> Self {
        let (request, replies) = machine.begin_round(&caller, Moment::default(), caller.number);
        Self { machine, caller, request, replies }
    }

    /// The operation of the present round. A ping stands for a read of the markers.
    pub(crate) fn op(&self) -> Op {
        match &self.request {
            Request::Change { op, .. } | Request::Question(op) => op.clone(),
            Request::Markers => Op::Ping,
        }
    }

    /// Ends the round with the replies of these nodes, in this order. The others are silent. Returns the outcome, or
    /// begins the next round.
    pub(crate) fn answer(
        &mut self,
        all: impl IntoIterator<Item = (usize, Vote, Details)>,
    ) -> Option<M::Outcome> {
        let Self { machine, caller, request, replies } = self;
        let (now, mut is_over) = (Moment::default(), false);
        for (node, vote, details) in all {
            if !is_over {
                replies.record_with(node, Reply::without_clock(vote), details, now);
                is_over = machine.reply(caller, replies, node, now) == Wait::Over;
            } else if let Request::Change { round, .. } = *request {
                machine.late_reply(
                    caller,
                    Late { round, node, vote: &vote, details: &details },
                    || now,
                );
            }
        }
        if !is_over {
            machine.time_out(replies);
        }
        let outcome = machine.end_round(caller, replies.clone(), now);
        if outcome.is_none() {
            (*request, *replies) = machine.begin_round(caller, now, caller.number);
        }
        outcome
    }
}
