//! Leases over a quorum of Redis nodes. Their tokens are the fencing tokens of the locks.
//!
//! Each term is a lock with an owner id of its own: a UUID, with the owner of the lease as its note.
//! So late requests of an earlier term can't touch a later one.
//!
//! Invariant: a lease releases only the locks of its own grants. Any kind of lock can have that note, and
//! its holder may still run. So a restarted owner waits until the lock of its earlier term has expired.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::backend::{AcquireResult, Backend, Won};
use super::managed::ManagedLease;
use super::options::{DEFAULT_TTL, LeaseOptions};
use super::{LeaseError, LeaseToken};
use crate::client::Client;
use crate::client::acquire::Tentative;
use crate::client::grant::{Grant, LockRef};
use crate::client::inspect::status::votes_on;
use crate::client::spec::{AcquireState, Locks, Spec, Wait};
use crate::clock::{Clock, Moment};
use crate::config::{Caller, MIN_LEASE};
use crate::entropy;
use crate::error::{ConfigError, Error};
use crate::names::{MAX_OWNER_BYTES, OwnerId, Resource, bounded, note};
use crate::protocol::locks::inspect::LockState;
use crate::protocol::members::settings::LONGEST_MAX_LEASE;
use crate::protocol::op::NewLease;
use crate::protocol::validity::{Drift, LossReason};
use crate::protocol::vote::Vote;
use crate::protocol::waiting::retry::collision_back_off;
use crate::protocol::want::Want;

/// A lease over a quorum of nodes.
pub type RedlockLease = ManagedLease<RedlockBackend>;

/// The longest owner of a lease over a quorum, in bytes. The separator and the UUID need the rest.
const MAX_LEASE_OWNER_BYTES: usize = MAX_OWNER_BYTES - 37;
/// How often an attempt is repeated at once, if contenders split the votes.
const MAX_ROUNDS: u32 = 12;

/// A lease on the nodes of this client, which runs where the client's tasks do.
pub(crate) fn lease_on(
    client: &Arc<Client>,
    mut options: LeaseOptions,
) -> Result<RedlockLease, ConfigError> {
    let has_default_ttl = options.0.ttl.is_none();
    options.0.ttl.get_or_insert_with(|| default_ttl(client));
    let backend = RedlockBackend { has_default_ttl, ..RedlockBackend::new(client, &options)? };
    Ok(RedlockLease::with_client(backend, options, Some(&client.group().env.background)))
}

/// One lease over a quorum for one owner.
#[derive(Debug)]
pub struct RedlockBackend {
    client: Arc<Client>,
    options: LeaseOptions,
    /// Whether the caller has chosen no ttl.
    has_default_ttl: bool,
    /// Whether the observer has heard of the end of the last term. Its release must not count a second time then.
    is_lost: AtomicBool,
    earlier: Mutex<EarlierTerm>,
}

impl RedlockBackend {
    /// Fails if the options are beyond the bounds of this client's locks.
    pub(crate) fn new(client: &Arc<Client>, options: &LeaseOptions) -> Result<Self, ConfigError> {
        bounded("owner", options.owner(), MAX_LEASE_OWNER_BYTES)?;
        let longest = client.group().known_max_lease().unwrap_or(LONGEST_MAX_LEASE);
        ConfigError::check("ttl", options.ttl(), MIN_LEASE..=longest)?;
        client.group().namespace.key(&Resource::new(options.name())?)?;
        let (client, options) = (Arc::clone(client), options.clone());
        let earlier = Mutex::default();
        Ok(Self { client, options, has_default_ttl: false, is_lost: false.into(), earlier })
    }

    /// The default grows if the lease was created before the client knew its nodes.
    fn ttl(&self) -> Duration {
        let first = self.options.ttl();
        if self.has_default_ttl { first.max(default_ttl(&self.client)) } else { first }
    }

