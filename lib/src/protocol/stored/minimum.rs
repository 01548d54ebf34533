//! Minimum holds: a lock that stays for some time after it was acquired, also if its job ends earlier.
//!
//! The key lasts for the minimum from the start, since the holder may die. A release within the minimum leaves a
//! *finished* entry for the rest of it: a pinned entry with a [prefixed owner](super::codes::StoredOwner). `finish.lua`
//! has the same rules.
//!
//! Invariant: a minimum changes how long a key lasts, and never how long its holder may rely on it.

use std::time::Duration;

use crate::time::millis_ceil;

/// The longest minimum hold: a month.
pub const MAX_MIN_HOLD: Duration = Duration::from_hours(31 * 24);

/// A minimum as nodes keep it.
pub(crate) fn whole_millis(minimum: Duration) -> Duration {
    Duration::from_millis(millis_ceil(minimum).min(u32::MAX.into()))
}

/// The rest of a minimum that began at `acquired_at`, when the token clock reads `number`. It is rounded up to whole
/// milliseconds.
pub(crate) fn rest(minimum: Duration, acquired_at: u64, number: u64) -> Duration {
    minimum.saturating_sub(Duration::from_millis(number.saturating_sub(acquired_at) / 1_000))
}
