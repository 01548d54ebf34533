//! Lets a rebuild take an owner's read and write entries for one acquisition.
//!
//! A downgrade replaces the writer's key or entry by a read entry, and an upgrade does the reverse. Each node converts
//! at its own time, so the peers may differ, and so may two witnesses.
//!
//! Invariant: if an owner had a lock of either kind on a quorum all the time, the rebuilt node keeps writers out.

use std::collections::BTreeSet;

use super::shares::{StoredShare, by_owner};
use super::{Candidate, StoredLock, shared_value};
use crate::protocol::vote::majority;

/// Adds the readers that have had a quorum only together with the peers on which they are writers.
pub(crate) fn add_converting(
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
pub(crate) fn has_downgraded(
    earlier: &[Candidate],
    (owners, shares): (&[Candidate], &[StoredShare]),
) -> bool {
    let is_gone = |one: &&Candidate| !owners.iter().any(|later| later.has_owner_of(one));
    earlier.iter().filter(is_gone).any(|one| shares.iter().any(|share| one.is_of(&share.owner)))
}

/// Whether an owner has one of its `earlier` entries only in the other kind among the `later` ones.
pub(crate) fn has_converted(earlier: &[StoredShare], later: &[StoredShare]) -> bool {
    let later: BTreeSet<_> = later.iter().map(StoredShare::id).collect();
    let mut gone = earlier.iter().map(StoredShare::id).filter(|id| !later.contains(id));
    gone.any(|(owner, is_exclusive)| later.contains(&(owner, !is_exclusive)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::names::Resource;
    use crate::protocol::rebuild::witness::Witness;
    use crate::protocol::rebuild::{candidates, copy};
    use crate::protocol::shared::{PermitNumbers, UPGRADABLE_PERMIT};
    use crate::protocol::stored::entry::Entry;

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
