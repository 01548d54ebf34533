//! The blocking mutex, read-write lock and semaphore.

use super::guard::{
    BlockingGuard, MutexGuard, RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard,
    SemaphorePermit,
};
use crate::api::sync::handle::{Handle, setters};
use crate::client::guard::Held;
use crate::error::Error;
use crate::protocol::want::Want;
use crate::runtime::executor::block_on;

fn lock(handle: &Handle, want: Want) -> Result<BlockingGuard, Error> {
    block_on(handle.lock(want))?.map(BlockingGuard::new)
}

fn try_lock(handle: &Handle, want: Want) -> Result<Option<BlockingGuard>, Error> {
    Ok(block_on(handle.try_lock(want))??.map(BlockingGuard::new))
}

/// A lock with one holder at a time, like [`crate::api::sync::Mutex`].
///
/// ```
/// # fn main() -> Result<(), everlock::Error> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
/// let mutex = redlock.mutex("orders:42");
/// let receipt = mutex.with_lock(|held| format!("paid under {}", held.token()))?;
/// assert!(receipt.starts_with("paid"));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not acquire its lock by itself"]
pub struct Mutex {
    pub(super) handle: Handle,
}

impl Mutex {
    setters!(also);

    /// Blocks until the lock is acquired.
    pub fn lock(&self) -> Result<MutexGuard, Error> {
        lock(&self.handle, Want::Whole).map(MutexGuard)
    }

    /// Acquires the lock if it is free. `None` if it is not.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    pub fn try_lock(&self) -> Result<Option<MutexGuard>, Error> {
        Ok(try_lock(&self.handle, Want::Whole)?.map(MutexGuard))
    }

    /// Runs `work` under the lock. A loss is an error, as for [`crate::api::sync::Mutex::with_lock`].
    pub fn with_lock<T>(&self, work: impl FnOnce(Held) -> T) -> Result<T, Error> {
        lock(&self.handle, Want::Whole)?.run(work)
    }
}

/// A lock for many readers or one writer, like [`crate::api::sync::RwLock`].
///
/// ```
/// # fn main() -> Result<(), everlock::Error> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
/// let page = redlock.rw_lock("page:7");
/// let readers = (page.read()?, page.read()?);
/// assert!(page.try_write()?.is_none());
/// drop(readers);
/// page.write()?.release()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not acquire its lock by itself"]
pub struct RwLock {
    pub(super) handle: Handle,
}

impl RwLock {
    setters!();

    /// Blocks until the lock is acquired for reading.
    pub fn read(&self) -> Result<RwLockReadGuard, Error> {
        lock(&self.handle, Want::Read).map(RwLockReadGuard)
    }

    /// Blocks until the lock is acquired for writing.
    pub fn write(&self) -> Result<RwLockWriteGuard, Error> {
        lock(&self.handle, Want::Whole).map(RwLockWriteGuard)
    }

    /// Blocks until the lock is acquired for reading, with the right to become the writer.
    pub fn upgradable_read(&self) -> Result<RwLockUpgradableReadGuard, Error> {
        lock(&self.handle, Want::UpgradableRead).map(RwLockUpgradableReadGuard)
    }

    /// Acquires the lock for reading. `None` if a writer holds it or waits for it.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    pub fn try_read(&self) -> Result<Option<RwLockReadGuard>, Error> {
        Ok(try_lock(&self.handle, Want::Read)?.map(RwLockReadGuard))
    }

    /// Acquires the lock for writing. `None` if it is not free.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    pub fn try_write(&self) -> Result<Option<RwLockWriteGuard>, Error> {
        Ok(try_lock(&self.handle, Want::Whole)?.map(RwLockWriteGuard))
    }

    /// Runs `work` as a reader. A loss is an error, as for [`crate::api::sync::Mutex::with_lock`].
    pub fn with_read<T>(&self, work: impl FnOnce(Held) -> T) -> Result<T, Error> {
        lock(&self.handle, Want::Read)?.run(work)
    }

    /// Runs `work` as the writer, like [`with_read`](Self::with_read).
    pub fn with_write<T>(&self, work: impl FnOnce(Held) -> T) -> Result<T, Error> {
        lock(&self.handle, Want::Whole)?.run(work)
    }
}

/// A lock with a number of permits, like [`crate::api::sync::Semaphore`].
///
/// ```
/// # fn main() -> Result<(), everlock::Error> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
/// let exports = redlock.semaphore("exports", 2);
/// let _permits = (exports.acquire()?, exports.acquire()?);
/// assert!(exports.try_acquire()?.is_none());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not acquire its lock by itself"]
pub struct Semaphore {
    pub(super) handle: Handle,
    pub(super) permits: u32,
}

impl Semaphore {
    setters!();

    /// Blocks until a permit is acquired.
    pub fn acquire(&self) -> Result<SemaphorePermit, Error> {
        lock(&self.handle, self.want(1)).map(SemaphorePermit)
    }

    /// Acquires a permit if one is free. `None` if none is.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    pub fn try_acquire(&self) -> Result<Option<SemaphorePermit>, Error> {
        Ok(try_lock(&self.handle, self.want(1))?.map(SemaphorePermit))
    }

    /// Blocks until `count` permits are acquired, all at once.
    pub fn acquire_many(&self, count: u32) -> Result<SemaphorePermit, Error> {
        lock(&self.handle, self.want(count)).map(SemaphorePermit)
    }

    /// Acquires `count` permits if so many are free. `None` if they are not.
    ///
    /// [Check the `Option`, and keep the guard](crate::sync::Mutex::try_lock).
    pub fn try_acquire_many(&self, count: u32) -> Result<Option<SemaphorePermit>, Error> {
        Ok(try_lock(&self.handle, self.want(count))?.map(SemaphorePermit))
    }

    /// Runs `work` with a permit. A loss is an error, as for [`crate::api::sync::Mutex::with_lock`].
    pub fn with_permit<T>(&self, work: impl FnOnce(Held) -> T) -> Result<T, Error> {
        lock(&self.handle, self.want(1))?.run(work)
    }

    const fn want(&self, count: u32) -> Want {
        Want::permits(count, self.permits)
    }
}
