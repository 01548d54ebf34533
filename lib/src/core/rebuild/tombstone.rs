//! *Tombstones*: they show a rebuild that a lock was released, although a peer still has it.
//!
//! A node may miss a release for good, if the client ends before the node is back. Rebuilds would spread that value,
//! and block the next holder on more nodes. So a release leaves the entry that it deletes under a key of its own
//! (`tombstone.lua`). It does so only for locks that were extended: short ones are too many.
//!
//! Invariant: a rebuild ignores only values that the release would delete, if it arrived at their peers.

use std::collections::BTreeMap;
use std::time::Duration;

use sha1_smol::Sha1;

use super::shares::StoredShare;
use super::{StoredLock, shared_value};
use crate::core::names::Resource;
use crate::core::stored::entry::Entry;

/// The beginning of the keys of all tombstones.
pub(crate) const KEY_PREFIX: &str = "everlock~tombstone:";
/// Three default leases. The memory of a node grows with this time.
pub(crate) const LIFE: Duration = Duration::from_secs(30);

/// The owner of the whole lock, or of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Holder<'a> {
    /// `w` for the whole lock. Entries have the letter of their field (`holders.lua`).
    kind: char,
    owner: &'a str,
}

impl<'a> Holder<'a> {
    pub(crate) const fn of_lock(owner: &'a str) -> Self {
        Self { kind: 'w', owner }
    }

    pub(crate) const fn of_entry(owner: &'a str, is_exclusive: bool) -> Self {
        Self { kind: if is_exclusive { 'x' } else { 's' }, owner }
    }

    /// The key of its tombstone.
    pub(crate) fn key(self, lock: &Resource) -> Resource {
        let (lock, Self { kind, owner }) = (lock.as_str(), self);
        let hash = Sha1::from(format!("{} {lock}{kind}{owner}", lock.len())).digest();
        Resource::new(format!("{KEY_PREFIX}{hash}")).expect("its length is fixed")
    }
}

fn of_share(share: &StoredShare) -> (Holder<'_>, Entry) {
    (Holder::of_entry(&share.owner, share.slots.is_exclusive()), share.entry)
}

/// `None` for a shared lock, a placeholder, and the value of another Redlock client.
fn of_whole(lock: &StoredLock) -> Option<(Holder<'_>, Entry)> {
    let (entry, owner) = Entry::parse(std::str::from_utf8(&lock.value).ok()?)?;
    (!lock.may_have_shares()).then_some((Holder::of_lock(owner), entry))
}

/// The holders in a witness that some peers lack. Only these can have a tombstone that matters.
pub(crate) fn doubted<'a>(witness: &[Option<&'a StoredLock>]) -> Vec<Holder<'a>> {
    let mut peers: BTreeMap<_, usize> = BTreeMap::new();
    for lock in witness.iter().flatten() {
        for (holder, _) in lock.shares.iter().flatten().map(of_share).chain(of_whole(lock)) {
            *peers.entry(holder).or_default() += 1;
        }
    }
    peers.retain(|_, count| *count < witness.len());
    peers.into_keys().collect()
}

/// The value of a peer without what these tombstones cover.
pub(crate) fn without_released(
    lock: &StoredLock,
    tombstones: &[(Holder<'_>, Entry)],
) -> Option<StoredLock> {
    let is_released = |(holder, entry): (Holder<'_>, Entry)| {
        tombstones.iter().any(|(of, last)| {
            last.since() == entry.since() && last.number() >= entry.number() && *of == holder
        })
    };
    if of_whole(lock).is_some_and(is_released) {
        return None;
    }
    let mut rest = lock.clone();
    let Some(shares) = rest.shares.as_mut().filter(|all| !all.is_empty()) else {
        return Some(rest);
    };
    shares.retain(|share| !is_released(of_share(share)));
    // A placeholder may stand for other owners.
    (!shares.is_empty() || lock.value != shared_value().as_bytes()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::shared::Slots;
    use crate::core::stored::codes::StoredOwner;

    const LAST: Entry = Entry::Held { number: 8, since: 5 };

    fn whole(owner: &str, since: u64, number: u64) -> StoredLock {
        let value = (Entry::Held { number, since }.head() + owner).into_bytes();
        StoredLock { value, lease: LIFE, shares: None }
    }

    fn with_entries(value: Vec<u8>, owners: &[&str]) -> StoredLock {
        let share = |owner: &&str| StoredShare {
            owner: (*owner).into(),
            entry: LAST,
            slots: Slots { numbers: vec![1], total: 2 },
            lease: LIFE,
        };
        StoredLock { value, lease: LIFE, shares: Some(owners.iter().map(share).collect()) }
    }

    fn shared(owners: &[&str]) -> StoredLock {
        with_entries(shared_value().into_bytes(), owners)
    }

    #[test]
    fn a_tombstone_covers_only_its_acquisition_up_to_its_number() {
        let tombstones = [(Holder::of_lock("a"), LAST)];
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
    fn a_shared_lock_ends_with_its_last_entry_and_a_placeholder_stays() {
        let tombstones =
            [(Holder::of_entry("a", false), LAST), (Holder::of_entry("b", true), LAST)];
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
        assert_eq!(doubted(&[Some(&a), None]), [Holder::of_lock("a")]);
        assert_eq!(doubted(&[Some(&both), Some(&one)]), [Holder::of_entry("b", false)]);
    }
}
