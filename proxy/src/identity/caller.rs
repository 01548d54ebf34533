//! The client of a request: its identity, its limits, and the namespaces of its locks.

use std::sync::Arc;
use std::time::Duration;

use super::Identity;
use super::licences::{Licence, LicenceLimits};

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
    /// The client's identity is Polar's `user_id`. Other API keys of its licence have this `customer_id`.
    User { customer: Identity },
    /// The client's identity is Polar's `customer_id`. Other API keys of its licence may have this `user_id`.
    Customer { user: Identity },
}

impl Caller {
    /// The client if no API keys are required.
    pub(super) fn anonymous() -> Self {
        Self { identity: Identity::anonymous(), licence: None, has_user_id: false }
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
        self.licence.as_ref().map(|licence| licence.limits).unwrap_or_default()
    }

    /// The identity for which the client's requests are counted.
    pub(super) fn account(&self) -> &Identity {
        let licence = self.licence.as_ref().filter(|_| self.has_user_id);
        licence.map_or(&self.identity, |licence| &licence.identity)
    }

    /// The namespaces of the client's locks, as far as its licence is known.
    pub(crate) fn namespaces(&self) -> Namespaces {
        if *self.account() != self.identity {
            return Namespaces::User { customer: self.account().clone() };
        }
        let user = self.licence.as_ref().and_then(|licence| licence.user.as_ref());
        match user.filter(|user| **user != self.identity) {
            Some(user) => Namespaces::Customer { user: user.clone() },
            None => Namespaces::One,
        }
    }
}
