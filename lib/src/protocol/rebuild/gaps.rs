//! Finds the nodes that vote, but lack a held lock, since they were stopped or cut off for a while.
//!
//! Such a node is safe. But if another one fails, the lock has no quorum any more, and its holder can't extend it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Candidate, StoredLock};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::Entry;
use crate::protocol::vote::majority;

/// The lease of a copy is the rest of the validity, so it is shorter by the drift and the time of the request.
const SHORTER_BY: Duration = Duration::from_secs(1);
const SHORTER_BY_PART: u32 = 20;

/// A node, and the acquisition that it lacks, by its `acquired_at`.
pub(crate) type LackedAcquisition = (usize, u64);

/// An owner with the permits that it has, if the lock is shared.
type OwnerPermits<'a> = (&'a [u8], Option<&'a [u16]>);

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

#[cfg(test)]
mod tests {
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
