//! Minimum holds: a lock that stays for some time after it was acquired, also if its job ends earlier.
//!
//! The key lasts for the minimum from the start, since the holder may die. A release within the minimum leaves a
//! *finished* entry for the rest of it: a held entry whose owner has [`FINISHED`] before it. `finish.lua` has the
//! same rules.
//!
//! Invariant: a minimum changes how long a key lasts, and never how long its holder may rely on it.

use std::time::Duration;

/// The longest minimum hold: a month.
pub const MAX_MIN_HOLD: Duration = Duration::from_hours(31 * 24);

/// Stands before the owner of a finished job. It is too long for an owner id, so no client can extend the lock. It
/// has no `#`, so the note stays that of the job.
pub(crate) const FINISHED: &str = "everlock finished job: its owner has released this lock, which stays until its \
    minimum hold is over; no client can extend it; the owner was ";

/// The job's owner, if this is the owner of a finished entry.
pub(crate) fn finished_owner(owner: &str) -> Option<&str> {
    owner.strip_prefix(FINISHED)
}

/// The rest of a minimum that began at `since`, when the token clock reads `number`. It is rounded up to whole
/// milliseconds.
pub(crate) fn rest(minimum: Duration, since: u64, number: u64) -> Duration {
    minimum.saturating_sub(Duration::from_millis(number.saturating_sub(since) / 1_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::names::{MAX_OWNER_BYTES, note};

    #[test]
    fn no_owner_id_can_be_that_of_a_finished_job_and_its_secret_stays_secret() {
        assert!(FINISHED.len() > MAX_OWNER_BYTES);
        assert_eq!(note(&format!("{FINISHED}secret#note")), Some("note"));
        assert_eq!(note(&format!("{FINISHED}secret")), None);
    }
}
