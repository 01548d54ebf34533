//! What stands behind a [`Redlock`](super::Redlock): its groups of nodes, and what they share.
//!
//! The file of each subject adds its operations to [`Client`]. Handles and guards keep a `Client`, so no code below
//! `api/` can call a public method.

use std::sync::Arc;
use std::time::Duration;

use super::Inner;
use crate::clock::{Clock, Moment};
use crate::entropy::Entropy;
use crate::protocol::hold::default_lease::SetUp;
use crate::protocol::members::groups::group_of;
use crate::protocol::members::init::Init;
use crate::protocol::members::short_pause;
use crate::protocol::names::{InvalidName, Resource};

/// All groups of nodes. A Redis Cluster has several, and each other deployment has one. Clones share all state.
#[derive(Clone)]
pub(crate) struct Client {
    /// The first group. It serves for what all groups share: the settings, the clock and the names.
    pub(super) inner: Arc<Inner>,
    pub(super) groups: Arc<[Arc<Inner>]>,
}

impl Client {
    /// `groups` must not be empty.
    pub(super) fn new(groups: Arc<[Arc<Inner>]>) -> Self {
        Self { inner: Arc::clone(&groups[0]), groups }
    }

    /// The group of nodes that has the lock with this key.
    pub(super) fn group(&self, key: &Resource) -> &Arc<Inner> {
        &self.groups[group_of(key, self.groups.len())]
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.inner.clock
    }

    pub(super) fn now(&self) -> Moment {
        self.inner.clock.now()
    }

    pub(crate) fn entropy(&self) -> &Arc<dyn Entropy> {
        &self.inner.entropy
    }

    /// The longest lease that this client accepts, also while it does not know the cluster's.
    pub(crate) fn lease_limit(&self) -> Duration {
        self.inner.max_lease()
    }

    /// The default lease of a lock that renews itself, by what the client knows of its nodes now.
    pub(crate) fn default_lease(&self) -> Duration {
        let (inner, limit) = (&self.inner, self.lease_limit());
        let (recovery_wait, max_lease) = inner.limits.lock().unwrap_or((Duration::ZERO, limit));
        let set_up = SetUp {
            nodes: inner.nodes.len(),
            has_sentinels: inner.nodes[0].has_sentinels(),
            has_pause: inner.settings.init.is_some_and(Init::has_pause),
            recovery_wait,
            max_lease: max_lease.min(limit),
        };
        set_up.default_lease()
    }

    /// Checks the name of a lock.
    pub(crate) fn check_name(&self, name: &Resource) -> Result<(), InvalidName> {
        self.inner.namespace.key(name).map(drop)
    }

    /// The time after which a holder with this validity must renew, if the nodes have a short pause.
    pub(super) fn renew_within(&self, validity: Duration) -> Option<Duration> {
        short_pause::renew_within(self.inner.short_wait()?, validity)
    }

    /// The part of this lease that is reserved for clock drift.
    pub(super) fn drift_of(&self, lease: Duration) -> Duration {
        self.inner.settings.drift.of(lease)
    }
}
