//! The interface of the state machines for an [extension](super::extend) and a [release](super::release).
//!
//! A machine works in rounds. Each round is one request to all nodes:
//!
//! ```text
//! begin_round → reply, reply, … → end_round → an outcome, or the next round
//! ```
//!
//! Replies after the end of their round go to `late_reply`, also after the outcome. Each call may leave [`Effect`]s,
//! which the caller performs before it goes on. `client/hold/driver.rs` does that on real nodes.

use std::sync::Arc;
use std::time::Duration;

use super::receipt::ReceiptPart;
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::heal::missed::Missed;
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::replies::{Details, Replies};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::vote::Vote;
use crate::time::{Moment, WallTime};

/// What a machine reads of the client that runs it.
pub(crate) trait Client {
    fn nodes(&self) -> usize;
    fn node_timeout(&self) -> Duration;
    /// The lock or the entry that the operation is for.
    fn hold(&self) -> Hold<'_>;
    /// Whether the caller has the grant, and not only the lock's name.
    fn has_grant(&self) -> bool;
    /// The sequence number of the step that the caller has named.
    fn step(&self) -> Option<u64>;
    /// The end of the validity, if the caller knows it.
    fn valid_until(&self) -> Option<Moment>;
    /// Whether a node is known to wait for its rebuild.
    fn knows_of_rebuild(&self) -> bool;
    /// Whether commands for a node wait in this process, since it has no connection yet.
    fn is_connecting(&self) -> bool;
    /// The acquisition and the maximum lease, if the caller can reclaim the lock.
    fn reclaimable(&self) -> Option<(Arc<ReceiptPart>, Duration)>;
}

pub(crate) trait Machine {
    type Outcome;

    /// The request of the present state, and the empty list for its replies. `present` is a new sequence number of the
    /// token clock.
    fn begin_round(
        &mut self,
        client: &impl Client,
        now: Moment,
        present: u64,
    ) -> (Request, Replies);

    /// The reply of this `node` was just added to the `replies`.
    fn reply(&mut self, client: &impl Client, replies: &Replies, node: usize, now: Moment) -> Wait;

    /// The time for the round is over.
    fn time_out(&self, replies: &mut Replies) {
        replies.time_out();
    }

    /// Goes to the next state. Returns the outcome, or `None` if another round follows.
    fn end_round(
        &mut self,
        client: &impl Client,
        replies: Replies,
        now: Moment,
    ) -> Option<Self::Outcome>;

    fn late_reply(&mut self, client: &impl Client, late: Late<'_>, now: impl FnOnce() -> Moment);

    /// A reply is still missing at the time of [`Effect::CheckAt`].
    fn overdue(&mut self, _client: &impl Client) {}

    /// The caller has gone away during a round. Its missing replies will be late.
    fn abandon(&mut self);

    fn take_effects(&mut self) -> Vec<Effect>;
}

#[derive(Clone)]
pub(crate) enum Request {
    /// An operation whose late replies come back with this number of the round.
    Change { op: Op, round: u64 },
    /// An operation whose late replies don't matter.
    Question(Op),
    /// Reads the markers. The vote of a node that waits is `Guarded`, also if it refuses pings.
    Markers,
}

/// How long a round waits for further replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// As before. At first, that is the node timeout.
    On,
    /// Until this time at most.
    Until(Moment),
    Over,
}

impl Wait {
    pub(super) const fn unless(is_over: bool) -> Self {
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

/// What the client does for a machine beside its rounds. The machine waits for none of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Sends a release to a node, until that has executed it.
    Send { node: usize, op: Op },
    /// The same after a failure: after a pause, and with a tombstone on the other nodes.
    Repeat { node: usize, op: Op },
    /// Sends a release to all nodes, until they have executed it.
    SendToAll(Op),
    /// Stores the tombstone of a release on all nodes.
    StoreTombstone(Op),
    /// Calls [`Machine::overdue`] at this time, unless all nodes have replied.
    CheckAt(Moment),
    /// Releases the owner's read lock up to this sequence number.
    ReleaseReader(u64),
    /// Other processes wait for the lock: a node has published the release to them.
    NoteSubscribers { node: usize, count: u32 },

    /// Extends the validity of the grant.
    ValidUntil(Moment),
    /// Sends a copy with this sequence number to a node.
    Copy { lock: Confirmation, node: usize, number: u64 },
    /// Keeps trying to copy the lock to a node that has given this vote.
    CopyLater { lock: Confirmation, node: usize, vote: Vote },
    /// A node has answered that it does not vote.
    NoteGuard(Vote),
    /// Compares the nodes' markers soon.
    CheckNodes,

    /// Looks for a leftover because of this vote, and deletes it.
    FindLeftover(SuspectedLeftover, Suspicion),
    /// The same for a value whose sequence number the operation [may have raised](super::leftover::may_be_raised).
    FindRaised,
    /// Sends nodes the releases that they have missed.
    PassOnReleases(Missed),
    /// Sets the token clock beyond this sequence number.
    PassNumber(u64),
    /// Sets it beyond the cutoffs, by the nodes' time in a round that `started` then.
    PassCutoffs { median: WallTime, started: Moment },
}

/// What the replies to an extension have shown of the lock, for its copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Confirmation {
    pub(crate) share: Option<Arc<PermitNumbers>>,
    pub(crate) acquired_at: u64,
    pub(crate) number: u64,
    pub(crate) valid_until: Moment,
    /// The nodes that have confirmed it, a bit each.
    pub(crate) nodes: u64,
    pub(crate) has_all_permits: bool,
}
