//! Decides when a proxy reads the deleted API keys again.
//!
//! While requests come, it reads them twice a second. An idle proxy reads them rarely, and when the lock client
//! has noticed that a node may have lost data. Its next request waits for a reading.
//!
//! Invariant: a proxy rests only after a reading that found a majority complete, and no node behind.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use tokio::sync::Notify;
use tokio::time::timeout;

/// The time between two readings, also while a node is not complete.
pub(super) const READ_EVERY: Duration = Duration::from_millis(500);
const READ_INCOMPLETE_EVERY: Duration = Duration::from_millis(50);
/// A proxy is idle after this time without a request.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// An idle proxy reads the set of one secret in this time, on average.
const READ_IDLE_EVERY: Duration = Duration::from_mins(1);

/// The result of a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// A node that responded is not complete.
    Incomplete,
    /// A node lacks members, or too few responded.
    Unsettled,
    Settled,
}

/// The pace at which one set is read.
pub(super) struct Pace {
    /// The time between two readings of an idle proxy.
    pub(super) idle_pause: Duration,
    /// Whether a request has come since the reader last looked.
    is_used: AtomicBool,
    wanted: Notify,
}

impl Pace {
    /// The pace for one of this many secrets.
    pub(super) fn new(secrets: usize) -> Self {
        let idle_pause = READ_IDLE_EVERY * u32::try_from(secrets).unwrap_or(1);
        Self { idle_pause, is_used: AtomicBool::new(false), wanted: Notify::new() }
    }

    /// Notes a request.
    pub(super) fn used(&self) {
        // Most requests only read, so that threads don't compete for the flag.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
    }

    /// Ends the present pause.
    pub(super) fn hurry(&self) {
        self.wanted.notify_one();
    }

    /// Waits until the next reading is due. `used_at` is the time of the last request.
    pub(super) async fn pause(
        &self,
        found: Found,
        used_at: &mut Moment,
        has_changed: impl Fn() -> bool,
    ) {
        let step = if found == Found::Incomplete { READ_INCOMPLETE_EVERY } else { READ_EVERY };
        let due = SystemClock.now() + self.idle_pause;
        loop {
            let is_wanted = timeout(step, self.wanted.notified()).await.is_ok();
            let now = SystemClock.now();
            if self.is_used.swap(false, Ordering::Relaxed) {
                *used_at = now;
            }
            let is_idle = found == Found::Settled && now >= *used_at + IDLE_AFTER;
            if is_wanted || !is_idle || now >= due || has_changed() {
                return;
            }
        }
    }
}
