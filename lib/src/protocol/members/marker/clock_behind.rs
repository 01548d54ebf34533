//! Lengthens a [short pause](crate::protocol::members::short_pause) if the new server's clock is behind that of the old one.

use super::stored::{Phase, ServerRun, StoredMarker};
use super::{DEFAULT_MAX_LEASE, HEADROOM, NotVoting};
use crate::protocol::members::short_pause::short_wait;
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// Whether a marker that has survived a loss of data shows that the server's clock is behind the one that wrote it. A
/// healthy marker is up to [`HEADROOM`] ahead.
pub(super) fn shows_clock_behind(stored: &StoredMarker, run: &ServerRun, now: WallTime) -> bool {
    stored.marker.highest_time > now.plus(HEADROOM)
        && stored.not_voting(run, now).is_some_and(NotVoting::needs_guard)
        && !stored.has_only_evicted(run, now)
}

/// Gives a node that has just lost data a full pause in place of a short one, if its clock `is_behind`.
///
/// Tokens follow the clock. If the old primary granted a token at 12:00:20, and its successor's clock shows 12:00:05, a
/// pause of 5 s would end with lower tokens. The floor base would also be below that token, so its holder could not
/// reclaim the lock.
pub(super) fn allow_for_clock(stored: &mut StoredMarker, is_behind: bool, now: WallTime) {
    let StoredMarker { marker, recovery: Some(recovery) } = stored else { return };
    let settings = &mut recovery.settings;
    if recovery.phase != Phase::Lost || short_wait(settings).is_none() {
        return;
    }
    if is_behind {
        // With a maximum lease of a day, a clock that is a second behind must not stop locks for a day.
        let wait = settings.max_lease.min(DEFAULT_MAX_LEASE);
        settings.protected_until = settings.protected_until.max(now.plus(wait));
    }
    // A second loss of data during the longer wait must not lower the floor base again.
    let floor_base = FencingToken::new(settings.protected_until.as_micros());
    marker.floor_base = marker.floor_base.max(floor_base);
}
