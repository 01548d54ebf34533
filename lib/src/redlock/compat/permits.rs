//! Format 2: locks with several permits, and exclusive locks that wait until no permit is held.
//!
//! Each permit is an ordinary lock, so it has all guarantees of one. Counting the holders on each node instead
//! would be unsound, since two clients may count different quorums. The lock without permits is the *gate*: it is
//! held while a permit is acquired. So waiters have an order, and all permits have one sequence of fencing tokens.
//!
//! Invariants:
//! - A permit is acquired within the validity of the gate. So an exclusive owner, which keeps the gate, finds all
//!   permits that are held.
//! - All permits that are held have the same total. One more lock, whose owner id is this number, ensures this. It
//!   is extended with each permit, and never released.
//! - No node of format 3 grants either of them. So entries of format 3 find all that are held.

mod lookup;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures_util::future::{select_ok, try_join_all};

use crate::clock::Moment;
use crate::config::{DEFAULT_LEASE, MAX_DELAY};
use crate::core::names::{InvalidName, OwnerId, Resource};
use crate::core::op::NewLease;
use crate::core::operator::lock_state::LockState;
use crate::core::quorum::adoption::Adoption;
use crate::core::shared::MOST_OLD_PERMITS;
use crate::core::want::Want;
use crate::error::{ConfigError, Error};
use crate::redlock::attempt::Acquired;
use crate::redlock::spec::{Role, Spec, Wait};
use crate::redlock::{Client, Grant, LockRef, Tentative};
use crate::renewing::Renewal;

/// The shortest time to wait for the gate, which others usually hold for a few milliseconds.
const GATE_WAIT: Duration = Duration::from_millis(100);

/// A lock with permits, which are numbered from 1.
pub(crate) struct Permits<'a> {
    pub(crate) client: &'a Client,
    /// The name that the caller gave.
    pub(crate) name: Resource,
    /// The key of the gate.
    pub(crate) key: Resource,
    pub(crate) count: u32,
}

/// The gate while this request holds it. When it is dropped, the gate is given back.
struct Gate<'a> {
    client: &'a Client,
    /// `None` once an exclusive owner has got it.
    lock: Option<Acquired>,
    /// Whether no other request has its owner id.
    is_own: bool,
}

impl Drop for Gate<'_> {
    fn drop(&mut self) {
        // Otherwise it is only undone. After a renewal, the nodes don't show whether another request relies on it.
        if let Some(lock) = self.lock.take().filter(|_| self.is_own) {
            self.client.release_in_background(&lock.take());
        }
    }
}

