//! Deletes the stale values that prevent a holder from storing its copies (`protocol/stored/stale.rs`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::{Copies, HeldLock};
use crate::client::heal::confirm_cutoff;
use crate::protocol::heal::copies::FIRST_BACK_OFF;
use crate::protocol::heal::stale_writer::Blocked;
use crate::protocol::hold::release::slow_after;
use crate::protocol::op::Op;
use crate::protocol::stored::stale::cutoff_at;
use crate::protocol::vote::Vote;

/// A new holder waits at most this long for the previous holder's release to arrive. The wait is short, because one
/// more failed node could cost the new holder its lock.
const LONGEST_WAIT: Duration = Duration::from_millis(50);

impl Copies {
    /// Deletes the stale values on the `blocked` nodes.
    pub(super) async fn delete_stale(self: &Arc<Self>, lock: &HeldLock, blocked: &[usize]) {
        if !blocked.is_empty() {
            // The previous holder's release may be under way. If it found its values gone before it counts as slow, it
            // would report that the lock was not held.
            let slow = slow_after(self.group.env.settings.node_timeout).min(LONGEST_WAIT);
            let rest = if slow > FIRST_BACK_OFF {
                slow.saturating_sub(self.group.age(lock.acquired_at).max(FIRST_BACK_OFF))
            } else {
                Duration::ZERO
            };
            if !rest.is_zero() {
                tokio::time::sleep(rest).await;
            }
            self.delete_overtaken(lock, blocked);
            self.delete_up_to_a_cutoff(lock, blocked).await;
        }
    }

    /// Deletes the keys of attempts whose tokens are not above that of the grant.
    fn delete_overtaken(&self, lock: &HeldLock, blocked: &[usize]) {
        let Some(token) = lock.token else { return };
        let (owner, acquired_at) = (lock.owner.clone(), lock.acquired_at);
        let delete = Op::DeleteOvertaken { lock: lock.key.clone(), owner, token, acquired_at };
        let broadcast = self.group.broadcast();
        for node in blocked {
            broadcast.send_to(&*self.group.nodes[*node], *node, delete.clone());
        }
    }

    /// Sets a cutoff on all nodes. If a quorum confirms it, deletes the values up to it, and copies the lock.
    async fn delete_up_to_a_cutoff(self: &Arc<Self>, lock: &HeldLock, blocked: &[usize]) {
        let started = self.group.now();
        let Some(time) = self.group.tokens.lock().nodes_time(started) else { return };
        let number = cutoff_at(time, lock.share.is_some());
        self.group.tokens.lock().pass(started, number);
        let permits = lock.share.clone();
        if permits
            .as_ref()
            .is_some_and(|permits| permits.numbers.is_empty() && !permits.is_exclusive())
        {
            // If the holder does not know its permits, the nodes can't confirm that no other entry conflicts with them.
            return;
        }
        let (key, owner) = (lock.key.clone(), lock.owner.clone());
        let cut_off = Op::CutOff {
            lock: key.clone(),
            owner: owner.clone(),
            permits: permits.clone(),
            cutoff: number,
        };
        if confirm_cutoff(&self.group, &cut_off).await.is_none()
            || lock.remaining(self.group.now()).is_zero()
        {
            return;
        }
        let delete = Op::DeleteStale {
            lock: key,
            owner,
            permits,
            cutoff: number,
            acquired_at: lock.acquired_at,
        };
        // The owner may have released the lock meanwhile, also with another grant.
        let lacking = self.table.lock().lacking(lock);
        let blocked = blocked.iter().filter(|node| lacking.contains(node));
        join_all(blocked.map(|node| self.replace_stale(lock, *node, (&delete, number)))).await;
    }

    /// Deletes the stale values on one node, and copies the lock to it.
    async fn replace_stale(
        self: &Arc<Self>,
        lock: &HeldLock,
        node: usize,
        (delete, cutoff): (&Op, u64),
    ) {
        // A placeholder becomes a copy with this sequence number, which must be checked like the others.
        self.table.lock().sending(lock, node, cutoff, self.group.now());
        let broadcast = self.group.broadcast();
        broadcast.send_to(&*self.group.nodes[node], 0, delete.clone());
        // The cutoff has shown that the lock is held, as an inspection does.
        self.send_copy(lock, node, lock.number);
        if lock.share.is_some()
            && broadcast
                .each(&*self.group.env.clock, 1)
                .await
                .iter()
                .any(|reply| reply.vote == Vote::Exists)
        {
            self.replace_writers(lock, node, cutoff).await;
        }
    }

    /// Ends the writers' values that block the copy of a reader or a permit on this node, and then sends the copy.
    async fn replace_writers(self: &Arc<Self>, lock: &HeldLock, node: usize, cutoff: u64) {
        let (names, timeout) =
            (&Arc::from([lock.key.clone()]), self.group.env.settings.node_timeout);
        let read = async |index: usize| {
            let reader = self.group.reader(index, timeout);
            (index, reader.read(names).await.ok().and_then(|mut locks| locks.pop()?))
        };
        let mut reads: FuturesUnordered<_> = (0..self.group.nodes.len()).map(read).collect();
        let mut values = vec![None; self.group.nodes.len()];
        let blocked = Blocked { lock: &lock.key, holder: &lock.owner, cutoff };
        // Decide after each reply, so that a node that hangs does not delay the copy.
        while let Some((index, value)) = reads.next().await {
            values[index] = value;
            let Some(ends) = blocked.end_writers(node, &values) else { continue };
            for end in ends {
                self.group.broadcast().send_to(&*self.group.nodes[node], node, end);
            }
            if self.table.lock().lacking(lock).contains(&node) {
                self.send_copy(lock, node, lock.number);
            }
            return;
        }
    }
}
