//! Warns once of a lease that an old primary could grant for longer than its successor waits.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Session;
use super::task::QueuedOp;
use crate::core::members::succession::long_lease_notice;
use crate::core::op::Op;
use crate::observer::Event;

impl Session<'_> {
    pub(super) fn warn_of_long_lease(&self, requests: &[QueuedOp]) {
        let Some(wait) = self.wait_beside_old_primary() else { return };
        let mut leases = requests.iter().filter_map(|request| match &request.op {
            Op::Acquire { lease, .. } | Op::AcquireShare { lease, .. } => Some(*lease),
            op => op.renews_for(),
        });
        let context = &self.task.context;
        if let Some(lease) = leases.find(|lease| *lease > wait / 2)
            && !context.has_warned_of_lease.swap(true, Ordering::Relaxed)
        {
            let notice = long_lease_notice(lease, wait);
            context
                .environment
                .event(&Event::UnsafeSetting { node: &self.task.id, notice: &notice });
        }
    }

    /// The recovery wait, if it is all that protects locks from an old primary. A wait of zero has its own warning.
    fn wait_beside_old_primary(&self) -> Option<Duration> {
        let may_be_stale = self.discovery.replicates
            && !self.connection.is_slot
            && self.task.context.allows_for_old_primary();
        let stored = self.marker.marker.as_ref().filter(|_| may_be_stale)?;
        let wait = stored.settings()?.recovery_wait;
        (stored.marker.cluster.nodes == 1 && !wait.is_zero()).then_some(wait)
    }
}
