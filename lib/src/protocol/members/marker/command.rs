//! The commands that read or change a marker.
//!
//! Each change is a pure function of the marker. A Redis node reads the marker, applies the change and writes
//! the result, unless another client has changed the marker meanwhile.
//!
//! Invariant: clients that notice the same loss of data or the same jump of a clock guard the node only once.

use super::{Cause, ClusterInfo, HEADROOM, Marker, NotVoting, not_voting};
use crate::protocol::clocks::ClockUpdate;
use crate::protocol::clocks::{ClockRecord, ClockStep};
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// Reads or changes a node's marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MarkerCommand {
    /// Changes nothing.
    Read,
    /// The first step for a new cluster: writes a prepared marker. It only replaces a prepared marker
    /// that the client has seen, and not one of a cluster with a lower id, unless the server was restarted.
    Prepare {
        /// The new cluster.
        cluster: ClusterInfo,
        /// The node's nonce.
        nonce: String,
        /// The nonce of the prepared marker that the client has seen; `None` if there was no marker.
        over: Option<String>,
    },
    /// The second step: lets the node vote if it is still prepared with this nonce.
    Activate {
        /// The nonce that was seen while no node of the cluster was active.
        nonce: String,
    },
    /// Guards the node after a loss of data, if that was not done yet. If nothing was lost, it only records
    /// whether the server is durable.
    Guard(DataLoss),
    /// Raises the highest time above the node's clock, if it is due.
    Raise,
    /// Records how the node's clock compares with the others.
    Clock(ClockUpdate),
}

/// A client's knowledge of a loss of data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataLoss {
    /// The cluster that the node belongs to.
    pub cluster: ClusterInfo,
    /// The latest time at which the server can have started, by its own clock. `None` if data may have been
    /// lost after the start. No answer of a server rules that out, so this library's clients always give `None`.
    /// A stored marker ignores it.
    pub started: Option<WallTime>,
    /// Whether the server writes everything to disk before it answers.
    pub durable: bool,
    /// The median of the nodes' clocks, if it is known. This node's clock may be behind after a restart.
    pub nodes_time: Option<WallTime>,
}

/// A node's clock and its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkerState {
    /// The node's clock.
    pub time: WallTime,
    /// The run of the server that answered.
    pub run_id: String,
    /// The marker, if the node has one.
    pub marker: Option<Marker>,
}

impl MarkerState {
    /// Why the node does not vote. `None` if it does.
    pub fn not_voting(&self) -> Option<NotVoting> {
        not_voting(self.marker.as_ref(), &self.run_id, self.time)
    }
}

impl MarkerCommand {
    /// Applies the command to the marker of a server. The change is written by `now` at the latest.
    pub fn apply(self, marker: &mut Option<Marker>, run_id: &str, now: WallTime) {
        match (self, marker) {
            (Self::Guard(loss), marker) => guard(marker, run_id, now, loss),
            (Self::Prepare { cluster, nonce, over }, marker)
                if yields(marker.as_ref(), run_id, &cluster, over.as_ref()) =>
            {
                *marker = Some(Marker {
                    cluster,
                    nonce: Some(nonce),
                    run_id: run_id.to_owned(),
                    voting_from: WallTime::default(),
                    floor_base: FencingToken::ZERO,
                    highest_time: now.plus(HEADROOM),
                    // The first check corrects this.
                    durable: false,
                    clock: ClockRecord::default(),
                    cause: None,
                });
            }
            (Self::Activate { nonce }, Some(marker))
                if marker.nonce.as_ref() == Some(&nonce) && marker.run_id == run_id =>
            {
                marker.nonce = None;
            }
            (Self::Raise, Some(marker)) if marker.needs_raise(now) => {
                marker.highest_time = now.plus(HEADROOM);
            }
            (Self::Clock(update), Some(marker))
                if marker.nonce.is_none() && marker.clock.baseline == update.from =>
            {
                note_clock(marker, now, update);
            }
            _ => {}
        }
    }
}

