//! What a node's URL states about its servers. No client can check these facts, so each default is the safe assumption.

use std::time::Duration;

/// The stale time, unless the URL has `stale`.
pub(crate) const DEFAULT_STALE_TIME: Duration = Duration::from_secs(150);
/// The highest value of `stale`.
pub(crate) const LONGEST_STALE_TIME: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Statements {
    /// `failover=fenced`: no client can write to an old server once its successor takes writes.
    pub(crate) is_fenced: bool,
    /// `stale=`: for how long the address may still lead some clients to an old server.
    pub(crate) stale_time: Duration,
    /// `aof=trusted`: the server never starts from an old copy of its append-only file.
    pub(crate) trusts_aof: bool,
    /// `replica=unchecked`: the server may have a replica, although it shows no replication id.
    pub(crate) allows_unchecked_replica: bool,
    /// `pause=0s` or `init=test`: the server may have no recovery wait.
    pub(crate) allows_no_pause: bool,
}

impl Statements {
    /// For how long a client may use a previous answer of DNS for the name of one server.
    pub(crate) fn answer_life(&self) -> Duration {
        self.stale_time / 5
    }
}

impl Default for Statements {
    fn default() -> Self {
        Self {
            is_fenced: false,
            stale_time: DEFAULT_STALE_TIME,
            trusts_aof: false,
            allows_unchecked_replica: false,
            allows_no_pause: false,
        }
    }
}
