//! Lists locks, revokes them and releases them by force, on the nodes or through a proxy.

use everlock::Error;
use everlock::operator::Acquisition;
use everlock_http_api::{HAS_ENDED, ListResponse, NOT_HELD, RevokeResponse};
use serde_json::json;

use super::{Backend, Failure, LockClient, Result, nodes};
use crate::remote::warn_about_plain;
use crate::routes::Operation;
use crate::routes::common::pause::of_failed_list;
use crate::routes::force_release::{ForceReleaseResponse, HAS_CHANGED, IS_FREE};

/// The client for all locks whose keys have a prefix.
pub(crate) struct ListClient {
    pub(super) backend: Backend,
    /// The beginning of the keys in the HTTP API, with the client's prefix.
    pub(super) start: String,
    /// The length of the client's prefix in each key.
    pub(super) prefix: usize,
    pub(crate) with_leftovers: bool,
}

impl ListClient {
    /// One page, with the keys as other commands take them.
    pub(crate) async fn page(&self, cursor: Option<&str>) -> Result<ListResponse> {
        match &self.backend {
            Backend::Nodes(redlock) => {
                let page = if self.with_leftovers {
                    redlock.list_with_leftovers(&self.start, cursor).await
                } else {
                    redlock.list(&self.start, cursor).await
                };
                match page {
                    Ok(page) => Ok(ListResponse::of(page, self.prefix)),
                    Err(error) => Err(match of_failed_list(redlock, &error).await {
                        Some(message) => Failure::from(error).with("message", message),
                        None => error.into(),
                    }),
                }
            }
            Backend::Proxy(proxy) => {
                let body = json!({"prefix": self.start, "cursor": cursor, "leftovers": self.with_leftovers});
                let mut page: ListResponse = proxy.ask(Operation::List, &body).await?;
                for lock in &mut page.locks {
                    lock.key = lock.key.get(self.prefix..).unwrap_or_default().to_owned();
                }
                Ok(page)
            }
        }
    }
}

impl LockClient {
    /// Sends one request, since a second one could revoke a later holder.
    pub(crate) async fn revoke(&self, acquisition: Option<Acquisition>) -> Result<RevokeResponse> {
        let key = self.lock.key.as_str();
        match &self.backend {
            Backend::Nodes(redlock) => {
                let revoked = redlock.revoke(key, acquisition).await;
                nodes::finish(redlock).await;
                revoked.map(Into::into).map_err(|error| match error {
                    Error::NotHeld { .. } => Failure::new(error.code(), NOT_HELD),
                    Error::HeldByAnother { .. } => Failure::new(error.code(), HAS_ENDED),
                    error => Failure::new(error.code(), error),
                })
            }
            Backend::Proxy(proxy) => {
                let acquisition = acquisition.map(|acquisition| acquisition.to_string());
                proxy
                    .ask_once(Operation::Revoke, &json!({"key": key, "acquisition": acquisition}))
                    .await
            }
        }
    }

    /// Warns if a release by force would send the admin token without TLS.
    pub(crate) fn prepare_force(&self, has_admin_token: bool) {
        if let (Backend::Proxy(proxy), true) = (&self.backend, has_admin_token) {
            warn_about_plain(proxy.0.all(), "the admin token");
        }
    }

    /// Releases the lock by force, unless an owner has acquired it after `latest`. Without that, it changes nothing.
    pub(crate) async fn force(
        &self,
        latest: Option<&str>,
        admin_token: Option<&str>,
    ) -> Result<ForceReleaseResponse> {
        let key = self.lock.key.as_str();
        match &self.backend {
            Backend::Nodes(redlock) => {
                let occupants = match latest {
                    Some(latest) => redlock.force_release(key, Some(latest.parse()?)).await,
                    None => redlock.occupants(key).await,
                };
                nodes::finish(redlock).await;
                let occupants = occupants.map_err(|error| match error {
                    Error::NotHeld { .. } => Failure::new(error.code(), IS_FREE),
                    Error::HeldByAnother { .. } => Failure::new(error.code(), HAS_CHANGED),
                    error => Failure::new(error.code(), error),
                })?;
                Ok(ForceReleaseResponse::of(occupants, latest.is_some()))
            }
            Backend::Proxy(proxy) => {
                let body = json!({
                    "key": key, "dryRun": latest.is_none(), "latest": latest, "adminToken": admin_token,
                });
                proxy.ask(Operation::ForceRelease, &body).await
            }
        }
    }
}
