//! Decides when a lock may have a *leftover*: a value on a minority of nodes, whose owner has it on no quorum.
//!
//! With the nodes N1, N2 and N3:
//!
//! 1. A holds the lock on all nodes, with the sequence number 100.
//! 2. An extension with the number 110 reaches only N3, and fails.
//! 3. A releases its step 100. N1 and N2 delete the value. N3 keeps it and replies `Newer`, since a value with 110 could
//!    be A's next acquisition.
//!
//! The leftover on N3 blocks nobody yet. But if N1 now loses its data, the rebuild must assume that A held the lock on
//! N1 and N3, and copies the value. A released lock is then on a quorum, and blocks all owners until its lease ends.
//!
//! So the client searches for leftovers. In this example, `protocol/hold/release.rs` starts the search itself.
//! [`is_doubtful`] decides that for the releases and undos of `client/heal/cleanup.rs`, and [`may_be_raised`] for refused
//! extensions and releases of jobs.
//!
//! For a search, `client/heal/leftovers.rs` sends
//! the three operations of a [`SuspectedLeftover`]: `inspect`, `cut_off` and `release`. A needless search is safe, since
//! no quorum confirms the cutoff while A holds the lock. A missing search can leave a lock blocked, but causes no second
//! holder. In contrast, [`for_all_nodes`] deletes without a cutoff, so a mistake there can cause one.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::names::{OwnerId, Resource};
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::hold_outcome::Counts;
use crate::protocol::rebuild::tombstone::holders;
use crate::protocol::rebuild::{SETTLE_TIME, StoredLock};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::vote::{Reply, Vote, majority};
use crate::time::Moment;

/// If a value is deleted within this time, no rebuild keeps a copy of it, because the two passes of a rebuild are
/// further apart than that.
const SOON: Duration = SETTLE_TIME.saturating_sub(Duration::from_millis(50));

/// Whether a rebuild may have kept a copy of the value of a round that `began` then, and is deleted `now`.
pub(crate) fn may_be_copied(began: Moment, now: Moment) -> bool {
    now > began + SOON
}

/// What a client knows of the round that it undoes on one node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Undone {
    /// Whether the node has the round's value, unless a rebuild or another request has changed it.
    pub(crate) is_expected: bool,
    /// When the round began, if it has failed, so that no holder relies on it. Its copies can then be undone, too. For
    /// a command that was sent [to all nodes](for_all_nodes), this is the time at which it was sent.
    pub(crate) given_up: Option<Moment>,
}

/// The operation that also ends the copies that rebuilds have made of a value, after its release or undo was late.
///
/// A's failed round has taken N3, and the undo is delayed. Meanwhile a rebuild copies the value to N1, with another tag in
/// the round id. So after the late undo, all nodes get an undo for the id with that tag.
///
/// That needs a round that was `given_up`. A round that has won on N1 and N2 is undone on a silent N3, too. If N1 was
/// rebuilt since, its copy is part of A's quorum. Undoing the copy would let B take N1 and N3 while A holds the lock.
pub(crate) fn for_all_nodes(end: &Op, undone: Undone) -> Option<Op> {
    let mut op = end.clone();
    match &mut op {
        Op::Undo { round_id, .. } | Op::UndoShare { round_id, .. } if undone.given_up.is_some() => {
            *round_id = round_id.copied();
        }
        Op::Release { tombstone: true, .. } | Op::ReleaseShare { tombstone: true, .. } => {}
        // A node's reply does not tell a finished job from a held lock, so the repetitions would never end. That is why
        // this operation goes to all nodes only once.
        Op::Finish { .. } if undone.given_up.is_none() => {}
        _ => return None,
    }
    op.publish();
    Some(op)
}

/// Why a client suspects a leftover. That decides when its search begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspicion {
    /// A node has kept a value with this sequence number, which was too high for its release. The search begins at once.
    Kept(u64),
    /// A node has deleted the value so late that a rebuild may have copied it. The search begins at once.
    DeletedLate,
    /// The value may still be in use, or another client may be releasing it. The search leaves time for that release.
    Unexplained,
}

impl Suspicion {
    /// The suspicion that follows from a node's vote on a release or an undo.
    pub(crate) const fn after(vote: &Vote) -> Self {
        match vote {
            Vote::Newer { number } => Self::Kept(*number),
            Vote::Released { .. } | Vote::Undone { deleted: true } => Self::DeletedLate,
            _ => Self::Unexplained,
        }
    }
}

/// Whether a node's vote on a release or an undo is a reason to look for leftovers.
pub(crate) fn is_doubtful(vote: &Vote, undone: Undone, is_late: impl FnOnce() -> bool) -> bool {
    match vote {
        // This is N3 in the example at the top, if the release has first failed there and was repeated in the
        // background.
        Vote::Newer { .. } => true,
        // Another request may have pinned the value, or a rebuild may have replaced it.
        Vote::Undone { deleted: false } => undone.is_expected,
        // A rebuild may have copied the value before this deletion.
        Vote::Released { .. } | Vote::Undone { deleted: true } => is_late(),
        _ => false,
    }
}