    async fn try_acquire(&self) -> Result<AcquireResult<Grant>, Error> {
        let resource = Resource::new(self.options.name())?;
        let random = &*self.client.group().env.entropy;
        let id = OwnerId::random(random, self.client.group().env.clock.wall());
        let id = id.with_note(self.options.owner())?;
        let earlier = std::mem::take(&mut *self.earlier.lock());
        for round in 0..MAX_ROUNDS {
            let (owner, wait) = (Some(id.clone()), Wait::up_to(Duration::ZERO));
            let spec = Spec { owner, wait, caller: Caller::Repeater, ..Spec::new(Want::Whole) };
            let spec =
                spec.with_lease(Some(self.ttl())).checked(self.client.group().max_lease())?;
            let locks = Locks::One(resource.clone());
            match self
                .client
                .acquirer
                .enter(locks, spec, AcquireState::default())
                .await
                .map(Tentative::take)
            {
                Ok(grant) => {
                    return Ok(AcquireResult::Won(Won {
                        token: Some(LeaseToken::of_numbers(&[grant.token().as_u64()])),
                        valid_until: grant.valid_until(),
                        hold: grant,
                    }));
                }
                Err(Error::Contended { .. }) => {}
                Err(error) => return Err(error),
            }
            let asked = self.client.group().now();
            let votes = votes_on(&self.client.groups, &resource).await?;
            let answered = self.client.group().now();
            let votes = votes.iter().map(|(_, vote)| vote);
            match Obstacle::of(&votes, &id) {
                Obstacle::Other => return Ok(AcquireResult::Held),
                Obstacle::SameNote { left, has_quorum } => {
                    let earlier = earlier.after((asked, answered), left, self.ttl());
                    *self.earlier.lock() = earlier;
                    let is_held = has_quorum || earlier.next_look().is_some();
                    return Ok(if is_held { AcquireResult::Held } else { AcquireResult::Raced });
                }
                // The client undoes the failed attempt itself.
                Obstacle::Collision => {
                    let (took, roll) = (answered.saturating_since(asked), entropy::roll(random));
                    tokio::time::sleep(collision_back_off(round, took, roll)).await;
                }
            }
        }
        Ok(AcquireResult::Raced)
    }
}

impl Backend for RedlockBackend {
    type Hold = Grant;

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.client.group().env.clock)
    }

    async fn acquire(&self) -> AcquireResult<Grant> {
        self.is_lost.store(false, Ordering::Relaxed);
        let result = self.try_acquire().await;
        result.unwrap_or_else(|error| AcquireResult::Unknown {
            error: lease_error(error),
            maybe: None,
        })
    }

    fn undecided_for(&self) -> Option<Duration> {
        self.earlier.lock().next_look()
    }

    async fn renew(&self, grant: &Grant) -> Result<Option<Moment>, LeaseError> {
        match self.client.extender.extend_to(grant.into(), NewLease::AtLeast(self.ttl())).await {
            Ok(extension) => Ok(Some(extension.valid_until())),
            Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Ok(None),
            // A lost term is released at once, while its work may still run. So a revoked one lasts until it expires.
            Err(error) => Err(lease_error(error)),
        }
    }

    fn renew_within(&self) -> Option<Duration> {
        self.client.group().renew_within(self.ttl())
    }

    async fn release(&self, grant: &Grant) -> Result<(), LeaseError> {
        let lock = LockRef { is_reported: self.is_lost.load(Ordering::Relaxed), ..grant.into() };
        match self.client.releaser.release_with_age(lock, None).await {
            Ok(_) | Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Ok(()),
            Err(error) => Err(lease_error(error)),
        }
    }

    fn abandon(&self, grant: &Grant) {
        self.client.releaser.release_in_background(grant);
    }

    fn report_loss(&self, reason: LossReason, held: Duration) {
        self.is_lost.store(true, Ordering::Relaxed);
        self.client.group().env.report_loss(self.options.name(), reason, held, false);
    }
}

/// Why an attempt has failed, by the inspection that follows it.
enum Obstacle {
    /// A holder with another note has the lock.
    Other,
    /// A holder with the note of the attempt has the lock, or may have it with the nodes that don't answer.
    SameNote { left: Duration, has_quorum: bool },
    /// Nobody is known to have the lock.
    Collision,
}

