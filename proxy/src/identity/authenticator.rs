//! Authenticates requests: finds the identity and the licence of an API key.
//!
//! It also creates and deletes API keys for the holders of licences, and counts their usage.

use std::sync::Arc;

use everlock::Redlock;
use everlock::internal::AttemptCounter;
use everlock::internal::prelude::*;
use everlock_http_api::Code;

use super::api_key::{Secrets, Verified};
use super::endings::Endings;
use super::forcing::Forcing;
use super::licences::{Licence, Licences, Unlicensed};
use super::links::{LinkedIdentities, Links};
use super::revocations::Revocations;
use super::sign::effect_of_sign;
use super::store::Store;
use super::usage::{Metered, UsageCounters, report};
use super::{Caller, Identity, Namespaces};
use crate::problem::Problem;
use crate::settings::{AuthMode, MaxStored, Settings};

/// Verifies API keys, if they are required.
pub struct Authenticator {
    keys: Option<Keys>,
    /// The identity of all clients without API keys, if the URL of the nodes names one.
    of_url: Option<Identity>,
    /// Whether clients may revoke the locks of their identity.
    pub(crate) allows_revoke: bool,
    pub(crate) forcing: Forcing,
    /// The most that an identity may store on the nodes, if the operator has chosen that.
    pub(crate) max_stored: Option<MaxStored>,
}

struct Keys {
    secrets: Arc<Secrets>,
    revocations: Arc<Revocations>,
    endings: Endings,
    licensing: Option<Licensing>,
}

/// Licences and their usage. Clients create API keys from licences.
struct Licensing {
    licences: Arc<Licences>,
    usage: Arc<UsageCounters>,
    /// `None` for licences from a file, which have one identity.
    links: Option<Links>,
}

impl Authenticator {
    /// Requires no API keys: all clients have the same identity.
    pub const fn open() -> Self {
        Self {
            keys: None,
            of_url: None,
            allows_revoke: true,
            forcing: Forcing::OFF,
            max_stored: None,
        }
    }

    /// Creates the authenticator for these settings. The error says which setting is wrong. Starts tasks that
    /// run as long as the runtime.
    pub fn new(settings: &Settings, redlock: &Redlock) -> Result<Self, String> {
        let auth = &settings.auth;
        let max_stored = settings.identity_max_stored;
        let (allows_revoke, forcing) = (!auth.forbid_revoke, Forcing::of(settings));
        if auth.mode == AuthMode::None {
            let of_url = settings.nodes.builder().identity_of_url().and_then(Identity::new);
            return Ok(Self { keys: None, of_url, allows_revoke, forcing, max_stored });
        }
        let store = Store::new(redlock.data_nodes());
        if store.nodes().is_empty() && !settings.dev {
            return Err("API keys need Redis nodes, which keep the deleted ones".to_owned());
        }
        let prefix = &settings.global_prefix;
        let secrets = Arc::new(Secrets::new(&auth.secrets));
        let revocations = Arc::new(Revocations::new(prefix, &secrets.names(), store.clone()));
        let endings =
            Endings { secrets: Arc::clone(&secrets), revocations: Arc::clone(&revocations) };
        let licensing = (auth.mode == AuthMode::Licence).then(|| {
            let licences = Licences::start(auth, endings.clone())?;
            let usage = UsageCounters::start(prefix, store.clone());
            super::restore::keep_usage(prefix, &store);
            let (counters, reported) = (Arc::clone(&usage), Arc::clone(&licences));
            let reporting = report::report_all(prefix.clone(), redlock.clone(), counters, reported);
            tokio::spawn(reporting);
            let is_polar = matches!(*licences, Licences::Polar(_));
            let links = is_polar.then(|| Links::new(prefix, store.clone(), redlock.clone()));
            Ok::<_, String>(Licensing { licences, usage, links })
        });
        for warning in &auth.warnings {
            tracing::warn!("{warning}");
        }
        if !store.nodes().is_empty() {
            tracing::warn!("{}", effect_of_sign(prefix));
        }
        revocations.watch();
        let keys = Keys { secrets, revocations, endings, licensing: licensing.transpose()? };
        Ok(Self { keys: Some(keys), of_url: None, allows_revoke, forcing, max_stored })
    }

    /// The identity of requests that name none.
    pub(crate) fn default_identity(&self) -> Identity {
        self.of_url.clone().unwrap_or_else(Identity::anonymous)
    }

