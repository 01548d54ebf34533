//! Deletes the stale values that keep a holder's copies from nodes (`core/stale.rs`).

use std::sync::Arc;
use std::time::Duration;

use super::HeldLock;
use crate::core::command::{Command, NewLease};
use crate::core::hold_outcome::{Counts, HoldOutcome};
use crate::core::replies::Replies;
use crate::core::share::Part;
use crate::core::stale::cutoff_at;
use crate::redlock::Inner;

impl Inner {
    /// Sets a cutoff on all nodes. If a quorum confirms it, deletes the values up to it on the `blocked` ones.
    pub(super) async fn delete_stale(self: &Arc<Self>, lock: &HeldLock, blocked: &[usize]) {
        let started = self.clock.now();
        let Some(number) = self.tokens.lock().nodes_time(started).map(cutoff_at) else { return };
        let slots = lock.key.part().and_then(Part::slots).cloned();
        if slots.as_ref().is_some_and(|slots| slots.numbers.is_empty() && !slots.is_exclusive()) {
            // Without its slots, the nodes can't show that nothing conflicts with an entry.
            return;
        }
        let (resource, owner) = (lock.key.with_part(Part::Stale(slots)), lock.owner.clone());
        let lease = NewLease::AtLeast(Duration::ZERO);
        let cut_off =
            Command::Extend { resource: resource.clone(), owner: owner.clone(), number, lease };
        let (mut driver, mut replies) = (self.driver(), Replies::new(self.nodes.len(), started));
        driver.send(&self.nodes, &cut_off);
        let verdict = |replies: &Replies| Counts::of(replies.counted()).extend();
        let outcome = driver.outcome(&*self.clock, &mut replies, verdict).await;
        let now = self.clock.now();
        let lease = lock.remaining(now);
        if outcome != Some(HoldOutcome::Done) || !replies.has_format_3() || lease.is_zero() {
            return;
        }
        // A placeholder becomes a copy with this number. The release and the check of copies must end that, too.
        if let Some(validity) = &lock.validity {
            validity.raise(number);
        }
        let delete = Command::Repair { resource, owner, number, since: lock.since, lease };
        let driver = self.driver();
        for node in blocked {
            self.copies.table.lock().sending(lock, *node, number, now);
            driver.send_to(&*self.nodes[*node], *node, delete.clone());
        }
    }
}