impl Obstacle {
    fn of<'a>(votes: &(impl Iterator<Item = &'a Vote> + Clone), attempt: &OwnerId) -> Self {
        let is_alike = |holder: &str| holder != attempt.as_str() && note(holder) == attempt.note();
        let same_note = |left: Option<Duration>, has_quorum| Self::SameNote {
            left: left.unwrap_or(Duration::MAX),
            has_quorum,
        };
        match LockState::of(votes.clone()) {
            LockState::Held { owner, remaining, .. } if is_alike(&owner) => {
                same_note(remaining, true)
            }
            LockState::Held { owner, .. } if *owner != *attempt.as_str() => Self::Other,
            LockState::Held { .. } | LockState::Free => Self::Collision,
            LockState::Unknown => {
                let alike = votes.clone().filter_map(|vote| match vote {
                    Vote::Holder { owner, remaining, since } if is_alike(owner) => {
                        Some((*since, *remaining))
                    }
                    _ => None,
                });
                // Later values may be failed attempts of this lease.
                alike.min().map_or(Self::Collision, |(_, left)| same_note(left, false))
            }
        }
    }
}

fn default_ttl(client: &Arc<Client>) -> Duration {
    let longest = client.group().known_max_lease().unwrap_or(LONGEST_MAX_LEASE);
    DEFAULT_TTL.max(client.group().default_lease()).min(longest)
}

fn lease_error(error: Error) -> LeaseError {
    match error {
        Error::Config(error) => LeaseError::Config(error),
        error => LeaseError::unavailable(error),
    }
}

/// The bounds of the time between two attempts, which is otherwise a tenth of the ttl.
const SOONEST_LOOK: Duration = Duration::from_millis(1);
const LATEST_LOOK: Duration = Duration::from_secs(1);

/// Decides how long an acquire waits for a holder that has the name of its own owner. It keeps what the attempts of one
/// lease have seen of such a holder. The default has seen none.
///
/// That holder may be the term of a process that has died, and then a restarted owner gets its lease back. But it may
/// also be a process that still runs, or another kind of lock. Only a renewal or the expiry tells them apart.
///
/// Invariant: an acquire never ends such a holder, and waits for it for about one ttl at most.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EarlierTerm {
    /// Its lease ends by then, unless it is renewed.
    ends_by: Option<Moment>,
    next_look: Option<Duration>,
}

impl EarlierTerm {
    /// After a request that was `asked` and `answered` at these times, and has shown that this much of its lease is
    /// `left`.
    pub(super) fn after(
        self,
        (asked, answered): (Moment, Moment),
        left: Duration,
        ttl: Duration,
    ) -> Self {
        let slack = Drift::default().of(ttl);
        if left > ttl + slack {
            return Self::default();
        }
        let latest = answered + left + slack;
        match self.ends_by.unwrap_or(latest) {
            end if end < asked + left => Self { ends_by: Some(latest), next_look: None },
            end => {
                let next_look = (left + SOONEST_LOOK).min(ttl / 10);
                let next_look = Some(next_look.clamp(SOONEST_LOOK, LATEST_LOOK));
                Self { ends_by: Some(end), next_look }
            }
        }
    }

    /// The time until the next attempt. `None` if the holder is renewed, or lasts longer than a term can.
    pub(super) const fn next_look(self) -> Option<Duration> {
        self.next_look
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds until the next attempt after each of these looks, which have a time and the rest of the lease.
    fn next_looks<const N: usize>(looks: [(u64, u64); N]) -> [Option<u128>; N] {
        let mut term = EarlierTerm::default();
        looks.map(|(at, left)| {
            let asked = Moment::from_origin(Duration::from_millis(at));
            let times = (asked, asked + Duration::from_millis(5));
            term = term.after(times, Duration::from_millis(left), Duration::from_secs(5));
            term.next_look().map(|time| time.as_millis())
        })
    }

    #[test]
    fn a_term_is_watched_until_it_ends() {
        let looks = [(0, 5_000), (500, 4_530), (4_900, 100)];
        assert_eq!(next_looks(looks), [Some(500), Some(500), Some(101)]);
    }

    #[test]
    fn a_renewal_ends_the_wait_and_a_later_acquire_waits_again() {
        let looks = [(0, 4_000), (500, 4_900), (1_000, 4_400)];
        assert_eq!(next_looks(looks), [Some(500), None, Some(500)]);
    }

    #[test]
    fn small_renewals_add_up() {
        let looks = [(0, 4_000), (500, 3_540), (1_000, 3_080)];
        assert_eq!(next_looks(looks), [Some(500), Some(500), None]);
    }

    #[test]
    fn a_holder_that_lasts_longer_than_a_term_is_not_awaited() {
        assert_eq!(next_looks([(0, 6_000), (0, u64::MAX)]), [None, None]);
    }
}
