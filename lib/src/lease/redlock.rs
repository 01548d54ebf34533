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

use super::LeaseError;
use super::backend::{AcquireResult, Backend, Won};
use super::earlier_term::EarlierTerm;
use super::managed::ManagedLease;
use super::options::{DEFAULT_TTL, LeaseOptions};
use super::token::LeaseToken;
use crate::client::Client;
use crate::client::acquire::Tentative;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::inspect::status::votes_on;
use crate::client::spec::{AcquireState, Locks, Spec, Wait};
use crate::clock::{Clock, Moment};
use crate::config::{Caller, MIN_LEASE};
use crate::entropy;
use crate::error::{ConfigError, Error};
use crate::names::{MAX_OWNER_BYTES, OwnerId, Resource, bounded, note};
use crate::protocol::inspect::lock_state::LockState;
use crate::protocol::members::settings::LONGEST_MAX_LEASE;
use crate::protocol::op::NewLease;
use crate::protocol::validity::LossReason;
use crate::protocol::vote::Vote;
use crate::protocol::wait::schedule::collision_back_off;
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
        self.client.group().env.report_loss(self.options.name(), reason, held);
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
