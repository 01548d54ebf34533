//! *Stale* values: those that dead rivals have left in the way of a holder's copies.
//!
//! A node with such a value would count as failed for the holder, and rebuilds would spread it. But the rival may be
//! alive, and may still win with that node's vote. So the holder first sets a *cutoff* on a quorum of the nodes that
//! have its lock. From then on, these count no round with a sequence number up to the cutoff. Only then does the holder
//! delete the values up to that number. `stale.lua` does both.
//!
//! That needs a quorum. But the holder's grant has *overtaken* the attempts with lower tokens, which can't win any
//! more. So it deletes their keys even if a node fails right after the grant.
//!
//! The deletion may arrive after the next holder's round, so it spares values above the cutoff. A
//! placeholder has the highest sequence number of its owners for this.
//!
//! Invariant: a value is deleted only if no round that it has voted for can be valid on a quorum, then or later.

use std::time::Duration;

use crate::protocol::members::marker::KEEP_TOKENS;
use crate::protocol::token::FencingToken;
use crate::time::{WallTime, micros};

/// Nodes take no cutoff that is further ahead of their clocks. So a client with a wrong clock can't stop later rounds.
pub(crate) const MOST_AHEAD: Duration = Duration::from_millis(500);
/// Nodes take no cutoff that is older than this, because it might soon be deleted with the old tokens.
pub(crate) const GREATEST_AGE: Duration = Duration::from_secs(KEEP_TOKENS.as_secs() / 2);
/// A vote that arrives later than this does not count. The key of its round may have been deleted under a cutoff that
/// the nodes have forgotten by now.
pub(crate) const LONGEST_ROUND: Duration = Duration::from_secs(GREATEST_AGE.as_secs() / 2);
/// Readers and permits set their cutoffs this far in the past, so that these don't stop the present rounds of other
/// holders.
const AGE_IF_SHARED: Duration = Duration::from_millis(25);

/// The cutoff that a holder proposes at this time of the nodes.
pub(crate) fn cutoff_at(now: WallTime, is_shared: bool) -> u64 {
    now.as_micros().saturating_sub(if is_shared { micros(AGE_IF_SHARED) } else { 0 })
}

/// Whether a node takes this cutoff. `now` is the later of its clock and the median clock.
pub(crate) fn is_timely(cutoff: u64, now: WallTime) -> bool {
    let cutoff = WallTime::from_micros(cutoff);
    cutoff <= now.plus(MOST_AHEAD) && now <= cutoff.plus(GREATEST_AGE)
}

/// The highest cutoff that a node may have lost with its data. `votes_from` is the time, by the median clock, from
/// which the node votes again.
///
/// A cutoff also raises the highest token, so the floor base covers it. But the floor base may be far ahead, because of
/// a token from a wrong clock. So the result is also limited by the time, with twice [`MOST_AHEAD`] to allow for the
/// errors of the clocks.
pub(crate) fn lost_up_to(floor_base: FencingToken, votes_from: WallTime) -> u64 {
    floor_base.as_u64().min(votes_from.plus(2 * MOST_AHEAD).as_micros())
}
