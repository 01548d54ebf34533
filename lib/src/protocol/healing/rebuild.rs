//! Decides which value a rebuilt node gets for a lock, from the values on its peers, and finds nodes that lack a lock.
//!
//! A *witness* is one read of the lock from each peer, after the new generation was announced there. The peers
//! share a node with every quorum. So a lock that is valid by a vote of the old server is in every witness.
//!
//! A [`Candidate`] is an owner that may hold the lock, and a [`Witness`] has those of one read. The rules for
//! conversions and for shared locks follow. [`gaps`] finds voting nodes that lack a held lock, and [`tombstone`] has
//! the records of releases.
//!
//! Invariant: the node keeps each lock that was in all witnesses, for at least the rest of its lease.

pub(crate) mod tombstone;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::tombstone::{HolderId, Tombstone, missed_releases, without_released};
use crate::names::Resource;
use crate::protocol::op::Op;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::{Entry, NextOwner, StoredOwner};
use crate::protocol::vote::{Blocker, majority};

/// The time between the two passes of a rebuild. Attempts that fail are undone within it, so their copies can be
/// deleted.
pub(crate) const SETTLE_TIME: Duration = Duration::from_millis(450);

/// The value of a lock's key on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredLock {
    pub(crate) value: Vec<u8>,
    /// The rest of its lease.
    pub(crate) lease: Duration,
    /// The entries of readers and permits, if it [may have](Self::may_have_shares) any. If this is `None` in a
    /// write, the node keeps those that it has.
    pub(crate) shares: Option<Vec<StoredShare>>,
}

impl StoredLock {
    /// Whether the value is that of a shared lock, or a placeholder.
    pub(crate) fn may_have_shares(&self) -> bool {
        let entry = std::str::from_utf8(&self.value).ok().and_then(Entry::parse);
        entry.is_some_and(|(entry, owner)| {
            Blocker::of(entry.since()) == Blocker::Placeholder || StoredOwner::is_shares(owner)
        })
    }
}

/// The value of a shared lock's key.
pub(crate) fn shared_value() -> String {
    let acquired_at = Blocker::Shares.acquired_at();
    format!(
        "{}{}",
        Entry::Pinned { number: acquired_at, since: acquired_at }.head(),
        StoredOwner::Shares
    )
}

/// An owner that may hold the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The owner id, or the value of another Redlock client.
    owner: Vec<u8>,
    /// Its entries, [joined](Entry::joined); `None` for another Redlock client.
    entry: Option<Entry>,
    lease: Duration,
}

impl Candidate {
    /// The owners that a node's value stands for. A placeholder yields its next owner. Until that one gets the lock,
    /// the placeholder also stands for any other owner.
    fn all(lock: &StoredLock) -> Vec<Self> {
        let entry = std::str::from_utf8(&lock.value).ok().and_then(Entry::parse);
        let Some(next_owner) = entry.and_then(|(_, owner)| NextOwner::of(owner)) else {
            return vec![Self::of(lock)];
        };
        let others = Self { lease: next_owner.waits(lock.lease), ..Self::of(lock) };
        let next_owner = Self {
            owner: next_owner.owner.into(),
            entry: Some(next_owner.entry),
            lease: lock.lease,
        };
        [next_owner, others].into_iter().filter(|one| !one.lease.is_zero()).collect()
    }

    pub(crate) fn of(lock: &StoredLock) -> Self {
        let entry = std::str::from_utf8(&lock.value).ok().and_then(Entry::parse);
        let entry = entry.map(|(entry, owner)| {
            (entry, NextOwner::of(owner).map_or(owner, |_| StoredOwner::PLACEHOLDER))
        });
        Self {
            owner: entry.map_or(&*lock.value, |(_, owner)| owner.as_bytes()).to_vec(),
            // A client whose clock is behind may have written a copy with a sequence number below its `acquired_at`.
            entry: entry.map(|(entry, _)| match entry {
                Entry::Unpinned(_) => entry.joined(entry),
                Entry::Pinned { since: acquired_at, .. } => entry.held_at(acquired_at),
            }),
            lease: lock.lease,
        }
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        self.owner == StoredOwner::PLACEHOLDER.as_bytes()
    }

    /// Whether another Redlock client wrote the value.
    pub(crate) const fn is_foreign(&self) -> bool {
        self.entry.is_none()
    }

