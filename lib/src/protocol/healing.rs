//! Decisions about values that nodes lack or should not have: copies of held locks, and values of owners that are gone.
//!
//! The rules for *copies* of a held lock come first, and then those for *leftovers* of a lock that no quorum has.
//! [`Missed`] finds releases that a node has missed, and [`Blocked`] ends a stale writer. [`rebuild`] decides what a
//! node gets after it has lost its data.

pub(crate) mod rebuild;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::rebuild::tombstone::holders;
use self::rebuild::{SETTLE_TIME, StoredLock, StoredShare, shared_value};
use crate::names::{OwnerId, Resource};
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::{Counts, Replies};
use crate::protocol::shared::{Access, PermitNumbers, Take, UPGRADABLE_PERMIT};
use crate::protocol::step::began_after;
use crate::protocol::stored::{Entry, RoundId, StoredOwner};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Blocker, Reply, Vote, majority};
use crate::time::Moment;

// Copies: these rules decide whether a lock may be copied to nodes that lack it.
//
// A lock on a bare quorum is lost with the first node that fails. So its holder stores it on the other nodes,
// too. The holder may not know that another process has released the lock, so it asks the nodes first.
//
// Invariant: a lock is copied only while a node has it, and a quorum may have it.

/// The time before the first try. Most locks are released sooner, and need no copies.
pub(crate) const FIRST_BACK_OFF: Duration = Duration::from_millis(5);

/// What the replies to an acquire or an extension have shown of the lock. Its copies are made from this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Confirmation {
    /// The owner's entry, if it shares the lock.
    pub(crate) share: Option<Arc<PermitNumbers>>,
    /// When it was first taken, by the token clock.
    pub(crate) acquired_at: u64,
    /// The sequence number of the acquire or extension. A later release has a higher one.
    pub(crate) number: u64,
    pub(crate) valid_until: Moment,
    /// A bit mask of the nodes that have confirmed the lock.
    pub(crate) nodes: u64,
    /// Whether the nodes have shown that the owner was granted no other permits than those of `share`.
    pub(crate) has_all_permits: bool,
    /// The token with which a quorum has just granted the whole lock. `None` after an extension.
    pub(crate) token: Option<FencingToken>,
}

/// The back-off after this one. The first six tries take less than 100 ms, since a rival's attempt is soon undone.
pub(crate) fn next_back_off(back_off: Duration) -> Duration {
    back_off + back_off / 2
}

/// Whether a reply to an inspection shows this owner.
pub(crate) fn is_own(vote: &Vote, owner: &OwnerId) -> bool {
    matches!(vote, Vote::Holder { owner: holder, .. } if **holder == *owner.as_str())
}

/// Whether a reply to an inspection shows a value that this owner has taken after the step with this `number`. That is
/// a repeated acquire, or the owner's next lock.
pub(crate) fn is_later(vote: &Vote, owner: &OwnerId, number: u64) -> bool {
    is_own(vote, owner)
        && matches!(vote, Vote::Holder { since: acquired_at, .. } if began_after(*acquired_at, number))
}

/// Whether the owner may still hold the lock of the step with this `number`, by the replies to an inspection so far.
/// `None` if that is not known yet.
pub(crate) fn may_be_held<'a>(
    votes: impl IntoIterator<Item = Option<&'a Vote>>,
    owner: &OwnerId,
    number: u64,
) -> Option<bool> {
    let (mut nodes, mut own, mut later, mut hidden, mut pending, mut failed) = (0, 0, 0, 0, 0, 0);
    for vote in votes {
        nodes += 1;
        match vote {
            Some(vote) if is_later(vote, owner, number) => later += 1,
            Some(vote) if is_own(vote, owner) => own += 1,
            Some(vote) if vote.found() == Some(Blocker::Placeholder) => hidden += 1,
            Some(Vote::Failed(_)) => failed += 1,
            None => pending += 1,
            Some(_) => {}
        }
    }
    let quorum = majority(nodes);
    if later >= quorum {
        return Some(false);
    }
    if own + later + hidden + pending + failed < quorum {
        // The caller must know whether any node has the lock: the others may have lost it.
        return (own > 0 || pending == 0).then_some(false);
    }
    // A minority that hangs must not delay the copies.
    (own > 0 && nodes - pending - failed >= quorum).then_some(true)
}

