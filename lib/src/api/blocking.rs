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
//! of tokio, the methods fail with [`ConfigError::CannotBlock`](crate::ConfigError::CannotBlock), and a guard releases
//! its lock in the background. Use [`Redlock::as_async`] there. They do work in `spawn_blocking` and `block_in_place`.

use std::ops::Deref;
use std::time::Duration;

use super::sync::Handle;
use crate::api::sync::{self, job_setters, setters};
use crate::client::guard::{Guard, Held, UpgradeError};
use crate::client::inspect::status::LockStatus;
use crate::error::Error;
use crate::names::Resource;
use crate::protocol::locks::job::RunOutcome;
use crate::protocol::want::Want;
use crate::runtime::thread::block_on;

/// A client whose methods block, from [`connect_blocking`](crate::RedlockBuilder::connect_blocking). Clones are cheap
/// and share all state.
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
    handle: Handle,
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
    handle: Handle,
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
    handle: Handle,
    permits: u32,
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

fn lock(handle: &Handle, want: Want) -> Result<BlockingGuard, Error> {
    block_on(handle.lock(want))?.map(BlockingGuard::new)
}

fn try_lock(handle: &Handle, want: Want) -> Result<Option<BlockingGuard>, Error> {
    Ok(block_on(handle.try_lock(want))??.map(BlockingGuard::new))
}

/// A scheduled job, like [`crate::Job`].
///
/// ```
/// # fn main() -> Result<(), everlock::Error> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
/// let job = redlock.job("nightly-report", std::time::Duration::from_hours(24));
/// assert_eq!(job.run(|_held| "7".parse::<u32>())?, Some(Ok(7)));
/// assert_eq!(job.run(|_held| "7".parse::<u32>())?, None);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not run its job by itself"]
pub struct Job {
    handle: Handle,
}

impl Job {
    job_setters!();

    /// Runs `work` and records its result, unless the job is skipped. A loss is an error, as for [`crate::Job::run`].
    pub fn run<T, E>(
        &self,
        work: impl FnOnce(Held) -> Result<T, E>,
    ) -> Result<Option<Result<T, E>>, Error> {
        let Some(run) = self.start()? else { return Ok(None) };
        let result = work(run.held());
        let finished = run.finish(sync::outcome_of(&result));
        sync::unless_lost(Some(result), &finished)
    }

    /// Begins a run. `None` if the job is skipped.
    pub fn start(&self) -> Result<Option<Run>, Error> {
        let guard = block_on(self.handle.try_lock(Want::Whole))??;
        Ok(guard.map(|guard| Run(BlockingGuard::new(guard))))
    }
}

/// A run of a [`Job`], whose lock is renewed in the background.
///
/// Dropping it releases the lock, and waits for the nodes. The run then counts as cancelled, or as failed in a panic.
#[derive(Debug)]
#[must_use = "a run that is dropped counts as cancelled"]
pub struct Run(BlockingGuard);

impl Run {
    /// The held lock, for threads that need it.
    pub fn held(&self) -> Held {
        self.0.held.clone()
    }

    /// Records the outcome, and releases the lock, like [`crate::sync::Run::finish`].
    pub fn finish(mut self, outcome: RunOutcome) -> Result<(), Error> {
        self.0.set_outcome(outcome);
        self.0.release()
    }
}

impl Deref for Run {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.0.held
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.0.set_outcome(RunOutcome::of_drop(std::thread::panicking()));
    }
}

/// A guard that blocks when it is dropped.
///
/// Invariant: a guard that is dropped waits for its release wherever it may block, since the process may end next.
#[derive(derive_more::Debug)]
#[debug("{held:?}")]
struct BlockingGuard {
    held: Held,
    /// `None` after the release.
    guard: Option<Guard>,
}

impl BlockingGuard {
    fn new(guard: Guard) -> Self {
        Self { held: guard.held(), guard: Some(guard) }
    }

    /// Runs `work`, and releases the lock.
    fn run<T>(mut self, work: impl FnOnce(Held) -> T) -> Result<T, Error> {
        let value = work(self.held.clone());
        sync::unless_lost(value, &self.release())
    }