    /// Whether valid API keys are accepted at the moment.
    pub(crate) fn is_ready(&self) -> bool {
        let keys = self.keys.as_ref();
        keys.is_none_or(|keys| keys.revocations.is_ready())
    }

    /// Whether requests need API keys.
    pub(crate) const fn has_keys(&self) -> bool {
        self.keys.is_some()
    }

    /// Whether clients can create API keys from licences.
    pub(crate) fn has_licences(&self) -> bool {
        self.licensing().is_some()
    }

    /// Returns the client with this API key. The key contains the identity, which never changes. So the
    /// client's locks keep their names.
    ///
    /// Missing, malformed, unknown and deleted keys cause the same error, which does not reveal whether a
    /// key exists.
    pub(crate) async fn authenticate(&self, key: Option<&str>) -> Result<Caller, Problem> {
        let Some(keys) = &self.keys else {
            return Ok(Caller::without_key(self.default_identity()));
        };
        let verified = key.and_then(|key| keys.secrets.verify(key));
        let revocations = &keys.revocations;
        let is_fresh = verified.is_some() && revocations.catch_up().await;
        let valid = verified.filter(|key| {
            !revocations.is_deleted(key.secret, &key.id)
                && !keys.endings.is_ended(key, &key.identity)
        });
        let valid = valid.ok_or_else(unauthenticated)?;
        if !is_fresh {
            return Err(revocations.unreadable());
        }
        let licence = match (&keys.licensing, &valid.licence) {
            (Some(Licensing { licences, .. }), Some(claim)) => {
                let licence = licences.get(&claim.reference, &valid.identity)?;
                if keys.endings.has_lost_its_licence(&valid) {
                    return Err(Unlicensed::Refused.into());
                }
                // API keys of the first release have another identity than their licence.
                if licence.identity != valid.identity
                    && keys.endings.is_ended(&valid, &licence.identity)
                {
                    return Err(unauthenticated());
                }
                Some(licence)
            }
            _ => None,
        };
        // The identity of such a key may differ from that of its licence.
        let is_unsure =
            |licence: &Arc<Licence>| !licence.is_described || licence.identity != valid.identity;
        let has_user_id =
            licence.as_ref().is_some_and(is_unsure) && keys.secrets.is_of_first_release(&valid);
        Ok(Caller { identity: valid.identity, licence, has_user_id })
    }

    /// The namespaces in which the client may hold locks. If Polar has not described its licence yet, waits
    /// briefly.
    pub(crate) async fn namespaces(&self, caller: &Caller) -> Namespaces {
        let Some((licences, links, licence)) = self.linked(caller) else {
            return Namespaces::One;
        };
        let licence = licences.described(licence).await.unwrap_or_else(|_| Arc::clone(licence));
        let link = links.exchange(&licence, caller.link(&licence)).await;
        caller.namespaces(link.unwrap_or_else(|_| caller.link(&licence)))
    }

    /// The namespaces in which the client must acquire a lock. Fails if another API key of the licence may hold
    /// it in one that is not known.
    pub(crate) async fn namespaces_to_acquire(
        &self,
        caller: &Caller,
    ) -> Result<Namespaces, Problem> {
        let Some((licences, links, licence)) = self.linked(caller) else {
            return Ok(Namespaces::One);
        };
        let licence = licences.described(licence).await?;
        let link = match links.exchange(&licence, caller.link(&licence)).await {
            Ok(link) => link,
            Err(_) if licence.is_described && !caller.has_user_id => LinkedIdentities::of(&licence),
            Err(_) => return Err(unlinked()),
        };
        if (link.is_in_doubt || caller.has_user_id) && link.customer.is_none() {
            return Err(Unlicensed::Unavailable.into());
        }
        Ok(caller.namespaces(link))
    }

    /// The namespaces in which the client must extend a lock. It never waits for Polar, since the lease is
    /// running. It fails if the customer's namespace is not known.
    pub(crate) async fn namespaces_to_extend(
        &self,
        caller: &Caller,
    ) -> Result<Namespaces, Problem> {
        let Some((_, links, licence)) = self.linked(caller) else {
            return Ok(Namespaces::One);
        };
        match links.exchange(licence, caller.link(licence)).await {
            Ok(link) if caller.has_user_id && link.customer.is_none() => {
                Err(Unlicensed::Unavailable.into())
            }
            Ok(link) => Ok(caller.namespaces(link)),
            Err(_) if caller.has_user_id => Err(unlinked()),
            Err(_) => Ok(caller.namespaces(LinkedIdentities::of(licence))),
        }
    }

