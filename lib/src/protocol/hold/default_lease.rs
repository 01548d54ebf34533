//! The lease of a lock that renews itself, if its caller has chosen none. The proxy tells it to its clients.
//!
//! A holder keeps its lock through an outage of 0.6 × lease − 4 s. Several servers go on while one of them is down, so a
//! short lease is enough there, and frees the name soon after a crash. The lease on a single node must also cover a
//! restart of its server, or a failover.

use std::time::Duration;

/// The lease of a lock that nothing renews, and the default wherever no reason raises it.
pub const DEFAULT_LEASE: Duration = Duration::from_secs(10);
/// The default on a single primary. It covers an outage of 14 s.
const ON_ONE_PRIMARY: Duration = Duration::from_secs(30);
/// The default under Sentinel. It covers an outage of 32 s.
const UNDER_SENTINEL: Duration = Duration::from_mins(1);

/// What the default lease depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SetUp {
    /// The number of nodes that have each lock.
    pub(crate) nodes: usize,
    pub(crate) has_sentinels: bool,
    /// Whether the URL has `pause`, and so accepts leases that outlast the recovery wait.
    pub(crate) has_pause: bool,
    /// Zero until the client knows it, and for nodes in memory.
    pub(crate) recovery_wait: Duration,
    pub(crate) max_lease: Duration,
}

impl SetUp {
    pub(crate) fn default_lease(self) -> Duration {
        let wanted = match self {
            Self { nodes: 1, has_sentinels: true, .. } => UNDER_SENTINEL,
            Self { nodes: 1, .. } => ON_ONE_PRIMARY,
            _ => DEFAULT_LEASE,
        };
        let may_outlast_wait = self.has_pause && !self.recovery_wait.is_zero();
        let raised = if may_outlast_wait { wanted } else { wanted.min(self.recovery_wait) };
        raised.max(DEFAULT_LEASE).min(self.max_lease)
    }
}

/// Shortens a default lease for a holder whose maximum hold ends after `rest`. The lock then outlasts that time by
/// [`DEFAULT_LEASE`] at most, in each set-up.
pub(crate) fn within_max_hold(lease: Duration, rest: Duration) -> Duration {
    lease.min(rest.saturating_add(DEFAULT_LEASE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_follows_the_set_up_within_its_limits() {
        for (nodes, has_sentinels, has_pause, wait, max_lease, lease) in [
            (1, false, false, 300, 300, 30),
            (1, true, false, 300, 300, 60),
            (3, false, false, 300, 300, 10),
            (3, true, false, 300, 300, 10),
            (1, true, false, 30, 30, 30),
            (1, false, false, 300, 5, 5),
            (1, false, false, 20, 300, 20),
            (1, false, false, 3, 300, 10),
            (1, false, false, 0, 300, 10),
            (1, false, true, 3, 300, 30),
            (1, true, true, 3, 45, 45),
            (1, false, true, 0, 300, 10),
        ] {
            let [recovery_wait, max_lease] = [wait, max_lease].map(Duration::from_secs);
            let set_up = SetUp { nodes, has_sentinels, has_pause, recovery_wait, max_lease };
            assert_eq!(set_up.default_lease().as_secs(), lease, "{set_up:?}");
        }
    }
}
