//! Warns once if `replica=unchecked` has admitted a server that reports nothing by which a failover is certain to show.

use std::sync::atomic::Ordering;

use super::Session;
use crate::observer::Event;

impl Session<'_> {
    /// All nodes and groups of a client share one warning, since a service treats its servers alike.
    pub(super) fn warn_of_hidden_failover(&self) {
        let (node, environment) = (&self.task.id, &self.task.context.environment);
        if self.connection.latest().replicates
            && let Some(notice) = self.connection.failover_warning()
            && !environment.has_warned_of_hidden_failover.swap(true, Ordering::Relaxed)
        {
            environment.event(&Event::UnsafeSetting { node, notice });
        }
    }
}
