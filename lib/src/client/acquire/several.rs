//! Several locks, all or none.
//!
//! All locks are requested at the same time, so this takes one round trip if they are free. If one is held, the others
//! are given back before the request waits for that one. But busy locks may never be free at the same time. So if a
//! request has twice waited for one lock and then found another one held, it acquires them in the order of their keys,
//! and keeps each for a limited time while it waits for the next.
//!
//! Invariant: a request that holds a lock waits only for one with a higher key, so there is no deadlock.

use std::time::Duration;

use futures_util::future::join_all;

use super::Acquirer;
use super::tentative::Tentative;
use crate::client::attempt::Acquired;
use crate::client::attempt::request::Names;
use crate::client::spec::{AcquireState, Role, Spec};
use crate::clock::Moment;
use crate::entropy;
use crate::error::Error;
use crate::protocol::quorum::adoption::Adoption;

/// Two requests may take each other's locks at the same time. Then each backs off for a random time, up to this many
/// times the duration of the attempt.
const LONGEST_BACK_OFF: f64 = 8.0;
/// After this many waits in vain, the request keeps its locks while it waits for the next ones.
const WAITS_IN_VAIN: u32 = 2;
/// The request keeps its locks for this long at most while it waits, and never for more than half of the lease.
const LONGEST_KEEP: Duration = Duration::from_secs(3);

/// One grant for all of these locks. `None` if any has too little validity.
fn join(held: Vec<Option<Acquired>>) -> Option<Tentative> {
    let held = held.into_iter().map(|lock| lock.filter(|it| it.is_valid() && !it.is_adoptable()));
    let held: Vec<_> = held.collect::<Option<_>>()?;
    let mut grants = held.iter().map(|lock| lock.grant().clone());
    let (first, others): (_, Vec<_>) = (grants.next()?, grants.collect());
    Some(Tentative::new(if others.is_empty() { first } else { first.of_all(&others) }, held))
}

/// The role of the request for one of the locks.
const fn part(holds_other: bool, adoption: Adoption) -> Role {
    Role::Part { holds_other, adoption, renews: None }
}

impl Acquirer {
    /// Acquires these locks, which are all different.
    pub(super) async fn acquire_several(
        &self,
        locks: Vec<Names>,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> Result<Tentative, Error> {
        let clock = &self.first().env.clock;
        let deadline = clock.now() + spec.wait.longest();
        let (owner, role) =
            (Some(spec.owner_id(&self.first().env)), part(false, Adoption::Deferred));
        let spec = Spec { owner, role, ..*spec };
        // The lock that the request has waited for, by its index.
        let mut awaited: Option<(usize, Acquired)> = None;
        let mut waits_in_vain = 0;
        loop {
            let has_waited = awaited.is_some();
            let mut held: Vec<_> = locks.iter().map(|_| None).collect();
            if let Some((index, lock)) = awaited.take() {
                held[index] = Some(lock);
            }
            let started = clock.now();
            let Err((index, error)) = self.complete(&locks, &mut held, &spec, &state).await else {
                if let Some(grant) = join(held) {
                    return Ok(grant);
                }
                if self.first().remaining(deadline).is_zero() {
                    return Err(Error::lost_early());
                }
                // The other attempts took so long that the first lock has too little validity.
                continue;
            };
            drop(held);
            if has_waited {
                let longest = clock.now().saturating_since(started).mul_f64(LONGEST_BACK_OFF);
                let back_off = longest.mul_f64(entropy::roll(&*self.first().env.entropy));
                tokio::time::sleep(back_off.min(self.first().remaining(deadline))).await;
            }
            let left = self.first().remaining(deadline);
            let may_wait = matches!(error, Error::Contended { .. } | Error::Unavailable { .. });
            if left.is_zero() || !may_wait {
                return Err(error);
            }
            waits_in_vain += u32::from(has_waited);
            if waits_in_vain >= WAITS_IN_VAIN {
                waits_in_vain = 0;
                if let Some(grant) = self.acquire_in_order(&locks, &spec, &state, deadline).await {
                    return Ok(grant);
                }
            }
            let waiting = Box::new(spec.within(self.first().remaining(deadline)));
            let lock = self.acquire_key(locks[index].clone(), waiting, state.clone()).await?;
            awaited = Some((index, lock));
        }
    }

    /// Tries once for each lock that is not `held`. If all succeed, it adopts those that the owner has already. The error
    /// is that of the first lock that was refused, with its index.
    async fn complete(
        &self,
        locks: &[Names],
        held: &mut [Option<Acquired>],
        spec: &Spec,
        state: &AcquireState,
    ) -> Result<(), (usize, Error)> {
        for adoption in [Adoption::Deferred, Adoption::AtOnce] {
            let holds_other = held.iter().any(Option::is_some);
            let once = Box::new(Spec { role: part(holds_other, adoption), ..spec.once() });
            let tries = locks.iter().zip(&mut *held).map(async |(names, lock)| {
                lock.take_if(|lock| adoption == Adoption::AtOnce && lock.is_adoptable());
                if lock.is_none() {
                    *lock =
                        Some(self.acquire_key(names.clone(), once.clone(), state.clone()).await?);
                }
                Ok(())
            });
            let mut tries = join_all(tries).await.into_iter().enumerate();
            tries.try_for_each(|(index, tried)| tried.map_err(|error| (index, error)))?;
        }
        Ok(())
    }

    /// Waits for one lock after the other. `None` if that takes too long, and nothing is held then.
    async fn acquire_in_order(
        &self,
        locks: &[Names],
        spec: &Spec,
        state: &AcquireState,
        mut deadline: Moment,
    ) -> Option<Tentative> {
        let mut held: Vec<_> = locks.iter().map(|_| None).collect();
        let mut order: Vec<_> = locks.iter().zip(&mut held).collect();
        order.sort_by(|((_, one), _), ((_, other), _)| one.cmp(other));
        for (index, (names, lock)) in order.into_iter().enumerate() {
            let role = part(index > 0, Adoption::Deferred);
            let waiting = Box::new(Spec { role, ..spec.within(self.first().remaining(deadline)) });
            *lock = Some(self.acquire_key(names.clone(), waiting, state.clone()).await.ok()?);
            deadline = deadline.min(self.first().now() + LONGEST_KEEP.min(spec.lease / 2));
        }
        // The first locks have used up a part of their lease, so all are acquired once more. An extension would not do,
        // because it pins the values, and no undo would delete them.
        let again = locks.iter().zip(&held).map(async |(names, lock)| {
            let renews = lock.as_ref()?.request();
            let role = Role::Part { holds_other: true, adoption: Adoption::IfNeeded, renews };
            let once = Box::new(Spec { role, ..spec.once() });
            self.acquire_key(names.clone(), once, state.clone()).await.ok()
        });
        join(join_all(again).await)
    }
}
