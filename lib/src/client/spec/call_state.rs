//! What the requests of one acquire share with each other and with their caller while they run.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::Moment;
use crate::config::{AttemptCounter, MIN_LEASE, QueuePlace};
use crate::protocol::hold::time_limit::{Leases, Limit};
use crate::protocol::validity::Drift;

/// The state of one acquire, which may need several requests. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AcquireState {
    /// Counts the attempts for the caller and the observer.
    pub(crate) counter: Option<AttemptCounter>,
    /// The waiter's place from an earlier call, or for a later one. Without `fifo`, it keeps the waiter's precedence over
    /// later readers and permits.
    pub(crate) place: Option<QueuePlace>,
    /// Whether the caller has waited for any of its locks, if its other requests or the observer must know that.
    pub(crate) has_waited: Option<Arc<AtomicBool>>,
    pub(crate) cut: Option<Arc<LeaseCut>>,
}

/// Keeps the lease of a conversion within the lock's limit. A conversion may wait, so each of its rounds asks for a
/// shorter lease than the one before.
#[derive(Debug)]
pub(crate) struct LeaseCut {
    pub(crate) limit: Arc<Mutex<Limit>>,
    /// The validity that the holder had when it asked.
    pub(crate) valid_until: Moment,
}

impl AcquireState {
    /// Creates the state for a caller that reads the `counter` itself, because it may drop the future before a result.
    /// `place` keeps the waiter's place in the queue from one acquire to the next.
    pub fn new(counter: AttemptCounter, place: Option<QueuePlace>) -> Self {
        Self { counter: Some(counter), place, ..Self::default() }
    }

    /// The lease of a round that begins `now`, if the request asks for the `full` one.
    pub(crate) fn lease_at(&self, full: Duration, now: Moment, drift: Drift) -> Duration {
        let Some(cut) = &self.cut else { return full };
        let leases = Leases { full, shortest: MIN_LEASE, drift };
        cut.limit.lock().lease(leases, cut.valid_until, now)
    }
}
