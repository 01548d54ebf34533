//! Chooses the nodes that a client asks first: those that formed the last quorum.
//!
//! The requests to the other nodes are deferred, and not sent if the lock is released soon. This saves requests
//! for clients that acquire locks often. A client that rarely does asks all nodes at once.

use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::Moment;

/// All nodes are asked again after this time, since others may be faster now.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The nodes that formed the last quorum, a bit each.
#[derive(Default)]
pub(crate) struct FirstQuorum(Mutex<Option<(u64, Moment)>>);

impl FirstQuorum {
    /// The nodes to ask first; `None` if all nodes must be asked at once.
    pub(crate) fn get(&self, now: Moment) -> Option<u64> {
        let last = *self.0.lock();
        last.filter(|(_, since)| now < *since + MAX_AGE).map(|(nodes, _)| nodes)
    }

    /// Records the nodes that granted a lock, after all or the `first` ones were asked. `None` if it was not
    /// acquired.
    pub(crate) fn record(&self, first: Option<u64>, granted: Option<u64>, now: Moment) {
        if first.is_none() && granted.is_some() {
            *self.0.lock() = granted.map(|nodes| (nodes, now));
        } else if first != granted {
            // One of them was slow or did not grant the lock.
            *self.0.lock() = None;
        }
    }
}