impl Permits<'_> {
    fn permit(&self, number: u32) -> Result<Resource, InvalidName> {
        Resource::new(self.key.companion(&format!("~permit{number}")))
    }

    /// The lock that says how many permits there are.
    fn limit(&self) -> Result<LockRef, InvalidName> {
        let key = Resource::new(self.key.companion("~permits"))?;
        Ok(LockRef::by_key(key, OwnerId::new(self.count.to_string())?))
    }

    /// Acquires the gate, a permit or the number of permits. Each of them is a plain lock.
    async fn acquire_key(&self, key: Resource, spec: Spec) -> Result<Acquired, Error> {
        self.client.acquire_key((self.name.clone(), key), Spec { want: Want::Whole, ..spec }).await
    }

    /// Acquires a permit, or the lock for an exclusive owner. `None` if the nodes have format 3 by now, and a permit
    /// must be an entry.
    pub(crate) async fn acquire(&self, spec: &Spec) -> Result<Option<Tentative>, Error> {
        let (inner, is_writer) = (&self.client.inner, spec.want == Want::Writer);
        let deadline = inner.clock.now() + spec.wait.longest();
        loop {
            let left = || spec.within(inner.remaining(deadline));
            if !is_writer && self.client.group(&self.key).knows_format_3() {
                return Ok(None);
            }
            let (mut gate, grant) = match self.gate(&left()).await {
                // Entries of format 3 keep the lock's key.
                Err(error) if !is_writer && error.shows_shared_lock() => return Ok(None),
                gate => gate?,
            };
            let grant = &grant;
            let acquiring = async {
                if is_writer {
                    self.wait_for_all(grant, &left()).await.map(|()| None)
                } else {
                    self.acquire_permit(grant, &Spec { fifo: false, ..left() }).await
                }
            };
            let (lease, renewal) = (gate_lease(spec), Renewal::new(grant.valid_until()));
            let acquired = tokio::select! {
                biased;
                _ = self.client.until_lost(grant, lease, &renewal) => Err(Error::Lost),
                acquired = acquiring => acquired,
            };
            match acquired {
                // The process may have been suspended for longer than the lease, or nodes may have been too slow.
                Err(Error::Lost | Error::Unavailable { .. })
                    if !inner.remaining(deadline).is_zero() => {}
                Err(Error::Lost) => return Err(Error::lost_early()),
                Ok(_) if is_writer => return Ok(gate.lock.take().map(Tentative::from)),
                acquired => return acquired,
            }
        }
    }

    async fn gate(&self, spec: &Spec) -> Result<(Gate<'_>, Grant), Error> {
        let wait = spec.wait.longest().max(GATE_WAIT);
        let mut at_gate = Spec { lease: gate_lease(spec), ..spec.within(wait) };
        at_gate.owner = at_gate.owner.filter(|_| spec.want == Want::Writer);
        let is_own = at_gate.owner.is_none();
        let lock = self.acquire_key(self.key.clone(), at_gate).await?;
        let grant = lock.grant().clone();
        Ok((Gate { client: self.client, lock: Some(lock), is_own }, grant))
    }

    async fn acquire_permit(&self, gate: &Grant, spec: &Spec) -> Result<Option<Tentative>, Error> {
        let (number, acquired) = self.acquire_any(spec).await?;
        if acquired.has_format_3 {
            return Ok(None);
        }
        let Some(limit) = self.agree(spec).await? else { return Ok(None) };
        // If the gate is lost, an exclusive owner may have missed this permit.
        if !gate.is_valid() || !acquired.is_valid() {
            return Err(Error::Lost);
        }
        let grant = Grant {
            token: gate.token(),
            permit: Some(number),
            tokens: [].into(),
            ..acquired.grant().clone().of_all(&[], Some(limit))
        };
        Ok(Some(Tentative::new(grant, vec![acquired])))
    }

    /// Waits until no permit is held. Then the gate has its full lease.
    async fn wait_for_all(&self, gate: &Grant, spec: &Spec) -> Result<(), Error> {
        let lease = gate_lease(spec);
        // An inspection would not do: nodes that have lost their data find every lock free.
        let pass = async |key, wait| {
            let spec = beside_gate(spec, lease, wait);
            // Others can acquire it again only after the gate is released.
            self.acquire_key(key, spec).await.map(drop)
        };
        // It is free if there are no permits.
        let total = pass(self.limit()?.resource, Duration::ZERO).await;
        let has_permits = is_contended(&total);
        if has_permits {
            let count = self.total().await.unwrap_or(MOST_OLD_PERMITS.into());
            let wait = spec.wait.longest();
            let all = (1..=count).map(async |number| pass(self.permit(number)?, wait).await);
            try_join_all(all.map(Box::pin)).await?;
        } else {
            total?;
        }
        if has_permits || lease < spec.lease {
            let extended = self.client.extend_to(gate.into(), NewLease::AtLeast(spec.lease)).await;
            extended.map_err(|error| match error {
                Error::NotHeld { .. } | Error::HeldByAnother { .. } => Error::Lost,
                error => error,
            })?;
        }
        if gate.is_valid() { Ok(()) } else { Err(Error::Lost) }
    }

    /// Acquires any permit. If the owner may have one already, it gets the same one again.
    async fn acquire_any(&self, spec: &Spec) -> Result<(u32, Acquired), Error> {
        let owner = &spec.owner_id(&self.client.inner);
        let acquire = async |number, spec: Spec| {
            let spec = Spec { owner: Some(owner.clone()), ..spec };
            Ok((number, self.acquire_key(self.permit(number)?, spec).await?))
        };
        if spec.owner.is_some()
            && let Some(own) = self.own(owner).await?
        {
            return acquire(own, spec.clone()).await;
        }
        let mut last = acquire(self.first(owner), spec.once()).await;
        if is_contended(&last) {
            let mut permits = self.inspect(1..=self.count).await?.into_iter();
            while is_contended(&last)
                && let Some((number, votes)) = permits.next()
            {
                if LockState::of(&votes) == LockState::Free {
                    last = acquire(number, spec.once()).await;
                }
            }
        }
        if last.is_ok() {
            return last;
        }
        if let Some(error) = self.refusal().await {
            return Err(error);
        }
        if spec.wait.most_retries() == 0 {
            return last;
        }
        // The first permit that becomes free ends the wait. The requests for the others are dropped, which undoes
        // them. Releases are noticed, so there need not be more attempts than for one lock.
        let mut spec = spec.clone();
        spec.wait.delay = spec.wait.delay.saturating_mul(self.count).min(MAX_DELAY);
        let all = (1..=self.count).map(|number| Box::pin(acquire(number, spec.clone())));
        select_ok(all).await.map(|(acquired, _)| acquired)
    }

    /// The permit that an owner tries first.
    fn first(&self, owner: &OwnerId) -> u32 {
        let mut hasher = DefaultHasher::new();
        owner.hash(&mut hasher);
        let index = hasher.finish() % u64::from(self.count);
        u32::try_from(index).unwrap_or(0) + 1
    }

    /// Makes sure that all clients use the same number of permits for the time of the lease. Returns the lock that
    /// says so, and the end of its validity. `None` if a node has format 3.
    async fn agree(&self, spec: &Spec) -> Result<Option<(LockRef, Moment)>, Error> {
        let (limit, mut spec) = (self.limit()?, beside_gate(spec, spec.lease, GATE_WAIT));
        spec.owner = Some(limit.owner.clone());
        spec.wait.delay = Duration::from_millis(10);
        match self.acquire_key(limit.resource.clone(), spec).await {
            Ok(acquired) => {
                Ok((!acquired.has_format_3).then(|| (limit, acquired.take().valid_until())))
            }
            Err(error) => Err(self.refusal().await.unwrap_or(error)),
        }
    }

    /// The error if other clients use another number of permits.
    async fn refusal(&self) -> Option<Error> {
        let total = self.total().await.filter(|total| *total != self.count)?;
        let bounds = format!("{total}, as other clients do");
        Some(ConfigError::out_of_bounds("permits", &self.count, bounds).into())
    }

    /// The number of permits that clients use. `None` if that is unknown, or if no permit is held.
    pub(crate) async fn total(&self) -> Option<u32> {
        let votes = self.votes(self.limit().ok()?.resource).await;
        match LockState::of(&votes) {
            LockState::Held { owner, .. } => owner.parse().ok(),
            LockState::Free | LockState::Unknown => None,
        }
    }
}

/// The lease of the gate. If a client dies while it waits for permits, the others wait for this time.
fn gate_lease(spec: &Spec) -> Duration {
    spec.lease.min(DEFAULT_LEASE)
}

/// A request for another key, which waits for this `time` while the caller of `spec` holds the gate.
fn beside_gate(spec: &Spec, lease: Duration, time: Duration) -> Spec {
    Spec {
        wait: Wait::DEFAULT.only_within(time),
        caller: spec.caller,
        role: Role::Part { holds_other: true, adoption: Adoption::IfNeeded, renews: None },
        has_waited: spec.has_waited.clone(),
        ..Spec::new(Want::Whole, lease)
    }
}

fn is_contended<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::Contended { .. }))
}
