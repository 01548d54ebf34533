//! Authenticates requests: finds the identity and the licence of an API key.
//!
//! It also creates and deletes API keys for the holders of licences, and counts their usage.

use std::sync::Arc;

use everlock::{AttemptCounter, Redlock};

use super::Identity;
use super::api_key::{Secrets, Verified};
use super::licences::{Licence, Licences};
use super::polar::Polar;
use super::revocations::Revocations;
use super::store::Store;
use super::usage::{Metered, UsageCounters, store};
use crate::config::{AuthMode, Settings};
use crate::problem::{Code, Problem};

/// The client of a request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    /// `None` if the operator issued the API key, or if no API keys are required.
    pub(crate) licence: Option<Arc<Licence>>,
}

/// Verifies API keys, if they are required.
pub struct Authenticator(Option<Keys>);

struct Keys {
    secrets: Secrets,
    revocations: Revocations,
    licensing: Option<Licensing>,
}

/// Licences and their usage. Clients create API keys from licences.
struct Licensing {
    licences: Arc<Licences>,
    usage: Arc<UsageCounters>,
}

impl Authenticator {
    /// Requires no API keys: all clients have the same identity.
    pub const fn open() -> Self {
        Self(None)
    }

    /// Creates the authenticator for these settings. The error says which setting is wrong. Starts tasks that
    /// run as long as the runtime.
    pub fn new(settings: &Settings, redlock: &Redlock) -> Result<Self, String> {
        let auth = &settings.auth;
        if auth.mode == AuthMode::None {
            return Ok(Self::open());
        }
        let store = Store::new(&settings.nodes.node, &settings.nodes.tls);
        let store = store.map_err(|error| error.to_string())?;
        let prefix = &settings.global_prefix;
        let licensing = (auth.mode == AuthMode::Licence).then(|| {
            let (refresh, grace) = (auth.licence_refresh, auth.licence_grace);
            let licences = Licences::start(Polar::new(auth)?, refresh, grace);
            let usage = UsageCounters::start(prefix, store.clone());
            let (counters, reported) = (Arc::clone(&usage), Arc::clone(&licences));
            let reporting = store::report_all(prefix.clone(), redlock.clone(), counters, reported);
            tokio::spawn(reporting);
            Ok::<_, String>(Licensing { licences, usage })
        });
        for warning in &auth.warnings {
            tracing::warn!("{warning}");
        }
        let secrets = Secrets::new(&auth.secrets);
        let revocations = Revocations::new(prefix, &secrets.names(), store);
        revocations.watch();
        Ok(Self(Some(Keys { secrets, revocations, licensing: licensing.transpose()? })))
    }

    /// Whether valid API keys are accepted at the moment.
    pub(crate) fn is_ready(&self) -> bool {
        let keys = self.0.as_ref();
        keys.is_none_or(|keys| keys.revocations.is_fresh())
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
    pub(crate) fn authenticate(&self, key: Option<&str>) -> Result<Caller, Problem> {
        let Some(keys) = &self.0 else {
            let (identity, licence) = (Identity::anonymous(), None);
            return Ok(Caller { identity, licence });
        };
        let verified = key.and_then(|key| keys.secrets.verify(key));
        let revocations = &keys.revocations;
        let valid = verified.filter(|key| !revocations.is_deleted(key.secret, &key.id));
        let Some(Verified { identity, licence, .. }) = valid else {
            let message = "a valid API key is needed: Authorization: Bearer <API key>";
            return Err(Problem::new(Code::Unauthenticated, message));
        };
        if !revocations.is_fresh() {
            let message =
                "no quorum of nodes responds: the proxy does not know which API keys were deleted";
            return Err(Problem::new(Code::AuthUnavailable, message));
        }
        let licence = match (&keys.licensing, &licence) {
            (Some(Licensing { licences, .. }), Some(claim)) => {
                Some(licences.get(&claim.reference, &identity)?)
            }
            _ => None,
        };
        Ok(Caller { identity, licence })
    }

    /// Creates an API key from a licence.
    pub(crate) async fn create_key(&self, key: &str) -> Result<String, Problem> {
        let (keys, licensing) = self.licensing().ok_or_else(Problem::no_such_path)?;
        let licence = licensing.licences.validate(key).await?;
        let created_from = (licence.reference.as_str(), key);
        Ok(keys.secrets.issue(&licence.identity, Some(created_from)))
    }

    /// Deletes an API key. The API key itself proves from which licence it was created. So this works
    /// while the licence backend is down, and after the licence has expired. If the future is dropped,
    /// the key may be deleted.
    pub(crate) async fn delete_key(&self, key: &str, api_key: &str) -> Result<(), Problem> {
        let (keys, licensing) = self.licensing().ok_or_else(Problem::no_such_path)?;
        let verified = keys.secrets.verify(api_key);
        let own = verified.filter(|verified| keys.secrets.is_of_licence(verified, key));
        let Some(Verified { secret, id, .. }) = own else {
            licensing.licences.validate(key).await?;
            let message = "there is no such API key of this licence";
            return Err(Problem::new(Code::ApiKeyNotFound, message));
        };
        keys.revocations.delete(secret, id).await
    }

    /// If the client has a licence, counts the attempts of an acquire until the result is dropped.
    pub(crate) async fn meter(
        &self,
        caller: &Caller,
        attempts: &AttemptCounter,
    ) -> Result<Option<Metered>, Problem> {
        match self.counted(caller) {
            Some((usage, licence)) => usage.begin(licence, attempts).await.map(Some),
            None => Ok(None),
        }
    }

    /// The attempts of the client's licence, if it has one.
    pub(crate) async fn usage(&self, caller: &Caller) -> Result<Option<u64>, Problem> {
        match self.counted(caller) {
            Some((usage, licence)) => usage.attempts(licence).await.map(Some),
            None => Ok(None),
        }
    }

    fn counted<'a>(&'a self, caller: &'a Caller) -> Option<(&'a UsageCounters, &'a Licence)> {
        let (_, licensing) = self.licensing()?;
        Some((&licensing.usage, caller.licence.as_deref()?))
    }

    /// Writes all counted attempts to the nodes, before the proxy ends.
    pub(crate) async fn flush(&self) {
        if let Some((_, licensing)) = self.licensing() {
            licensing.usage.flush().await;
        }
    }

    fn licensing(&self) -> Option<(&Keys, &Licensing)> {
        let keys = self.0.as_ref()?;
        Some((keys, keys.licensing.as_ref()?))
    }
}
