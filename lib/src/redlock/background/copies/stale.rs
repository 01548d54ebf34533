//! Deletes the stale values that keep a holder's copies from nodes (`protocol/stored/stale.rs`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::HeldLock;
use crate::clock::{Moment, WallTime};
use crate::node::RecoveryClient;
use crate::protocol::heal::copies::FIRST_BACK_OFF;
use crate::protocol::heal::stale_writer::Blocked;
use crate::protocol::hold::release::slow_after;
use crate::protocol::op::Op;
use crate::protocol::quorum::hold_outcome::{Counts, HoldOutcome};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::stored::stale::cutoff_at;
use crate::protocol::vote::Vote;
use crate::redlock::Inner;

/// Clients that are next to the nodes estimate their time less exactly than a round trip.
const LEAST_LEAD: Duration = Duration::from_millis(1);
/// A new holder waits at most this long for the last release, since another fault could cost its lock meanwhile.
const LONGEST_WAIT: Duration = Duration::from_millis(50);

impl Inner {
    /// Deletes the stale values on the `blocked` nodes.
    pub(super) async fn delete_stale(self: &Arc<Self>, lock: &HeldLock, blocked: &[usize]) {
        if !blocked.is_empty() {
            // A release that is under way would be denied if it found its values gone before it counts as slow.
            let slow = slow_after(self.settings.node_timeout).min(LONGEST_WAIT);
            let rest = if slow > FIRST_BACK_OFF {
                slow.saturating_sub(self.age(lock.acquired_at).max(FIRST_BACK_OFF))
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

    /// Makes the next sequence numbers higher than the cutoffs that a request may meet. The token clock is behind the
    /// nodes by up to a round trip, so a distant client would otherwise be cut off again. The last round began at
    /// `started`.
    pub(in crate::redlock) fn pass_cutoffs(&self, median: WallTime, started: Moment) {
        self.align(started, median);
        let now = self.clock.now();
        let lead = now.saturating_since(started).max(LEAST_LEAD);
        self.tokens.lock().pass(now, median.plus(lead).as_micros());
    }

    /// Deletes the keys of attempts whose tokens are not above that of the grant.
    fn delete_overtaken(&self, lock: &HeldLock, blocked: &[usize]) {
        let Some(token) = lock.token else { return };
        let (owner, acquired_at) = (lock.owner.clone(), lock.acquired_at);
        let delete = Op::DeleteOvertaken { lock: lock.key.clone(), owner, token, acquired_at };
        let driver = self.driver();
        for node in blocked {
            driver.send_to(&*self.nodes[*node], *node, delete.clone());
        }
    }

    /// Sets a cutoff on all nodes. If a quorum confirms it, deletes the values up to it, and copies the lock.
    async fn delete_up_to_a_cutoff(self: &Arc<Self>, lock: &HeldLock, blocked: &[usize]) {
        let started = self.clock.now();
        let Some(time) = self.tokens.lock().nodes_time(started) else { return };
        let number = cutoff_at(time, lock.share.is_some());
        self.tokens.lock().pass(started, number);
        let permits = lock.share.clone();
        if permits
            .as_ref()
            .is_some_and(|permits| permits.numbers.is_empty() && !permits.is_exclusive())
        {
            // Without its permits, the nodes can't show that nothing conflicts with an entry.
            return;
        }
        let (key, owner) = (lock.key.clone(), lock.owner.clone());
        let cut_off = Op::CutOff {
            lock: key.clone(),
            owner: owner.clone(),
            permits: permits.clone(),
            cutoff: number,
        };
        let (mut driver, mut replies) = (self.driver(), Replies::new(self.nodes.len(), started));
        driver.send(&self.nodes, &cut_off);
        let verdict = |replies: &Replies| Counts::of(replies.counted()).extend();
        let outcome = driver.outcome(&*self.clock, &mut replies, verdict).await;
        let lease = lock.remaining(self.clock.now());
        if outcome != Some(HoldOutcome::Done) || lease.is_zero() {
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
        let lacking = self.copies.table.lock().lacking(lock);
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
        self.copies.table.lock().sending(lock, node, cutoff, self.clock.now());
        let driver = self.driver();
        driver.send_to(&*self.nodes[node], 0, delete.clone());
        // The cutoff has shown that the lock is held, as an inspection does.
        self.send_copy(lock, node, lock.number);
        if lock.share.is_some()
            && driver.each(&*self.clock, 1).await.iter().any(|reply| reply.vote == Vote::Exists)
        {
            self.replace_writers(lock, node, cutoff).await;
        }
    }

    /// Ends the writers that keep a reader or a permit from a node, and copies the lock to it.
    async fn replace_writers(self: &Arc<Self>, lock: &HeldLock, node: usize, cutoff: u64) {
        let (names, timeout) = (&Arc::from([lock.key.clone()]), self.settings.node_timeout);
        let read = async |index: usize| {
            let client = RecoveryClient { node: &*self.nodes[index], timeout, run_id: None };
            (index, client.read(names).await.ok().and_then(|mut locks| locks.pop()?))
        };
        let mut reads: FuturesUnordered<_> = (0..self.nodes.len()).map(read).collect();
        let mut values = vec![None; self.nodes.len()];
        let blocked = Blocked { lock: &lock.key, holder: &lock.owner, cutoff };
        // A node that hangs must not delay this.
        while let Some((index, value)) = reads.next().await {
            values[index] = value;
            let Some(ends) = blocked.end_writers(node, &values) else { continue };
            for end in ends {
                self.driver().send_to(&*self.nodes[node], node, end);
            }
            if self.copies.table.lock().lacking(lock).contains(&node) {
                self.send_copy(lock, node, lock.number);
            }
            return;
        }
    }
}
