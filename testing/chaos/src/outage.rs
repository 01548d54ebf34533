//! Decides whether an outage, such as a lost lock, is a violation.
//!
//! Faults of a minority of the nodes must cause none. An outage is excused if its client, or a server without a
//! fault, did not run for a quarter of its time. So a run also passes on a busy machine.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A time in which a server without a fault, or the run itself, was too slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stall {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

/// The ways in which the locks can fail their users without being unsafe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum OutageKind {
    /// The nodes denied a lock within its validity. Slow nodes don't excuse that.
    Gone,
    /// All renewals failed until the validity had ended.
    Expired,
    /// An acquire of a free name failed, with the default retries.
    Refused,
    /// A restarted node did not vote when the next restart was due.
    Late,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Outage {
    pub(crate) kind: OutageKind,
    /// The time of the last success, or of the start.
    pub(crate) from: u64,
    pub(crate) until: u64,
    /// The part of this time in which the client was paused, or waited for a proxy that did not answer. For a
    /// late node, it is the time that its server needed to start.
    pub(crate) paused: u64,
    pub(crate) detail: String,
}

impl Outage {
    /// `stalls` must be sorted, and may overlap.
    pub(crate) fn is_excused(&self, stalls: &[Stall]) -> bool {
        let (mut slow, mut counted_until) = (self.paused, self.from);
        for stall in stalls.iter().filter(|_| self.kind != OutageKind::Gone) {
            let until = stall.until.min(self.until);
            slow += until.saturating_sub(stall.from.max(counted_until));
            counted_until = counted_until.max(until);
        }
        slow > (self.until - self.from) / 4
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            OutageKind::Gone => "a holder lost its lock within its validity",
            OutageKind::Expired => "a holder could not renew its lock",
            OutageKind::Refused => "a free name was not acquired",
            OutageKind::Late => "a restarted node did not vote in time",
        };
        write!(f, "{what}, from {} to {}: {}", self.from, self.until, self.detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_excused(kind: OutageKind, paused: u64, stalls: &[(u64, u64)]) -> bool {
        let stalls: Vec<_> = stalls.iter().map(|&(from, until)| Stall { from, until }).collect();
        Outage { kind, from: 100, until: 200, paused, detail: String::new() }.is_excused(&stalls)
    }

    #[test]
    fn only_slow_times_within_an_outage_excuse_it() {
        let kind = OutageKind::Expired;
        assert!(!is_excused(kind, 0, &[]));
        assert!(!is_excused(kind, 0, &[(0, 110), (190, 900)]));
        assert!(!is_excused(kind, 0, &[(120, 140), (121, 130), (122, 141)]), "they overlap");
        assert!(is_excused(kind, 0, &[(120, 140), (150, 160)]));
        assert!(is_excused(kind, 20, &[(150, 160)]));
    }

    #[test]
    fn slow_nodes_do_not_excuse_a_lock_that_is_gone() {
        assert!(!is_excused(OutageKind::Gone, 0, &[(0, 900)]));
        assert!(is_excused(OutageKind::Gone, 30, &[]));
    }
}
