//! Lets the simulation carry the bytes of a client's connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::FutureExt;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult};
use tokio::io::DuplexStream;

use super::RedlockBuilder;
use crate::names::NodeId;
use crate::node::redis::codec::errors::of_connect;
use crate::node::redis::{Connect, Link, Listener};
use crate::protocol::members::succession::visit::Place;

impl RedlockBuilder {
    /// Gets the sockets for each URL of one server from `open`, each with the address of its peer. This is for the simulation.
    pub(crate) fn simulated_network<F>(
        mut self,
        open: impl Fn(&NodeId) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<(DuplexStream, SocketAddr)>> + Send + 'static,
    {
        let open = Arc::new(open);
        self.network = Some(Arc::new(move |node| {
            let open = Arc::clone(&open);
            over_sockets(move || open(&node))
        }));
        self
    }
}

/// Each connection also carries its subscriptions, as it does with a real server that has RESP3.
fn over_sockets<F>(open: impl Fn() -> F + Clone + Send + Sync + 'static) -> Connect
where
    F: Future<Output = io::Result<(DuplexStream, SocketAddr)>> + Send + 'static,
{
    Arc::new(move || {
        let opening = open();
        let connecting = async move {
            let (socket, address) = opening.await.map_err(|it| of_connect(&it.into()))?;
            let listener = Listener::same_connection();
            let redis = log_in(socket, listener.clone()).await.map_err(|it| of_connect(&it))?;
            Ok(Link {
                redis,
                listener,
                renewal: None,
                naming: None,
                place: Place { address: Some(address), deployment: 0 },
            })
        };
        connecting.boxed()
    })
}

async fn log_in(socket: DuplexStream, listener: Listener) -> RedisResult<MultiplexedConnection> {
    let settings =
        RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP3).set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let config = config.set_push_sender(move |push| {
        listener.push(push);
        Ok::<_, ()>(())
    });
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&settings, socket, config).await?;
    // The driver ends with the last clone of the connection.
    tokio::spawn(driver);
    Ok(connection)
}
