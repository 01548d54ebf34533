//! Decides who holds a lock, from what the nodes have, for lists and revocations.
//!
//! Invariant: an owner is left out only if it can't have the lock on a quorum, also if all nodes that were not read
//! have it.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::protocol::shared::UPGRADABLE_PERMIT;
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::Entry;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::vote::majority;

/// Identifies one acquisition of a lock, for [`Redlock::revoke`](crate::Redlock::revoke). It is no secret, and no
/// fencing token. Its text can be parsed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Acquisition(pub(crate) u64);

impl fmt::Display for Acquisition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016}", self.0)
    }
}

/// How a lock in a [list](crate::Redlock::list) is held. Its text is the name in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
#[non_exhaustive]
pub enum ListedKind {
    /// By one owner alone.
    Exclusive,
    /// By [readers](crate::AcquireOptions::shared).
    Shared,
    /// By owners of [permits](crate::AcquireOptions::permits).
    Permits,
    /// By a job that has ended. The lock stays for its [`min_hold`](crate::AcquireOptions::min_hold).
    Finished,
    /// By nobody, but [placeholders](crate::operator::Leftover::is_placeholder) block it. One holder without an acquisition stands
    /// for them.
    Placeholder,
    /// By nobody, but nodes have [leftovers](crate::operator::Leftover). Only
    /// [`list_with_leftovers`](crate::Redlock::list_with_leftovers) shows this kind.
    Leftover,
}

impl ListedKind {
    /// The kind of an entry with this owner and total, which is zero for an ordinary lock.
    pub(crate) fn of(owner: &str, total: u16) -> Self {
        match total {
            0 if StoredOwner::is_finished(owner) => Self::Finished,
            0 => Self::Exclusive,
            UPGRADABLE_PERMIT => Self::Shared,
            _ => Self::Permits,
        }
    }
}

/// One lock on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    /// In the order of their ids, each once.
    pub(crate) holders: Vec<SeenHolder>,
    /// The length of its queue, or the number of clients that listen for its release if that is higher.
    pub(crate) waiters: u32,
}

impl Seen {
    /// An owner that has upgraded may have two entries. The later one stands for both.
    pub(crate) fn new(mut holders: Vec<SeenHolder>, waiters: u32) -> Self {
        holders.sort_unstable_by(|one, other| {
            (&one.owner, other.acquired_at()).cmp(&(&other.owner, one.acquired_at()))
        });
        holders.dedup_by(|earlier, later| {
            let is_same = earlier.owner == later.owner;
            if is_same {
                later.remaining = later.remaining.max(earlier.remaining);
            }
            is_same
        });
        Self { holders, waiters }
    }
}

/// An owner on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SeenHolder {
    pub(crate) owner: String,
    pub(crate) kind: ListedKind,
    /// The total that it has asked for; zero for an ordinary lock.
    pub(crate) total: u16,
    /// How many permits it has; zero for an ordinary lock.
    pub(crate) permits: u32,
    /// `None` if another Redlock client wrote the key.
    pub(crate) entry: Option<Entry>,
    /// `None` if the key never expires.
    pub(crate) remaining: Option<Duration>,
    pub(crate) is_revoked: bool,
}

impl SeenHolder {
    /// Reads the value of a lock's key.
    pub(crate) fn of(
        value: &str,
        remaining: Option<Duration>,
        is_revoked: bool,
        total: u16,
    ) -> Self {
        let entry = Entry::parse(value);
        let owner = entry.map_or(value, |(_, owner)| owner).to_owned();
        let kind = ListedKind::of(&owner, total);
        let entry = entry.map(|(entry, _)| entry);
        Self { owner, kind, total, permits: 0, entry, remaining, is_revoked }
    }

    pub(crate) fn acquired_at(&self) -> Option<u64> {
        self.entry.map(Entry::since)
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        self.acquired_at().map(Blocker::of) == Some(Blocker::Placeholder)
    }
}

/// An owner, on each node that has it.
#[derive(Clone, Debug)]
pub(crate) struct Owner<'a> {
    pub(crate) id: &'a str,
    pub(crate) copies: Vec<&'a SeenHolder>,
}

