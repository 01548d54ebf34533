//! The lock that an extension or a release is for.
//!
//! A [`LockRef`] begins as the caller's description. `client/hold/resolve.rs` turns a name or a number of permits into the
//! keys and entries on the nodes. The code after that only asks for the [`Keys`], and whether there is a grant.

mod acquisition;

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::validity::Validity;
use crate::clock::Moment;
use crate::config::Namespace;
use crate::names::{InvalidName, OwnerId, Resource};
use crate::protocol::hold::receipt::ReceiptPart;
use crate::protocol::hold::release::Bounds;
use crate::protocol::op::Hold;
use crate::protocol::shared::{Access, PermitNumbers};
use crate::protocol::stored::minimum::whole_millis;
use crate::protocol::token::FencingToken;
use crate::protocol::want::Want;

/// The lock that an extension or a release is for: a grant, or the name of a lock and its owner id.
#[derive(Clone, derive_more::Debug)]
#[debug("LockRef")]
pub struct LockRef {
    /// The lock's name with [`Source::Name`], and otherwise its key on the nodes.
    pub(crate) resource: Resource,
    pub(crate) owner: OwnerId,
    pub(crate) source: Source,
    pub(crate) keys: Keys,
    /// The owner's entry, if it shares the lock.
    pub(crate) share: Option<Arc<PermitNumbers>>,
    /// The minimum hold that an extension and a release respect.
    pub(crate) min_hold: Duration,
    pub(crate) stated: Stated,
    /// The sequence number of the step that the request follows, if the caller has named one.
    pub(crate) follows: Option<u64>,
    /// The grant's token, if it is known.
    pub(crate) token: Option<FencingToken>,
    /// The read lock or the permit that the caller has named, until the owner's entry or permit is found.
    pub(crate) permits: Option<Want>,
    /// Whether the observer was already told that the lock is lost. Its release then causes no event.
    pub(crate) is_reported: bool,
}

/// How this process knows the lock.
#[derive(Clone)]
pub(crate) enum Source {
    /// By its name, as a proxy does. The owner may hold it in another form than the caller says.
    Name,
    /// By its key on the nodes, without a grant.
    Key,
    /// By a grant, which has the key and this validity.
    Grant(Validity),
}

/// The keys that an extension or a release goes to.
#[derive(Clone)]
pub(crate) enum Keys {
    /// The reference's own key.
    One,
    /// Locks that are held together. The request must succeed for each.
    All(Arc<[Part]>),
}

/// What a caller who has no grant states about the lock. Only extensions read this, and a grant takes precedence.
#[derive(Clone, Default)]
pub(crate) struct Stated {
    pub(crate) valid_until: Option<Moment>,
    /// This lock's part of the receipt, for a reclaim.
    pub(crate) receipt: Option<Arc<ReceiptPart>>,
}

/// One of several locks that are held together.
#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) held: LockRef,
    /// The sequence number of the round that acquired it; zero without a grant.
    pub(crate) number: u64,
}

impl Part {
    pub(crate) const fn new(held: LockRef) -> Self {
        Self { held, number: 0 }
    }

    /// A lock that a round with this sequence number has acquired.
    pub(crate) const fn granted(held: LockRef, number: u64) -> Self {
        Self { held, number }
    }
}

impl LockRef {
    /// A lock by its key on the nodes.
    pub(crate) fn by_key(key: Resource, owner: OwnerId) -> Self {
        Self {
            resource: key,
            owner,
            source: Source::Key,
            keys: Keys::One,
            share: None,
            min_hold: Duration::ZERO,
            stated: Stated::default(),
            follows: None,
            is_reported: false,
            token: None,
            permits: None,
        }
    }

    pub(crate) const fn is_named(&self) -> bool {
        matches!(self.source, Source::Name)
    }

    pub(crate) const fn is_one(&self) -> bool {
        matches!(self.keys, Keys::One)
    }

    /// The validity of the grant, if this process has it.
    pub(crate) const fn validity(&self) -> Option<&Validity> {
        match &self.source {
            Source::Grant(validity) => Some(validity),
            Source::Name | Source::Key => None,
        }
    }

    /// The locks that this stands for; empty for one lock.
    pub(crate) fn parts(&self) -> &[Part] {
        match &self.keys {
            Keys::One => &[],
            Keys::All(parts) => parts,
        }
    }

