//! Authentication by API key, and the licences, limits and usage of each identity.
//!
//! Invariant: if API keys are required, a request is accepted only with a key that this deployment
//! signed and that is not deleted. The list of deleted keys was read from a majority of nodes within the
//! last four seconds. Only `store` and `sign` send commands to Redis.

mod api_key;
mod authenticator;
mod endings;
mod forcing;
mod licences;
mod limits;
mod links;
mod notice;
mod prefixes;
mod restore;
mod revocations;
mod script;
mod sign;
mod storage;
mod store;
mod usage;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::api_key::{MAX_API_KEY_CHARS, Secrets, Verified};
pub use self::authenticator::Authenticator;
pub(crate) use self::endings::Endings;
pub(crate) use self::licences::MAX_LICENCE_KEY_BYTES;
use self::licences::{Licence, LicenceLimits};
pub(crate) use self::limits::IdentityLimits;
use self::links::LinkedIdentities;
pub(crate) use self::prefixes::prefix_in_use;
pub(crate) use self::restore::{Transfer, restore};
pub(crate) use self::revocations::Revocations;
pub(crate) use self::sign::{effect_of_sign, has_sign};
pub(crate) use self::storage::{Storage, StorageLimit, Stored};
pub(crate) use self::store::Store;
pub(crate) use self::usage::store::reindex;
use crate::settings::is_word;

/// The owner of locks: 1 to 64 of `A-Z a-z 0-9 _ -`. It is the second segment of their keys on the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Identity(Arc<str>);

impl Identity {
    /// The identity of all clients if no API keys are required. Only an operator can issue a key for it.
    pub(crate) fn anonymous() -> Self {
        Self("anonymous".into())
    }

    /// The identity with this name, if it is valid.
    pub(crate) fn new(name: &str) -> Option<Self> {
        is_name(name).then(|| Self(name.into()))
    }

    /// The identity with this name, if a licence may have it. The holder of a licence must not reach the locks of
    /// the operator's own clients.
    fn of_licence(name: &str) -> Option<Self> {
        Self::new(name).filter(|identity| *identity != Self::anonymous())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether the text can be a segment of a key, which has no separators.
fn is_name(name: &str) -> bool {
    is_word(name, b"_-")
}

/// The client of a request: its identity, its limits, and the namespaces of its locks.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The identity in the API key.
    pub(crate) identity: Identity,
    /// `None` if the operator issued the API key, or if no API keys are required.
    pub(crate) licence: Option<Arc<Licence>>,
    /// Whether the identity may be Polar's `user_id`, which the first release put into API keys.
    has_user_id: bool,
}

impl Caller {
    /// The client if no API keys are required.
    const fn without_key(identity: Identity) -> Self {
        Self { identity, licence: None, has_user_id: false }
    }

    /// The lower of `most` and the longest lease of the licence.
    pub(crate) fn max_lease(&self, most: Duration) -> Duration {
        self.limits().max_lease.map_or(most, |own| own.min(most))
    }

    /// The lower of `most` and the longest wait of the licence.
    pub(crate) fn max_wait(&self, most: Duration) -> Duration {
        self.limits().max_wait.map_or(most, |own| own.min(most))
    }

    fn limits(&self) -> LicenceLimits {
        self.licence.as_ref().map_or_default(|licence| licence.limits)
    }

    /// The identity for which the client's requests are counted.
    fn account(&self) -> &Identity {
        let licence = self.licence.as_ref().filter(|_| self.has_user_id);
        licence.map_or(&self.identity, |licence| &licence.identity)
    }

    /// The identities of the client's licence, as far as its API key and Polar's description show them.
    fn link(&self, licence: &Licence) -> LinkedIdentities {
        let mut link = LinkedIdentities::of(licence);
        if self.has_user_id {
            link.user = Some(self.identity.clone());
        }
        link
    }

    /// The namespaces of the client's locks, if its licence has this link.
    fn namespaces(&self, link: LinkedIdentities) -> Namespaces {
        let own = || self.identity.clone();
        let customer = link.customer.filter(|_| self.has_user_id).unwrap_or_else(own);
        match link.user {
            Some(user) if user != customer => Namespaces::Two { customer, user },
            _ => Namespaces::One,
        }
    }
}

/// The identities under which a client's locks are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Namespaces {
    /// All API keys of the licence have the client's identity, or there is no licence.
    One,
    /// API keys of the licence may have Polar's `customer_id` or its `user_id`, which differ.
    Two { customer: Identity, user: Identity },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_has_no_separators() {
        let long = "a".repeat(65);
        for name in ["", "a:b", "a~b", "a b", "ä", "a\0", "a\n", "a.b", &long] {
            assert_eq!(Identity::new(name), None, "{name:?}");
        }
        for name in ["a", "A-b_9", &long[..64]] {
            assert_eq!(Identity::new(name).unwrap().as_str(), name);
        }
    }
}
