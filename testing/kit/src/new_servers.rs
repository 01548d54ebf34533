//! Initialises the servers of a test without the first pause, since they are new.

use std::time::Duration;

use everlock::cluster::{Cluster, InitOptions, Initialised, Limits};
use everlock::{ConfigError, RedlockBuilder};

/// The default options for servers on which no lock has ever been held.
pub fn new_servers() -> InitOptions {
    InitOptions::new().new_servers(true)
}

fn with_max_lease(max_lease: Option<Duration>) -> InitOptions {
    new_servers().limits(max_lease.into_iter().fold(Limits::new(), Limits::max_lease))
}

/// A client's way to new servers.
pub trait InitialiseNew {
    /// Like [`RedlockBuilder::initialise`].
    #[must_use]
    fn initialise_new(self, max_lease: Option<Duration>) -> Self;
}

impl InitialiseNew for RedlockBuilder {
    fn initialise_new(self, max_lease: Option<Duration>) -> Self {
        self.initialise_with(with_max_lease(max_lease))
    }
}

/// An operator's way to new servers.
pub trait InitNew {
    /// Like [`Cluster::init`].
    fn init_new(
        &self,
        max_lease: Option<Duration>,
    ) -> impl Future<Output = Result<Initialised, ConfigError>> + Send;
}

impl InitNew for Cluster {
    async fn init_new(&self, max_lease: Option<Duration>) -> Result<Initialised, ConfigError> {
        self.init_with(with_max_lease(max_lease)).await
    }
}
