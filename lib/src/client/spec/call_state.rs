//! What the requests of one call share with each other and with their caller while they run.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::Moment;
use crate::config::{AttemptCounter, MIN_LEASE, QueuePlace};
use crate::protocol::hold::time_limit::{Leases, Limit};
use crate::protocol::validity::Drift;

/// The state of one call of an acquire, which may need several requests. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct CallState {
    /// Counts the attempts for the caller and the observer.
    pub(crate) counter: Option<AttemptCounter>,
    /// The waiter's place from an earlier call, or for a later one. Without `fifo`, it keeps the waiter's precedence over
    /// later readers and permits.
    pub(crate) place: Option<QueuePlace>,
    /// Whether the caller has waited for any of its locks, if its other requests or the observer must know that.
    pub(crate) has_waited: Option<Arc<AtomicBool>>,
    pub(crate) cut: Option<Arc<LeaseCut>>,
}

/// For the conversion of a lock that has a limit. It may wait, so each of its rounds asks for a shorter lease.
#[derive(Debug)]
pub(crate) struct LeaseCut {
    pub(crate) limit: Arc<Mutex<Limit>>,
    /// The validity that the holder had when it asked.
    pub(crate) valid_until: Moment,
}

impl CallState {
    /// For a caller that counts the attempts while they are made, since it may drop the future, and that may have a `place`.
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
