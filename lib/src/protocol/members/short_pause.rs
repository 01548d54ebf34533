//! A pause that is shorter than the leases, on a single node with reclaims. `?pause=` and `--recovery-wait` choose it.
//!
//! A full pause outlasts each lock that the node has forgotten. A short pause only gives holders the time to store their
//! locks again. With `pause=5s`, a lease of 30 s, and a flush that a client notices at 0 s:
//!
//! ```text
//! 0 s            2 s                    5 s
//! ├─ discovery ──┼─── reclaims count ───┼─▶ new locks
//! ```
//!
//! A holder that renews after a third of its lease would come up to 10 s later, when a rival already has the lock. So
//! holders renew three times in each pause, here every 1.7 s. A holder that is cut off for the whole pause still gets a
//! second holder: `docs/concepts/guarantees.md` lists what this choice gives up.
//!
//! A guard's first renewal counts from the last confirmation by the node. Otherwise each section of
//! `with_lock` that passes a grant on would postpone it. A client learns the wait from the check of
//! its connection, since it may get grants before its first round of maintenance. In a proxy,
//! extensions with a receipt go first, since a reclaim that waits in a queue misses the pause.
//!
//! The marker does not record `pause`, so three things depend on the URL: the client reclaims locks
//! after a promotion, it refuses a server with another maximum lease, and its first wait does not
//! allow for clients that know the node without reclaims.

use std::time::Duration;

use super::settings::{ClusterSettings, SHORT_DISCOVERY};

/// The lowest value of `pause=`.
pub(crate) const SHORTEST_PAUSE: Duration = Duration::from_secs(5);
const RENEWALS_IN_A_PAUSE: u32 = 3;
/// A connection to a server that has gone silent ends after this many node timeouts.
const TIMEOUTS_TO_RECONNECT: u32 = 4;
/// After that, a holder needs this time to connect again and to reclaim its lock.
const TIME_TO_RECLAIM: Duration = Duration::from_secs(3);

/// The recovery wait, if the node has reclaims, and its wait is above zero and below the maximum lease.
pub(crate) fn short_wait(settings: &ClusterSettings) -> Option<Duration> {
    let wait = settings.recovery_wait;
    (settings.has_reclaims() && !wait.is_zero() && settings.is_opt_out()).then_some(wait)
}

/// The longest time from the start of one renewal to the start of the next, on a node with this [`short_wait`]. `None` if
/// the wait outlasts the lock's validity.
pub(crate) fn renew_within(wait: Duration, validity: Duration) -> Option<Duration> {
    (wait < validity).then(|| (wait + SHORT_DISCOVERY) / RENEWALS_IN_A_PAUSE)
}

/// The shortest pause in which a holder with this node timeout finds a new server.
pub(crate) fn pause_for(node_timeout: Duration) -> Duration {
    node_timeout * TIMEOUTS_TO_RECONNECT + TIME_TO_RECLAIM
}

/// The longest node timeout for this pause.
pub(crate) fn node_timeout_for(pause: Duration) -> Duration {
    pause.saturating_sub(TIME_TO_RECLAIM) / TIMEOUTS_TO_RECONNECT
}