    fn is_of(&self, owner: &str) -> bool {
        self.owner == owner.as_bytes() && !self.is_foreign()
    }

    /// A job stays the same owner when it finishes.
    fn job(&self) -> &[u8] {
        StoredOwner::job(&self.owner)
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.job() != self.owner
    }

    /// Adds the value that another peer has for this owner. The latest entry says whether the job has finished. If so,
    /// its release shortens the leases of the others, too.
    fn join(&mut self, other: &Self) {
        let order = |it: &Self| (it.entry.map(Entry::number), it.is_finished());
        let latest = if order(other) > order(self) { other } else { &*self };
        let lease = if latest.is_finished() && self.is_finished() != other.is_finished() {
            latest.lease
        } else {
            self.lease.max(other.lease)
        };
        let entry = self.entry.zip(other.entry).map(|(own, other)| own.joined(other));
        *self = Self { owner: latest.owner.clone(), entry, lease };
    }

    fn has_owner_of(&self, other: &Self) -> bool {
        self.job() == other.job() && self.is_foreign() == other.is_foreign()
    }

    /// Whether this may be the same acquisition as an earlier candidate. A later attempt of the owner is not.
    fn continues(&self, earlier: &Self) -> bool {
        let entries = self.entry.zip(earlier.entry);
        self.has_owner_of(earlier) && entries.is_none_or(|(own, last)| own.since() <= last.number())
    }
}

/// The owners in a witness that may have had the lock on a quorum of the cluster's `nodes`.
pub(crate) fn candidates(witness: &[Option<&StoredLock>], nodes: usize) -> Vec<Candidate> {
    let seen: Vec<_> = witness.iter().flatten().map(|lock| Candidate::all(lock)).collect();
    // The old server and the peers that were not read may have had any lock.
    let unread = nodes - witness.len();
    let mut owners: Vec<Candidate> = Vec::new();
    for one in seen.iter().flatten() {
        let supports = |other: &Candidate| other.has_owner_of(one) || other.is_placeholder();
        let support = seen.iter().filter(|peer| peer.iter().any(supports));
        if support.count() + unread < majority(nodes) {
            continue;
        }
        let Some(known) = owners.iter_mut().find(|known| known.has_owner_of(one)) else {
            owners.push(one.clone());
            continue;
        };
        known.join(one);
    }
    owners
}

/// The candidates of a later witness that were in the earlier ones, too.
pub(crate) fn remaining(earlier: &[Candidate], mut later: Vec<Candidate>) -> Vec<Candidate> {
    later.retain(|one| earlier.iter().any(|earlier| one.continues(earlier)));
    later
}

/// The value for the rebuilt node.
pub(crate) fn copy(candidates: &[Candidate]) -> Option<StoredLock> {
    let lease = candidates.iter().map(|candidate| candidate.lease).max()?;
    let with_next_owner = next_owner(candidates).map(|next_owner| next_owner.placeholder());
    let placeholder = with_next_owner.as_deref().unwrap_or(StoredOwner::PLACEHOLDER);
    // Other Redlock clients ignore cutoffs, so their values are never stale.
    let number = candidates.iter().map(|one| one.entry.map_or(u64::MAX, Entry::number)).max()?;
    let (owner, entry) = match candidates {
        [one] => (&*one.owner, one.entry),
        _ => (
            placeholder.as_bytes(),
            Some(Entry::Pinned { number, since: Blocker::Placeholder.acquired_at() }),
        ),
    };
    let head = entry.map(Entry::head);
    Some(StoredLock {
        value: [head.unwrap_or_default().as_bytes(), owner].concat(),
        lease,
        shares: None,
    })
}

/// The owner whose lease is longer than all others. `None` if it is the only one, or can't extend the lock.
fn next_owner(candidates: &[Candidate]) -> Option<NextOwner<'_>> {
    let (index, last) = candidates.iter().enumerate().max_by_key(|(_, one)| one.lease)?;
    let others = candidates.iter().enumerate().filter(|(other, _)| *other != index);
    let time = last.lease.saturating_sub(others.map(|(_, other)| other.lease).max()?);
    let entry = last.entry.filter(|_| !last.is_placeholder() && time.as_millis() > 0)?;
    let owner = std::str::from_utf8(&last.owner).ok()?;
    Some(NextOwner { entry: entry.held_at(0), owner, time })
}

