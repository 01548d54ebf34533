//! What the [machine of an attempt](super) reads of its client, and what it has it do. `client/attempt/host.rs` is that client.

use std::sync::Arc;
use std::time::Duration;

use crate::names::{OwnerId, Resource};
use crate::protocol::heal::copies::Confirmation;
use crate::protocol::heal::leftover::Undone;
use crate::protocol::op::{Hold, Op, Turn};
use crate::protocol::quorum::adoption::Adoption;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::quorum::vote_count::{Failure, VoteCount, Won};
use crate::protocol::shared::{Access, PermitNumbers};
use crate::protocol::token::TokenClock;
use crate::protocol::validity::Drift;
use crate::protocol::vote::Vote;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::want::Want;
use crate::time::Moment;

/// What a request asks the nodes for. It is the same in all of its attempts.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Goal {
    /// The lock's key on the nodes.
    pub(crate) key: Resource,
    pub(crate) owner: OwnerId,
    /// A random number, by which the nodes recognise the rounds of one request.
    pub(crate) id: u64,
    pub(crate) want: Want,
    /// The owner's entry with any permits, unless it wants the whole lock.
    pub(crate) share: Option<Arc<PermitNumbers>>,
    /// The minimum hold that the nodes keep.
    pub(crate) min_hold: Duration,
    /// An attempt only succeeds if more than this validity is left at its end.
    pub(crate) min_validity: Duration,
    pub(crate) adoption: Adoption,
    /// Whether the name may have readers or permits, which plain commands would not find.
    pub(crate) is_writer: bool,
    /// Whether it replaces the lock of an earlier request with the same id.
    pub(crate) renews: bool,
    /// Whether the caller has chosen the owner id, so that other requests may have it, too.
    pub(crate) shares_owner: bool,
    pub(crate) has_retries: bool,
    pub(crate) fifo: bool,
}

impl Goal {
    pub(crate) const fn is_downgrade(&self) -> bool {
        matches!(self.want, Want::Downgrade { .. })
    }

    /// Whether the request must resolve collisions itself, since it has no retries.
    pub(crate) const fn tries_once(&self) -> bool {
        !self.has_retries && !self.fifo
    }

    pub(crate) fn hold(&self) -> Hold<'_> {
        Hold {
            lock: &self.key,
            owner: &self.owner,
            share: self.share.as_ref(),
            min_hold: self.min_hold,
        }
    }

    /// The highest permit that later requests may get while this one waits. `None` if the `replies` that have refused it
    /// show that later requests can't starve it.
    pub(super) fn limit_for_others(&self, replies: &Replies) -> Option<u16> {
        replies.votes().flatten().find_map(|vote| {
            let Vote::Held { since: Some(acquired_at), .. } = vote else { return None };
            let blocker = Blocker::of(*acquired_at);
            let of_entry = |it: Access| it.limit_for_others(blocker == Blocker::HigherPermit);
            self.want.access().map_or((blocker == Blocker::Shares).then_some(0), of_entry)
        })
    }
}

/// What the machine reads of the client that runs it. No method changes anything, except that `random` advances its generator.
pub(crate) trait AttemptView {
    fn goal(&self) -> &Goal;

    fn nodes(&self) -> usize;

    fn node_timeout(&self) -> Duration;

    fn drift(&self) -> Drift;

    /// The lease of a round that begins `now`.
    fn lease_at(&self, now: Moment) -> Duration;

    /// A copy of the token clock.
    fn token_clock(&self) -> TokenClock;

    /// 64 random bits.
    fn random(&self) -> u64;

    /// The nodes of the client's last quorum, a bit each. `None` if all must be asked at once.
    fn first_nodes(&self, now: Moment) -> Option<u64>;

    /// Whether the caller still waits.
    fn is_wanted(&self) -> bool;
}

#[derive(Clone, Debug)]
pub(crate) enum Effect {
    /// Sends an undo to these nodes, until they have executed it.
    Undo { op: Op, nodes: Vec<(usize, Undone)>, last: Option<LastRound> },
    /// Keeps trying to copy the lock to a node that has given this vote.
    CopyLater { lock: Confirmation, node: usize, vote: Vote },
    /// A node has answered that it does not vote.
    NoteGuard(Vote),
    /// Compares the nodes' markers soon.
    CheckNodes,
    /// Looks for a value of the owner that is left over, and deletes it.
    FindLeftover,
    /// A round has ended without the lock. One that has won has its summary in the outcome.
    RoundEnded(Summary),
    /// The attempt has failed. Its last round was `proposed` at this event index, and a quorum `took` this long to reply.
    Fail { reason: Failure, votes: Arc<VoteCount>, proposed: u64, took: Option<Duration> },
    /// The request's ticket is now this one. When the request ends, the client must remove it from the nodes' queues.
    NoteTicket(Turn),
    /// Later readers or permits could starve the request, unless it limits them to this permit.
    Reserve(u16),
    /// A round of a downgrade is about to be sent. No undo restores the writer, so the caller must not get a refusal.
    MayConvert,
    /// All nodes have refused that round.
    NotConverted,
}

/// How a round has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    /// `None` if its caller has gone away.
    pub(crate) result: Option<Result<Won, Failure>>,
    pub(crate) started: Moment,
    /// The time until a quorum had replied, or the node timeout was over. `None` if it was decided sooner.
    pub(crate) took: Option<Duration>,
    /// The nodes that were asked at once, a bit each; `None` if all were.
    pub(crate) first: Option<u64>,
    /// The nodes of its quorum, if it has won.
    pub(crate) granted: u64,
}

/// The last round of an attempt, which may still be in the nodes' queues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastRound {
    pub(crate) started: Moment,
    /// How long it has waited for a quorum's replies.
    pub(crate) waited: Duration,
    pub(crate) is_cancelled: bool,
    /// The number of nodes that have answered it, and need no undo.
    pub(crate) settled: usize,
}
