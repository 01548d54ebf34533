//! The holders of a shared lock, from the entries that the nodes have.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::rebuild::shares::{StoredShare, by_owner};
use crate::protocol::shared::PermitNumbers;

/// An owner whose entry is on a quorum of nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShareHolder {
    pub(crate) owner: Arc<str>,
    pub(crate) permits: PermitNumbers,
    /// When it was first acquired, by the token clock.
    pub(crate) acquired_at: u64,
    /// The time until no quorum has it, unless it is extended.
    pub(crate) remaining: Duration,
}

/// The holders by the entries of the nodes that have answered, the longest first.
pub(crate) fn holders<'a>(
    nodes: impl IntoIterator<Item = &'a [StoredShare]>,
    quorum: usize,
) -> Vec<ShareHolder> {
    let holder = |mut seen: Vec<&StoredShare>| {
        let support =
            |one: &&StoredShare| seen.iter().filter(|it| it.permits.contains(&one.permits)).count();
        let agreed = seen.iter().copied().find(|one| support(one) >= quorum)?;
        seen.sort_unstable_by_key(|one| std::cmp::Reverse(one.lease));
        Some(ShareHolder {
            owner: Arc::clone(&agreed.owner),
            permits: agreed.permits.clone(),
            acquired_at: seen.iter().map(|one| one.entry.since()).min()?,
            remaining: seen.get(quorum - 1)?.lease,
        })
    };
    let mut holders: Vec<_> = by_owner(nodes).into_values().filter_map(holder).collect();
    holders.sort_by_key(|holder| holder.acquired_at);
    holders
}