/// Those who may hold a lock, by one read of it from each peer.
///
/// It joins the values that the peers have for that lock.
pub(crate) struct Witness {
    pub(crate) owners: Vec<Candidate>,
    pub(crate) shares: Vec<StoredShare>,
    /// The releases that peers have missed, each with the index of its peer.
    pub(crate) missed: Vec<(usize, Op)>,
}

impl Witness {
    /// The witness of a lock with these `values` on the peers, in a cluster of so many `nodes`.
    pub(crate) fn of(
        (name, values): (&Resource, &[Option<&StoredLock>]),
        tombstones: &[(HolderId<'_>, Tombstone)],
        nodes: usize,
    ) -> Self {
        if !tombstones.is_empty() {
            let rest = values.iter().map(|value| without_released((*value)?, tombstones));
            let rest: Vec<_> = rest.collect();
            let rest: Vec<_> = rest.iter().map(Option::as_ref).collect();
            let mut witness = Self::of((name, &rest), &[], nodes);
            for (peer, value) in values.iter().enumerate() {
                let releases = value.iter().flat_map(|it| missed_releases(name, it, tombstones));
                witness.missed.extend(releases.map(|release| (peer, release)));
            }
            return witness;
        }
        let entries = values.iter().map(|lock| lock.and_then(|it| it.shares.as_deref()));
        let entries: Vec<_> = entries.map(Option::unwrap_or_default).collect();
        let (mut owners, mut shares) = (candidates(values, nodes), share_copies(&entries, nodes));
        add_converting(values, nodes, (&mut owners, &mut shares));
        Self { owners, shares, missed: Vec::new() }
    }

    /// The value for the rebuilt node, with its readers and permits.
    pub(crate) fn copy(&self) -> Option<StoredLock> {
        let lock = copy(&self.owners)?;
        Some(StoredLock { shares: lock.may_have_shares().then(|| self.shares.clone()), ..lock })
    }

    /// Whether one of these earlier owners has become a reader.
    pub(crate) fn shows_downgrade_of(&self, earlier: &[Candidate]) -> bool {
        has_downgraded(earlier, (&self.owners, &self.shares))
    }
}

// Conversions: a rebuild takes an owner's read and write entries for one acquisition.
//
// A downgrade replaces the writer's key or entry by a read entry, and an upgrade does the reverse. Each node converts
// at its own time, so the peers may differ, and so may two witnesses.
//
// Invariant: if an owner had a lock of either kind on a quorum all the time, the rebuilt node keeps writers out.

/// Adds the readers that have had a quorum only together with the peers on which they are writers.
fn add_converting(
    witness: &[Option<&StoredLock>],
    nodes: usize,
    (owners, shares): (&mut Vec<Candidate>, &mut Vec<StoredShare>),
) {
    let needed = majority(nodes).saturating_sub(nodes - witness.len());
    if needed < 2 {
        // One peer is enough for either kind.
        return;
    }
    let entries = by_owner(witness.iter().flatten().filter_map(|lock| lock.shares.as_deref()));
    let keys: Vec<_> = witness.iter().flatten().map(|lock| Candidate::of(lock)).collect();
    let copied: BTreeSet<_> = shares.iter().map(StoredShare::id).collect();
    for (id @ (owner, _), read) in entries.iter().filter(|((_, is_exclusive), _)| !is_exclusive) {
        let upgraded = entries.get(&(owner.clone(), true)).map_or(&[][..], Vec::as_slice);
        let whole = keys.iter().filter(|key| key.is_of(owner));
        let writers = [upgraded.len(), whole.clone().count()];
        let converting: usize = writers.iter().sum();
        // The number of read entries does not show that they are copied: an earlier one may have another permit.
        let is_copied = copied.contains(id) || writers.iter().any(|count| *count >= needed);
        if is_copied || converting == 0 || read.len() + converting < needed {
            continue;
        }
        let Some(&latest) = read.iter().max_by_key(|it| it.entry.number()) else { continue };
        let leases = read.iter().chain(upgraded).map(|it| it.lease).chain(whole.map(|it| it.lease));
        let lease = leases.max().unwrap_or_default();
        shares.push(StoredShare { lease, entry: latest.entry.held_at(0), ..latest.clone() });
        let key = Candidate::of(&StoredLock { value: shared_value().into(), lease, shares: None });
        match owners.iter_mut().find(|known| known.has_owner_of(&key)) {
            Some(known) => known.lease = known.lease.max(lease),
            None => owners.push(key),
        }
    }
}

/// Whether an owner that had the whole lock `earlier` is only a reader in a later witness.
fn has_downgraded(earlier: &[Candidate], (owners, shares): (&[Candidate], &[StoredShare])) -> bool {
    let is_gone = |one: &&Candidate| !owners.iter().any(|later| later.has_owner_of(one));
    earlier.iter().filter(is_gone).any(|one| shares.iter().any(|share| one.is_of(&share.owner)))
}

/// Whether an owner has one of its `earlier` entries only in the other kind among the `later` ones.
pub(crate) fn has_converted(earlier: &[StoredShare], later: &[StoredShare]) -> bool {
    let later: BTreeSet<_> = later.iter().map(StoredShare::id).collect();
    let mut gone = earlier.iter().map(StoredShare::id).filter(|id| !later.contains(id));
    gone.any(|(owner, is_exclusive)| later.contains(&(owner, !is_exclusive)))
}

// Shared locks: these rules decide which readers and permits a rebuilt node gets.
//
// The node gets the entries of all peers, also those that conflict. A node extends no entry while another one conflicts
// with it, so these act like a placeholder.

/// Tells the entries of a lock apart: the owner id, and whether it is the entry of an upgrade.
pub(crate) type ShareId = (Arc<str>, bool);

/// An entry with the permits that it may keep. If it has none of them, it is deleted.
pub(crate) type EndedShare = (ShareId, Vec<u16>);

/// One owner's entry of a shared lock on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredShare {
    pub(crate) owner: Arc<str>,
    pub(crate) entry: Entry,
    pub(crate) permits: PermitNumbers,
    /// The rest of its lease.
    pub(crate) lease: Duration,
}

impl StoredShare {
    pub(crate) fn id(&self) -> ShareId {
        (Arc::clone(&self.owner), self.permits.is_exclusive())
    }
}

/// The entries and permits in a witness that may have been on a quorum of the cluster's `nodes`.
pub(crate) fn share_copies(witness: &[&[StoredShare]], nodes: usize) -> Vec<StoredShare> {
    let unread = nodes - witness.len();
    let merged = |seen: Vec<&StoredShare>| {
        let mut copy = (*seen.first()?).clone();
        for one in &seen {
            copy.permits.merge(&one.permits);
            copy.lease = copy.lease.max(one.lease);
            copy.entry = copy.entry.joined(one.entry);
        }
        let may_be_held = |peers: usize| peers + unread >= majority(nodes);
        let peers = |number: u16| {
            seen.iter().filter(|one| one.permits.numbers.binary_search(&number).is_ok()).count()
        };
        copy.permits.numbers.retain(|number| may_be_held(peers(*number)));
        let has_permits = !copy.permits.numbers.is_empty() || copy.permits.is_exclusive();
        (has_permits && may_be_held(seen.len())).then_some(copy)
    };
    by_owner(witness.iter().copied()).into_values().filter_map(merged).collect()
}

/// The entries of the rebuilt node that the `copies` of a later witness lack, in whole or in part.
pub(crate) fn ended_shares(own: &[StoredShare], copies: &[StoredShare]) -> Vec<EndedShare> {
    let held = by_owner([copies]);
    let ended = |own: &StoredShare| match held.get(&own.id()).and_then(|all| all.first()) {
        Some(copy) if copy.permits.contains(&own.permits) => None,
        copy => Some((own.id(), copy.map_or_default(|it| it.permits.numbers.clone()))),
    };
    own.iter().filter_map(ended).collect()
}

/// The entries of several nodes, with those of the same owner together.
pub(crate) fn by_owner<'a>(
    nodes: impl IntoIterator<Item = &'a [StoredShare]>,
) -> BTreeMap<ShareId, Vec<&'a StoredShare>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for share in nodes.into_iter().flatten() {
        all.entry(share.id()).or_default().push(share);
    }
    all
}