    /// The client's licence with its sources, if it is from Polar.
    fn linked<'a>(&self, caller: &'a Caller) -> Option<(&Licences, &Links, &'a Arc<Licence>)> {
        let (_, licensing) = self.licensing()?;
        Some((&licensing.licences, licensing.links.as_ref()?, caller.licence.as_ref()?))
    }

    /// Creates an API key from a licence.
    pub(crate) async fn create_key(&self, key: &str) -> Result<String, Problem> {
        let (keys, licensing) = self.licensing().ok_or_else(Problem::no_such_path)?;
        let licence = licensing.licences.validate(key).await?;
        if let Some(links) = &licensing.links {
            // If this fails, the first use of the API key tries again.
            let _ = links.exchange(&licence, LinkedIdentities::of(&licence)).await;
        }
        let created_from = (licence.reference.as_str(), key);
        Ok(keys.secrets.issue(&licence.identity, Some(created_from)))
    }

    /// Deletes an API key. The API key itself proves from which licence it was created. So this works
    /// while the licence backend is down, and after the licence has expired. If the future is dropped,
    /// the key may be deleted.
    pub(crate) async fn delete_key(&self, key: &str, api_key: &str) -> Result<(), Problem> {
        let (keys, licensing) = self.licensing().ok_or_else(Problem::no_such_path)?;
        let verified = keys.secrets.verify(api_key);
        let mut own = verified.clone().filter(|verified| keys.secrets.is_of_licence(verified, key));
        if own.is_none() {
            // The licence may have had another key when the API key was created.
            let licence = licensing.licences.validate(key).await?;
            own = verified.filter(|verified| {
                verified.licence.as_ref().is_some_and(|claim| claim.reference == licence.reference)
            });
        }
        let Some(Verified { secret, id, .. }) = own else {
            let message = "there is no such API key of this licence";
            return Err(Problem::new(Code::ApiKeyNotFound, message));
        };
        // The limits count the deletions of all proxies. Without a majority, the deletion fails anyway.
        keys.revocations.catch_up().await;
        keys.revocations.delete(secret, id).await
    }

    /// If the client has a licence, counts the attempts of an acquire until the result is dropped. After an
    /// error, the client must not acquire.
    pub(crate) async fn meter(
        &self,
        caller: &Caller,
        attempts: &AttemptCounter,
    ) -> Result<Option<Metered>, Problem> {
        match self.counted(caller).await? {
            Some((usage, licence)) => usage.begin(&licence, attempts).await.map(Some),
            None => Ok(None),
        }
    }

    /// The attempts of the client's licence, if it has one.
    pub(crate) async fn usage(&self, caller: &Caller) -> Result<Option<u64>, Problem> {
        match self.counted(caller).await? {
            Some((usage, licence)) => usage.attempts(&licence).await.map(Some),
            None => Ok(None),
        }
    }

    /// The counters and the client's licence. Fails if it is not known which customer has to pay.
    async fn counted(
        &self,
        caller: &Caller,
    ) -> Result<Option<(&UsageCounters, Arc<Licence>)>, Problem> {
        let (Some((_, licensing)), Some(licence)) = (self.licensing(), &caller.licence) else {
            return Ok(None);
        };
        let licence = licensing.licences.described(licence).await?;
        if caller.has_user_id && !licence.is_described {
            return Err(Unlicensed::Unavailable.into());
        }
        Ok(Some((&licensing.usage, licence)))
    }

    /// Writes all counted attempts to the nodes, before the proxy ends.
    pub(crate) async fn flush(&self) {
        if let Some((_, licensing)) = self.licensing() {
            licensing.usage.flush().await;
        }
    }

    fn licensing(&self) -> Option<(&Keys, &Licensing)> {
        let keys = self.keys.as_ref()?;
        Some((keys, keys.licensing.as_ref()?))
    }
}

fn unauthenticated() -> Problem {
    let message = "a valid API key is needed: Authorization: Bearer <API key>";
    Problem::new(Code::Unauthenticated, message)
}

/// The error of a licence whose identities can't be stored or read.
fn unlinked() -> Problem {
    let message = "no quorum of nodes responds: the identities of the licence are not known";
    Problem::new(Code::Unavailable, message)
}
