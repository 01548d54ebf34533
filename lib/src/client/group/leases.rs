//! The bounds and the defaults of leases, by what the client knows of its nodes now.

use std::time::Duration;

use super::Group;
use crate::config::MIN_LEASE;
use crate::protocol::hold::default_lease::SetUp;
use crate::protocol::hold::time_limit::Leases;
use crate::protocol::members::init::Init;
use crate::protocol::members::settings::LONGEST_MAX_LEASE;
use crate::protocol::members::short_pause;

impl Group {
    /// The longest lease that any client of the cluster may have.
    pub(crate) fn cluster_max_lease(&self) -> Duration {
        self.maintenance.max_lease().unwrap_or(LONGEST_MAX_LEASE)
    }

    /// The longest lease that this client accepts, also while it does not know the cluster's.
    pub(crate) fn max_lease(&self) -> Duration {
        let cluster = self.cluster_max_lease();
        self.env.settings.max_lease.map_or(cluster, |own| own.min(cluster))
    }

    /// The longest lease that this client accepts. `None` until a quorum of nodes has reported the cluster's.
    pub(crate) fn known_max_lease(&self) -> Option<Duration> {
        self.maintenance.max_lease().map(|_| self.max_lease())
    }

    /// The default lease of a lock that renews itself, by what the client knows of its nodes now.
    pub(crate) fn default_lease(&self) -> Duration {
        let limit = self.max_lease();
        let (recovery_wait, max_lease) = self.env.limits.lock().unwrap_or((Duration::ZERO, limit));
        let set_up = SetUp {
            nodes: self.nodes.len(),
            has_sentinels: self.nodes[0].has_sentinels(),
            has_pause: self.env.settings.init.is_some_and(Init::has_pause),
            recovery_wait,
            max_lease: max_lease.min(limit),
        };
        set_up.default_lease()
    }

    /// The time after which a holder with this validity must renew, if the nodes have a short pause.
    pub(crate) fn renew_within(&self, validity: Duration) -> Option<Duration> {
        short_pause::renew_within(self.env.short_wait()?, validity)
    }

    /// The part of this lease that is reserved for clock drift.
    pub(crate) fn drift_of(&self, lease: Duration) -> Duration {
        self.env.settings.drift.of(lease)
    }

    /// The bounds of the renewals for a lock with this lease.
    pub(crate) fn leases(&self, full: Duration) -> Leases {
        Leases { full, shortest: MIN_LEASE, drift: self.env.settings.drift }
    }
}
