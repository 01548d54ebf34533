//! Paces the attempts that take many permits. A node needs about 3 µs for each permit, and serves nobody else meanwhile.
//!
//! Invariant: the first attempts of one client ask a group of nodes for at most 10,000 of these permits at once.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::core::shared::{Access, MOST_PERMITS};

/// Requests for up to this many permits cost a node little more than any other.
const FEW: u16 = 10;
/// An attempt for all permits that has had to wait leaves the nodes this many times as long as the last one took. So
/// they have time for extensions, releases and other clients, and more of it when they are slow.
const BACK_OFF_FACTOR: u32 = 4;
const LONGEST_BACK_OFF: Duration = Duration::from_secs(1);

pub(crate) struct Pace {
    permits: Semaphore,
    /// How long the last attempt took.
    took: Mutex<Duration>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { permits: Semaphore::new(MOST_PERMITS.into()), took: Mutex::default() }
    }
}

impl Pace {
    /// Waits until an attempt may be sent. It counts until the result is dropped.
    pub(crate) async fn turn(&self, access: Option<Access>) -> Option<SemaphorePermit<'_>> {
        let count = u32::from(access.map(Access::count).filter(|count| *count > FEW)?);
        if let Ok(turn) = self.permits.try_acquire_many(count) {
            return Some(turn);
        }
        // The box keeps the future of each request small.
        Box::pin(async {
            let turn = self.permits.acquire_many(count).await.ok();
            let back_off = (*self.took.lock() * BACK_OFF_FACTOR).min(LONGEST_BACK_OFF);
            tokio::time::sleep(back_off * count / u32::from(MOST_PERMITS)).await;
            turn
        })
        .await
    }

    /// Ends a turn whose attempt took this long.
    pub(crate) fn end(&self, turn: SemaphorePermit<'_>, took: Duration) {
        *self.took.lock() = took;
        drop(turn);
    }
}
