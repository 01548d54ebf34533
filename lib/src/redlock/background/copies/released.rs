//! Ends the copies of a lock that another process has released, although some nodes still have it.

use std::sync::Arc;
use std::time::Duration;

use super::HeldLock;
use crate::core::holding::release::wait_for_release;
use crate::core::rebuild::tombstone::{Holder, Tombstone};
use crate::core::stored::entry::Entry;
use crate::node::RecoveryClient;
use crate::redlock::Inner;
use crate::redlock::background::cleanup::RETRY_FOR;

impl Inner {
    /// Looks for the lock's tombstone on a node that has refused a copy. If it is there, all nodes get the release.
    /// Returns whether they have.
    pub(super) async fn end_if_released(&self, lock: &HeldLock, node: usize) -> bool {
        if !(self.knows_format_3() && self.takes_copies(node)) {
            return false;
        }
        let owner = lock.owner.as_str();
        let holder = match &lock.share {
            None => Holder::of_lock(owner),
            Some(slots) => Holder::of_entry(owner, slots.is_exclusive()),
        };
        let timeout = self.settings.node_timeout;
        let client = RecoveryClient { node: &*self.nodes[node], timeout, run_id: None };
        let found = client.read(&Arc::from([holder.key(&lock.key)])).await.unwrap_or_default();
        let mut tombstones = found.iter().flatten().filter_map(|it| Tombstone::read(&it.value));
        if !tombstones.any(|it| it.covers(Entry::Held { number: lock.number, since: lock.since })) {
            return false;
        }
        self.copies.table.lock().inspected(lock, Some(false), Duration::ZERO, self.clock.now());
        tokio::time::sleep(wait_for_release(timeout)).await;
        for node in 0..self.nodes.len() {
            self.cleanup.send(node, holder.release(&lock.key, lock.number), RETRY_FOR, None);
        }
        true
    }
}
