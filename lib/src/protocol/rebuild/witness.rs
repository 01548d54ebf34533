//! Joins the values that the peers of a rebuild have for one lock.

use super::conversions::{add_converting, has_downgraded};
use super::shares;
use super::shares::StoredShare;
use super::tombstone::{HolderId, Tombstone, missed_releases, without_released};
use super::{Candidate, StoredLock, candidates, copy};
use crate::names::Resource;
use crate::protocol::op::Op;

/// Those who may hold a lock, by one read of it from each peer.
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
        let (mut owners, mut shares) = (candidates(values, nodes), shares::copies(&entries, nodes));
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
