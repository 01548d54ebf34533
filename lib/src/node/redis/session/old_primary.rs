//! Warns once if the URL has `pause`, and an old primary could grant locks for longer than its successor waits.

use std::sync::atomic::Ordering;

use super::Session;
use crate::observer::Event;
use crate::protocol::members::init::Init;
use crate::protocol::members::succession::{Fence, PAUSE_BESIDE_OLD_PRIMARY};

impl Session<'_> {
    pub(super) fn warn_of_old_primary(&self) {
        let (node, context) = (&self.task.id, &self.task.context);
        if context.environment.settings.init.is_some_and(Init::has_pause)
            && self.connection.latest().replicates
            && self.task.lineage.fence(&self.connection) == Fence::None
            && !context.has_warned_of_old_primary.swap(true, Ordering::Relaxed)
        {
            let notice = PAUSE_BESIDE_OLD_PRIMARY;
            context.environment.event(&Event::UnsafeSetting { node, notice });
        }
    }
}
