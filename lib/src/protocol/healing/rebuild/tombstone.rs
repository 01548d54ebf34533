//! *Tombstones*: the record that an owner has released its values of a lock, up to a sequence number.
//!
//! A release leaves one (`tombstone.lua`), unless the node had just its unpinned value: short locks are too many. Its
//! client stores one on the other nodes if a node misses the release (`store_tombstone.lua`). A node refuses the copies
//! and entries that its tombstone covers (`released.lua`), and a rebuild ignores such values on all peers.
//!
//! A single node that waits keeps one of each release, and refuses the reclaims whose tokens it covers.
//!
//! Invariant: a tombstone covers only values that its release would delete, if it arrived at their nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use sha1_smol::Sha1;

use super::{StoredLock, StoredShare, shared_value};
use crate::names::{OwnerId, Resource};
use crate::protocol::op::Op;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::{Entry, RoundId, StoredOwner};

/// The beginning of the keys of all tombstones.
pub(crate) const KEY_PREFIX: &str = "everlock~tombstone:";
/// The least life: three default leases. The memory of a node grows with this time.
pub(crate) const LIFE: Duration = Duration::from_secs(30);

/// What a tombstone says about the values of its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tombstone {
    up_to: u64,
    /// A tombstone that release 0.3.0 has stored covers only the acquisition that began with this sequence number.
    acquired_at: Option<u64>,
}

impl Tombstone {
    /// Reads the value of its key, which is the head of an [entry](Self::entry).
    pub(crate) fn read(value: &[u8]) -> Option<Self> {
        let entry = Entry::of_value(value)?;
        let up_to = entry.number();
        Some(Self {
            up_to,
            acquired_at: Some(entry.since()).filter(|acquired_at| *acquired_at != up_to),
        })
    }

    /// The entry for the tombstone of a release with this sequence number.
    pub(crate) const fn entry(up_to: u64) -> Entry {
        Entry::Pinned { number: up_to, since: up_to }
    }

    /// The entry for the tombstone of a job with a minimum hold. It stops copies, but covers no value: no lock has this
    /// `acquired_at`.
    pub(crate) const fn of_job(up_to: u64) -> Entry {
        Entry::Pinned { number: up_to, since: RoundId::MAX_NUMBER }
    }

    pub(crate) fn covers(self, value: Entry) -> bool {
        value.number() <= self.up_to
            && self.acquired_at.is_none_or(|acquired_at| acquired_at == value.since())
    }
}

/// The operation that stores the tombstone for a release that a node has missed. `None` if it may leave none.
pub(crate) fn tombstone_for(release: &Op) -> Option<Op> {
    let (holder, lock, up_to) = match release {
        Op::Release { lock, owner, up_to, tombstone: true, .. } => {
            (HolderId::of_lock(owner.as_str()), lock, *up_to)
        }
        Op::ReleaseShare { lock, owner, is_upgrade, up_to, tombstone: true, .. } => {
            (HolderId::of_entry(owner.as_str(), *is_upgrade), lock, *up_to)
        }
        _ => return None,
    };
    Some(Op::StoreTombstone { key: holder.key(lock), up_to })
}

/// The owner of the whole lock, or of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HolderId<'a> {
    /// `w` for the whole lock. Entries have the letter of their field (`holders.lua`).
    kind: char,
    owner: &'a str,
}

impl<'a> HolderId<'a> {
    /// The owner of an entry with these permits, or else of the whole lock.
    pub(crate) fn of(owner: &'a str, share: Option<&PermitNumbers>) -> Self {
        share.map_or(Self::of_lock(owner), |permits| Self::of_entry(owner, permits.is_exclusive()))
    }

    pub(crate) const fn of_lock(owner: &'a str) -> Self {
        Self { kind: 'w', owner }
    }

    pub(crate) const fn of_entry(owner: &'a str, is_exclusive: bool) -> Self {
        Self { kind: if is_exclusive { 'x' } else { 's' }, owner }
    }

