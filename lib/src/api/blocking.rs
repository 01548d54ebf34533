//! The handles of [`sync`](crate::sync) for programs without an async runtime.
//!
//! ```
//! # fn main() -> Result<(), everlock::Error> {
//! // In-memory nodes; in production `.node_urls(["redis://…", …])`.
//! let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
//! let guard = redlock.mutex("invoices").lock()?;
//! println!("the storage refuses tokens below {}", guard.token());
//! guard.release()?;
//! # Ok(())
//! # }
//! ```
//!
//! A thread of the library runs the connections and renews the locks while the caller works. Long work checks
//! [`is_valid`](crate::Grant::is_valid) between its steps, or sets a handler with [`on_lost`](crate::Held::on_lost).
//! A wait can't be cancelled; [`max_wait`](Mutex::max_wait) limits it.
//!
//! A guard that is dropped waits until a quorum of nodes has released the lock, for the node timeout at most. So the
//! lock is free when `main` ends, also after an error or a panic.
//!
//! # In async code
//!
//! Blocking would stop the other tasks of the thread, and one of them may hold the lock. So in a task or in `block_on`
//! of tokio, the methods fail with [`ConfigError::CannotBlock`](crate::ConfigError::CannotBlock), and a guard releases its
//! lock in the background. Use [`Redlock::as_async`] there. They do work in `spawn_blocking` and `block_in_place`.

mod guard;
mod handles;
mod job;

use std::time::Duration;

pub use self::guard::{
    MutexGuard, RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard, SemaphorePermit,
};
pub use self::handles::{Mutex, RwLock, Semaphore};
pub use self::job::{Job, Run};
use super::sync::handle::Handle;
use crate::client::inspect::status::LockStatus;
use crate::error::Error;
use crate::names::Resource;
use crate::runtime::executor::block_on;

/// A client whose methods block, from [`connect_blocking`](crate::RedlockBuilder::connect_blocking). Clones are cheap and share all state.
#[derive(Clone, Debug)]
pub struct Redlock(pub(super) super::Redlock);

impl Redlock {
    /// Like [`crate::Redlock::mutex`].
    pub fn mutex<R>(&self, name: R) -> Mutex
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Mutex { handle: Handle::new(&self.0.client.renewer, name) }
    }

    /// Like [`crate::Redlock::rw_lock`].
    pub fn rw_lock<R>(&self, name: R) -> RwLock
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        RwLock { handle: Handle::new(&self.0.client.renewer, name).with_readers() }
    }

    /// Like [`crate::Redlock::semaphore`].
    pub fn semaphore<R>(&self, name: R, permits: u32) -> Semaphore
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Semaphore { handle: Handle::new(&self.0.client.renewer, name), permits }
    }

    /// Like [`crate::Redlock::job`].
    pub fn job<R>(&self, name: R, period: Duration) -> Job
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Job { handle: Handle::new(&self.0.client.renewer, name).with_period(period) }
    }

    /// Like [`crate::Redlock::status`].
    pub fn status<R>(&self, name: R) -> Result<LockStatus, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        block_on(self.0.status(name))?
    }

    /// Like [`crate::Redlock::drained`]. Call it before the process exits, so that releases also reach the nodes beyond
    /// the quorum.
    pub fn drained(&self, within: Duration) -> Result<bool, Error> {
        Ok(block_on(self.0.drained(within))?)
    }

    /// This client with its async methods. They can be used in any tokio runtime.
    pub const fn as_async(&self) -> &super::Redlock {
        &self.0
    }
}
