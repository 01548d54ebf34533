//! The methods that most programs need: those that give a handle of a lock or a lease, and the builder.

use std::time::Duration;

use crate::api::Redlock;
use crate::api::builder::RedlockBuilder;
use crate::api::sync::handle::Handle;
use crate::api::sync::{Job, Mutex, RwLock, Semaphore};
use crate::error::{ConfigError, Error};
use crate::lease::LeaseOptions;
use crate::lease::redlock::{RedlockBackend, RedlockLease, lease_on};
use crate::names::Resource;

/// # Handles
///
/// The methods of a handle wait for its lock, and their guards renew it. If in doubt, use `redlock.mutex(name).lock()`.
impl Redlock {
    /// A handle of the lock with this name, for one holder at a time. Its methods report an invalid name.
    pub fn mutex<R>(&self, name: R) -> Mutex
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Mutex { handle: Handle::new(&self.client.renewer, name) }
    }

    /// A handle of the lock with this name, for many readers or one writer. Its methods report an invalid name.
    pub fn rw_lock<R>(&self, name: R) -> RwLock
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        RwLock { handle: Handle::new(&self.client.renewer, name).with_readers() }
    }

    /// A handle of the semaphore with this name and 1 to 10,000 permits. Its
    /// methods report an invalid name or number.
    ///
    /// [`AcquireOptions::permits`](crate::AcquireOptions::permits) describes how to change the number.
    pub fn semaphore<R>(&self, name: R, permits: u32) -> Semaphore
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Semaphore { handle: Handle::new(&self.client.renewer, name), permits }
    }

    /// A handle of the scheduled job with this name, which each machine starts once in this `period` of 1 s to 62 days. Its
    /// methods report an invalid name or period.
    pub fn job<R>(&self, name: R, period: Duration) -> Job
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Job { handle: Handle::new(&self.client.renewer, name).with_period(period) }
    }

    /// A lease that is stored by these nodes, as a lock with the same name.
    ///
    /// The ttl has the limits of a lock's lease. The owner has at most
    /// 91 bytes, and
    /// [`Redlock::status`] returns it as the holder's note.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use everlock::Redlock;
    /// use everlock::lease::{Lease, LeaseOptions};
    ///
    /// let redlock = Redlock::builder().memory_nodes(5).connect().await?;
    /// let lease = redlock.lease(LeaseOptions::builder("scheduler", "node-a").build()?)?;
    /// assert!(lease.acquire().await?);
    /// lease.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// Must be called within a tokio runtime, whose shutdown ends the lease.
    pub fn lease(&self, options: LeaseOptions) -> Result<RedlockLease, ConfigError> {
        lease_on(&self.client, options)
    }

    /// The backend of [`Self::lease`], for tests that wrap it.
    pub fn lease_backend(&self, options: &LeaseOptions) -> Result<RedlockBackend, ConfigError> {
        RedlockBackend::new(&self.client, options)
    }
}

/// # Creating a client
impl Redlock {
    /// Starts the configuration of a client.
    pub fn builder() -> RedlockBuilder {
        RedlockBuilder::default()
    }
}
