//! Decides for how long a server counts after a *look-up* has shown that its node's address leads to it.
//!
//! The address may move to a successor right after that look-up. Unless the successor is rebuilt, it waits for the
//! discovery time and the recovery wait. On a quorum with a recovery wait of 60 s:
//!
//! ```text
//! 0 s               15 s                               45 s                  75 s
//! ├─ each vote ─────┼─ votes for leases that end here ─▶│                     ├─▶ the successor votes
//! ```
//!
//! These short cuts are not safe:
//!
//! - To look up less often if the recovery wait is long. On a single node, a reclaim counts on the
//!   successor after 2 s.
//! - To let an idle client ask the other nodes in place of a look-up. It would use old servers
//!   although its DNS knows the new ones.
//! - To keep the connections to Sentinels. They miss a Sentinel that is replaced under its name.
//! - To count only the Sentinels that the URL lists. Two clients would have different majorities
//!   while the list grows.
//!
//! Invariant: a vote counts only within the discovery time, or if its lease ends before a successor could vote. The
//! other nodes can't replace a look-up: one cut between two zones may have replaced all of them, unknown to each.

use std::time::Duration;

use super::members::marker::StoredMarker;
use super::members::settings::discovery_time;
use super::op::Op;
use super::validity::Drift;
use crate::time::Moment;

/// What a node's marker says about its successors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SuccessorTerms {
    pub(crate) discovery_time: Duration,
    /// Without the margin for clock drift.
    pub(crate) recovery_wait: Duration,
    pub(crate) has_peers: bool,
    pub(crate) has_reclaims: bool,
}

impl SuccessorTerms {
    /// The result of a look-up may already have this `age` when the look-up begins, if several nodes share it.
    pub(crate) fn of(stored: &StoredMarker, drift: Drift, age: Duration) -> Self {
        let wait = stored.settings().map_or(Duration::ZERO, |settings| settings.recovery_wait);
        Self {
            discovery_time: stored.discovery_time().saturating_sub(age),
            recovery_wait: wait.saturating_sub(drift.of(wait)),
            has_peers: stored.marker.cluster.nodes > 1,
            has_reclaims: stored.has_reclaims(),
        }
    }
}

/// What one client knows of the server behind one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerConfirmation {
    pub(crate) terms: SuccessorTerms,
    /// Whether the server has or had a replica, which may be promoted while the server runs.
    pub(crate) replicates: bool,
    /// The start of the last look-up that has found the server.
    pub(crate) found_at: Moment,
    /// Whether the latest look-up has failed, or has waited for DNS for so long that no request can wait for one.
    pub(crate) is_failing: bool,
    /// When all other nodes have last confirmed the server's generation.
    pub(crate) peers_agreed_at: Option<Moment>,
}

impl ServerConfirmation {
    /// For a new connection, whose marker is not read yet.
    pub(crate) fn new(found_at: Moment) -> Self {
        let terms = SuccessorTerms {
            discovery_time: discovery_time(Duration::MAX),
            recovery_wait: Duration::ZERO,
            has_peers: false,
            has_reclaims: false,
        };
        Self { terms, replicates: false, found_at, is_failing: false, peers_agreed_at: None }
    }

    /// Whether each vote counts at this moment, which may be in the past.
    pub(crate) fn is_recent(&self, now: Moment) -> bool {
        now < self.found_at + self.terms.discovery_time
    }

    /// Whether votes must wait for a look-up, for example after the client was idle. While look-ups fail, nothing waits
    /// for them.
    pub(crate) fn needs_look_up(&self, now: Moment) -> bool {
        !self.is_recent(now) && !self.is_failing
    }

    /// The longest lease for which the server counts without a recent look-up.
    ///
    /// Take a single server S1 with a discovery time of 2 s and a recovery wait of 30 s. A look-up at 0 s has found it.
    /// The wait of its successor S2 begins later, so S2 grants nothing before 32 s.
    ///
    /// After a failover, that may be wrong. The replica S2 is promoted and begins its wait at 0 s, but A's DNS cache
    /// leads to S1 until 10 s. Then A's look-ups fail. With the whole wait, A would rely on S1 until 42 s, while B gets
    /// the lock from S2 at 32 s. So if the server `replicates`, only half of the wait counts: renewals after 12 s end
    /// by 27 s. A successor usually waits for the stale time, too, but a new client or one of 0.10.0 may begin a wait
    /// that is too short.
    ///
    /// On a quorum it is always half, since empty servers may replace those that are cut off. The other nodes must also
    /// agree, and only a look-up that has failed is a reason to ask them.
    pub(crate) fn longest_lease(&self, now: Moment) -> Duration {
        let SuccessorTerms { discovery_time, has_peers, .. } = self.terms;
        let peers_agree = || self.peers_agreed_at.is_some_and(|at| now < at + discovery_time);
        if has_peers && !(self.is_failing && peers_agree()) {
            return Duration::ZERO;
        }
        self.successor_votes_at().saturating_since(now)
    }

    /// The earliest time at which a successor votes without a rebuild. [`Self::longest_lease`] explains it.
    pub(crate) fn successor_votes_at(&self) -> Moment {
        let SuccessorTerms { discovery_time, recovery_wait, has_peers, .. } = self.terms;
        let wait = if self.replicates || has_peers { recovery_wait / 2 } else { recovery_wait };
        self.found_at + discovery_time + wait
    }

    /// Whether the vote on this operation counts without a recent look-up.
    ///
    /// S1 reaches `maxclients`, so all look-ups after the one at 0 s fail. A renewal at 10 s for a lease of 15 s ends
    /// before a successor could vote, so it is safe. Without this rule, the holder would lose its lock on a healthy
    /// server.
    ///
    /// A single node still grants no new lock after 2 s, since holders may then reclaim their locks on S2. A quorum has
    /// no reclaims, so it does.
    pub(crate) fn covers(&self, op: &Op, now: Moment) -> bool {
        let lease = match op {
            _ if !self.terms.has_peers => op.renews_for(),
            Op::Acquire { lease, .. } | Op::AcquireShare { lease, .. } => Some(*lease),
            // These give no validity.
            Op::Ping | Op::CutOff { .. } | Op::CutOffOwner { .. } => Some(Duration::ZERO),
            _ => op.renews_for(),
        };
        lease.is_some_and(|lease| lease < self.longest_lease(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_origin(Duration::from_secs(seconds))
    }

    #[test]
    fn peers_confirm_a_server_only_while_look_ups_fail_and_for_half_of_the_wait() {
        let terms = SuccessorTerms {
            discovery_time: Duration::from_secs(15),
            recovery_wait: Duration::from_mins(1),
            has_peers: true,
            has_reclaims: false,
        };
        for (is_failing, agreed, now, lease) in [
            (true, Some(20), 20, 25),
            (true, Some(45), 45, 0),
            (true, Some(5), 20, 0),
            (true, None, 20, 0),
            (false, Some(20), 20, 0),
        ] {
            let peers_agreed_at = agreed.map(at);
            let it = ServerConfirmation {
                terms,
                is_failing,
                peers_agreed_at,
                ..ServerConfirmation::new(at(0))
            };
            assert_eq!(it.longest_lease(at(now)).as_secs(), lease, "{it:?}");
            assert_eq!(it.covers(&Op::Ping, at(now)), lease > 0, "{it:?}");
        }
    }
}
