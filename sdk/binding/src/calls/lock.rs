//! A guard of the library, from its grant to its release.

use std::sync::Arc;
use std::time::Duration;

use everlock::internal::prelude::*;
use everlock::{Error, Guard, Held, RunOutcome};
use tokio::sync::Mutex;

use super::session::Session;

/// A guard that the caller has not collected yet. No work has run under it, so dropping it also ends its minimum hold.
pub(super) struct Uncollected {
    guard: Option<Guard>,
    /// Whether dropping it releases the lock. Otherwise that ends with its lease.
    is_released: bool,
    session: Arc<Session>,
}

impl Uncollected {
    pub(super) fn new(guard: Guard, is_released: bool, session: Arc<Session>) -> Self {
        Self { guard: Some(guard), is_released, session }
    }

    pub(super) fn has_lease_up_to(&self, longest: Duration) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.lease() <= longest)
    }

    /// Fails if the lock has ended while it waited to be collected.
    pub(super) fn collect(mut self) -> Result<Lock, Self> {
        let Some(guard) = self.guard.take_if(|guard| guard.is_valid()) else { return Err(self) };
        let (held, lease, guard) = (guard.held(), guard.lease(), Arc::new(Mutex::new(Some(guard))));
        Ok(Lock { held, lease, guard, _session: Arc::clone(&self.session) })
    }
}

impl Drop for Uncollected {
    fn drop(&mut self) {
        match self.guard.take() {
            Some(guard) if self.is_released => guard.undo(),
            Some(guard) => guard.disown(),
            None => {}
        }
    }
}

/// A lock that the caller has. Its conversions and its release take turns.
#[derive(Clone)]
pub(super) struct Lock {
    /// The last term that the caller has collected.
    pub(super) held: Held,
    pub(super) lease: Duration,
    /// It is empty after a release, and after a downgrade that has failed.
    guard: Arc<Mutex<Option<Guard>>>,
    _session: Arc<Session>,
}

impl Lock {
    pub(super) fn disown(self) {
        self.held.disown();
    }

    /// Returns the new term. If the future is dropped, the reader keeps its lock.
    pub(super) async fn upgrade(self, wait: Duration) -> Result<Held, Error> {
        let mut guard = self.guard.lock().await;
        let guard = guard.as_mut().ok_or(Error::Lost)?;
        guard.become_writer(wait).await?;
        Ok(guard.held())
    }

    /// Returns the new term.
    pub(super) async fn downgrade(self) -> Result<Held, Error> {
        let mut guard = self.guard.lock().await;
        let reader = guard.take().ok_or(Error::Lost)?.downgrade().await?;
        Ok(guard.insert(reader).held())
    }

    pub(super) async fn undo(self) {
        if let Some(guard) = self.guard.lock().await.take() {
            guard.undo();
        }
    }

    /// The run of a job gets this outcome.
    pub(super) async fn release(self, outcome: RunOutcome) -> Result<(), Error> {
        let Some(guard) = self.guard.lock().await.take() else { return Ok(()) };
        guard.finish(outcome).await
    }
}
