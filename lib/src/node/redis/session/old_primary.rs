//! Warns once if old primaries could grant a lock for longer than their successors wait.

use std::sync::atomic::Ordering;

use super::Session;
use super::task::QueuedOp;
use crate::core::members::init::Init;
use crate::core::members::succession::{PAUSE_BESIDE_OLD_PRIMARY, long_lease_notice};
use crate::core::op::Op;
use crate::observer::Event;

impl Session<'_> {
    /// Notes whether the server has a replica, and nothing keeps clients from the old primary after a failover.
    pub(super) fn note_replicas(&mut self) {
        let context = &self.task.context;
        let is_fenced = self.task.is_fenced || context.environment.settings.is_fenced;
        self.may_become_old_primary =
            self.connection.latest().replicates && !self.connection.is_slot && !is_fenced;
        context.note_replicas(self.task.index, self.may_become_old_primary);
    }

    pub(super) fn warn_of_old_primary(&self, requests: &[QueuedOp]) {
        let (node, context) = (&self.task.id, &self.task.context);
        if self.may_become_old_primary
            && !context.has_warned_of_old_primary.load(Ordering::Relaxed)
            && let Some(notice) = &self.risk_of(requests)
            && !context.has_warned_of_old_primary.swap(true, Ordering::Relaxed)
        {
            context.environment.event(&Event::UnsafeSetting { node, notice });
        }
    }

    fn risk_of(&self, requests: &[QueuedOp]) -> Option<String> {
        let leases = requests.iter().filter_map(|request| match &request.op {
            Op::Acquire { lease, .. } | Op::AcquireShare { lease, .. } => Some(*lease),
            op => op.renews_for(),
        });
        let (lease, context) = (leases.max()?, &self.task.context);
        if context.environment.settings.init.is_some_and(Init::has_pause) {
            return Some(PAUSE_BESIDE_OLD_PRIMARY.to_owned());
        }
        let wait = self.marker.marker.as_ref()?.settings()?.recovery_wait;
        // A wait of zero has its own warning.
        (!wait.is_zero() && lease > wait / 2 && context.old_primaries_may_be_quorum())
            .then(|| long_lease_notice(lease, wait, context.nodes()))
    }
}
