//! The client of a request: its identity, its limits, and the namespaces of its locks.

use std::sync::Arc;
use std::time::Duration;

use super::Identity;
use super::licences::{Licence, LicenceLimits};
use super::links::LinkedIdentities;

/// The client of a request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The identity in the API key.
    pub(crate) identity: Identity,
    /// `None` if the operator issued the API key, or if no API keys are required.
    pub(crate) licence: Option<Arc<Licence>>,
    /// Whether the identity may be Polar's `user_id`, which the first release put into API keys.
    pub(super) has_user_id: bool,
}

/// The identities under which a client's locks are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Namespaces {
    /// All API keys of the licence have the client's identity, or there is no licence.
    One,
    /// API keys of the licence may have Polar's `customer_id` or its `user_id`, which differ.
    Two { customer: Identity, user: Identity },
}

impl Caller {
    /// The client if no API keys are required.
    pub(super) const fn without_key(identity: Identity) -> Self {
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

    pub(super) fn limits(&self) -> LicenceLimits {
        self.licence.as_ref().map_or_default(|licence| licence.limits)
    }

    /// The identity for which the client's requests are counted.
    pub(super) fn account(&self) -> &Identity {
        let licence = self.licence.as_ref().filter(|_| self.has_user_id);
        licence.map_or(&self.identity, |licence| &licence.identity)
    }

    /// The identities of the client's licence, as far as its API key and Polar's description show them.
    pub(super) fn link(&self, licence: &Licence) -> LinkedIdentities {
        let mut link = LinkedIdentities::of(licence);
        if self.has_user_id {
            link.user = Some(self.identity.clone());
        }
        link
    }

    /// The namespaces of the client's locks, if its licence has this link.
    pub(super) fn namespaces(&self, link: LinkedIdentities) -> Namespaces {
        let own = || self.identity.clone();
        let customer = link.customer.filter(|_| self.has_user_id).unwrap_or_else(own);
        match link.user {
            Some(user) if user != customer => Namespaces::Two { customer, user },
            _ => Namespaces::One,
        }
    }
}
