//! The interface of the state machines for an [acquire](super::locks::acquire), an
//! [extension](super::locks::hold::extend) and a [release](super::locks::hold::release).
//!
//! A machine works in rounds. Each round is one command to all nodes:
//!
//! ```text
//! needs → begin_round → reply, reply, … → (time_out) → clock_update → end_round → an outcome, or the next round
//! ```
//!
//! Replies after the end of their round go to `late_reply`, also after the outcome.
//!
//! A machine only reads its client, and takes random numbers from it. The client makes all changes itself:
//!
//! - Before a round, it draws what the machine `needs`, such as a sequence number, and passes that to `begin_round`.
//! - After a round, it applies the machine's `clock_update` to its token clock.
//! - After each call, it performs the `effects` that the call has left, such as an undo.
//!
//! `client/group/driver.rs` does that on real nodes, and `machine/scripted.rs` for stories and for the model checker.

#[cfg(any(test, feature = "test-util"))]
pub(crate) mod scripted;

use std::time::Duration;

use super::op::Op;
use super::quorum::{Details, Replies, VoteCount};
use super::token::TokenClock;
use super::vote::Vote;
use crate::time::{Moment, WallTime};

/// An operation on a quorum. `C` is its read-only view of the client.
pub(crate) trait Machine<C> {
    type Count: Count;
    /// What it asks the client to draw for a round, and what the client then hands to it.
    type Needs;
    type Input;
    /// What the machine asks its client to do besides the rounds. It waits for none of these effects.
    type Effect;
    type Outcome;

    /// What the client must draw for the next round. `None` if that round needs nothing.
    fn needs(&self, client: &C) -> Option<Self::Needs>;

    /// Returns the work of the present state, and the empty count for its replies. It gets an `input` if it has
    /// [asked](Self::needs) for one.
    fn begin_round(
        &mut self,
        client: &C,
        input: Option<Self::Input>,
        now: Moment,
    ) -> (Work, Self::Count);

    /// The reply of this `node` was just added to the `count`.
    fn reply(&mut self, client: &C, count: &mut Self::Count, node: usize, now: Moment)
    -> RoundWait;

    /// The time for replies is over. Returns a later time if the round goes on.
    fn time_out(&mut self, client: &C, count: &mut Self::Count, now: Moment) -> Option<Moment>;

    /// How the client must change its token clock before it ends the round. This is no ordinary effect, since
    /// [`Self::end_round`] reads the changed clock.
    fn clock_update(&self, _client: &C, _count: &Self::Count, _now: Moment) -> Option<ClockUpdate> {
        None
    }

    /// Goes to the next state. Returns the outcome, or `None` if another round follows.
    fn end_round(&mut self, client: &C, count: Self::Count, now: Moment) -> Option<Self::Outcome>;

    fn late_reply(&mut self, client: &C, late: Late<'_>, now: impl FnOnce() -> Moment);

    /// A reply is still missing at a time that the machine has asked to be told of.
    fn overdue(&mut self, _client: &C) {}

    /// The caller has gone away during a round. Its missing replies will be late.
    fn abandon(&mut self, client: &C, count: &Self::Count, now: Moment);

    /// The effects that were not performed yet. The caller takes them out.
    fn effects(&mut self) -> &mut Vec<Self::Effect>;
}

/// Keeps the replies to one command.
pub(crate) trait Count {
    fn replies(&mut self) -> &mut Replies;
}

impl Count for Replies {
    fn replies(&mut self) -> &mut Replies {
        self
    }
}

impl Count for VoteCount {
    fn replies(&mut self) -> &mut Replies {
        self.replies_mut()
    }
}

/// What a round does.
#[derive(Clone, Debug)]
pub(crate) enum Work {
    /// Sends a command whose late replies come back with this number of the round.
    Change { op: Op, round: u64, route: Route },
    /// Sends a command whose late replies don't matter.
    Question(Op),
    /// Reads what no single command shows: the markers for a release, and the tombstones for an acquire.
    Read,
}

/// How a command goes to the nodes. By default, all get it at once and in their order.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Route {
    /// The command is of no use after this time.
    pub(crate) latest: Option<Moment>,
    /// A bit mask of the nodes that get the command at once. For the others, it is deferred.
    pub(crate) first: Option<u64>,
    /// The node that gets it before all others.
    pub(crate) begin: usize,
    /// Whether a node that has the key should name its holder, which saves a round.
    pub(crate) wants_holder: bool,
}

impl Route {
    /// When the round ends at the latest, if it has `started` then.
    pub(crate) fn end(&self, started: Moment, node_timeout: Duration) -> Moment {
        let timeout = started + node_timeout;
        self.latest.map_or(timeout, |latest| latest.min(timeout))
    }

    pub(crate) fn defers(&self, node: usize) -> bool {
        self.first.is_some_and(|first| first >> node & 1 == 0)
    }
}

/// A change of the token clock at the end of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockUpdate {
    /// The median of the nodes' clocks, if the replies show it. The token clock is set to it.
    pub(crate) median: Option<WallTime>,
    /// How long the round has taken.
    pub(crate) took: Duration,
    /// Whether the round has met a cutoff, which the next sequence numbers must exceed.
    pub(crate) was_cut_off: bool,
    /// Whether the clock then draws a number, so that its [last one](TokenClock::last_number) is up to date.
    pub(crate) draws_number: bool,
}

impl ClockUpdate {
    pub(crate) fn apply(self, clock: &mut TokenClock, now: Moment) {
        match self.median {
            Some(median) if self.was_cut_off => clock.pass_cutoffs(self.took, now, median),
            Some(median) => clock.align_after(self.took, now, median),
            None => {}
        }
        if self.draws_number {
            clock.number(now);
        }
    }
}

/// How long a round waits for further replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundWait {
    /// As before. At first, that is the node timeout.
    On,
    /// Until this time, but not beyond the node timeout.
    Until(Moment),
    Over,
}

impl RoundWait {
    pub(crate) const fn unless(is_over: bool) -> Self {
        if is_over { Self::Over } else { Self::On }
    }
}

/// A reply after the end of its round.
#[derive(Clone, Copy)]
pub(crate) struct Late<'a> {
    pub(crate) round: u64,
    pub(crate) node: usize,
    pub(crate) vote: &'a Vote,
    pub(crate) details: &'a Details,
}
