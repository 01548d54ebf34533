//! Whether the URL of a node lists enough Sentinels that a client can ask a majority of them.

use std::time::Duration;

use crate::core::vote::majority;

/// The recovery wait that the manual asks for if clients may believe a single Sentinel.
const LONG_WAIT: Duration = Duration::from_mins(5);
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

    /// The risk of too few Sentinels, or of those that the URL lacks, with the remedy.
    pub(super) fn warning(self, recovery_wait: Duration) -> Option<String> {
        let Self { addresses, all } = self;
        if all == 2 && self.needs_majority() {
            let two = "there are only two Sentinels, and clients need both: if one fails, new locks stop and \
                       holders end; run a third on another machine, and add it to the URL";
            return Some(two.to_owned());
        }
        let (risk, other_remedy) = if self.needs_majority() {
            (addresses < all && addresses == majority(all))
                .then_some(("locks stop if one of these fails", ""))
        } else {
            (recovery_wait < LONG_WAIT).then_some((
                "clients may believe one that has missed a failover, and a lock can get a second holder",
                "; if you can't, run `everlock cluster set --max-lease 5m --recovery-wait 5m`, and write \
                 init=300s, without pause, into URLs that have init: others don't start after that",
            ))
        }?;
        Some(format!(
            "the URL lists {addresses} of {all} Sentinels, so {risk}: list each Sentinel by its own \
             address, and run SENTINEL RESET if some are gone for good{other_remedy}"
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
        let warning =
            |addresses, all, wait| Coverage { addresses, all }.warning(Duration::from_secs(wait));
        assert!(warning(2, 3, 299).unwrap().contains("second holder"));
        assert!(warning(3, 5, 300).unwrap().contains("locks stop"));
        for (addresses, all, wait) in [(2, 3, 300), (1, 1, 30), (3, 3, 30), (4, 5, 30)] {
            assert_eq!(warning(addresses, all, wait), None, "{addresses} of {all}");
        }
    }
}
