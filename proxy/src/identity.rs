//! Authentication by API key, and the licences, limits and usage of each identity.
//!
//! Invariant: if API keys are required, a request is accepted only with a key that this deployment
//! signed and that is not deleted. The list of deleted keys was read from a majority of nodes within the
//! last four seconds. Only `store` and `sign` send commands to Redis.

mod api_key;
mod authenticator;
mod caller;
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

pub(crate) use self::api_key::{MAX_API_KEY_CHARS, Secrets, Verified};
pub use self::authenticator::Authenticator;
pub(crate) use self::caller::{Caller, Namespaces};
pub(crate) use self::endings::Endings;
pub(crate) use self::licences::MAX_LICENCE_KEY_BYTES;
pub(crate) use self::limits::IdentityLimits;
pub(crate) use self::prefixes::prefix_in_use;
pub(crate) use self::restore::{Transfer, restore};
pub(crate) use self::revocations::Revocations;
pub(crate) use self::sign::{effect_of_sign, has_sign};
pub(crate) use self::storage::{Storage, StorageLimit, Stored};
pub(crate) use self::store::Store;
pub(crate) use self::usage::reindex::reindex;

use std::sync::Arc;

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
    pub(crate) fn of_licence(name: &str) -> Option<Self> {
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