    /// The release of its values up to a sequence number, for a node that has missed that.
    pub(crate) fn release(self, lock: &Resource, up_to: u64) -> Op {
        let (lock, owner) = (lock.clone(), OwnerId::unchecked(self.owner));
        let (is_upgrade, publish, tombstone) = (self.kind == 'x', true, true);
        if self.kind == 'w' {
            return Op::Release { lock, owner, up_to, publish, tombstone };
        }
        Op::ReleaseShare { lock, owner, is_upgrade, up_to, publish, tombstone }
    }

    /// The key of its tombstone.
    pub(crate) fn key(self, lock: &Resource) -> Resource {
        let (lock, Self { kind, owner }) = (lock.as_str(), self);
        let hash = Sha1::from(format!("{} {lock}{kind}{owner}", lock.len())).digest();
        Resource::new(format!("{KEY_PREFIX}{hash}")).expect("its length is fixed")
    }
}

fn of_share(share: &StoredShare) -> (HolderId<'_>, Entry) {
    (HolderId::of_entry(&share.owner, share.permits.is_exclusive()), share.entry)
}

/// `None` for a shared lock, a placeholder, and the value of another Redlock client.
fn of_whole(lock: &StoredLock) -> Option<(HolderId<'_>, Entry)> {
    let (entry, owner) = Entry::parse(std::str::from_utf8(&lock.value).ok()?)?;
    let owner = if let StoredOwner::Finished(job) = StoredOwner::of(owner) { job } else { owner };
    (!lock.may_have_shares()).then_some((HolderId::of_lock(owner), entry))
}

/// The owners of a value or of its entries.
pub(crate) fn holders(lock: &StoredLock) -> impl Iterator<Item = (HolderId<'_>, Entry)> {
    lock.shares.iter().flatten().map(of_share).chain(of_whole(lock))
}

fn is_covered((holder, entry): (HolderId<'_>, Entry), by: &[(HolderId<'_>, Tombstone)]) -> bool {
    by.iter().any(|(of, tombstone)| tombstone.covers(entry) && *of == holder)
}

/// The releases that a peer with this value has missed.
pub(crate) fn missed_releases(
    name: &Resource,
    lock: &StoredLock,
    tombstones: &[(HolderId<'_>, Tombstone)],
) -> Vec<Op> {
    let released = holders(lock).filter(|value| is_covered(*value, tombstones));
    released.map(|(holder, entry)| holder.release(name, entry.number())).collect()
}

/// The holders in a witness with an acquisition that some peers lack. Only these can have a tombstone that matters.
pub(crate) fn doubted<'a>(witness: &[Option<&'a StoredLock>]) -> Vec<HolderId<'a>> {
    let mut peers: BTreeMap<_, usize> = BTreeMap::new();
    for lock in witness.iter().flatten() {
        for (holder, entry) in holders(lock) {
            *peers.entry((holder, entry.since())).or_default() += 1;
        }
    }
    peers.retain(|_, count| *count < witness.len());
    let mut holders: Vec<_> = peers.into_keys().map(|(holder, _)| holder).collect();
    holders.dedup();
    holders
}

