//! A guard of the library, from its grant to its release.

use std::sync::Arc;
use std::time::Duration;

use everlock::internal::prelude::*;
use everlock::{Error, Guard, Held};
use serde_json::json;
use tokio::sync::Mutex;

use crate::outcome::{Outcome, Success};

/// A guard that JavaScript has not collected yet. No work has run under it, so dropping it also ends its minimum hold.
pub(crate) struct Uncollected {
    guard: Option<Box<Guard>>,
    /// Whether dropping it releases the lock. Otherwise that ends with its lease.
    is_released: bool,
}

impl Uncollected {
    pub(crate) fn new(guard: Guard, is_released: bool) -> Self {
        Self { guard: Some(Box::new(guard)), is_released }
    }

    /// Fails if the lock has ended while it waited for the event loop.
    pub(crate) fn collect(mut self) -> Result<Lock, Self> {
        let Some(guard) = self.guard.take_if(|guard| guard.is_valid()) else { return Err(self) };
        Ok(Lock { held: guard.held(), guard: Arc::new(Mutex::new(Some(*guard))) })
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

/// A lock that JavaScript has. Its conversions and its release take turns.
#[derive(Clone)]
pub(crate) struct Lock {
    /// The last term that JavaScript has collected.
    pub(crate) held: Held,
    /// It is empty after a release, and after a downgrade that has failed.
    guard: Arc<Mutex<Option<Guard>>>,
}

impl Lock {
    pub(crate) fn disown(self) {
        self.held.disown();
    }

    pub(crate) async fn extend(self, lease: Duration) -> Outcome {
        self.held.extend(lease).await?;
        Ok(Success::empty())
    }

    pub(crate) async fn set_time_limit(self, time: Duration) -> Outcome {
        self.held.set_time_limit(time).await?;
        Ok(Success::empty())
    }

    /// If the future is dropped, the reader keeps its lock.
    pub(crate) async fn upgrade(self, number: u32, wait: Duration) -> Outcome {
        let mut guard = self.guard.lock().await;
        let guard = guard.as_mut().ok_or(Error::Lost)?;
        guard.become_writer(wait).await?;
        Ok(converted(number, guard))
    }

    pub(crate) async fn downgrade(self, number: u32) -> Outcome {
        let mut guard = self.guard.lock().await;
        let reader = guard.take().ok_or(Error::Lost)?.downgrade().await?;
        Ok(converted(number, guard.insert(reader)))
    }

    pub(crate) async fn release(self) -> Outcome {
        let guard = self.guard.lock().await.take();
        if let Some(guard) = guard {
            guard.release().await?;
        }
        Ok(Success::empty())
    }
}

/// Has the fields in which the new grant differs from the last one.
fn converted(number: u32, guard: &Guard) -> Success {
    let body = json!({
        "fencingToken": guard.token().as_u64(),
        "permit": guard.permit(),
        "lockAcquisitionAttempts": guard.attempts(),
    });
    Success::Converted(number, Box::new(guard.held()), body.to_string())
}
