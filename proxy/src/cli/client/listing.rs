//! Lists and revokes locks, on the nodes or through a proxy.

use everlock::{Acquisition, Error};
use serde_json::json;

use super::{Failure, LockClient, Result, Server, nodes};
use crate::api::{ListResponse, RevokeResponse};
use crate::handlers::listing::{HAS_ENDED, NOT_HELD};
use crate::routes::Operation;

/// The client for all locks whose keys have a prefix.
pub(in crate::cli) struct ListClient {
    pub(super) server: Server,
    /// The beginning of the keys in the HTTP API, with the client's prefix.
    pub(super) start: String,
    /// The length of the client's prefix in each key.
    pub(super) prefix: usize,
}

impl ListClient {
    /// One page, with the keys as other commands take them.
    pub(in crate::cli) async fn page(&self, cursor: Option<&str>) -> Result<ListResponse> {
        match &self.server {
            Server::Nodes(redlock) => {
                Ok(ListResponse::of(redlock.list(&self.start, cursor).await?, self.prefix))
            }
            Server::Proxy(proxy) => {
                let body = json!({"prefix": self.start, "cursor": cursor});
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
    pub(in crate::cli) async fn revoke(
        &self,
        acquisition: Option<Acquisition>,
    ) -> Result<RevokeResponse> {
        let key = self.lock.key.as_str();
        match &self.server {
            Server::Nodes(redlock) => {
                let revoked = redlock.revoke(key, acquisition).await;
                nodes::finish(redlock).await;
                revoked.map(Into::into).map_err(|error| match error {
                    Error::NotHeld { .. } => Failure::new(error.code(), NOT_HELD),
                    Error::HeldByAnother { .. } => Failure::new(error.code(), HAS_ENDED),
                    error => Failure::new(error.code(), error),
                })
            }
            Server::Proxy(proxy) => {
                let acquisition = acquisition.map(|acquisition| acquisition.to_string());
                proxy
                    .ask_once(Operation::Revoke, &json!({"key": key, "acquisition": acquisition}))
                    .await
            }
        }
    }
}
