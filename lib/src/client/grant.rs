//! A lock that was acquired, without automatic renewal and release.

pub(crate) mod lock_ref;
pub(crate) mod validity;

use std::sync::Arc;
use std::time::Duration;

use self::lock_ref::{Keys, LockRef, Part, Source, Stated};
use self::validity::Validity;
use super::spec::Spec;
use crate::clock::{Clock, Moment};
use crate::names::{OwnerId, Resource, note};
use crate::protocol::hold::receipt::Receipt;
use crate::protocol::op::Hold;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::step::Step;
use crate::protocol::token::FencingToken;
use crate::protocol::wait::token_range::TokenRange;

/// An acquired lock: its name, owner id, fencing token and validity.
///
/// Dropping a grant does not release the lock. The guards of the [handles](crate::sync) do.
/// Clones share the validity: extending or releasing one of them changes all. The validity is computed locally,
/// without a request to the nodes.
#[derive(Clone, derive_more::Debug)]
#[debug("Grant({resource:?}, {token:?}, {:?} left)", self.remaining())]
#[must_use = "a grant that is dropped keeps its lock until the lease ends: release it, or use a guard"]
pub struct Grant {
    /// The name that the caller gave.
    pub(super) resource: Resource,
    /// Its key on the nodes.
    pub(super) key: Resource,
    pub(super) owner: OwnerId,
    /// The owner's entry, if it shares the lock.
    pub(super) share: Option<Arc<PermitNumbers>>,
    /// The minimum hold that the nodes keep.
    pub(super) min_hold: Duration,
    pub(super) token: FencingToken,
    /// The sequence number of the round that acquired it.
    pub(super) number: u64,
    pub(super) validity: Validity,
    pub(super) attempts: u32,
    pub(super) clock: Arc<dyn Clock>,
    /// The number of the permit, if the lock has several.
    pub(super) permit: Option<u32>,
    /// The locks to extend and release, if they are not this one.
    pub(super) parts: Arc<[Part]>,
    /// The tokens of several locks that were acquired together.
    pub(super) tokens: Arc<[(Resource, FencingToken)]>,
    /// The tokens for the next sections of this process.
    pub(super) next_tokens: Option<TokenRange>,
}

