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
//! of tokio, the methods fail with [`ConfigError::CannotBlock`], and a guard releases its lock in the background. Use
//! [`Redlock::as_async`] there. They do work in `spawn_blocking` and `block_in_place`.

mod guard;
mod handles;

use std::time::Duration;

pub use self::guard::{
    MutexGuard, RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard, SemaphorePermit,
};
pub use self::handles::{Mutex, RwLock, Semaphore};
use crate::error::{ConfigError, Error};
use crate::protocol::names::Resource;
use crate::redlock::{self, LockStatus, RedlockBuilder};
use crate::runtime::executor::block_on;
use crate::sync::handle::Handle;

/// # Connecting without an async runtime
impl RedlockBuilder {
    /// Like [`connect`](Self::connect), for programs without an async runtime: see [`blocking`](crate::blocking).
    pub fn connect_blocking(self) -> Result<Redlock, ConfigError> {
        block_on(self.on_library_thread(None).connect())?.map(Redlock)
    }
}

/// A client whose methods block, from [`RedlockBuilder::connect_blocking`]. Clones are cheap and share all state.
#[derive(Clone, Debug)]
pub struct Redlock(redlock::Redlock);

impl Redlock {
    /// Like [`crate::Redlock::mutex`].
    pub fn mutex<R>(&self, name: R) -> Mutex
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Mutex { handle: Handle::new(&self.0.client, name) }
    }

    /// Like [`crate::Redlock::rw_lock`].
    pub fn rw_lock<R>(&self, name: R) -> RwLock
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        RwLock { handle: Handle::new(&self.0.client, name).with_readers() }
    }

    /// Like [`crate::Redlock::semaphore`].
    pub fn semaphore<R>(&self, name: R, permits: u32) -> Semaphore
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Semaphore { handle: Handle::new(&self.0.client, name), permits }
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

    /// The same client, with its async methods. They can be used in any tokio runtime.
    pub const fn as_async(&self) -> &redlock::Redlock {
        &self.0
    }
}
