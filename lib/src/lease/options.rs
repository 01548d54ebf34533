//! The options of a lease.
//!
//! Invariant: [`LeaseOptions`] have been checked. Backends may have further limits.

use std::sync::Arc;
use std::time::Duration;

use super::backend::Defaults;
use crate::config::MAX_DELAY;
use crate::error::ConfigError;
use crate::names::{MAX_RESOURCE_BYTES, bounded};

/// The default ttl: long enough for two failed renewals, short enough to recover from a crash.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(15);
/// The shortest ttl of any backend.
const MIN_TTL: Duration = Duration::from_millis(1);
/// The longest ttl of any backend.
const MAX_TTL: Duration = Duration::from_hours(24);
/// The highest number of attempts.
pub const MAX_ATTEMPTS: u32 = 100_000;
/// The longest delay between attempts.
const MAX_RETRY_DELAY: Duration = MAX_DELAY;

/// The options of a lease; made by [`LeaseOptions::builder`].
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("LeaseOptions(ttl: {:?})", self.ttl())]
pub struct LeaseOptions(pub(super) LeaseOptionsBuilder);

/// Options that are not checked yet.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("LeaseOptionsBuilder(ttl: {ttl:?})")]
#[must_use]
pub struct LeaseOptionsBuilder {
    name: Arc<str>,
    owner: Arc<str>,
    pub(super) ttl: Option<Duration>,
    renewal_interval: Option<Duration>,
    pub(super) acquire_retries: Option<u32>,
    pub(super) acquire_retry_delay: Option<Duration>,
}

impl LeaseOptions {
    /// Begins the options of a lease with this name for this owner. Neither may be empty.
    pub fn builder(name: impl Into<Arc<str>>, owner: impl Into<Arc<str>>) -> LeaseOptionsBuilder {
        LeaseOptionsBuilder {
            name: name.into(),
            owner: owner.into(),
            ..LeaseOptionsBuilder::default()
        }
    }

    /// Like [`LeaseOptions::builder`], but takes any text, also a `&String`.
    pub fn named(name: impl AsRef<str>, owner: impl AsRef<str>) -> LeaseOptionsBuilder {
        Self::builder(name.as_ref(), owner.as_ref())
    }

    /// The name of the lease.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The owner that acquires it.
    pub fn owner(&self) -> &str {
        &self.0.owner
    }

    /// How long the lease lasts after an acquire or a renewal.
    pub fn ttl(&self) -> Duration {
        self.0.ttl.unwrap_or(DEFAULT_TTL)
    }

    /// The time between renewals. If one fails, another must be possible before the lease expires.
    pub(super) fn interval(&self, defaults: &Defaults) -> Duration {
        let third = defaults.shortest_interval.max(self.ttl() / 3);
        self.0.renewal_interval.unwrap_or(third).min(self.ttl() / 2)
    }
}

impl LeaseOptionsBuilder {
    /// How long the lease lasts unless it is renewed: 1 ms to 24 hours. Backends have limits of their own. By default
    /// 15 s. On Redis, the default is [that of a lock](crate::sync::Mutex::lease) if that is longer, and never above
    /// the cluster's maximum lease.
    pub fn ttl(mut self, value: Duration) -> Self {
        self.ttl = Some(value);
        self
    }

    /// The time between renewals, at most half of the ttl. By default a third of the ttl, but at
    /// least 100 ms (Kubernetes: 500 ms), and never more than half of the ttl.
    pub fn renewal_interval(mut self, value: Duration) -> Self {
        self.renewal_interval = Some(value);
        self
    }

    /// The total number of attempts of an acquire, 1 to 100,000. By default 1 (Kubernetes:
    /// 3). An attempt is repeated while another owner has the lease (memory, Redis), or after a
    /// conflict with another request (Kubernetes).
    pub fn acquire_retries(mut self, value: u32) -> Self {
        self.acquire_retries = Some(value);
        self
    }

    /// The time between attempts, at most one hour. By default 50 ms (Kubernetes:
    /// 100 ms).
    pub fn acquire_retry_delay(mut self, value: Duration) -> Self {
        self.acquire_retry_delay = Some(value);
        self
    }

    /// Checks the options. An error names the option and its limits.
    pub fn build(self) -> Result<LeaseOptions, ConfigError> {
        bounded("name", &self.name, MAX_RESOURCE_BYTES)?;
        bounded("owner", &self.owner, MAX_RESOURCE_BYTES)?;
        let ttl = self.ttl.unwrap_or(DEFAULT_TTL);
        ConfigError::check("ttl", ttl, MIN_TTL..=MAX_TTL)?;
        let interval = self.renewal_interval.unwrap_or(ttl / 2);
        let range = Duration::from_nanos(1)..=ttl / 2;
        ConfigError::check("renewal_interval", interval, range)?;
        let delay = self.acquire_retry_delay.unwrap_or_default();
        let range = Duration::ZERO..=MAX_RETRY_DELAY;
        ConfigError::check("acquire_retry_delay", delay, range)?;
        let attempts = self.acquire_retries.unwrap_or(1);
        if !(1..=MAX_ATTEMPTS).contains(&attempts) {
            let (field, bounds) =
                ("acquire_retries", format!("1 to {MAX_ATTEMPTS} attempts in all"));
            return Err(ConfigError::out_of_bounds(field, &attempts, bounds));
        }
        Ok(LeaseOptions(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn of(ttl: Duration) -> LeaseOptionsBuilder {
        LeaseOptions::builder("name", "owner").ttl(ttl)
    }

    #[track_caller]
    fn refused(builder: LeaseOptionsBuilder, message: &str) {
        assert_eq!(builder.build().unwrap_err().to_string(), message);
    }

    #[test]
    fn what_is_out_of_bounds_is_refused_with_its_name_and_its_bounds() {
        let builder = LeaseOptions::builder;
        refused(builder("", "o"), "name is empty: it takes 1 to 1024 bytes");
        refused(builder("n", ""), "owner is empty: it takes 1 to 1024 bytes");
        refused(of(Duration::ZERO), "ttl is 0 ms: it takes 1 to 86400000 ms");
        refused(
            of(ms(900)).renewal_interval(ms(451)),
            "renewal_interval is 451 ms: it takes 0 to 450 ms",
        );
        assert!(of(ms(900)).renewal_interval(Duration::ZERO).build().is_err());
        refused(
            of(ms(900)).acquire_retries(0),
            "acquire_retries is 0: it takes 1 to 100000 attempts in all",
        );
        assert!(of(ms(9)).acquire_retry_delay(MAX_RETRY_DELAY * 2).build().is_err());
    }

    #[test]
    fn the_interval_is_a_third_of_the_ttl_and_never_above_half_of_it() {
        let defaults = Defaults::default();
        for (ttl, expected) in [(9_000, 3_000), (300, 100), (210, 100), (150, 75), (2, 1)] {
            let options = of(ms(ttl)).build().unwrap();
            assert_eq!(options.interval(&defaults), ms(expected), "{ttl}");
        }
        let given = of(ms(9_000)).renewal_interval(ms(10)).build().unwrap();
        assert_eq!(given.interval(&defaults), ms(10));
    }

    #[test]
    fn debug_reveals_neither_the_name_nor_the_owner() {
        let options = LeaseOptions::builder("s3cret", "s3cret").build().unwrap();
        assert!(!format!("{options:?}").contains("s3cret"));
    }
}
