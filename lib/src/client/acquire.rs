//! The entrance of every acquire. It finds the keys, tells the observer, and chooses how to acquire the keys.
//!
//! The [`Acquirer`] does that for one key or several. Its result is [`Tentative`] until the caller takes it.
//!
//! Invariant: each call of an acquire passes [`Acquirer::enter`] once. So the observer hears of it once, however many
//! keys it needs.
//!
//! If the future is dropped, each part cleans up after itself. An attempt undoes a round that has no result,
//! `PlaceInQueue` leaves the queue, `Acquired` undoes a lock that was not taken, and `Ticket` leaves the nodes' queues.
//! An attempt that the queue has begun for the request ends first, and is undone if it was won.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;

use super::group::{Group, PerGroup};
use super::hold::Releaser;
use super::spec::AcquireState;
use super::wait::Waiters;
use crate::client::attempt::Acquired;
use crate::client::attempt::request::Names;
use crate::client::grant::{Grant, LockRef};
use crate::client::spec::{Locks, Role, Spec};
use crate::clock::Moment;
use crate::config::{AttemptCounter, MAX_TOGETHER};
use crate::entropy;
use crate::environment::Environment;
use crate::error::{ConfigError, Error};
use crate::names::Resource;
use crate::observer::{AcquireOutcome, Event};
use crate::protocol::quorum::Adoption;
use crate::protocol::want::Want;

/// Acquires the keys of a request, which may be in several groups of nodes. Clones share all state.
#[derive(Clone)]
pub(crate) struct Acquirer {
    waiters: PerGroup<Waiters>,
    /// Needed because a conversion ends the lock that it replaces.
    releaser: Releaser,
}

impl Acquirer {
    pub(crate) const fn new(waiters: PerGroup<Waiters>, releaser: Releaser) -> Self {
        Self { waiters, releaser }
    }

    /// The first group, from which to read what all groups share: the settings, the clock and the names.
    fn first(&self) -> &Group {
        self.waiters.first().group()
    }

    /// Acquires what `spec` describes. If the future or its result is dropped, that is undone.
    pub(crate) async fn enter(
        &self,
        locks: Locks,
        spec: Box<Spec>,
        mut state: AcquireState,
    ) -> Result<Tentative, Error> {
        let locks = self.with_keys(locks, &spec)?;
        let reported = Reported::begin(&self.first().env, &mut state);
        if !matches!((&locks, spec.want), (Locks::One(_), Want::Whole)) {
            // Any other kind of acquire may need several requests, which then share this flag.
            state.has_waited.get_or_insert_default();
        }
        // The boxes keep the future of a plain lock small.
        let result = match locks {
            Locks::Several(all) => Box::pin(self.acquire_several(all, spec, state)).await,
            Locks::One(names) if spec.want == Want::Whole => {
                self.acquire_key(names, spec, state).await.map(Tentative::from)
            }
            Locks::One(names) => Box::pin(self.acquire_entry(names, spec, state)).await,
        };
        if let Some(reported) = reported {
            reported.end(&result);
        }
        result
    }

    /// Acquires a whole lock by its key, for a job whose own request has passed [`Self::enter`].
    pub(crate) async fn enter_for_job(
        &self,
        key: Resource,
        spec: Box<Spec>,
    ) -> Result<Tentative, Error> {
        self.acquire_key((key.clone(), key), spec, AcquireState::default())
            .await
            .map(Tentative::from)
    }

    /// Fails if [`Self::enter`] would refuse the request without asking the nodes.
    pub(crate) fn check(&self, locks: &Locks, spec: &Spec) -> Result<(), Error> {
        self.with_keys(locks.clone(), spec).map(drop)
    }

