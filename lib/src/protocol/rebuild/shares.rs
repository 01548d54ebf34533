//! Decides which readers and permits a rebuilt node gets.
//!
//! It gets the entries of all peers, also those that conflict. A node extends no entry while another one conflicts
//! with it, so these act like a placeholder.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::entry::Entry;
use crate::protocol::vote::majority;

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

/// The entries and permits in a witness that may have been on a quorum of the cluster's `nodes`.
pub(crate) fn copies(witness: &[&[StoredShare]], nodes: usize) -> Vec<StoredShare> {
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
pub(crate) fn ended(own: &[StoredShare], copies: &[StoredShare]) -> Vec<EndedShare> {
    let held = by_owner([copies]);
    let ended = |own: &StoredShare| match held.get(&own.id()).and_then(|all| all.first()) {
        Some(copy) if copy.permits.contains(&own.permits) => None,
        copy => Some((own.id(), copy.map_or_default(|it| it.permits.numbers.clone()))),
    };
    own.iter().filter_map(ended).collect()
}
