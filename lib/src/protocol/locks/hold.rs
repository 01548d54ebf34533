//! Decisions about a lock that is held: its extension, its release, and the receipt with which it is reclaimed.
//!
//! [`extend`] and [`release`] are [machines](crate::protocol::machine). They read their client through [`HolderView`],
//! and ask it to perform each [`Effect`]. `client/hold.rs` implements both.

pub(crate) mod extend;
pub(crate) mod receipt;
pub(crate) mod release;
#[cfg(any(test, feature = "test-util"))]
pub(crate) mod scripted;
#[cfg(test)]
mod stories;

use std::sync::Arc;
use std::time::Duration;

use self::receipt::ReceiptPart;
use crate::protocol::healing::{Confirmation, Missed, SuspectedLeftover, Suspicion};
use crate::protocol::op::{Hold, Op};
use crate::protocol::vote::Vote;
use crate::time::{Moment, WallTime};

/// Asks the client for a new sequence number of its token clock, as the input of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NeedsNumber;

/// What a machine reads of the client that runs it. No method changes anything.
pub(crate) trait HolderView {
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

/// What a machine asks the client to do besides its rounds. The machine waits for none of these effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Sends a release to a node, and repeats it until the node has executed it.
    Send { node: usize, op: Op },
    /// Sends a release that has failed to its node again after a pause, and stores a tombstone on the other nodes.
    Repeat { node: usize, op: Op },
    /// Sends a release to all nodes, until they have executed it.
    SendToAll(Op),
    /// Stores the tombstone of a release on all nodes.
    StoreTombstone(Op),
    /// Calls [`overdue`](crate::protocol::machine::Machine::overdue) at this time, unless all nodes have replied.
    CheckAt(Moment),
    /// Releases the owner's read lock up to this sequence number.
    ReleaseReader(u64),
    /// A node has published the release to so many processes that wait for the lock.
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
    /// Looks for a value whose sequence number the operation
    /// [may have raised](crate::protocol::healing::may_be_raised), and deletes it.
    FindRaised,
    /// Sends nodes the releases that they have missed.
    PassOnReleases(Missed),
    /// Sets the token clock beyond this sequence number.
    PassNumber(u64),
    /// Sets the token clock beyond the cutoffs. `median` was the nodes' time during a round that `started` then.
    PassCutoffs { median: WallTime, started: Moment },
}
