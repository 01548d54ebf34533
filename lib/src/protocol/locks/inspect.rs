//! Decides what operators see of a lock and what a release by force deletes, from the answers of the nodes.
//!
//! [`Ending`] plans a release by force. [`LockState`] and [`ShareHolder`] are the results of an inspection. For lists
//! and revocations, [`owners`] finds the holders in what was [`Seen`] on each node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::healing::rebuild::{StoredShare, by_owner};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::shared::{PermitNumbers, UPGRADABLE_PERMIT};
use crate::protocol::stored::{Entry, NextOwner, StoredOwner};
use crate::protocol::vote::{Blocker, Vote, majority};
use crate::time::micros;

/// What a release by force ends under one key.
///
/// Invariant: the release deletes only acquisitions that its first reading has shown, and never the next holder's.
#[derive(Debug)]
pub(crate) struct Ending {
    /// The owners of the first reading. A job stays the same owner when it finishes.
    jobs: BTreeSet<Vec<u8>>,
    /// The placeholders of the first reading.
    placeholders: BTreeSet<String>,
    /// Later acquisitions have a higher sequence number, once a quorum has recorded this one.
    pub(crate) number: u64,
    /// A higher sequence number is from a wrong clock, or stands for another Redlock client. No node may record it.
    most: u64,
}

impl Ending {
    /// Ends what these nodes have, except for acquisitions after `latest`. `present` is the token clock before they
    /// were read.
    pub(crate) fn of(seen: &[&Seen], present: u64, latest: Option<u64>) -> Self {
        let most = present.saturating_add(micros(TOKEN_LEAD));
        let (jobs, placeholders) = Default::default();
        let mut ending = Self { jobs, placeholders, number: present, most };
        for one in seen.iter().flat_map(|node| &node.holders) {
            if latest.is_some() && one.acquired_at() > latest {
                continue;
            }
            if one.is_placeholder() {
                ending.placeholders.insert(one.owner.clone());
                // The next owner may take its placeholder meanwhile.
                ending.jobs.extend(
                    NextOwner::of(&one.owner).map(|next_owner| job(next_owner.owner).to_vec()),
                );
            } else {
                ending.jobs.insert(job(&one.owner).to_vec());
            }
            let number = one.entry.map(Entry::number).filter(|number| *number <= most);
            ending.number = ending.number.max(number.unwrap_or_default());
        }
        ending
    }

    /// The releases for what these nodes still have of it.
    pub(crate) fn targets(&self, seen: &[&Seen]) -> Vec<Target> {
        let all = || seen.iter().flat_map(|node| &node.holders);
        let is_later = |one: &&SeenHolder| {
            one.acquired_at()
                .is_some_and(|acquired_at| acquired_at > self.number && acquired_at <= self.most)
        };
        let renewed: BTreeSet<_> = all().filter(is_later).map(|one| job(&one.owner)).collect();
        let is_ended = |one: &&SeenHolder| match one.entry.filter(|_| one.is_placeholder()) {
            Some(entry) => entry.number() <= self.number || self.placeholders.contains(&one.owner),
            None => self.jobs.contains(job(&one.owner)) && !renewed.contains(job(&one.owner)),
        };
        let mut targets: Vec<_> = all().filter(is_ended).map(|one| self.target(one)).collect();
        // Of each owner, the highest sequence number stays.
        targets.sort_unstable_by(|one, other| other.cmp(one));
        targets.dedup_by(|one, other| one.owner == other.owner);
        targets
    }

    fn target(&self, one: &SeenHolder) -> Target {
        let (owner, up_to) = (one.owner.clone(), self.number);
        match one.entry {
            Some(entry) if entry.number() > self.most && one.is_placeholder() => {
                Target { owner: entry.head() + &owner, up_to, may_share: false }
            }
            Some(entry) => {
                let may_share = matches!(StoredOwner::of(&owner), StoredOwner::Client(_));
                Target { owner, up_to: up_to.max(entry.number()), may_share }
            }
            None => Target { owner, up_to, may_share: false },
        }
    }
}

/// One release on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    /// The owner, or else a whole value, which deletes only that.
    pub(crate) owner: String,
    pub(crate) up_to: u64,
    /// Whether the owner may have entries of a shared lock.
    pub(crate) may_share: bool,
}

fn job(owner: &str) -> &[u8] {
    StoredOwner::job(owner.as_bytes())
}

/// The state of a lock on all nodes.
///
/// It follows from the responses of the nodes to an inspection.
///
/// Invariant: a lock counts as free only if no owner can have it on a quorum of nodes, also if all missing nodes
/// have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LockState {
    /// No quorum of nodes has the lock.
    Free,
    /// One owner has the lock on a quorum of nodes.
    Held {
        /// The owner id. It is enough to release the lock.
        owner: Arc<str>,
        /// When the lock was first acquired, by the token clock; `None` if another client wrote the key.
        since: Option<u64>,
        /// The time until no quorum has the lock, unless it is extended; `None` if it never expires.
        remaining: Option<Duration>,
    },
    /// Too few nodes responded.
    Unknown,
}

