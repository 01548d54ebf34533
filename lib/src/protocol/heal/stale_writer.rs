//! Decides how a reader or a permit ends a [stale](crate::protocol::stored::stale) writer that is in its way.
//!
//! A cutoff shows that the write lock has ended, but not how. A downgrade may have reached only some nodes. Its owner
//! then relies on the read entry on these, and on the writer on the others.
//!
//! Invariant: a writer is deleted only if a quorum shows no read entry that may have replaced it.

use std::sync::Arc;
use std::time::Duration;

use crate::names::{OwnerId, Resource};
use crate::protocol::op::Op;
use crate::protocol::rebuild::shares::StoredShare;
use crate::protocol::rebuild::{StoredLock, shared_value};
use crate::protocol::shared::{Access, Take, UPGRADABLE_PERMIT};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::{Entry, RoundId};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::majority;

/// A reader or a permit whose cutoff a quorum has confirmed.
#[derive(Clone, Copy)]
pub(crate) struct Blocked<'a> {
    pub(crate) lock: &'a Resource,
    pub(crate) holder: &'a OwnerId,
    pub(crate) cutoff: u64,
}

/// The key of a whole lock, or the entry of an upgrade.
struct Writer<'a> {
    owner: &'a str,
    entry: Entry,
    is_upgrade: bool,
}

fn entries(stored: &StoredLock) -> impl Iterator<Item = &StoredShare> {
    stored.shares.iter().flatten()
}

fn reader<'a>(stored: &'a StoredLock, owner: &str) -> Option<&'a StoredShare> {
    entries(stored).find(|it| *it.owner == *owner && !it.permits.is_exclusive())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::shared::PermitNumbers;

    const LEASE: Duration = Duration::from_secs(9);

    /// `W`: a writer since 5, `N`: one after the cutoff, `U`: an upgrade since 5, `h`: the holder, `d`: a reader after the
    /// writer, `e`: one from before it, `c`: a reader's unpinned entry, `-`: nothing.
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
