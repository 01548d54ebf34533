//! The guards of the blocking handles.
//!
//! Invariant: a guard that is dropped waits for its release wherever it may block, since the process may end next.

use std::ops::Deref;
use std::time::Duration;

use crate::api::sync::handle;
use crate::client::guard::{Guard, Held, UpgradeError};
use crate::error::Error;
use crate::protocol::job::RunOutcome;
use crate::runtime::executor::block_on;

/// A guard that blocks when it is dropped.
#[derive(derive_more::Debug)]
#[debug("{held:?}")]
pub(super) struct BlockingGuard {
    pub(super) held: Held,
    /// `None` after the release.
    guard: Option<Guard>,
}

impl BlockingGuard {
    pub(super) fn new(guard: Guard) -> Self {
        Self { held: guard.held(), guard: Some(guard) }
    }

    /// Runs `work`, and releases the lock.
    pub(super) fn run<T>(mut self, work: impl FnOnce(Held) -> T) -> Result<T, Error> {
        let value = work(self.held.clone());
        handle::unless_lost(value, &self.release())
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
    pub(super) fn set_outcome(&mut self, outcome: RunOutcome) {
        if let Some(guard) = &mut self.guard {
            guard.set_outcome(outcome);
        }
    }

    pub(super) fn release(&mut self) -> Result<(), Error> {
        self.guard.take().map_or(Ok(()), |guard| block_on(handle::release(guard))?)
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
        pub struct $name(pub(super) BlockingGuard);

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
    /// A held [`Mutex`](super::Mutex).
    MutexGuard
}
guard! {
    /// An [`RwLock`](super::RwLock) that is held for reading.
    RwLockReadGuard
}
guard! {
    /// An [`RwLock`](super::RwLock) that is held for writing.
    RwLockWriteGuard
}
guard! {
    /// A held permit of a [`Semaphore`](super::Semaphore).
    SemaphorePermit
}
guard! {
    /// An [`RwLock`](super::RwLock) that is held for reading, by the one reader that may become the writer.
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
