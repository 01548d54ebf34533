//! The options of an operator who initialises a cluster or changes its limits.

use std::time::Duration;

use crate::error::ConfigError;
use crate::protocol::members::init::Init;
use crate::protocol::members::layout::Shape;
use crate::protocol::members::marker::{DEFAULT_MAX_LEASE, MIN_MAX_LEASE};
use crate::protocol::members::settings::LONGEST_MAX_LEASE;

/// The limits of a cluster. Those that are not set keep their values, or get their defaults in a new cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Limits {
    pub(super) max_lease: Option<Duration>,
    pub(super) recovery_wait: Option<Duration>,
}

impl Limits {
    /// No limit is set.
    pub fn new() -> Self {
        Self::default()
    }

    /// The longest lease that clients may ask for: up to seven days, by default five minutes.
    pub fn max_lease(mut self, value: Duration) -> Self {
        self.max_lease = Some(value);
        self
    }

    /// How long a node waits after a loss of data if it can't be rebuilt from the others. By default it is the
    /// maximum lease. A shorter one protects only leases up to its length from such a loss.
    pub fn recovery_wait(mut self, value: Duration) -> Self {
        self.recovery_wait = Some(value);
        self
    }

    /// The maximum lease and the recovery wait after a change from the `present` ones. A wait that was the
    /// maximum lease follows it.
    pub(super) fn resolve(
        self,
        (max_lease, wait): (Duration, Duration),
    ) -> Result<(Duration, Duration), ConfigError> {
        let new_lease = self.max_lease.unwrap_or(max_lease);
        ConfigError::check("maximum lease", new_lease, MIN_MAX_LEASE..=LONGEST_MAX_LEASE)?;
        let kept = if wait >= max_lease { new_lease } else { wait.min(new_lease) };
        let wait = self.recovery_wait.unwrap_or(kept);
        ConfigError::check("recovery wait", wait, Duration::ZERO..=new_lease)?;
        Ok((new_lease, wait))
    }
}

/// The options of [`Cluster::init_with`](super::Cluster::init_with). They only affect a new cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct InitOptions {
    pub(crate) limits: Limits,
    pub(super) format: Option<u32>,
    pub(crate) new_servers: bool,
    keep_limits: bool,
    groups: Option<usize>,
    group_size: Option<usize>,
}

impl InitOptions {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// The limits of the cluster.
    pub fn limits(mut self, value: Limits) -> Self {
        self.limits = value;
        self
    }

    /// The format of the nodes. A single server gets 5, or 4 while a client of 0.10.0 is connected. With both, its holders
    /// keep their locks if it loses its data. All other clusters have 3.
    pub fn format(mut self, value: u32) -> Self {
        self.format = Some(value);
        self
    }

    /// States that no lock has ever been held on these servers, so that the cluster begins without the pause.
    ///
    /// **Servers that have lost their data look like new ones**, and would grant locks that are still held. So a program
    /// that initialises them at each start must not set this, except in tests.
    pub fn new_servers(mut self, value: bool) -> Self {
        self.new_servers = value;
        self
    }

    /// Whether an existing cluster may have another maximum lease, which it keeps. Otherwise that is an error.
    pub fn keep_limits(mut self, value: bool) -> Self {
        self.keep_limits = value;
        self
    }

    /// The number of groups in a Redis Cluster, up to 256. It can't change later, and the load spreads over at most
    /// as many primaries as all groups have nodes. The default is 2 for three primaries; otherwise two thirds of the primaries, and at least 4.
    pub fn groups(mut self, value: usize) -> Self {
        self.groups = Some(value);
        self
    }

    /// The number of nodes in each group of a Redis Cluster: 1, 3 or 5. The default is 3, or 1 if there are fewer than
    /// three primaries.
    pub fn group_size(mut self, value: usize) -> Self {
        self.group_size = Some(value);
        self
    }

    /// The defaults, with this maximum lease if there is one.
    pub(crate) const fn with_max_lease(max_lease: Option<Duration>) -> Self {
        Self {
            limits: Limits { max_lease, recovery_wait: None },
            format: None,
            new_servers: false,
            keep_limits: false,
            groups: None,
            group_size: None,
        }
    }

    /// The options with the limits of a URL's `init`. Fails if they have others, or a format without reclaims.
    pub(crate) fn with_url(self, init: Option<Init>) -> Result<Self, ConfigError> {
        let Some(init) = init else { return Ok(self) };
        let (max_lease, wait) = init.limits();
        for (option, differs) in [
            ("maximum lease", self.limits.max_lease.is_some_and(|own| own != max_lease)),
            ("recovery wait", self.limits.recovery_wait.is_some_and(|own| own != wait)),
            ("format", self.format.is_some_and(|own| own < 4)),
        ] {
            if differs {
                let problem =
                    format!("the URL's {init} sets another {option}: remove one of the two");
                return Err(ConfigError::BadUrl { index: 1, problem });
            }
        }
        let options = self.new_servers(self.new_servers || init == Init::Test);
        Ok(options.limits(Limits::new().max_lease(max_lease).recovery_wait(wait)))
    }

    /// Whether they ask for a recovery wait of zero.
    pub(crate) fn has_no_wait(&self) -> bool {
        self.limits.recovery_wait.is_some_and(|wait| wait.is_zero())
    }

    pub(super) const fn shape(&self) -> Shape {
        Shape { groups: self.groups, size: self.group_size }
    }

    /// The options for one group.
    pub(crate) const fn without_shape(self) -> Self {
        Self { groups: None, group_size: None, ..self }
    }

    /// Fails unless a new cluster can have these limits.
    pub(super) fn check_limits(&self) -> Result<(), ConfigError> {
        self.limits.resolve((DEFAULT_MAX_LEASE, DEFAULT_MAX_LEASE)).map(drop)
    }

    /// The maximum lease that an existing cluster must have.
    pub(crate) const fn max_lease(&self) -> Option<Duration> {
        if self.keep_limits { None } else { self.limits.max_lease }
    }

    /// Fails if the options are for a Redis Cluster.
    pub(super) fn check_shape(&self) -> Result<(), ConfigError> {
        let shape = [("groups", self.groups), ("group size", self.group_size)];
        if let Some((field, Some(value))) = shape.into_iter().find(|(_, value)| value.is_some()) {
            return Err(ConfigError::out_of_bounds(
                field,
                &value,
                "a value only with redis+cluster://",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_follows_the_maximum_lease_unless_it_was_shortened() {
        let seconds = Duration::from_secs;
        let to = |lease, (old_lease, old_wait)| {
            let limits = Limits::new().max_lease(seconds(lease));
            limits.resolve((seconds(old_lease), seconds(old_wait))).unwrap().1.as_secs()
        };
        assert_eq!([to(900, (300, 300)), to(900, (300, 30)), to(10, (300, 30))], [900, 30, 10]);
        let too_long =
            Limits::new().recovery_wait(seconds(301)).resolve((seconds(300), seconds(300)));
        assert!(too_long.unwrap_err().to_string().contains("0 to 300000 ms"));
    }
}
