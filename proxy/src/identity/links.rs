//! Keeps Polar's `user_id` and `customer_id` of each licence on the nodes, for proxies that can't ask Polar.
//!
//! They are the fields `user:<id>` and `customer:<id>` of the licence's usage record for the period `total`. So
//! they are copied with the usage to nodes that lack them.
//!
//! Invariant: a majority of nodes has the `user_id` before an API key with it acquires or extends a lock.

use std::collections::HashMap;
use std::sync::LazyLock;

use everlock::Redlock;
use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::MAX_MAX_LEASE;
use parking_lot::Mutex;

use super::Identity;
use super::licences::Licence;
use super::script::{Script, script};
use super::store::{Store, Unavailable};
use super::usage::{is_of_first_release, store::key};

const USER: &str = "user:";
const CUSTOMER: &str = "customer:";
/// Links in memory. At this number, all are dropped and read again.
const MAX_KNOWN: usize = 50_000;

static LINK: LazyLock<Script> = LazyLock::new(|| script(include_str!("scripts/link.lua")));

/// The two identities of a licence, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LinkedIdentities {
    pub(super) user: Option<Identity>,
    pub(super) customer: Option<Identity>,
    /// Whether a lock of an earlier release may be held under a `user_id` that is not known.
    pub(super) is_in_doubt: bool,
}

impl LinkedIdentities {
    /// The identities that Polar has described.
    pub(super) fn of(licence: &Licence) -> Self {
        let customer = licence.is_described.then(|| licence.identity.clone());
        Self { user: licence.user.clone(), customer, is_in_doubt: false }
    }

    /// Whether the nodes have nothing to learn from `own`, and nothing to add to it.
    fn covers(&self, own: &Self) -> bool {
        let has_user = self.user.is_some() || (own.user.is_none() && !self.is_in_doubt);
        has_user && (self.customer.is_some() || *own == Self::default())
    }

    /// Adds what only the other one knows.
    fn or(self, other: Self) -> Self {
        let user = self.user.or(other.user);
        let is_in_doubt = other.is_in_doubt && user.is_none();
        Self { user, customer: self.customer.or(other.customer), is_in_doubt }
    }
}

pub(super) struct Links {
    prefix: String,
    store: Store,
    redlock: Redlock,
    started: Moment,
    /// The links on the nodes, by the references of their licences.
    known: Mutex<HashMap<String, LinkedIdentities>>,
}

impl Links {
    pub(super) fn new(prefix: &str, store: Store, redlock: Redlock) -> Self {
        let (prefix, started) = (prefix.to_owned(), SystemClock.now());
        Self { prefix, store, redlock, started, known: Mutex::default() }
    }

    /// Stores what this proxy knows of a licence, and adds what the nodes know. Usually, only the first call for
    /// a licence waits for the nodes.
    pub(super) async fn exchange(
        &self,
        licence: &Licence,
        own: LinkedIdentities,
    ) -> Result<LinkedIdentities, Unavailable> {
        let known = self.known.lock().get(&licence.reference).cloned();
        let stored = match known.filter(|known| known.covers(&own)) {
            Some(known) => known,
            // The box keeps the future of each request small.
            None => Box::pin(self.call(licence, &own)).await?,
        };
        Ok(own.or(stored))
    }

    async fn call(
        &self,
        licence: &Licence,
        own: &LinkedIdentities,
    ) -> Result<LinkedIdentities, Unavailable> {
        // After this time, a lock of an earlier release has ended, or its extension has stored the `user_id`.
        let ended_at = self.started + self.redlock.max_lease().unwrap_or(MAX_MAX_LEASE);
        let is_early = SystemClock.now() < ended_at;
        let mut script = LINK.key(key(&self.prefix, &licence.lasting_record()));
        for (kind, identity) in [(USER, &own.user), (CUSTOMER, &own.customer)] {
            if let Some(identity) = identity {
                script.arg(format!("{kind}{}", identity.as_str()));
            }
        }
        let records: Vec<HashMap<String, u64>> = self.store.call(script).await?;
        let fields = || records.iter().flat_map(HashMap::keys);
        let find =
            |kind| fields().find_map(|field| Identity::of_licence(field.strip_prefix(kind)?));
        let link = LinkedIdentities {
            user: find(USER),
            customer: find(CUSTOMER),
            is_in_doubt: is_early && fields().any(|field| is_of_first_release(field)),
        };
        let mut known = self.known.lock();
        if known.len() >= MAX_KNOWN {
            known.clear();
        }
        known.insert(licence.reference.clone(), link.clone());
        Ok(link)
    }
}
