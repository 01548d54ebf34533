//! Whether the URL of a node lists enough Sentinels that a client can ask a majority of them.

use crate::protocol::vote::majority;

/// A shorter list that lacks Sentinels may consist of service names.
const SHORTEST_LIST: usize = 3;

#[derive(Clone, Copy)]
pub(super) struct Coverage {
    /// The number of Sentinels that the URL lists.
    pub(super) addresses: usize,
    /// The number of Sentinels that there are at least.
    pub(super) all: usize,
}

impl Coverage {
    /// Whether only the answers of a majority count.
    pub(super) fn needs_majority(self) -> bool {
        self.addresses >= self.all.min(majority(self.all).max(SHORTEST_LIST))
    }

    /// The risk of too few Sentinels, or of those that the URL lacks, with the remedy. A short list is only a risk
    /// for a cluster that `has_short_wait`, since others outwait the stale time.
    pub(super) fn warning(self, has_short_wait: bool) -> Option<String> {
        let Self { addresses, all } = self;
        if all == 2 && self.needs_majority() {
            let two = "there are only two Sentinels, and clients need both: if one fails, new locks stop and \
                       holders end; run a third on another machine, and add it to the URL";
            return Some(two.to_owned());
        }
        let risk = if self.needs_majority() {
            (addresses < all && addresses == majority(all))
                .then_some("locks stop if one of these fails")?
        } else {
            has_short_wait.then_some(
                "clients may believe one that has missed a failover, and with this short pause, a lock can get a second holder",
            )?
        };
        Some(format!(
            "the URL lists {addresses} of {all} Sentinels, so {risk}: list each Sentinel by its own \
             address, and run SENTINEL RESET if some are gone for good"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_needs_all_sentinels_or_three_that_are_a_majority() {
        for (all, least) in [(1, 1), (2, 2), (3, 3), (4, 3), (5, 3), (6, 4), (7, 4)] {
            for addresses in 1..=all + 1 {
                let needs_majority = Coverage { addresses, all }.needs_majority();
                assert_eq!(needs_majority, addresses >= least, "{addresses} of {all}");
            }
        }
    }

    #[test]
    fn only_a_url_with_a_risk_has_a_warning() {
        let warning = |addresses, all, is_short| Coverage { addresses, all }.warning(is_short);
        assert!(warning(2, 3, true).unwrap().contains("second holder"));
        assert!(warning(3, 5, false).unwrap().contains("locks stop"));
        for (addresses, all, is_short) in [(2, 3, false), (1, 1, true), (3, 3, true), (4, 5, true)]
        {
            assert_eq!(warning(addresses, all, is_short), None, "{addresses} of {all}");
        }
    }
}
