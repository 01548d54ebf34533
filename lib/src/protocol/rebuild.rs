//! Decides which value a rebuilt node gets for a lock, from the values on its peers.
//!
//! A *witness* is one read of the lock from each peer, after the new generation was announced there. The peers
//! share a node with every quorum. So a lock that is valid by a vote of the old server is in every witness.
//!
//! Invariant: the node keeps each lock that was in all witnesses, for at least the rest of its lease.

pub(crate) mod conversions;
pub(crate) mod gaps;
pub(crate) mod shares;
pub(crate) mod tombstone;
pub(crate) mod witness;

use std::time::Duration;

use self::shares::StoredShare;
use super::stored::codes::StoredOwner;
use super::stored::entry::Entry;
use super::stored::heir::NextOwner;
use super::vote::majority;
use crate::protocol::vote::blocker::Blocker;

/// The time between the two passes of a rebuild. Attempts that fail are undone within it, so their copies can be deleted.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::stored::entry::RoundId;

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
}