impl LockState {
    /// Judges the responses of all nodes to `Op::Inspect`.
    pub(crate) fn of<'a>(votes: impl IntoIterator<Item = &'a Vote>) -> Self {
        let mut holders: BTreeMap<_, (Vec<Duration>, Option<u64>)> = BTreeMap::new();
        let (mut nodes, mut missing) = (0, 0);
        for vote in votes {
            nodes += 1;
            match vote {
                Vote::Holder { owner, remaining, since: acquired_at } => {
                    let (left, first) = holders.entry(owner).or_default();
                    left.push(remaining.unwrap_or(Duration::MAX));
                    // If nodes have different acquisitions, the owner has repeated its request.
                    *first = (*first).into_iter().chain(*acquired_at).min();
                }
                Vote::Absent | Vote::NotALock => {}
                _ => missing += 1,
            }
        }
        let quorum = majority(nodes);
        let first = holders.into_iter().max_by_key(|(_, (left, _))| left.len());
        let most = first.as_ref().map_or(0, |(_, (left, _))| left.len());
        match first {
            Some((owner, (mut left, acquired_at))) if most >= quorum => {
                left.sort_unstable_by(|one, other| other.cmp(one));
                let remaining = Some(left[quorum - 1]).filter(|left| *left < Duration::MAX);
                Self::Held { owner: Arc::clone(owner), since: acquired_at, remaining }
            }
            _ if most + missing >= quorum => Self::Unknown,
            _ => Self::Free,
        }
    }
}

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
pub(crate) fn share_holders<'a>(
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

// The following items decide who holds a lock, from what the nodes have, for lists and revocations.
//
// Invariant: an owner is left out only if it can't have the lock on a quorum, also if all nodes that were not read
// have it.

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
    /// By nobody, but [placeholders](crate::operator::Leftover::is_placeholder) block it. One holder without an
    /// acquisition stands for them.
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
    use crate::protocol::vote::{Fault, FaultKind};

    fn node(owner: &str, acquired_at: u64, number: u64) -> Seen {
        let value = Entry::Pinned { number, since: acquired_at }.head() + owner;
        Seen::new(vec![SeenHolder::of(&value, None, false, 0)], 0)
    }

    fn releases(ending: &Ending, seen: &[&Seen]) -> Vec<(String, u64)> {
        ending.targets(seen).into_iter().map(|it| (it.owner, it.up_to)).collect()
    }

    #[test]
    fn it_follows_an_extension_but_no_later_acquisition() {
        let ending = Ending::of(&[&node("a", 20, 30)], 50, None);
        let (extended, again, next) = (node("a", 20, 60), node("a", 70, 70), node("b", 40, 40));
        assert_eq!(releases(&ending, &[&extended, &node("a", 20, 30)]), [("a".to_owned(), 60)]);
        assert_eq!(releases(&ending, &[&extended, &again]), []);
        assert_eq!(releases(&ending, &[&next]), []);
    }

    #[test]
    fn an_acquisition_that_the_operator_has_not_seen_stays() {
        let seen = [&node("a", 20, 20), &node("b", 40, 40)];
        assert_eq!(releases(&Ending::of(&seen, 50, Some(20)), &seen), [("a".to_owned(), 50)]);
    }

    fn holder(owner: &str, acquired_at: u64, seconds: u64) -> Vote {
        Vote::Holder {
            owner: owner.into(),
            remaining: Some(Duration::from_secs(seconds)),
            since: Some(acquired_at),
        }
    }

    #[test]
    fn a_state_needs_a_quorum_and_missing_nodes_could_have_the_lock() {
        let a = || holder("a", 1, 5);
        let down = || Vote::Failed(Fault::maybe_executed(FaultKind::Timeout, ""));
        let held = || LockState::Held {
            owner: "a".into(),
            since: Some(1),
            remaining: Some(Duration::from_secs(5)),
        };
        for (votes, expected) in [
            ([a(), a(), a()], held()),
            ([a(), a(), Vote::Absent], held()),
            ([a(), Vote::Absent, Vote::Absent], LockState::Free),
            ([a(), Vote::Absent, down()], LockState::Unknown),
            ([a(), holder("b", 2, 5), holder("c", 3, 5)], LockState::Free),
            ([holder("a", 2, 5), a(), Vote::Absent], held()),
            ([Vote::Absent, Vote::Absent, down()], LockState::Free),
            ([down(), down(), Vote::Absent], LockState::Unknown),
        ] {
            assert_eq!(LockState::of(&votes), expected, "{votes:?}");
        }
    }

    #[test]
    fn a_lock_is_free_when_it_has_expired_on_so_many_nodes_that_no_quorum_is_left() {
        let votes = [9, 1, 5, 7, 3].map(|seconds| holder("a", 1, seconds));
        let LockState::Held { remaining, .. } = LockState::of(&votes) else {
            panic!("it is held");
        };
        assert_eq!(remaining, Some(Duration::from_secs(5)));
    }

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