impl Owner<'_> {
    /// When it took the lock on each node. These differ if it has repeated its request.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.copies.iter().filter_map(|copy| copy.acquired_at())
    }

    /// The sequence number that most nodes have, or the lowest of those. A node that has missed a release keeps an
    /// older one.
    pub(crate) fn acquired_at(&self) -> Option<u64> {
        let others = |number: u64| self.numbers().filter(|other| *other != number).count();
        self.numbers().min_by_key(|number| (others(*number), *number))
    }

    /// The longest of its leases; `None` if one never ends.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        self.copies.iter().try_fold(Duration::ZERO, |most, copy| Some(most.max(copy.remaining?)))
    }

    pub(crate) fn is_revoked(&self) -> bool {
        2 * self.copies.iter().filter(|copy| copy.is_revoked).count() > self.copies.len()
    }
}

/// Whether these nodes have the same acquisitions, so that other nodes can't change the result.
pub(crate) fn is_unanimous(seen: &[&Seen]) -> bool {
    let is_same = |one: &SeenHolder, other: &SeenHolder| {
        (&one.owner, one.acquired_at(), one.is_revoked)
            == (&other.owner, other.acquired_at(), other.is_revoked)
    };
    seen.windows(2).all(|pair| {
        let (one, other) = (&pair[0].holders, &pair[1].holders);
        one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
    })
}

/// The owners that may hold the lock, by some of the cluster's `nodes`. The earliest is first.
pub(crate) fn owners<'a>(seen: &[&'a Seen], nodes: usize) -> Vec<Owner<'a>> {
    let mut all: Vec<_> = seen.iter().flat_map(|node| &node.holders).collect();
    // A placeholder stands for any owner.
    let placeholders = all.extract_if(.., |one| one.is_placeholder()).count();
    let unknown = nodes - seen.len() + placeholders;
    all.sort_by_key(|one| &one.owner);
    let same = all.chunk_by(|one, other| one.owner == other.owner);
    let mut owners: Vec<_> = same
        .filter(|copies| copies.len() + unknown >= majority(nodes))
        .map(|copies| Owner { id: &copies[0].owner, copies: copies.to_vec() })
        .collect();
    owners.sort_by_key(Owner::acquired_at);
    owners
}

/// The limit of a semaphore: the lowest total that these owners of permits have asked for.
pub(crate) fn limit(owners: &[Owner<'_>]) -> Option<u16> {
    owners.iter().filter_map(present_permits).map(|present| present.total).min()
}

/// The permits of a semaphore that these owners have together.
pub(crate) fn permits_taken(owners: &[Owner<'_>]) -> u32 {
    owners.iter().filter_map(present_permits).map(|present| present.permits).sum()
}

/// An owner's entry in a semaphore. A node that has missed a release may have an earlier one, which does not count.
fn present_permits<'a>(owner: &Owner<'a>) -> Option<&'a SeenHolder> {
    let acquired_at = owner.acquired_at();
    let present = owner.copies.iter().find(|copy| copy.acquired_at() == acquired_at)?;
    (present.kind == ListedKind::Permits).then_some(present)
}

/// The placeholders of all nodes, as one owner.
pub(crate) fn placeholders<'a>(seen: &[&'a Seen]) -> Option<Owner<'a>> {
    let all = seen.iter().flat_map(|node| &node.holders);
    let copies: Vec<_> = all.filter(|one| one.is_placeholder()).collect();
    (!copies.is_empty()).then_some(Owner { id: StoredOwner::PLACEHOLDER, copies })
}

/// All that the nodes have besides the [`owners`]. The placeholders are first.
pub(crate) fn leftovers<'a>(seen: &[&'a Seen], nodes: usize) -> Vec<Owner<'a>> {
    let holding: BTreeSet<_> = owners(seen, nodes).iter().map(|owner| owner.id).collect();
    let mut all: Vec<_> = seen.iter().flat_map(|node| &node.holders).collect();
    all.retain(|one| !one.is_placeholder() && !holding.contains(&*one.owner));
    all.sort_by_key(|one| &one.owner);
    let same = all.chunk_by(|one, other| one.owner == other.owner);
    let others = same.map(|copies| Owner { id: &copies[0].owner, copies: copies.to_vec() });
    placeholders(seen).into_iter().chain(others).collect()
}

