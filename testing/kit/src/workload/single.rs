//! The limits of a run on a single node, and its incidents. Times are in milliseconds.
//!
//! The pause and the stale time are short, so that a run has many incidents.

use std::time::Duration;

use everlock::cluster::{InitOptions, Limits};

use crate::Dice;

/// The longest lease that clients ask for.
pub const MAX_LEASE: u64 = 15_000;
/// The recovery wait.
const RECOVERY_WAIT: u64 = 2 * MAX_LEASE;
/// The discovery time.
pub const DISCOVERY: u64 = 2_000;
/// The time without grants after a loss of data, which an idle proxy notices within 5 s.
pub const PAUSE: u64 = 5_000 + DISCOVERY + RECOVERY_WAIT;
/// The stale time in the URLs. The recovery wait alone would not outlast the leases that an old server grants in it.
pub const STALE_TIME: u64 = 25_000;
/// The longest time for which clients are led to two servers. It has a margin for clocks that drift.
pub const LONGEST_SPLIT: u64 = STALE_TIME - 1_000;
/// For how long look-ups may find an old server behind a host name, where clients may use a previous answer of DNS.
pub const STALE_TIME_OF_NAME: u64 = STALE_TIME + STALE_TIME / 5;
/// The longest time for which the server refuses new connections.
const LONGEST_REFUSAL: u64 = 12_000;
/// A client learns within this time that the server takes connections again.
pub const LOOK_UP_RETRY: u64 = 1_300;

/// The maximum lease and the recovery wait are twice the longest lease of the clients.
pub fn init_options(longest_lease: u64) -> InitOptions {
    InitOptions::new()
        .new_servers(true)
        .limits(Limits::new().max_lease(Duration::from_millis(2 * longest_lease)))
}

/// How long a server refuses connections. With a replica, the design tolerates half of the length that was drawn.
pub fn refusal(length: Duration, replicates: bool) -> Duration {
    if replicates { length / 2 } else { length }
}

/// What happens to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// It is down, and returns empty or with earlier data.
    Restart,
    /// It gets a `FLUSHALL`.
    Flush,
    /// It keeps evicting keys.
    Evictions,
    /// Its replica takes over, and the address moves at another time for each proxy.
    Promotion,
    /// It refuses new connections, and serves the others.
    Refusal,
    /// The deployment moves to another one.
    Move,
}

impl Incident {
    /// All of them. Promotions have the most variants, and are there twice.
    pub const ALL: [Self; 7] = [
        Self::Restart,
        Self::Flush,
        Self::Evictions,
        Self::Promotion,
        Self::Promotion,
        Self::Refusal,
        Self::Move,
    ];

    /// Its name in counts.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Flush => "flush",
            Self::Evictions => "evictions",
            Self::Promotion => "promotion",
            Self::Refusal => "refused connections",
            Self::Move => "move",
        }
    }

    /// Whether the pause follows.
    pub const fn loses_data(self) -> bool {
        !matches!(self, Self::Refusal | Self::Move)
    }

    /// Draws how long it lasts, up to what the design tolerates.
    pub fn length(self, dice: &Dice) -> u64 {
        let longest = match self {
            Self::Flush | Self::Move => return 0,
            Self::Restart => return dice.below(2_000),
            Self::Evictions => MAX_LEASE,
            Self::Promotion => LONGEST_SPLIT,
            Self::Refusal => LONGEST_REFUSAL,
        };
        longest.min(1 + dice.below(2 * longest))
    }
}
