//! Look-ups: which server does the address of a node lead to now?
//!
//! An [`endpoint`] has the way to that server: a fixed address, a pool, [`sentinel`]s or the [`slots`] of a Redis
//! Cluster. A [`LookUp`] goes that way once, and the [`schedule`] decides when. Others can ask for an early look-up:
//! Sentinels and redirections through [`moves`], and requests through [`waking`].

pub(crate) mod endpoint;
pub(crate) mod moves;
pub(crate) mod schedule;
pub(crate) mod sentinel;
pub(crate) mod slots;
pub(crate) mod waking;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::connect::connection::{Connection, FoundServer};
use super::connect::{Connect, SharedRoute, connect_timeout};
use super::dns::delay::timeout_beside_dns;
use crate::protocol::vote::Fault;

/// Finds the server that a node's address leads to, with a new connection.
#[derive(Clone)]
pub(crate) struct LookUp {
    connect: Connect,
    route: Option<Arc<dyn SharedRoute>>,
    timeout: Duration,
}

impl LookUp {
    /// With a `route`, [`LookUp::server`] asks that instead.
    pub(crate) fn new(
        connect: Connect,
        route: Option<Arc<dyn SharedRoute>>,
        node_timeout: Duration,
    ) -> Self {
        Self { connect, route, timeout: connect_timeout(node_timeout) }
    }

    pub(crate) fn server(&self) -> BoxFuture<'static, Result<FoundServer, Fault>> {
        let look_up = self.clone();
        let own = || -> BoxFuture<'static, _> {
            Box::pin(async move { Ok(look_up.open().await?.server()) })
        };
        self.route.as_ref().map_or_else(own, |route| route.server())
    }

    /// A new connection that is not meant for locks.
    pub(crate) async fn open(&self) -> Result<Connection, Fault> {
        let opened = Connection::open(Arc::clone(&self.connect), self.timeout);
        timeout_beside_dns(self.timeout, opened).await?
    }

    /// The time for a look-up, apart from its waits for DNS.
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }
}
