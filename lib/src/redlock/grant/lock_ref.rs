//! The lock that an extension or a release is for.

use std::sync::Arc;
use std::time::Duration;

use super::shared_validity::Validity;
use crate::clock::Moment;
use crate::config::Namespace;
use crate::core::holding::receipt::ReceiptPart;
use crate::core::holding::release::Bounds;
use crate::core::names::{InvalidName, OwnerId, Resource};
use crate::core::op::Hold;
use crate::core::shared::{Access, PermitNumbers};
use crate::core::stored::minimum::whole_millis;
use crate::core::token::FencingToken;

/// The lock that an extension or a release is for: a grant, or the name of a lock and its owner id.
#[derive(Clone, derive_more::Debug)]
#[debug("LockRef")]
pub struct LockRef {
    pub(crate) resource: Resource,
    /// Whether `resource` is the lock's name rather than its key on the nodes.
    pub(crate) named: bool,
    pub(crate) owner: OwnerId,
    /// The owner's entry, if it shares the lock.
    pub(crate) share: Option<Arc<PermitNumbers>>,
    /// The minimum hold that an extension and a release respect.
    pub(crate) min_hold: Duration,
    pub(crate) validity: Option<Validity>,
    /// The end of the validity, as a caller without the grant states it. Only extensions read it.
    pub(crate) stated_end: Option<Moment>,
    /// The acquisition, as such a caller states it. Only reclaims read it.
    pub(crate) stated: Option<Arc<ReceiptPart>>,
    /// The sequence number of the step that the request follows, if the caller has named one.
    pub(crate) follows: Option<u64>,
    /// The grant's token, if it is known.
    pub(crate) token: Option<FencingToken>,
    /// The number of permits, if one of them is to be found first.
    pub(crate) permits: Option<u32>,
    /// The locks to extend or release instead, if there are any.
    pub(crate) parts: Arc<[Part]>,
}

/// One of several locks that are held together.
#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) held: LockRef,
    /// The sequence number of the round that acquired it; zero without a grant.
    pub(crate) number: u64,
    /// Whether it stays when the others are released.
    pub(crate) stays: bool,
}

impl Part {
    pub(crate) const fn new(held: LockRef) -> Self {
        Self { held, number: 0, stays: false }
    }

    /// A lock that a round with this sequence number has acquired.
    pub(crate) const fn granted(held: LockRef, number: u64) -> Self {
        Self { held, number, stays: false }
    }

    /// A lock that is only extended with the others.
    pub(crate) const fn kept(held: LockRef) -> Self {
        Self { held, number: 0, stays: true }
    }
}

impl LockRef {
    /// A lock by its key on the nodes.
    pub(crate) fn by_key(key: Resource, owner: OwnerId) -> Self {
        Self {
            resource: key,
            named: false,
            owner,
            share: None,
            min_hold: Duration::ZERO,
            validity: None,
            stated_end: None,
            stated: None,
            follows: None,
            token: None,
            permits: None,
            parts: Arc::default(),
        }
    }

    /// The same owner's entry of this lock, if it is shared.
    pub(crate) fn entry(&self, access: Access) -> Self {
        Self {
            share: Some(Arc::new(PermitNumbers::any(access))),
            min_hold: self.min_hold,
            ..Self::by_key(self.resource.clone(), self.owner.clone())
        }
    }