/// Whether a quorum has refused an extension, or the release of a job with a minimum hold, that another node may have
/// executed.
///
/// N3 has missed A's release with the sequence number 100. N1 and N2 have its tombstone, so a rebuild would ignore N3's
/// value. Then an extension with 110 arrives. N1 and N2 refuse it, but N3 raises its value to 110, which the tombstone
/// no longer covers. A missing reply from N3 counts, too, since N3 may have executed the extension.
pub(crate) fn may_be_raised<'a>(mut votes: impl Iterator<Item = Option<&'a Vote>> + Clone) -> bool {
    let counts = Counts::of(votes.clone());
    counts.absent + counts.other >= majority(votes.clone().count())
        && (counts.done > 0 || votes.any(|vote| vote.is_none_or(Vote::may_be_taken)))
}

/// The lock or the entry of an owner that may be left over.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SuspectedLeftover {
    lock: Resource,
    owner: OwnerId,
    /// For an entry, whether it is that of an upgrade.
    entry: Option<bool>,
}

impl SuspectedLeftover {
    pub(crate) fn of(hold: Hold<'_>) -> Self {
        let entry = hold.share.map(|permits| permits.is_exclusive());
        Self { lock: hold.lock.clone(), owner: hold.owner.clone(), entry }
    }

    /// Suspects the entry of an upgrade that its owner may have.
    pub(crate) fn upgrade(self) -> Self {
        Self { entry: Some(true), ..self }
    }

    /// The lock or the entry that this release or undo was meant to end.
    pub(crate) fn of_end(op: &Op) -> Option<Self> {
        let (lock, owner, entry) = match op {
            Op::Release { lock, owner, .. }
            | Op::Finish { lock, owner, .. }
            | Op::Undo { lock, owner, .. } => (lock, owner, None),
            Op::ReleaseShare { lock, owner, is_upgrade, .. }
            | Op::UndoShare { lock, owner, is_upgrade, .. } => (lock, owner, Some(*is_upgrade)),
            _ => return None,
        };
        Some(Self { lock: lock.clone(), owner: owner.clone(), entry })
    }

    /// Returns the owners that have a value on only a minority of the nodes, given the `values` of all nodes. Owners
    /// with a sequence number of `before` or more are left out, because their requests may be under way.
    pub(crate) fn among(lock: &Resource, values: &[Option<&StoredLock>], before: u64) -> Vec<Self> {
        let mut owners: BTreeMap<_, (usize, u64)> = BTreeMap::new();
        for (holder, entry) in values.iter().flatten().flat_map(|value| holders(value)) {
            let (nodes, highest) = owners.entry(holder).or_default();
            (*nodes, *highest) = (*nodes + 1, entry.number().max(*highest));
        }
        owners.retain(|_, (nodes, highest)| *nodes < majority(values.len()) && *highest < before);
        owners.keys().filter_map(|holder| Self::of_end(&holder.release(lock, before))).collect()
    }

    pub(crate) fn inspect(&self) -> Op {
        let Self { lock, owner, entry } = self.clone();
        match entry {
            None => Op::Inspect { lock },
            Some(is_upgrade) => Op::InspectShare { lock, owner, is_upgrade },
        }
    }

    /// Whether the leftover exists, given the replies of all nodes to its inspection. `None` if only a node that has
    /// failed could have it.
    pub(crate) fn exists(&self, replies: &[Reply]) -> Option<bool> {
        let is_own = |reply: &&Reply| match &reply.vote {
            Vote::Holder { owner, .. } => {
                StoredOwner::job(owner.as_bytes())
                    == StoredOwner::job(self.owner.as_str().as_bytes())
            }
            _ => false,
        };
        let own = replies.iter().filter(is_own).count();
        let has_failed = replies.iter().any(|reply| matches!(reply.vote, Vote::Failed(_)));
        (own > 0 || !has_failed).then_some((1..majority(replies.len())).contains(&own))
    }

    /// Returns for how long the owner's finished job hides a leftover that will outlast it, given the replies to an
    /// inspection.
    ///
    /// A's release has left N1 and N2 with a finished job for 1.5 s, but N3 has kept a lease of an hour. Until that minimum
    /// hold is over, no quorum confirms that A has nothing.
    pub(crate) fn hidden_for(&self, replies: &[Reply]) -> Option<Duration> {
        let longest = |wanted: StoredOwner<'_>| {
            let remaining = |reply: &Reply| match &reply.vote {
                Vote::Holder { owner, remaining, .. } if StoredOwner::of(owner) == wanted => {
                    *remaining
                }
                _ => None,
            };
            replies.iter().filter_map(remaining).max()
        };
        let minimum = longest(StoredOwner::Finished(self.owner.as_str()))?;
        (longest(StoredOwner::Client(self.owner.as_str()))? > minimum + SOON).then_some(minimum)
    }

    /// The operation that asks a node to confirm that the owner has nothing there.
    ///
    /// The inspection is no proof: the value on N3 may be from a round of A whose command to N2 is still under way. If N3
    /// deleted it, A would win with the votes of N2 and N3, and B with N1 and N3. After the cutoff, N1 and N2 don't count
    /// that round, so it can't win.
    pub(crate) fn cut_off(&self, cutoff: u64) -> Op {
        Op::CutOffOwner { lock: self.lock.clone(), owner: self.owner.clone(), cutoff }
    }

    /// The operation that deletes it, once a quorum has confirmed this cutoff.
    pub(crate) fn release(&self, cutoff: u64) -> Op {
        let (Self { lock, owner, entry }, up_to) = (self.clone(), cutoff);
        let (publish, tombstone) = (true, true);
        match entry {
            None => Op::Release { lock, owner, up_to, publish, tombstone },
            Some(is_upgrade) => {
                Op::ReleaseShare { lock, owner, is_upgrade, up_to, publish, tombstone }
            }
        }
    }
}