/// Whether an inspection shows that one of the nodes that have `confirmed` the lock no longer has it. If that node
/// still votes, the lock was released or converted, because a rebuild would have kept it.
pub(crate) fn has_ended<'a>(
    votes: impl IntoIterator<Item = Option<&'a Vote>>,
    owner: &OwnerId,
    confirmed: u64,
) -> bool {
    let lacks_it = |vote: &Vote| {
        !(is_own(vote, owner)
            || matches!(vote, Vote::Failed(_))
            || vote.found() == Some(Blocker::Placeholder))
    };
    votes
        .into_iter()
        .take(64)
        .enumerate()
        .any(|(node, vote)| confirmed >> node & 1 == 1 && vote.is_some_and(lacks_it))
}

/// Returns the nodes whose copies must be deleted, given the replies of all nodes to an inspection. There are such
/// nodes only if a quorum lacks the owner's lock, and every node that has it got it as a copy.
pub(crate) fn stray_copies<'a>(
    votes: impl IntoIterator<Item = &'a Vote>,
    owner: &OwnerId,
    is_copy: impl Fn(usize) -> bool,
) -> Vec<usize> {
    let (mut nodes, mut without, mut left) = (0, 0, Vec::new());
    for (node, vote) in votes.into_iter().enumerate() {
        nodes += 1;
        match vote {
            vote if is_own(vote, owner) => {
                if !is_copy(node) {
                    return Vec::new();
                }
                left.push(node);
            }
            Vote::Failed(_) => left.extend(is_copy(node).then_some(node)),
            vote if vote.found() == Some(Blocker::Placeholder) => {}
            _ => without += 1,
        }
    }
    if without >= majority(nodes) { left } else { Vec::new() }
}

// Leftovers: these rules decide when a lock may have a value on a minority of nodes, whose owner has it on no quorum.
//
// With the nodes N1, N2 and N3:
//
// 1. A holds the lock on all nodes, with the sequence number 100.
// 2. An extension with the number 110 reaches only N3, and fails.
// 3. A releases its step 100. N1 and N2 delete the value. N3 keeps it and replies `Newer`, since a value with 110 could
//    be A's next acquisition.
//
// The leftover on N3 blocks nobody yet. But if N1 now loses its data, the rebuild must assume that A held the lock on
// N1 and N3, and copies the value. A released lock is then on a quorum, and blocks all owners until its lease ends.
//
// So the client searches for leftovers. In this example, `protocol/locks/hold/release.rs` starts the search itself.
// `is_doubtful` decides that for the releases and undos of `client/heal/cleanup.rs`, and `may_be_raised` for refused
// extensions and releases of jobs.
//
// For a search, `client/heal/leftovers.rs` sends
// the three operations of a `SuspectedLeftover`: `inspect`, `cut_off` and `release`. A needless search is safe, since
// no quorum confirms the cutoff while A holds the lock. A missing search can leave a lock blocked, but causes no second
// holder. In contrast, `for_all_nodes` deletes without a cutoff, so a mistake there can cause one.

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
/// A's failed round has taken N3, and the undo is delayed. Meanwhile a rebuild copies the value to N1, with another tag
/// in the round id. So after the late undo, all nodes get an undo for the id with that tag.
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
    /// A node has kept a value with this sequence number, which was too high for its release. The search begins at
    /// once.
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
    /// A's release has left N1 and N2 with a finished job for 1.5 s, but N3 has kept a lease of an hour. Until that
    /// minimum hold is over, no quorum confirms that A has nothing.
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
    /// The inspection is no proof: the value on N3 may be from a round of A whose command to N2 is still under way. If
    /// N3 deleted it, A would win with the votes of N2 and N3, and B with N1 and N3. After the cutoff, N1 and N2 don't
    /// count that round, so it can't win.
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

