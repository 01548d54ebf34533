//! A new connection, opened by the library, a pool or the application.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult};

use super::listener::Listener;
use super::login::LoginRenewal;
use crate::node::redis::codec::errors;
use crate::protocol::members::succession::visit::Place;
use crate::protocol::vote::Fault;

/// Opens a new connection to the server that a node's address leads to at present.
pub(crate) type Connect = Arc<dyn Fn() -> BoxFuture<'static, Result<Link, Fault>> + Send + Sync>;

/// Makes a [`Connect`] that goes to this peer, wherever the node's address leads.
pub(crate) type ConnectAt = Arc<dyn Fn(SocketAddr) -> Connect + Send + Sync>;

/// A connection that is logged in.
pub(crate) struct Link {
    pub(crate) redis: MultiplexedConnection,
    /// Receives the releases on the same server.
    pub(crate) listener: Listener,
    /// `None` if the credentials never change.
    pub(crate) renewal: Option<LoginRenewal>,
    /// The command that gives it its [name](super::name). `None` if the connection is the application's.
    pub(crate) naming: Option<Cmd>,
    pub(crate) place: Place,
}

/// Opens connections with a function of the application. They can't subscribe.
pub(crate) fn from_function<F>(connect: impl Fn() -> F + Send + Sync + 'static) -> Connect
where
    F: Future<Output = RedisResult<MultiplexedConnection>> + Send + 'static,
{
    let link = |connected: RedisResult<MultiplexedConnection>| {
        let redis = connected.map_err(|error| errors::of_connect(&error))?;
        Ok(Link {
            redis,
            listener: Listener::none(),
            renewal: None,
            naming: None,
            place: Place::default(),
        })
    };
    Arc::new(move || connect().map(link).boxed())
}