    pub(crate) fn hold(&self) -> Hold<'_> {
        Hold {
            lock: &self.resource,
            owner: &self.owner,
            share: self.share.as_ref(),
            min_hold: self.min_hold,
        }
    }

    /// Includes more locks of the same owner, which were [acquired together](crate::redlock::Redlock::acquire_all).
    #[must_use]
    pub fn also(self, resources: impl IntoIterator<Item = Resource>) -> Self {
        let mut names = vec![self.resource.clone()];
        for name in resources {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if names.len() == 1 {
            return self;
        }
        let others = names[1..].iter().map(|name| Self::from((name, &self.owner)));
        let parts = std::iter::once(self.clone()).chain(others).map(Part::new);
        let parts: Vec<_> = parts.collect();
        self.with_parts(parts)
    }

    /// The owner's permit of a lock that was acquired with this sequence number of
    /// [permits](crate::AcquireOptions::permits). On nodes of format 2, it takes one more round trip to find it.
    #[must_use]
    pub fn permits(self, permits: u32) -> Self {
        Self { permits: Some(permits), ..self }
    }

    /// States when the validity from the acquire or the last extension ends, by the client's clock.
    ///
    /// An extension then works like that of a [`Grant`](crate::Grant). If too few of the nodes that have the lock
    /// answer, it stores the lock on free ones. After `end`, it fails with [`Error::Lost`](crate::Error::Lost).
    /// With too late an `end`, it may restore a lock that another owner has held in between.
    #[must_use]
    pub fn valid_until(self, end: Moment) -> Self {
        Self { stated_end: Some(end), ..self }
    }

    /// Respects this minimum hold of the acquire: a release leaves the lock until then, and an extension is valid for
    /// its own lease only. It must follow [`LockRef::also`]. This is not part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn min_hold(self, minimum: Duration) -> Self {
        if minimum.is_zero() {
            return self;
        }
        let part = |part: &Part| Part { held: part.held.clone().min_hold(minimum), ..*part };
        let parts = self.parts.iter().map(part).collect();
        Self { min_hold: whole_millis(minimum), parts, ..self }
    }

    pub(crate) fn with_parts(self, parts: impl Into<Arc<[Part]>>) -> Self {
        Self { parts: parts.into(), ..self }
    }

    /// Ends the validity of several locks, and returns each lock to release.
    pub(crate) fn take_apart(&self) -> Vec<Self> {
        if self.parts.is_empty() {
            return vec![self.clone()];
        }
        self.end(0);
        let parts = self.parts.iter().filter(|part| !part.stays);
        parts.map(|part| part.held.clone()).collect()
    }

    /// Replaces the lock's name by its key on the nodes.
    pub(crate) fn with_key(self, namespace: &Namespace) -> Result<Self, InvalidName> {
        let resource = if self.named { namespace.key(&self.resource)? } else { self.resource };
        Ok(Self { resource, named: false, ..self })
    }

    /// The sequence numbers of a release at `now`, when the token clock reads `present`.
    pub(crate) fn bounds(&self, now: Moment, present: u64) -> Bounds {
        match (&self.validity, self.follows) {
            (None, None) => Bounds::by_owner(present),
            (None, Some(step)) => Bounds::of_step(step, present),
            (Some(validity), _) if validity.until() <= now => {
                Bounds::of_expired_grant(validity.number())
            }
            (Some(validity), _) if self.min_hold.is_zero() => {
                Bounds::of_grant(validity.number(), present)
            }
            // The nodes compute the rest of the minimum from the sequence number.
            (Some(validity), _) => Bounds::of_grant(validity.number().max(present), present),
        }
    }

    /// Records that an extension with this sequence number is about to be sent. Nodes may execute it without a
    /// response.
    pub(crate) fn record_extension(&self, number: u64) {
        if let Some(validity) = &self.validity {
            validity.raise(number);
        }
    }

    /// Ends the validity, since a release up to this sequence number is about to be sent. Returns `false` if the lock was
    /// passed on to another section of this process, which has the same owner id.
    pub(crate) fn end(&self, up_to: u64) -> bool {
        let validity = self.validity.as_ref();
        validity.is_none_or(|validity| validity.end(up_to))
    }

    /// The end of the validity, by the grant or by the caller.
    pub(crate) fn end_of_validity(&self) -> Option<Moment> {
        self.validity.as_ref().map(Validity::until).or(self.stated_end)
    }

    /// Whether this process knows that the lock is no longer valid.
    pub(crate) fn has_expired(&self, now: Moment) -> bool {
        self.end_of_validity().is_some_and(|end| end <= now)
    }
}

impl From<(&Resource, &OwnerId)> for LockRef {
    fn from((resource, owner): (&Resource, &OwnerId)) -> Self {
        Self { named: true, ..Self::by_key(resource.clone(), owner.clone()) }
    }
}
