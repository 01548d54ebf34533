//! Decides when published releases wake a waiter: when a quorum of nodes has published the same release.
//!
//! After fewer, the lock may not be free on a quorum yet. The nodes publish at different times: one may
//! publish the next release, or an undo that only it executed, before another has published this release.
//!
//! Invariant: a quorum that publishes a release wakes waiters once, unless it is a release of this client, and
//! no attempt has failed since. If messages may be missing, or a release is sent again with a higher sequence number,
//! there can be one more wake-up.

use std::collections::{BTreeSet, VecDeque};

/// How many releases are remembered.
const REMEMBERED: usize = 16;

/// The latest releases of one lock.
#[derive(Clone, Debug)]
pub(crate) struct ReleaseQuorum {
    quorum: usize,
    /// The latest releases, each with the nodes that have published it. The nodes are `None` if the client already
    /// knows of the release.
    releases: VecDeque<(u64, Option<BTreeSet<usize>>)>,
    /// Nodes whose releases may have been missed.
    missed: BTreeSet<usize>,
}

impl ReleaseQuorum {
    /// No release was published yet.
    pub(crate) const fn new(quorum: usize) -> Self {
        Self { quorum, releases: VecDeque::new(), missed: BTreeSet::new() }
    }

    /// Records a release of this client. It wakes no waiter, since this client knows of it.
    pub(crate) fn record_own(&mut self, release: u64) {
        self.add(release, None);
    }

    /// Records that an attempt has failed. Own releases that a quorum publishes from now on are late, and wake a waiter.
    pub(crate) fn count_own(&mut self) {
        for (_, published) in &mut self.releases {
            published.get_or_insert_default();
        }
    }

    fn add(&mut self, release: u64, nodes: Option<BTreeSet<usize>>) {
        self.releases.truncate(REMEMBERED - 1);
        self.releases.push_front((release, nodes));
    }

    /// Records a release that a node has published, or `None` when the subscription to the node has begun. Returns
    /// whether a waiter should try the lock.
    pub(crate) fn record(&mut self, node: usize, release: Option<u64>) -> bool {
        if let Some(release) = release {
            self.missed.remove(&node);
            if !self.releases.iter().any(|(known, _)| *known == release) {
                self.add(release, Some(BTreeSet::new()));
            }
        } else {
            self.missed.insert(node);
        }
        let mut wakes = self.missed.len() >= self.quorum;
        // A new subscription may complete the quorum of any release.
        let affected = |number: &u64| release.is_none_or(|release| release == *number);
        for (_, published) in self.releases.iter_mut().filter(|(number, _)| affected(number)) {
            let Some(nodes) = published else { continue };
            nodes.extend(release.map(|_| node));
            wakes |= nodes.union(&self.missed).count() >= self.quorum;
            if nodes.len() >= self.quorum {
                *published = None;
            }
        }
        if wakes {
            self.missed.clear();
        }
        wakes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether each of these releases wakes waiters. Zero stands for a new subscription.
    fn wakes(quorum: &mut ReleaseQuorum, releases: &[(usize, u64)]) -> Vec<bool> {
        let number = |number: u64| (number > 0).then_some(number);
        let record = |(node, release): &(usize, u64)| quorum.record(*node, number(*release));
        releases.iter().map(record).collect()
    }

    #[test]
    fn each_release_wakes_once_when_a_quorum_has_published_it() {
        let mut quorum = ReleaseQuorum::new(3);
        for release in 1..9 {
            let releases: Vec<_> = (0..5).map(|node| (node, release)).collect();
            let expected = [false, false, true, false, false];
            assert_eq!(wakes(&mut quorum, &releases), expected);
        }
        // Two nodes are down. Earlier releases of the others must not count for this one.
        let releases = [(4, 20), (2, 20), (0, 20)];
        assert_eq!(wakes(&mut quorum, &releases), [false, false, true]);
    }

    #[test]
    fn another_release_in_between_does_not_hide_a_release() {
        let mut quorum = ReleaseQuorum::new(2);
        // An undo that only one node has published.
        let releases = [(0, 7), (0, 9), (1, 7)];
        assert_eq!(wakes(&mut quorum, &releases), [false, false, true]);
        // A node that is two releases ahead of the others.
        let releases = [(0, 20), (0, 21), (1, 20), (1, 21), (2, 20), (2, 21)];
        let twice = [false, false, true, true, false, false];
        assert_eq!(wakes(&mut quorum, &releases), twice);
    }

    #[test]
    fn a_new_subscription_may_have_missed_a_release_and_uses_up_none() {
        let mut quorum = ReleaseQuorum::new(2);
        assert_eq!(wakes(&mut quorum, &[(0, 0), (1, 0), (2, 0)]), [false, true, false]);
        // Early for the third, and again when there is a quorum.
        assert_eq!(wakes(&mut quorum, &[(0, 7), (1, 7)]), [true, true]);
        // One node has published a release, and the subscription to another has begun again.
        assert_eq!(wakes(&mut quorum, &[(0, 8), (1, 0)]), [false, true]);
    }

    #[test]
    fn a_release_of_this_client_wakes_no_waiter() {
        let mut quorum = ReleaseQuorum::new(2);
        quorum.record_own(7);
        assert_eq!(wakes(&mut quorum, &[(0, 7), (1, 7), (2, 7)]), [false; 3]);
    }
}
