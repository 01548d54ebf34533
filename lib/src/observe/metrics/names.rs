//! The name, the kind and the description of each metric.

/// The kind of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// It only rises.
    Counter,
    /// It rises and falls.
    Gauge,
    /// It counts values in buckets.
    Histogram,
}

/// Defines a constant for each name, and the table of all of them.
macro_rules! metrics {
    ($($constant:ident = $kind:ident $name:literal $help:literal;)*) => {
        $(pub(super) const $constant: &str = $name;)*

        /// All metrics, each with its kind and its description.
        pub const NAMES: &[(&str, Kind, &str)] = &[$(($name, Kind::$kind, $help)),*];
    };
}

metrics! {
    ATTEMPTS = Counter "everlock_lock_attempts_total" "Rounds of requests to acquire, by outcome.";
    ACQUIRES = Counter "everlock_lock_acquires_total" "Finished acquires, by outcome.";
    ACQUIRE_DURATION = Histogram "everlock_lock_acquire_duration_seconds"
        "Duration of acquires, with waiting.";
    ATTEMPTS_PER_ACQUIRE = Histogram "everlock_lock_attempts_per_acquire"
        "Attempts of each acquire.";
    WAITERS = Gauge "everlock_lock_waiters" "Acquires that wait for a lock.";
    OVERLOADED = Counter "everlock_lock_overloaded_total" "Acquires that were refused for overload.";
    HOLD_DURATION = Histogram "everlock_lock_hold_duration_seconds"
        "Time from acquire to release or loss.";
    EXPIRED = Counter "everlock_lock_expired_before_release_total"
        "Releases of locks that were not held any more, and guards that lost their lock.";
    RELEASES = Counter "everlock_lock_releases_total" "Releases, by outcome.";
    EXTENDS = Counter "everlock_lock_extends_total" "Extensions, by outcome.";
    UNDOS = Counter "everlock_undo_total" "Undos and repeated releases, by result.";
    NODE_UP = Gauge "everlock_node_up" "Whether the node responds and accepts writes.";
    NODE_GUARDED = Gauge "everlock_node_guarded" "Whether the node waits before it votes.";
    NODE_LOOK_UPS_FAIL = Gauge "everlock_node_lookups_failing"
        "Whether look-ups of the node's address fail, although its connection works.";
    NODE_REBUILDS = Counter "everlock_node_rebuilds_total"
        "Rebuilds of the node by this client, by outcome.";
    NODE_REBUILDING = Gauge "everlock_node_rebuilding" "Whether this client rebuilds the node.";
    NODE_REBUILD_LOCKS = Gauge "everlock_node_rebuild_locks"
        "Locks that this client has copied to the node in its present or last rebuild.";
    NODE_CLOCK_OFFSET = Gauge "everlock_node_clock_offset_seconds"
        "Clock of the node relative to the median of all nodes.";
    NODE_REQUEST_DURATION = Histogram "everlock_node_request_duration_seconds"
        "Response time of the node, including the time until the request is sent.";
    NODE_ERRORS = Counter "everlock_node_errors_total" "Failed commands of the node, by kind.";
    CLOCKS_DISAGREE = Gauge "everlock_clocks_disagree"
        "Whether too many clocks jumped, so that no lock can be acquired.";
    QUORUM_AVAILABLE = Gauge "everlock_quorum_available"
        "Whether a quorum of nodes can grant locks.";
}
