//! Durations in whole milliseconds, as JSON has them.

use std::time::Duration;

/// Rounded down, so that no response overstates a validity.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Rounded up, so that a client that waits this long is not too early.
pub fn millis_up(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