// Gaps: a node may vote, but lack a held lock, since it was stopped or cut off for a while.
//
// Such a node is safe. But if another one fails, the lock has no quorum any more, and its holder can't extend it.

/// The lease of a copy is the rest of the validity, so it is shorter by the drift and the time of the request.
const SHORTER_BY: Duration = Duration::from_secs(1);
const SHORTER_BY_PART: u32 = 20;

/// A node, and the acquisition that it lacks, by its `acquired_at`.
pub(crate) type LackedAcquisition = (usize, u64);

/// An owner with the permits that it has, if the lock is shared.
type OwnerPermits<'a> = (&'a [u8], Option<&'a [u16]>);

/// The nodes that lack a holder that a quorum has, or would lose it earlier. `values` has one lock on all nodes.
pub(crate) fn gaps(values: &[Option<&StoredLock>]) -> BTreeSet<LackedAcquisition> {
    let mut all: BTreeMap<_, (u64, Vec<Duration>)> = BTreeMap::new();
    for (node, lock) in values.iter().enumerate() {
        for (holder, acquired_at, lease) in lock.iter().flat_map(|lock| holders(lock)) {
            let (first, leases) = all
                .entry(holder)
                .or_insert_with(|| (acquired_at, vec![Duration::ZERO; values.len()]));
            (*first, leases[node]) = (acquired_at.min(*first), lease);
        }
    }
    let mut gaps = BTreeSet::new();
    for (acquired_at, leases) in all.into_values() {
        let mut sorted = leases.clone();
        sorted.sort_unstable();
        let of_quorum = sorted[values.len() - majority(values.len())];
        let least = of_quorum.saturating_sub(SHORTER_BY + of_quorum / SHORTER_BY_PART);
        // Another rebuild would only store the placeholder again.
        let is_blocked =
            |node: usize| values[node].is_some_and(|lock| Candidate::of(lock).is_placeholder());
        let lacking = (0..values.len()).filter(|node| leases[*node] < least && !is_blocked(*node));
        gaps.extend(lacking.map(|node| (node, acquired_at)));
    }
    gaps
}

