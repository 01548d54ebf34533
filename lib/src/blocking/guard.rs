//! The guards of the blocking handles.
//!
//! Invariant: a guard that is dropped waits for its release wherever it may block, since the process may end next.

use std::ops::Deref;

use super::executor::block_on;
use crate::error::Error;
use crate::redlock::{Guard, Held};
use crate::sync::handle;

/// A guard that blocks when it is dropped.
#[derive(derive_more::Debug)]
#[debug("{held:?}")]
pub(super) struct BlockingGuard {
    held: Held,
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

    fn convert(
        mut self,
        convert: impl AsyncFnOnce(Guard) -> Result<Guard, Error>,
    ) -> Result<Self, Error> {
        block_on(convert(self.guard.take().ok_or(Error::Lost)?))?.map(Self::new)
    }

    fn release(&mut self) -> Result<(), Error> {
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

            /// Releases the lock, with the errors of [`crate::sync::MutexGuard::release`].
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
    /// Blocks until it is the writer, like [`crate::sync::RwLockUpgradableReadGuard::upgrade`].
    pub fn upgrade(self) -> Result<RwLockWriteGuard, Error> {
        self.0.convert(Guard::upgrade).map(RwLockWriteGuard)
    }
}

impl RwLockWriteGuard {
    /// Becomes a reader, like [`crate::sync::RwLockWriteGuard::downgrade`].
    pub fn downgrade(self) -> Result<RwLockReadGuard, Error> {
        self.0.convert(Guard::downgrade).map(RwLockReadGuard)
    }
}