/// Whether a new preparation may replace the marker. The lowest cluster id wins, so that clients that open
/// the same nodes at the same time agree on one cluster. A client that has not seen the present marker must
/// read it first, since other clients may have acted on it already.
fn yields(
    marker: Option<&Marker>,
    run_id: &str,
    cluster: &ClusterInfo,
    seen: Option<&String>,
) -> bool {
    marker.map_or(seen.is_none(), |marker| {
        let is_seen = seen.is_some() && marker.nonce.as_ref() == seen;
        is_seen && (marker.cluster.id > cluster.id || marker.run_id != run_id)
    })
}

fn note_clock(marker: &mut Marker, now: WallTime, update: ClockUpdate) {
    let ClockUpdate { baseline, step, .. } = update;
    // Before a new node has a baseline, none of its votes counts. So it need not wait.
    let is_new = step == ClockStep::First && marker.cause.is_none();
    if step != ClockStep::Refresh && !is_new {
        marker.voting_from = now.plus(marker.cluster.max_lease);
    }
    if let ClockStep::Jumped { by } = step {
        marker.clock = ClockRecord::default();
        marker.cause = Some(Cause::Jumped { by });
        let base = FencingToken::new(marker.voting_from.as_micros());
        // Tokens that were trimmed while the clock was ahead are forgotten. The others are kept.
        if now.plus(HEADROOM) < marker.highest_time || marker.floor_base > base {
            marker.floor_base = base;
            marker.highest_time = now.plus(HEADROOM);
        }
    }
    marker.clock.baseline = Some(baseline);
    marker.clock.first = marker.clock.first.or(Some(baseline));
}

fn guard(marker: &mut Option<Marker>, run_id: &str, now: WallTime, loss: DataLoss) {
    let reason = not_voting(marker.as_ref(), run_id, now);
    // A marker can be deleted long after the server's start, by FLUSHALL, so the loss may have happened
    // just now. A prepared marker may name a cluster that was never initialised.
    let (mut cluster, mut lost_at, mut clock) = (loss.cluster, now, ClockRecord::default());
    let cause = match (&mut *marker, reason) {
        (Some(present), None | Some(NotVoting::Guarded(_))) => {
            present.durable = loss.durable;
            return;
        }
        (Some(present), Some(NotVoting::MayHaveLostData)) if present.durable && loss.durable => {
            run_id.clone_into(&mut present.run_id);
            return;
        }
        // Data written after the restart is not lost. The server may have served until the marker's
        // highest time, less the headroom.
        (Some(present), Some(NotVoting::MayHaveLostData)) => {
            let served = present.highest_time.minus(HEADROOM);
            lost_at = loss.started.map_or(now, |started| started.max(served));
            (cluster, clock) = (present.cluster.clone(), present.clock);
            Cause::Restarted
        }
        // The old baseline is invalid. The next comparison of the clocks sets a new one.
        (Some(present), Some(NotVoting::SteppedBack)) => {
            cluster = present.cluster.clone();
            Cause::SteppedBack
        }
        _ => Cause::Lost,
    };
    // No guard is longer than the maximum lease: a later `voting_from` comes from a clock that was wrong. A
    // client that notices the loss later never prolongs a guard.
    let longest = now.plus(cluster.max_lease);
    let earlier_end = marker.as_ref().map_or_default(|present| present.voting_from);
    let voting_from = lost_at.min(now).plus(cluster.max_lease);
    // The node's clock may be behind after a restart, and tokens follow the other nodes' clocks.
    let since = now.saturating_since(lost_at);
    let latest = loss.nodes_time.map_or(lost_at, |time| time.minus(since).max(lost_at));
    *marker = Some(Marker {
        nonce: None,
        run_id: run_id.to_owned(),
        voting_from: voting_from.max(earlier_end).min(longest),
        floor_base: FencingToken::new(latest.plus(cluster.max_lease).as_micros()),
        highest_time: now.plus(HEADROOM),
        durable: loss.durable,
        clock,
        cause: Some(cause),
        cluster,
    });
}