/// Each holder in a value, with its `acquired_at` and its lease.
fn holders(lock: &StoredLock) -> Vec<(OwnerPermits<'_>, u64, Duration)> {
    if let Some(shares) = &lock.shares {
        let entries = shares.iter();
        return entries
            .map(|it| {
                ((it.owner.as_bytes(), Some(&*it.permits.numbers)), it.entry.since(), it.lease)
            })
            .collect();
    }
    let whole = std::str::from_utf8(&lock.value).ok().and_then(Entry::parse);
    let whole = whole.map(|(entry, owner)| (StoredOwner::job(owner.as_bytes()), entry.since()));
    whole.map(|(owner, acquired_at)| ((owner, None), acquired_at, lock.lease)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::names::Resource;
    use crate::protocol::shared::{PermitNumbers, UPGRADABLE_PERMIT};
    use crate::protocol::stored::{Entry, RoundId};

    fn lock(entry: Entry, owner: &str, seconds: u64) -> StoredLock {
        let value = format!("{}{owner}", entry.head()).into_bytes();
        StoredLock { value, lease: Duration::from_secs(seconds), shares: None }
    }

    fn unpinned(owner: &str, number: u64, seconds: u64) -> StoredLock {
        lock(Entry::Unpinned(RoundId::of_client(number, 1)), owner, seconds)
    }

    fn copied(owner: &str, number: u64, seconds: u64) -> StoredLock {
        lock(Entry::Unpinned(RoundId::of_client(number, 1).copied()), owner, seconds)
    }

    fn pinned(owner: &str, (acquired_at, number): (u64, u64), seconds: u64) -> StoredLock {
        lock(Entry::Pinned { number, since: acquired_at }, owner, seconds)
    }

    fn placeholder(seconds: u64) -> StoredLock {
        pinned(StoredOwner::PLACEHOLDER, (0, 0), seconds)
    }

    /// The placeholder with this as the highest sequence number of its owners.
    fn up_to(number: u64, mut placeholder: StoredLock) -> StoredLock {
        let head = Entry::Pinned { number, since: Blocker::Placeholder.acquired_at() }.head_bytes();
        placeholder.value[..head.len()].copy_from_slice(&head);
        placeholder
    }

    /// A placeholder whose last seconds are for a value of this owner.
    fn with_next_owner(seconds: u64, (owner, number): (&str, u64), last: u64) -> StoredLock {
        let (entry, time) = (Entry::Pinned { number, since: number }, Duration::from_secs(last));
        pinned(&NextOwner { entry, owner, time }.placeholder(), (0, number), seconds)
    }

    #[test]
    fn a_placeholder_stands_for_other_owners_only_until_their_leases_end() {
        let (waits, has_it) =
            (with_next_owner(20, ("a", 5), 12), with_next_owner(12, ("a", 5), 12));
        let (a, b) = (unpinned("a", 5, 30), unpinned("b", 6, 15));
        let (waits, has_it, a, b) = (Some(&waits), Some(&has_it), Some(&a), Some(&b));
        for (witness, nodes, expected) in [
            (vec![waits, None], 3, waits.cloned()),
            (vec![waits, a], 3, Some(with_next_owner(30, ("a", 5), 22))),
            (vec![waits, b], 3, Some(up_to(6, with_next_owner(20, ("a", 5), 5)))),
            (vec![has_it, None], 3, Some(pinned("a", (5, 5), 12))),
            (vec![has_it, b], 3, Some(with_next_owner(15, ("b", 6), 3))),
            (vec![waits, None, None, None], 5, None),
            (vec![waits, b, None, None], 5, Some(copied("b", 6, 15))),
        ] {
            assert_eq!(copy(&candidates(&witness, nodes)), expected, "{witness:?}");
        }
    }

    #[test]
    fn a_job_that_finishes_during_a_rebuild_keeps_its_lock() {
        let (runs, finished) =
            (unpinned("a", 5, 9), pinned(&StoredOwner::Finished("a").to_string(), (5, 8), 9));
        let (one, other) = (Some(&runs), Some(&finished));
        let both = candidates(&[one, other, None, None], 5);
        assert_eq!(copy(&both), Some(finished.clone()));
        let later = remaining(&candidates(&[one, None], 3), candidates(&[other, None], 3));
        assert_eq!(copy(&later), Some(finished));
    }

    #[test]
    fn the_copy_covers_each_owner_that_may_have_had_a_quorum() {
        let (a, later_a, b) = (unpinned("a", 5, 9), pinned("a", (5, 8), 3), unpinned("b", 6, 20));
        let (blocked, foreign) =
            (placeholder(30), StoredLock { value: b"a".to_vec(), ..b.clone() });
        let (retry, repeated) =
            (copied("a", 7, 9), lock(Entry::Unpinned(RoundId::of_client(7, 2)), "a", 9));
        let older = lock(Entry::Unpinned(RoundId::new(5, 1)), "a", 9);
        let (a, later_a, b, blocked) = (Some(&a), Some(&later_a), Some(&b), Some(&blocked));
        for (witness, nodes, expected) in [
            (vec![None, None], 3, None),
            (vec![a, None], 3, Some(copied("a", 5, 9))),
            (vec![Some(&older), None], 3, Some(pinned("a", (5, 5), 9))),
            (vec![a, Some(&retry)], 3, Some(copied("a", 7, 9))),
            (vec![a, Some(&repeated)], 3, Some(pinned("a", (5, 7), 9))),
            (vec![a, later_a], 3, Some(pinned("a", (5, 8), 9))),
            (vec![a, b], 3, Some(with_next_owner(20, ("b", 6), 11))),
            (vec![a, blocked], 3, Some(up_to(5, placeholder(30)))),
            (vec![Some(&foreign), None], 3, Some(foreign.clone())),
            (vec![Some(&foreign), a], 3, Some(up_to(u64::MAX, placeholder(20)))),
            (vec![a, None, None], 5, Some(copied("a", 5, 9))),
            (vec![a, None, None, None], 5, None),
            (vec![a, a, b, None], 5, Some(copied("a", 5, 9))),
            (vec![a, blocked, None, None], 5, Some(copied("a", 5, 9))),
            (vec![blocked, blocked, None, None], 5, Some(placeholder(30))),
        ] {
            assert_eq!(copy(&candidates(&witness, nodes)), expected, "{witness:?}");
        }
    }

    #[test]
    fn a_rival_that_tries_again_is_not_in_every_witness() {
        let witness = |locks: [StoredLock; 2]| candidates(&locks.each_ref().map(Some), 3);
        let first = witness([unpinned("holder", 5, 9), unpinned("rival", 6, 9)]);
        let second = witness([pinned("holder", (5, 8), 9), unpinned("rival", 7, 9)]);
        assert_eq!(copy(&remaining(&first, second)), Some(pinned("holder", (5, 8), 9)));
    }

    const ENTRY: Entry = Entry::Pinned { number: 6, since: 5 };

    fn share(numbers: &[u16], seconds: u64) -> StoredShare {
        let total = if numbers.is_empty() { 0 } else { UPGRADABLE_PERMIT };
        let (permits, lease) =
            (PermitNumbers { numbers: numbers.to_vec(), total }, Duration::from_secs(seconds));
        StoredShare { owner: "w".into(), entry: ENTRY, permits, lease }
    }

    fn shared(share: StoredShare) -> StoredLock {
        StoredLock { value: shared_value().into(), lease: share.lease, shares: Some(vec![share]) }
    }

    fn whole(seconds: u64) -> StoredLock {
        StoredLock {
            value: (ENTRY.head() + "w").into(),
            lease: Duration::from_secs(seconds),
            shares: None,
        }
    }

    #[test]
    fn peers_that_have_converted_count_together_with_those_that_have_not() {
        let reader = shared(share(&[7], 9));
        for (writer, expected) in [
            (Some(whole(20)), vec![share(&[7], 20)]),
            (Some(shared(share(&[], 20))), vec![share(&[7], 20)]),
            (None, vec![]),
        ] {
            let witness = [Some(&reader), writer.as_ref(), None, None];
            let (mut owners, mut shares) = (candidates(&witness, 5), Vec::new());
            add_converting(&witness, 5, (&mut owners, &mut shares));
            assert_eq!(copy(&owners).map(|it| it.lease), expected.first().map(|it| it.lease));
            assert_eq!(shares, expected);
        }
    }

    #[test]
    fn an_earlier_reader_with_another_permit_does_not_hide_a_downgrade() {
        let earlier =
            StoredShare { entry: Entry::Pinned { number: 2, since: 2 }, ..share(&[8], 1) };
        let (earlier, reader) = (shared(earlier), shared(share(&[7], 9)));
        for (writer, expected) in [(Some(whole(20)), vec![share(&[7], 20)]), (None, vec![])] {
            let values = [Some(&earlier), Some(&reader), writer.as_ref(), None];
            let witness = Witness::of((&Resource::new("r").unwrap(), &values), &[], 5);
            assert_eq!(witness.shares, expected);
        }
    }

    #[test]
    fn a_conversion_between_two_witnesses_is_no_release() {
        let (read, written) = ([share(&[7], 9)], [share(&[], 9)]);
        let (writer, reader) =
            ([Candidate::of(&whole(9))], [Candidate::of(&shared(share(&[7], 9)))]);
        assert!(has_downgraded(&writer, (&reader, &read)));
        assert!(!has_downgraded(&writer, (&writer, &read)) && !has_downgraded(&writer, (&[], &[])));
        assert!(has_converted(&read, &written) && has_converted(&written, &read));
        assert!(!has_converted(&read, &read) && !has_converted(&read, &[]));
    }
}

#[cfg(test)]
mod gaps_tests {
    use super::*;

    fn lock(owner: &str, seconds: u64) -> StoredLock {
        let value = (Entry::Pinned { number: 8, since: 5 }.head() + owner).into_bytes();
        StoredLock { value, lease: Duration::from_secs(seconds), shares: None }
    }

    #[test]
    fn only_what_a_quorum_has_can_be_missing() {
        let (held, copy, old, rival) =
            (lock("a", 100), lock("a", 98), lock("a", 9), lock("b", 100));
        let held = Some(&held);
        for (values, lacks) in [
            ([held, held, Some(&copy)], false),
            ([held, None, None], false),
            ([held, Some(&old), Some(&old)], false),
            ([held, held, None], true),
            ([held, held, Some(&old)], true),
            ([held, held, Some(&rival)], true),
        ] {
            assert_eq!(gaps(&values), lacks.then_some((2, 5)).into_iter().collect(), "{values:?}");
        }
    }
}