/// Where to look for missed releases.
///
/// A round may have met a value whose release a node has missed.
///
/// The other nodes may have the [tombstone](rebuild::tombstone) of that release. The client can then
/// send the release to the node, and needs no quorum for that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Missed {
    /// The nodes that have answered. Only they are read, since the others may hang.
    pub(crate) answered: Vec<usize>,
    /// The minority of them that may have the value.
    pub(crate) suspects: Vec<usize>,
}

impl Missed {
    /// Where to look after an extension has got no quorum. Another owner's old value may block the holder's copy on a
    /// node. `Absent` counts, too, because the reply for an entry does not show the entries of other owners.
    pub(crate) fn by_rivals(replies: &Replies) -> Option<Self> {
        Self::of(replies, |vote| matches!(vote, Vote::Held { .. } | Vote::Absent))
    }

    /// Where to look after an acquire was refused. An old value on a minority can cost it the quorum only while other
    /// nodes fail.
    pub(crate) fn beside_failure(replies: &Replies) -> Option<Self> {
        replies.votes().flatten().find(|vote| matches!(vote, Vote::Failed(_)))?;
        Self::of(replies, |vote| matches!(vote, Vote::Held { .. }))
    }

    /// Where to look before an acquire adopts its owner's values. Adopting a value whose release was missed would raise
    /// its sequence number above the tombstone.
    pub(crate) fn by_owner(replies: &Replies) -> Option<Self> {
        Self::of(replies, |vote| matches!(vote, Vote::Newer { .. }))
    }

    fn of(replies: &Replies, has_value: fn(&Vote) -> bool) -> Option<Self> {
        let nodes = |is_wanted: fn(&Vote) -> bool| -> Vec<_> {
            let votes = replies.votes().enumerate();
            votes.filter(|(_, vote)| vote.is_some_and(is_wanted)).map(|(node, _)| node).collect()
        };
        let (answered, suspects) =
            (nodes(|vote| !matches!(vote, Vote::Failed(_))), nodes(has_value));
        let too_many = majority(replies.votes().count()).min(answered.len());
        (1..too_many).contains(&suspects.len()).then_some(Self { answered, suspects })
    }
}

/// A reader or a permit whose cutoff a quorum has confirmed.
///
/// It ends a [stale](crate::protocol::stored) writer that is in its way.
///
/// A cutoff shows that the write lock has ended, but not how. A downgrade may have reached only some nodes. Its owner
/// then relies on the read entry on these, and on the writer on the others.
///
/// Invariant: a writer is deleted only if a quorum shows no read entry that may have replaced it.
#[derive(Clone, Copy)]
pub(crate) struct Blocked<'a> {
    pub(crate) lock: &'a Resource,
    pub(crate) holder: &'a OwnerId,
    pub(crate) cutoff: u64,
}

