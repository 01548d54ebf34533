//! Lets releases fail on a node that a move has retired. The new nodes may have a copy of the lock, so the caller must
//! repeat the release there.
//!
//! Invariant: a release is followed by a read of the marker, unless the node was in use a moment ago. A move waits
//! longer than that before it copies any lock.

use redis::Value;

use super::Session;
use super::task::QueuedOp;
use crate::node::redis::codec::values::text;
use crate::protocol::members::moving::{Stage, TRUSTED_FOR, is_retired};
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, FaultKind};

pub(super) const fn is_release(op: &Op) -> bool {
    matches!(op, Op::Release { .. } | Op::Finish { .. } | Op::ReleaseShare { .. })
}

/// The fault for releases, if this marker is that of a retired node.
pub(super) fn fault(marker: &Value) -> Option<Fault> {
    let problem = Stage::of(text(marker)?).0.problem().filter(|problem| is_retired(problem))?;
    Some(Fault::maybe_executed(FaultKind::Unsuitable, problem))
}

impl Session<'_> {
    /// Whether the releases among these requests need a read of the marker.
    pub(super) fn may_be_retired(&self, requests: &[QueuedOp]) -> bool {
        let arrival = self.last_sent_at + self.connection.known.round_trip();
        (self.marker.marker.is_none() || self.marker.read_at + TRUSTED_FOR < arrival)
            && requests.iter().any(|request| is_release(&request.op))
    }
}