    /// Refers to the entry that the same owner has in this lock, if the lock is shared.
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

    /// Includes more locks of the same owner, which were [acquired together](crate::Redlock::acquire_all).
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
        Self { keys: Keys::All(parts.collect()), ..self }
    }

    /// The owner's permit of a lock that was acquired with this number of
    /// [permits](crate::AcquireOptions::permits).
    #[must_use]
    pub fn permits(self, permits: u32) -> Self {
        Self { permits: Some(Want::permits(1, permits)), ..self }
    }

    /// States when the validity from the acquire or the last extension ends, by the client's clock.
    ///
    /// An extension then works like that of a [`Grant`](crate::Grant). If too few of the nodes that have the lock
    /// answer, it stores the lock on free ones. After `end`, it fails with [`Error::Lost`](crate::Error::Lost).
    /// With too late an `end`, it may restore a lock that another owner has held in between.
    #[must_use]
    pub fn valid_until(self, end: Moment) -> Self {
        Self { stated: Stated { valid_until: Some(end), ..self.stated }, ..self }
    }

    /// Respects this minimum hold of the acquire: a release leaves the lock until then, and an extension is valid for
    /// its own lease only. It must follow [`LockRef::also`].
    #[must_use]
    pub(crate) fn min_hold(self, minimum: Duration) -> Self {
        if minimum.is_zero() {
            return self;
        }
        Self { min_hold: whole_millis(minimum), ..self }.map_parts(|part| part.min_hold(minimum))
    }

    /// Changes each of several locks.
    pub(crate) fn map_parts(mut self, change: impl Fn(Self) -> Self) -> Self {
        if let Keys::All(parts) = &mut self.keys {
            let changed = |part: &Part| Part { held: change(part.held.clone()), ..*part };
            *parts = parts.iter().map(changed).collect();
        }
        self
    }

    /// Changes the one lock, or each of several. `change` also gets the lock's index in the order of the names, which
    /// is the order in a step and in a receipt.
    pub(crate) fn map_in_order(self, change: impl Fn(Self, usize) -> Self) -> Self {
        let Keys::All(parts) = self.keys.clone() else {
            return change(self, 0);
        };
        self.map_parts(|lock| {
            let index = parts.iter().filter(|part| part.held.resource < lock.resource).count();
            change(lock, index)
        })
    }

    /// Ends the validity of several locks, and returns each lock to release.
    pub(crate) fn take_apart(self) -> SmallVec<Self, 1> {
        if self.is_one() {
            return SmallVec::from([self]);
        }
        self.end(0);
        self.parts().iter().map(|part| part.held.clone()).collect()
    }

    /// Replaces the lock's name by its key on the nodes.
    pub(crate) fn with_key(mut self, namespace: &Namespace) -> Result<Self, InvalidName> {
        if self.is_named() {
            self.resource = namespace.key(&self.resource)?;
            self.source = Source::Key;
        }
        Ok(self)
    }

    /// The sequence numbers of a release at `now`, when the token clock reads `present`.
    pub(crate) fn bounds(&self, now: Moment, present: u64) -> Bounds {
        match (self.validity(), self.follows) {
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
        if let Some(validity) = self.validity() {
            validity.raise(number);
        }
    }

    /// Ends the validity, since a release up to this sequence number is about to be sent. Returns `false` if the lock was
    /// passed on to another section of this process, which has the same owner id.
    pub(crate) fn end(&self, up_to: u64) -> bool {
        self.validity().is_none_or(|validity| validity.end(up_to))
    }

    /// The end of the validity, by the grant or by the caller.
    pub(crate) fn end_of_validity(&self) -> Option<Moment> {
        self.validity().map(Validity::until).or(self.stated.valid_until)
    }

    /// Whether this process knows that the lock is no longer valid.
    pub(crate) fn has_expired(&self, now: Moment) -> bool {
        self.end_of_validity().is_some_and(|end| end <= now)
    }
}

impl From<(&Resource, &OwnerId)> for LockRef {
    fn from((resource, owner): (&Resource, &OwnerId)) -> Self {
        Self { source: Source::Name, ..Self::by_key(resource.clone(), owner.clone()) }
    }
}