impl Blocked<'_> {
    /// Returns the operations that end the stale writers on a `node`. `nodes` has the values that were read after the
    /// cutoff. The result is `None` unless a quorum shows the holder's entry, because the other nodes may have lost
    /// their data, or hide a writer behind a placeholder.
    pub(crate) fn end_writers(self, node: usize, nodes: &[Option<StoredLock>]) -> Option<Vec<Op>> {
        let shared = shared_value();
        let shows_holder = |stored: &&StoredLock| {
            stored.value == shared.as_bytes() && reader(stored, self.holder.as_str()).is_some()
        };
        let seen = nodes.iter().flatten();
        (seen.clone().filter(shows_holder).count() >= majority(nodes.len())).then_some(())?;
        let here = nodes[node].as_ref()?;
        let end = |writer: Writer<'_>| {
            let may_replace_it = |it: &&StoredShare| matches!(it.entry, Entry::Pinned { since: acquired_at, .. } if acquired_at > writer.entry.since());
            let readers = seen.clone().filter_map(|stored| reader(stored, writer.owner));
            match readers.filter(may_replace_it).max_by_key(|it| it.entry.number()) {
                Some(read) => self.downgrade(&writer, read),
                None => self.release(&writer),
            }
        };
        let is_stale =
            |it: &Writer<'_>| it.owner != self.holder.as_str() && it.entry.number() <= self.cutoff;
        Some(writers(here).filter(is_stale).map(end).collect())
    }

    fn release(self, writer: &Writer<'_>) -> Op {
        let (lock, owner) = (self.lock.clone(), OwnerId::unchecked(writer.owner));
        let (up_to, publish, tombstone) = (self.cutoff, false, false);
        if writer.is_upgrade {
            Op::ReleaseShare { lock, owner, is_upgrade: true, up_to, publish, tombstone }
        } else {
            Op::Release { lock, owner, up_to, publish, tombstone }
        }
    }

    /// The downgrade that the node has missed. It keeps the writer's lease, and grants no token. With a later
    /// sequence number than the reader's first one, the entry would look like another acquisition.
    fn downgrade(self, writer: &Writer<'_>, read: &StoredShare) -> Op {
        let start = read.permits.numbers.first().copied().unwrap_or(1);
        let take = Take {
            access: if start == UPGRADABLE_PERMIT { Access::UpgradableRead } else { Access::Read },
            start,
            taken: None,
            is_above_floors: false,
            priority: 0,
            is_downgrade: true,
            adopts: true,
            follows: Some(self.cutoff),
        };
        Op::AcquireShare {
            lock: self.lock.clone(),
            owner: OwnerId::unchecked(writer.owner),
            take: Arc::new(take),
            lease: Duration::from_millis(1),
            round_id: RoundId::of_client(read.entry.since().max(writer.entry.number()), 0),
            token: FencingToken::ZERO,
            turn: None,
        }
    }
}

/// The key of a whole lock, or the entry of an upgrade.
struct Writer<'a> {
    owner: &'a str,
    entry: Entry,
    is_upgrade: bool,
}

fn writers(stored: &StoredLock) -> impl Iterator<Item = Writer<'_>> {
    let key = std::str::from_utf8(&stored.value).ok().and_then(Entry::parse);
    let key = key.filter(|(_, owner)| {
        matches!(StoredOwner::of(owner), StoredOwner::Client(_) | StoredOwner::Finished(_))
    });
    let upgrades = entries(stored).filter(|it| it.permits.is_exclusive());
    key.map(|(entry, owner)| Writer { owner, entry, is_upgrade: false })
        .into_iter()
        .chain(upgrades.map(|it| Writer { owner: &it.owner, entry: it.entry, is_upgrade: true }))
}

fn reader<'a>(stored: &'a StoredLock, owner: &str) -> Option<&'a StoredShare> {
    entries(stored).find(|it| *it.owner == *owner && !it.permits.is_exclusive())
}