/// Whether too few of these nodes are free for a writer.
pub(crate) fn is_blocked(seen: &[&Seen], nodes: usize) -> bool {
    seen.iter().filter(|node| node.holders.is_empty()).count() < majority(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a node that was read: `-` is free, `?` has a placeholder, and a digit is an owner.
    fn seen(read: &str) -> Vec<Seen> {
        let node = |char: char| {
            let acquired_at = char
                .to_digit(10)
                .map_or(Blocker::Placeholder.acquired_at(), |it| 10 + u64::from(it));
            let value =
                format!("{}{char}", Entry::Pinned { number: 20, since: acquired_at }.head());
            let holder = SeenHolder::of(&value, None, false, 0);
            Seen { holders: Vec::from_iter((char != '-').then_some(holder)), ..Seen::default() }
        };
        read.chars().map(node).collect()
    }

    fn found(read: &str, nodes: usize) -> String {
        owners(&seen(read).iter().collect::<Vec<_>>(), nodes).iter().map(|owner| owner.id).collect()
    }

    #[test]
    fn each_value_is_of_an_owner_or_a_leftover() {
        for (read, expected, blocks) in [
            ("11-", "", true),
            ("1--", "1", false),
            ("211", "2", true),
            ("123", "123", true),
            ("1?-", "?", true),
            ("??-", "??", true),
            ("?--", "?", false),
        ] {
            let seen = seen(read);
            let seen: Vec<_> = seen.iter().collect();
            let left = leftovers(&seen, 3);
            let left: String = left.iter().flat_map(|it| &it.copies).map(|it| &*it.owner).collect();
            assert_eq!((&*left, is_blocked(&seen, 3)), (expected, blocks), "{read}");
        }
    }

    #[test]
    fn a_node_that_has_missed_a_release_does_not_date_the_next_acquisition() {
        let [old, new] = [11, 17].map(|acquired_at| {
            let value = format!("{}owner", Entry::Pinned { number: 20, since: acquired_at }.head());
            Seen::new(vec![SeenHolder::of(&value, None, false, 0)], 0)
        });
        assert!(!is_unanimous(&[&old, &new]));
        assert_eq!(owners(&[&old, &new, &new], 3)[0].acquired_at(), Some(17));
        assert_eq!(owners(&[&new, &old, &old], 3)[0].acquired_at(), Some(11));
    }

    #[test]
    fn the_limit_is_the_lowest_total_of_the_present_acquisitions() {
        let holder = |owner: &str, since, total| {
            let value = format!("{}{owner}", Entry::Pinned { number: 20, since }.head());
            SeenHolder::of(&value, None, false, total)
        };
        let stale = Seen::new(vec![holder("a", 11, 2)], 0);
        let present = Seen::new(vec![holder("a", 17, 5), holder("b", 18, 3)], 0);
        assert_eq!(limit(&owners(&[&stale, &present, &present], 3)), Some(3));
        for total in [0, UPGRADABLE_PERMIT] {
            let other = Seen::new(vec![holder("a", 11, total)], 0);
            assert_eq!(limit(&owners(&[&other], 1)), None);
        }
    }

    #[test]
    fn an_owner_counts_if_it_may_have_a_quorum() {
        for (read, nodes, expected) in [
            ("11-", 3, "1"),
            ("1--", 3, ""),
            ("1-", 3, "1"),
            ("1?-", 3, "1"),
            ("211", 3, "1"),
            ("21", 3, "12"),
            ("123", 3, ""),
            ("1122", 5, "12"),
            ("1---", 5, ""),
        ] {
            assert_eq!(found(read, nodes), expected, "{read} of {nodes}");
        }
    }
}