    /// Acquires one key on the nodes, or an entry of it. Each way from [`Self::enter`] ends here, once for each key.
    fn acquire_key(
        &self,
        names: Names,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> impl Future<Output = Result<Acquired, Error>> {
        self.waiters.of(&names.1).acquire(names, spec, state)
    }

    /// Gives each name its key. Fails for an invalid name, and for locks that can't be acquired together.
    fn with_keys(&self, locks: Locks, spec: &Spec) -> Result<Locks<Names>, Error> {
        let with_key = |name: Resource| self.first().namespace.key(&name).map(|key| (name, key));
        let several = match locks {
            Locks::One(name) => return Ok(Locks::One(with_key(name)?)),
            Locks::Several(names) => names,
        };
        let mut seen = HashSet::new();
        let distinct: Vec<_> = several.iter().filter(|name| seen.insert(*name)).collect();
        let field = "the number of locks";
        ConfigError::check_number(field, distinct.len(), 1..=MAX_TOGETHER)?;
        let all = distinct.into_iter().cloned().map(with_key).collect::<Result<Vec<_>, _>>()?;
        if spec.fifo || !spec.is_plain() {
            let bounds = "1 with fifo, exclusive, shared or permits";
            return Err(ConfigError::out_of_bounds(field, &all.len(), bounds).into());
        }
        Ok(Locks::Several(all))
    }
}

/// Acquires the entries of readers and permits, converts locks, and lets writers wait for all of these holders.
///
/// Each holder has an entry on the nodes (`protocol/shared.rs`), and a writer is a plain lock.
impl Acquirer {
    /// Acquires the entry of a reader, of permits or of a conversion.
    async fn acquire_entry(
        &self,
        names: Names,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> Result<Tentative, Error> {
        let (key, want) = (names.1.clone(), spec.want);
        let downgrade = match want {
            Want::Downgrade { follows } => spec.owner.clone().zip(follows),
            _ => None,
        };
        let acquired = match (self.acquire_key(names, spec, state).await, downgrade) {
            (Err(error @ Error::NotHeld { .. }), Some((owner, step))) => {
                return Err(self
                    .releaser
                    .error_of_downgrade(&LockRef::by_key(key, owner), step, error)
                    .await);
            }
            (acquired, _) => acquired?,
        };
        let releaser = self.releaser.clone();
        Ok(Tentative::from(acquired).then(move |grant| match want {
            Want::Upgrade { replaces_reader: true, .. } => releaser.replace_reader(grant),
            Want::Downgrade { follows } => {
                let up_to = follows.map_or(grant.number, |step| step.min(grant.number));
                releaser.release_exclusive(&grant.whole(), Some(up_to));
            }
            _ => {}
        }))
    }
}

/// Two requests may take each other's locks at the same time. Then each backs off for a random time, up to this many
/// times the duration of the attempt.
const LONGEST_BACK_OFF: f64 = 8.0;
/// After this many waits in vain, the request keeps its locks while it waits for the next ones.
const WAITS_IN_VAIN: u32 = 2;
/// The request keeps its locks for this long at most while it waits, and never for more than half of the lease.
const LONGEST_KEEP: Duration = Duration::from_secs(3);

/// Acquires several locks, all or none.
///
/// All locks are requested at the same time, so this takes one round trip if they are free. If one is held, the others
/// are given back before the request waits for that one. But busy locks may never be free at the same time. So if a
/// request has twice waited for one lock and then found another one held, it acquires them in the order of their keys,
/// and keeps each for a limited time while it waits for the next.
///
/// Invariant: a request that holds a lock waits only for one with a higher key, so there is no deadlock.
impl Acquirer {
    /// Acquires these locks, which are all different.
    async fn acquire_several(
        &self,
        locks: Vec<Names>,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> Result<Tentative, Error> {
        let clock = &self.first().env.clock;
        let deadline = clock.now() + spec.wait.longest();
        let (owner, role) =
            (Some(spec.owner_id(&self.first().env)), role_of_part(false, Adoption::Deferred));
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
                if let Some(grant) = join_grants(held) {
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

    /// Tries once for each lock that is not `held`. If all succeed, it adopts those that the owner has already. The
    /// error is that of the first lock that was refused, with its index.
    async fn complete(
        &self,
        locks: &[Names],
        held: &mut [Option<Acquired>],
        spec: &Spec,
        state: &AcquireState,
    ) -> Result<(), (usize, Error)> {
        for adoption in [Adoption::Deferred, Adoption::AtOnce] {
            let holds_other = held.iter().any(Option::is_some);
            let once = Box::new(Spec { role: role_of_part(holds_other, adoption), ..spec.once() });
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
            let role = role_of_part(index > 0, Adoption::Deferred);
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
        join_grants(join_all(again).await)
    }
}

/// One grant for all of these locks. `None` if any has too little validity.
fn join_grants(held: Vec<Option<Acquired>>) -> Option<Tentative> {
    let held = held.into_iter().map(|lock| lock.filter(|it| it.is_valid() && !it.is_adoptable()));
    let held: Vec<_> = held.collect::<Option<_>>()?;
    let mut grants = held.iter().map(|lock| lock.grant().clone());
    let (first, others): (_, Vec<_>) = (grants.next()?, grants.collect());
    Some(Tentative::new(if others.is_empty() { first } else { first.of_all(&others) }, held))
}

/// The role of the request for one of the locks.
const fn role_of_part(holds_other: bool, adoption: Adoption) -> Role {
    Role::Part { holds_other, adoption, renews: None }
}

// Invariant: giving the locks back undoes only the rounds that acquired them. A release would also end an earlier hold
// of the same owner, or that of its repeated request.
/// Locks that are undone if this is dropped. This is for the proxy.
#[derive(derive_more::Debug)]
#[debug("Tentative({:?})", self.grant())]
pub struct Tentative {
    locks: Pending,
    then: Option<Then>,
}

impl Tentative {
    /// One grant for these locks.
    pub(crate) fn new(grant: Grant, locks: Vec<Acquired>) -> Self {
        Self { locks: Pending::Joined(grant, locks), then: None }
    }

    pub(crate) fn then(self, then: impl FnOnce(&Grant) + Send + Sync + 'static) -> Self {
        Self { then: Some(Box::new(then)), ..self }
    }

    /// The grant that [`Self::take`] returns.
    pub const fn grant(&self) -> &Grant {
        match &self.locks {
            Pending::One(lock) => lock.grant(),
            Pending::Joined(grant, _) => grant,
        }
    }

    /// Takes the locks, which the caller must release.
    pub fn take(self) -> Grant {
        let grant = match self.locks {
            Pending::One(lock) => lock.take(),
            Pending::Joined(grant, locks) => {
                for lock in locks {
                    drop(lock.take());
                }
                grant
            }
        };
        if let Some(then) = self.then {
            then(&grant);
        }
        grant
    }
}

impl From<Acquired> for Tentative {
    fn from(lock: Acquired) -> Self {
        Self { locks: Pending::One(lock), then: None }
    }
}

enum Pending {
    /// One lock with its own grant.
    One(Acquired),
    /// One grant for all of these locks.
    Joined(Grant, Vec<Acquired>),
}

/// What to do when the caller has taken the locks.
type Then = Box<dyn FnOnce(&Grant) + Send + Sync>;

/// Reports the end of an acquire to the observer, also if the future is dropped. It may take several locks.
struct Reported<'a> {
    environment: &'a Environment,
    started: Moment,
    attempts: AttemptCounter,
    has_waited: Arc<AtomicBool>,
    outcome: AcquireOutcome,
}

impl<'a> Reported<'a> {
    /// `None` if the client has no observer.
    fn begin(environment: &'a Environment, state: &mut AcquireState) -> Option<Self> {
        environment.observer.is_some().then(|| Self {
            environment,
            started: environment.clock.now(),
            attempts: state.counter.get_or_insert_default().clone(),
            has_waited: Arc::clone(state.has_waited.get_or_insert_default()),
            outcome: AcquireOutcome::Cancelled,
        })
    }

    fn end<T>(mut self, result: &Result<T, Error>) {
        self.outcome = match result {
            Ok(_) => AcquireOutcome::Acquired,
            Err(Error::Contended { .. } | Error::QueueFull { .. } | Error::Revoked { .. }) => {
                AcquireOutcome::Contended
            }
            Err(Error::NotALock { .. }) => AcquireOutcome::NotALock,
            Err(error) => {
                if error.is_overloaded() {
                    self.environment.event(&Event::Overloaded);
                }
                AcquireOutcome::Unavailable
            }
        };
    }
}

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.environment.event(&Event::Acquired {
            outcome: self.outcome,
            attempts: self.attempts.made(),
            waited: self.has_waited.load(Ordering::Relaxed),
            took: self.environment.clock.now().saturating_since(self.started),
        });
    }
}
