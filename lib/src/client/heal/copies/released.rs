//! Ends the copies of a lock that another process has released, although some nodes still have it.

use std::time::Duration;

use super::{Copies, HeldLock};
use crate::client::heal::Chore;
use crate::protocol::hold::release::wait_for_release;
use crate::protocol::rebuild::tombstone::{HolderId, Tombstone};
use crate::protocol::stored::entry::Entry;

/// How long the healer waits before it forwards the release. The other process's own release should arrive first, or
/// that process would be told that the lock was not held. Meanwhile, the tombstone keeps rebuilds from copying the
/// lock.
const FORWARD_AFTER: Duration = Duration::from_secs(2);

impl Copies {
    /// Looks for the lock's tombstone on a node that has refused a copy, and returns whether it is there. If so, the
    /// copying stops, and the healer later sends the release to all nodes.
    pub(super) async fn end_if_released(&self, lock: &HeldLock, node: usize) -> bool {
        if !self.takes_copies(node) {
            return false;
        }
        let holder = HolderId::of(lock.owner.as_str(), lock.share.as_deref());
        let timeout = self.group.env.settings.node_timeout;
        let reader = self.group.reader(node, timeout);
        let found = reader.read(&[holder.key(&lock.key)]).await.unwrap_or_default();
        let mut tombstones = found.iter().flatten().filter_map(|it| Tombstone::read(&it.value));
        if !tombstones
            .any(|it| it.covers(Entry::Pinned { number: lock.number, since: lock.acquired_at }))
        {
            return false;
        }
        self.table.lock().inspected(lock, Some(false), Duration::ZERO, self.group.now());
        let delay = wait_for_release(timeout).max(FORWARD_AFTER);
        self.agenda.add(delay, Chore::Forward(holder.release(&lock.key, lock.number)));
        true
    }
}
