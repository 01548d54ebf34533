//! Holders that must keep their locks, while rivals try and a minority of nodes fails.
//!
//! This is required under [`Failures::Minority`], for leases of two seconds or more. A node counts as failed from
//! the beginning of its fault until half a second after it votes again and has no released lock
//! (`sim_rolling.rs`). There is no such allowance after a grant.

use everlock::LockRef;
use everlock::internal::{Renewal, Renewed};

use super::prelude::*;
use super::sim_clients::Asked;
use super::sim_rolling::DEAD;

const LEASE: Duration = Duration::from_secs(2);
/// A held lock must be on each node that has been reachable and free for this long.
const COPIED_WITHIN: Duration = Duration::from_millis(100);
/// It must have replaced the stale keys from before its grant after this many of those times.
const REPLACED_WITHIN: u64 = 3;

impl Client {
    /// The work of this client. It may extend and release its locks through any of the `proxies`.
    pub(crate) async fn keep_locks(self: Arc<Self>, proxies: Vec<Arc<Self>>) {
        let (notes, dice) = (&self.notes, &self.dice);
        for round in (0..).take_while(|_| notes.is_rolling.load(Ordering::Relaxed)) {
            sleep(ms(dice.below(3) * 100)).await;
            let resource = dice.index(notes.terms.resources);
            let owner = Some(format!("c{}-{round}", self.number));
            let asked = Asked { resource, owner, lease: LEASE, at: notes.now() };
            let time = ms(dice.below(if dice.one_in(2) { 300 } else { 3_500 }));
            if self.permit_dice.one_in(3) {
                self.keep_a_share(time).await;
                continue;
            }
            match dice.below(3) {
                0 => self.keep_with_a_guard(&asked, time).await,
                1 => self.keep_by_name(&asked, time, &proxies).await,
                _ => self.keep_without_renewals(asked, time).await,
            }
        }
    }

    async fn take(&self, asked: &Asked) -> Option<Grant> {
        self.notes.count("asked");
        let name = format!("r{}", asked.resource);
        self.note(asked, self.redlock().acquire(name, self.options(asked)).await)
    }

    async fn keep_with_a_guard(&self, asked: &Asked, time: Duration) {
        self.notes.count("asked");
        let name = format!("r{}", asked.resource);
        let guard = match self.redlock().lock(name, self.options(asked)).await {
            Ok(guard) => guard,
            Err(error) => return drop(self.note(asked, Err(error))),
        };
        self.notes.count("acquired");
        self.notes.count("kept by a guard");
        self.record(asked, &guard);
        self.keep(&guard, time, guard.lost()).await;
        if guard.is_valid() {
            self.record(asked, &guard);
        }
        self.begins_release(asked.resource, guard.owner().as_str(), guard.token().as_u64());
        // The check of the nodes shows a release that fails.
        let _ = guard.release().await;
    }

    /// Extends the lock by its name and owner, through any proxy, as a client of the HTTP API does.
    async fn keep_by_name(&self, asked: &Asked, time: Duration, proxies: &[Arc<Self>]) {
        let Some(grant) = self.take(asked).await else { return };
        self.notes.count("kept by its name");
        let (lock, owner) = (grant.resource(), grant.owner());
        let proxy = || &proxies[self.dice.index(proxies.len())];
        let (renewal, states_validity) = (Renewal::new(grant.valid_until()), self.dice.one_in(2));
        let renew = async || {
            let (proxy, mut held) = (proxy(), LockRef::from((lock, owner)));
            if states_validity {
                let left = renewal.valid_until().saturating_since(self.clock.now());
                held = held.valid_until(proxy.clock.now() + left);
            }
            match proxy.redlock().extend(held, asked.lease).await {
                Ok(extension) => Renewed::Until(self.clock.now() + extension.remaining()),
                Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Renewed::Gone,
                Err(_) => Renewed::Unknown,
            }
        };
        let is_kept = self.keep(&grant, time, renewal.until_lost(&*self.clock, renew)).await;
        if is_kept {
            let (resource, token) = (asked.resource, grant.token().as_u64());
            self.record_until(owner.as_str(), resource, token, asked.at, renewal.valid_until());
        }
        self.begins_release(asked.resource, owner.as_str(), grant.token().as_u64());
        let _ = proxy().redlock().release((lock, owner)).await;
    }

    /// Only rebuilds and the first copies keep this lock on the nodes.
    pub(crate) async fn keep_without_renewals(&self, asked: Asked, time: Duration) {
        let asked = Asked { lease: self.notes.terms.max_lease, ..asked };
        let Some(grant) = self.take(&asked).await else { return };
        self.notes.count("kept without renewals");
        let time = time.min(grant.remaining().saturating_sub(COPIED_WITHIN));
        self.keep(&grant, time, std::future::pending::<()>()).await;
        self.begins_release(asked.resource, grant.owner().as_str(), grant.token().as_u64());
        let _ = self.redlock().release(&grant).await;
    }

    /// Holds a new lock for this time. Returns whether it was not `lost`.
    async fn keep<R: std::fmt::Debug>(
        &self,
        grant: &Grant,
        time: Duration,
        lost: impl Future<Output = R>,
    ) -> bool {
        self.notes.granted.notify_waiters();
        tokio::select! {
            biased;
            reason = lost => {
                self.notes.wrong(Wrong::Lost, format!("{}: {reason:?}", grant.owner().as_str()));
                false
            }
            _ = timeout(time, self.check_copies(grant)) => true,
        }
    }

    /// Checks the nodes until the future is dropped. The pauses between a holder's tries grow. So a node that had
    /// another owner's lock or release for a while may lack this lock for as long again.
    async fn check_copies(&self, grant: &Grant) {
        if self.notes.terms.failures != Failures::Minority {
            return std::future::pending().await;
        }
        let of @ (lock, owner) = &(grant.resource().clone(), grant.owner().clone());
        let (granted, mut not_before) = (self.notes.now(), vec![0; self.world.nodes.len()]);
        let is_stale =
            |node: &Arc<SimNode>| node.held(lock).is_some_and(|it| it.0.as_str() == DEAD);
        let stale: Vec<_> = self.world.nodes.iter().filter(|node| is_stale(node)).collect();
        self.notes.count_all("granted beside a stale key", stale.len() as u64);
        loop {
            sleep(COPIED_WITHIN).await;
            let now = self.notes.now();
            let is_due = (now - granted) / micros(COPIED_WITHIN) == REPLACED_WITHIN;
            if let Some(node) = stale.iter().find(|node| is_due && is_stale(node)) {
                let line =
                    format!("node {} keeps a stale key from {}", node.number, owner.as_str());
                self.notes.wrong(Wrong::Uncopied, line);
            }
            for (node, not_before) in self.world.nodes.iter().zip(&mut not_before) {
                let holder = node.held(lock).map(|(holder, _)| holder);
                let was_refused = node.keys.lock().unwrap().refused.remove(of);
                if was_refused || holder.as_ref().is_some_and(|holder| holder != owner) {
                    *not_before = now + (now - granted) + 2 * micros(COPIED_WITHIN);
                }
                let due = (node.deleted_at(lock) + micros(COPIED_WITHIN)).max(*not_before);
                if holder.is_none() && now >= due && !node.has_failed.load(Ordering::Relaxed) {
                    let line = format!("node {} lacks the lock of {}", node.number, owner.as_str());
                    self.notes.wrong(Wrong::Uncopied, line);
                    return std::future::pending().await;
                }
            }
        }
    }
}