impl Grant {
    pub(super) fn hold(&self) -> Hold<'_> {
        Hold {
            lock: &self.key,
            owner: &self.owner,
            share: self.share.as_ref(),
            min_hold: self.min_hold,
        }
    }

    /// The owner's whole lock, whichever acquisition has it.
    pub(super) fn whole(&self) -> LockRef {
        LockRef::by_key(self.key.clone(), self.owner.clone()).min_hold(self.min_hold)
    }

    /// One grant for several locks, which are extended and released together. They are valid for as long as
    /// all of them are.
    pub(super) fn of_all(self, others: &[Self]) -> Self {
        let grants = || std::iter::once(&self).chain(others);
        let until = grants().map(Self::valid_until).min();
        let parts = grants().map(|grant| Part::granted(grant.into(), grant.number)).collect();
        let tokens = grants().map(|grant| (grant.resource.clone(), grant.token));
        Self {
            validity: Validity::new(until.unwrap_or_default(), 0),
            parts,
            tokens: tokens.collect(),
            attempts: grants().map(Self::attempts).max().unwrap_or_default(),
            ..self
        }
    }

    /// The name and the fencing token of each lock, if [several](crate::Redlock::lock_all) were acquired together.
    pub fn tokens(&self) -> Vec<(Resource, FencingToken)> {
        if self.tokens.is_empty() {
            return vec![(self.resource.clone(), self.token)];
        }
        self.tokens.to_vec()
    }

    /// The number of the permit, from 1 on, if the lock has [several](crate::AcquireOptions::permits). No other
    /// valid grant of this lock has the same number.
    pub const fn permit(&self) -> Option<u32> {
        self.permit
    }

    /// The numbers of all permits, if the request has [taken](crate::AcquireOptions::take) several.
    pub fn permits(&self) -> Vec<u32> {
        self.share.iter().flat_map(|permits| &permits.numbers).copied().map(u32::from).collect()
    }

    /// The name of the lock, without the client's global prefix and identity.
    pub const fn resource(&self) -> &Resource {
        &self.resource
    }

    /// The owner id, which is needed to extend or release the lock by name.
    ///
    /// Sections of [`Redlock::with_lock`](crate::Redlock::with_lock) that pass the lock on share one owner
    /// id.
    pub const fn owner(&self) -> &OwnerId {
        &self.owner
    }

    /// The fencing token. It is higher than the token of every earlier holder of this lock.
    pub const fn token(&self) -> FencingToken {
        self.token
    }

    /// The end of the validity. Extensions with this grant or a clone of it are included. After a release or
    /// a loss, it is in the past.
    pub fn valid_until(&self) -> Moment {
        self.validity.until()
    }

    /// The remaining validity; zero once the lock has expired, or was released or lost.
    ///
    /// It is computed locally. Time during which the machine was suspended counts.
    pub fn remaining(&self) -> Duration {
        self.valid_until().saturating_since(self.clock.now())
    }

    /// Ends the validity now, since the lock is lost.
    pub(super) fn expire(&self) {
        self.validity.end(0);
    }

    /// Whether the lock was released, or reported as lost, before its validity was over.
    pub(super) fn was_released(&self) -> bool {
        self.validity.was_released()
    }

    /// The grant for the next section of this process, with a token of its own. Clones of the old grant are
    /// no longer valid. `None` if the section must ask the nodes; [`TokenRange::next`] explains `asked`.
    pub(super) fn passed_on(&self, spec: &Spec, attempts: u32, asked: u64) -> Option<Self> {
        let (lease, left) = (spec.lease, self.remaining());
        let token = self.next_tokens?.next(self.token, asked, lease, left)?;
        // The nodes keep showing the note of the first section.
        let has_same_note = note(self.owner.as_str()) == spec.note.as_deref();
        if left <= spec.min_validity || !has_same_note {
            return None;
        }
        Some(Self { token, validity: self.validity.pass_on(), attempts, ..self.clone() })
    }

    /// Whether the lock is still valid. `false` as soon as a release was sent with any clone of this grant,
    /// or a guard has reported the loss.
    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// The number of attempts, including the successful one: at most 1 + retries. It may be zero if another
    /// section passed the lock on.
    pub const fn attempts(&self) -> u32 {
        self.attempts
    }

    /// The receipt of this grant. Each grant has one.
    pub fn receipt(&self) -> Option<Receipt> {
        let own = LockRef::from(self);
        let mut locks: Vec<_> = self.parts.iter().map(|part| &part.held).collect();
        locks.extend(locks.is_empty().then_some(&own));
        locks.sort_by_key(|held| &held.resource);
        locks.into_iter().map(LockRef::acquisition).collect::<Option<_>>().map(Receipt)
    }

    /// The step of this grant. This is for the proxy.
    pub(crate) fn step(&self) -> Step {
        if self.parts.is_empty() {
            return Step::one(self.number);
        }
        let locks = self.parts.iter();
        Step::of_all(locks.map(|part| (&part.held.resource, part.number)))
    }

    /// Whether the nodes keep a minimum hold for this lock.
    pub(crate) const fn has_minimum(&self) -> bool {
        !self.min_hold.is_zero()
    }

    /// Refers to this lock for an extension or a release that respects its minimum hold.
    pub(crate) fn with_minimum(&self) -> LockRef {
        LockRef::from(self).min_hold(self.min_hold)
    }
}

impl From<&Grant> for LockRef {
    fn from(grant: &Grant) -> Self {
        Self {
            resource: grant.key.clone(),
            owner: grant.owner.clone(),
            source: Source::Grant(grant.validity.clone()),
            keys: if grant.parts.is_empty() {
                Keys::One
            } else {
                Keys::All(Arc::clone(&grant.parts))
            },
            share: grant.share.clone(),
            min_hold: Duration::ZERO,
            stated: Stated::default(),
            follows: None,
            is_reported: false,
            token: Some(grant.token),
            permits: None,
        }
    }
}