/// The value of a peer without what these tombstones cover.
pub(crate) fn without_released(
    lock: &StoredLock,
    tombstones: &[(HolderId<'_>, Tombstone)],
) -> Option<StoredLock> {
    if of_whole(lock).is_some_and(|value| is_covered(value, tombstones)) {
        return None;
    }
    let mut rest = lock.clone();
    let Some(shares) = rest.shares.as_mut().filter(|all| !all.is_empty()) else {
        return Some(rest);
    };
    shares.retain(|share| !is_covered(of_share(share), tombstones));
    // A placeholder may stand for other owners.
    (!shares.is_empty() || lock.value != shared_value().as_bytes()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: Entry = Entry::Pinned { number: 8, since: 5 };
    const DELETED: Tombstone = Tombstone { up_to: 8, acquired_at: Some(5) };

    fn whole(owner: &str, acquired_at: u64, number: u64) -> StoredLock {
        let value = (Entry::Pinned { number, since: acquired_at }.head() + owner).into_bytes();
        StoredLock { value, lease: LIFE, shares: None }
    }

    fn with_entries(value: Vec<u8>, owners: &[&str]) -> StoredLock {
        let share = |owner: &&str| StoredShare {
            owner: (*owner).into(),
            entry: LAST,
            permits: PermitNumbers { numbers: vec![1], total: 2 },
            lease: LIFE,
        };
        StoredLock { value, lease: LIFE, shares: Some(owners.iter().map(share).collect()) }
    }

    fn shared(owners: &[&str]) -> StoredLock {
        with_entries(shared_value().into_bytes(), owners)
    }

    #[test]
    fn a_tombstone_of_an_earlier_release_covers_only_its_acquisition_up_to_its_number() {
        let tombstones = [(HolderId::of_lock("a"), DELETED)];
        for released in [whole("a", 5, 8), whole("a", 5, 5)] {
            assert_eq!(without_released(&released, &tombstones), None);
        }
        let foreign = StoredLock { value: b"a".to_vec(), lease: LIFE, shares: None };
        for kept in [whole("a", 5, 9), whole("a", 6, 6), whole("b", 5, 8), shared(&["a"]), foreign]
        {
            assert_eq!(without_released(&kept, &tombstones), Some(kept));
        }
    }

    #[test]
    fn a_tombstone_covers_each_acquisition_of_its_owner_up_to_its_number() {
        let missed = Tombstone { up_to: 8, acquired_at: None };
        assert_eq!(Tombstone::read(&Tombstone::entry(8).head_bytes()), Some(missed));
        let (name, tombstones) = (Resource::new("r").unwrap(), [(HolderId::of_lock("a"), missed)]);
        let finished = StoredOwner::Finished("a").to_string();
        for released in [whole("a", 5, 7), whole("a", 7, 7), whole(&finished, 2, 7)] {
            assert_eq!(without_released(&released, &tombstones), None);
            let release = HolderId::of_lock("a").release(&name, 7);
            assert_eq!(missed_releases(&name, &released, &tombstones), [release]);
        }
        for kept in [whole("a", 5, 9), whole("b", 5, 8), shared(&["a"])] {
            assert_eq!(missed_releases(&name, &kept, &tombstones), []);
        }
    }

    #[test]
    fn a_shared_lock_ends_with_its_last_entry_and_a_placeholder_stays() {
        let tombstones =
            [(HolderId::of_entry("a", false), DELETED), (HolderId::of_entry("b", true), DELETED)];
        let placeholder =
            |owners| with_entries(whole(StoredOwner::PLACEHOLDER, 0, 8).value, owners);
        for (lock, rest) in [
            (shared(&["a"]), None),
            (shared(&["a", "b"]), Some(shared(&["b"]))),
            (placeholder(&["a"]), Some(placeholder(&[]))),
        ] {
            assert_eq!(without_released(&lock, &tombstones), rest);
        }
    }

    #[test]
    fn holders_that_all_peers_have_are_not_looked_up() {
        let (a, later, both, one) =
            (whole("a", 5, 5), whole("a", 5, 8), shared(&["a", "b"]), shared(&["a"]));
        assert_eq!(doubted(&[Some(&a), Some(&later)]), []);
        assert_eq!(doubted(&[Some(&a), Some(&whole("a", 8, 8))]), [HolderId::of_lock("a")]);
        assert_eq!(doubted(&[Some(&a), None]), [HolderId::of_lock("a")]);
        assert_eq!(doubted(&[Some(&both), Some(&one)]), [HolderId::of_entry("b", false)]);
    }
}
