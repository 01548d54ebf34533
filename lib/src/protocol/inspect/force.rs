//! Decides which values a release by force deletes.
//!
//! Invariant: it deletes only acquisitions that its first reading has shown, and never the next holder's.

use std::collections::BTreeSet;

use super::survey::{Seen, SeenHolder};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::heir::NextOwner;
use crate::time::micros;

/// What a release by force ends under one key.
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