    fn downgrade(mut self) -> Result<Self, Error> {
        block_on(self.guard.take().ok_or(Error::Lost)?.downgrade())?.map(Self::new)
    }

    /// Keeps the guard unless it has become a writer's, also if this thread must not block.
    fn upgrade(&mut self, max_wait: Option<Duration>) -> Result<Self, Error> {
        block_on(async {
            let reader = self.guard.take().ok_or(Error::Lost)?;
            let max_wait = max_wait.unwrap_or_else(|| reader.max_wait());
            reader.upgrade_within(max_wait).await.map(Self::new).map_err(|error| {
                let cause = error.cause().clone();
                self.guard = Some(error.into_reader());
                cause
            })
        })?
    }

    /// Sets the outcome of a job's run for the release.
    fn set_outcome(&mut self, outcome: RunOutcome) {
        if let Some(guard) = &mut self.guard {
            guard.set_outcome(outcome);
        }
    }

    fn release(&mut self) -> Result<(), Error> {
        self.guard.take().map_or(Ok(()), |guard| block_on(sync::release(guard))?)
    }
}

impl Drop for BlockingGuard {
    fn drop(&mut self) {
        // After an error, the release goes on in the background.
        let _ = self.release();
    }
}

macro_rules! guard {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// It is renewed in the background. Dropping the guard releases the lock, and waits for the nodes.
        #[derive(Debug)]
        #[must_use = "a guard that is dropped releases its lock"]
        pub struct $name(BlockingGuard);

        impl $name {
            /// The held lock, for threads that need it. It does not keep the lock from being released.
            pub fn held(&self) -> Held {
                self.0.held.clone()
            }

            /// Moves the time limit to this time from now, and waits for the nodes, like [`Held::set_time_limit`].
            pub fn set_time_limit(&self, time: Duration) -> Result<(), Error> {
                self.0.held.blocking_set_time_limit(time)
            }

            /// Releases the lock, with the errors of [`crate::api::sync::MutexGuard::release`].
            pub fn release(mut self) -> Result<(), Error> {
                self.0.release()
            }
        }

        impl Deref for $name {
            type Target = Held;

            fn deref(&self) -> &Held {
                &self.0.held
            }
        }
    };
}

guard! {
    /// A held [`Mutex`](Mutex).
    MutexGuard
}
guard! {
    /// An [`RwLock`](RwLock) that is held for reading.
    RwLockReadGuard
}
guard! {
    /// An [`RwLock`](RwLock) that is held for writing.
    RwLockWriteGuard
}
guard! {
    /// A held permit of a [`Semaphore`](Semaphore).
    SemaphorePermit
}
guard! {
    /// An [`RwLock`](RwLock) that is held for reading, by the one reader that may become the writer.
    RwLockUpgradableReadGuard
}

impl RwLockUpgradableReadGuard {
    /// Blocks until it is the writer, like [`crate::api::sync::RwLockUpgradableReadGuard::upgrade`].
    pub fn upgrade(mut self) -> Result<RwLockWriteGuard, Error> {
        self.0.upgrade(None).map(RwLockWriteGuard)
    }

    /// Blocks for this time at most, like [`crate::api::sync::RwLockUpgradableReadGuard::upgrade_within`].
    pub fn upgrade_within(
        mut self,
        max_wait: Duration,
    ) -> Result<RwLockWriteGuard, UpgradeError<Self>> {
        let writer = self.0.upgrade(Some(max_wait));
        writer.map(RwLockWriteGuard).map_err(|cause| UpgradeError::new(self, cause))
    }

    /// Becomes the writer if no other reader has the lock. The error has this guard.
    pub fn try_upgrade(self) -> Result<RwLockWriteGuard, UpgradeError<Self>> {
        self.upgrade_within(Duration::ZERO)
    }
}

impl RwLockWriteGuard {
    /// Becomes a reader, like [`crate::api::sync::RwLockWriteGuard::downgrade`].
    pub fn downgrade(self) -> Result<RwLockReadGuard, Error> {
        self.0.downgrade().map(RwLockReadGuard)
    }
}