fn entries(stored: &StoredLock) -> impl Iterator<Item = &StoredShare> {
    stored.shares.iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::shared::PermitNumbers;
    use crate::protocol::vote::{Fault, FaultKind};

    /// `o`: the owner has the lock, `l`: a later one, `r`: a rival has it, `-`: free, `x`: failed, `?`: no reply yet.
    fn verdict(nodes: &str) -> Option<bool> {
        let holder = |owner: &str, acquired_at| Vote::Holder {
            owner: owner.into(),
            remaining: None,
            since: Some(acquired_at),
        };
        let vote = |node| match node {
            'o' => Some(holder("owner", 5)),
            'l' => Some(holder("owner", 6)),
            'r' => Some(holder("rival", 5)),
            '-' => Some(Vote::Absent),
            'x' => Some(Vote::Failed(Fault::unsent(FaultKind::Refused, ""))),
            _ => None,
        };
        let votes: Vec<_> = nodes.chars().map(vote).collect();
        may_be_held(votes.iter().map(Option::as_ref), &OwnerId::new("owner").unwrap(), 5)
    }

    #[test]
    fn a_lock_is_copied_only_while_a_quorum_may_have_it() {
        for (nodes, expected) in [
            ("ooo-r", Some(true)),
            ("xxo--", Some(true)),
            ("??o-r", Some(true)),
            ("???o-", None),
            ("xxx--", None),
            ("oo---", Some(false)),
            ("??---", None),
            ("x----", Some(false)),
            ("xorr-", Some(false)),
            ("ool--", Some(true)),
            ("lllo-", Some(false)),
        ] {
            assert_eq!(verdict(nodes), expected, "{nodes}");
        }
    }

    const LEASE: Duration = Duration::from_secs(9);

    /// `W`: a writer since 5, `N`: one after the cutoff, `U`: an upgrade since 5, `h`: the holder, `d`: a reader after
    /// the writer, `e`: one from before it, `c`: a reader's unpinned entry, `-`: nothing.
    fn node(text: &str) -> Option<StoredLock> {
        let pinned = |number| Entry::Pinned { number, since: number };
        let share = |owner: &str, entry, numbers: &[u16]| {
            let total = if numbers.is_empty() { 0 } else { UPGRADABLE_PERMIT };
            let permits = PermitNumbers { numbers: numbers.to_vec(), total };
            StoredShare { owner: owner.into(), entry, permits, lease: LEASE }
        };
        let of_letter = |letter| match letter {
            'h' => share("holder", pinned(8), &[1]),
            'U' => share("w", pinned(5), &[]),
            'd' => share("w", pinned(7).held_at(9), &[3]),
            'e' => share("w", Entry::Pinned { number: 9, since: 4 }, &[3]),
            _ => share("w", Entry::Unpinned(RoundId::new(7, 1)), &[3]),
        };
        let (value, shares) = match text {
            "-" => return None,
            "W" => (pinned(5).head() + "w", None),
            "N" => (pinned(11).head() + "w", None),
            _ => (shared_value(), Some(text.chars().map(of_letter).collect())),
        };
        Some(StoredLock { value: value.into(), lease: LEASE, shares })
    }

    fn ends(nodes: &str) -> Option<String> {
        let (lock, holder) = (&Resource::new("r").unwrap(), &OwnerId::new("holder").unwrap());
        let nodes: Vec<_> = nodes.split(' ').map(node).collect();
        let describe = |op| match op {
            Op::Release { up_to, .. } => format!("release to {up_to}"),
            Op::ReleaseShare { is_upgrade: true, up_to, .. } => {
                format!("release upgrade to {up_to}")
            }
            Op::AcquireShare { take, round_id, .. } if take.is_downgrade => {
                format!("permit {} at {}", take.start, round_id.number())
            }
            other => panic!("{other:?}"),
        };
        let ops = Blocked { lock, holder, cutoff: 10 }.end_writers(0, &nodes)?;
        Some(ops.into_iter().map(describe).collect())
    }

    #[test]
    fn a_writer_is_downgraded_if_other_nodes_have_done_that_and_deleted_otherwise() {
        for (nodes, expected) in [
            ("W hd h", Some("permit 3 at 7")),
            ("U hd h", Some("permit 3 at 7")),
            ("W h h h d", Some("permit 3 at 7")),
            ("W h h", Some("release to 10")),
            ("W he hc", Some("release to 10")),
            ("Ue hd h", Some("permit 3 at 7")),
            ("Ue he h", Some("release upgrade to 10")),
            ("N h h", Some("")),
            ("W - h", None),
            ("W d h", None),
        ] {
            assert_eq!(ends(nodes).as_deref(), expected, "{nodes}");
        }
    }
}
