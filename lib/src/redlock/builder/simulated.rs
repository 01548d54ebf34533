//! Lets the simulation carry the bytes of a client's connections.

use std::io;
use std::sync::Arc;

use futures_util::future::{FutureExt, TryFutureExt};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult};
use tokio::io::DuplexStream;

use super::RedlockBuilder;
use crate::core::names::NodeId;
use crate::node::redis::{Connect, Listener, from_function};

impl RedlockBuilder {
    /// Gets the sockets for each URL of one server from `open`. This is for the simulation.
    pub(crate) fn simulated_network<F>(
        mut self,
        open: impl Fn(&NodeId) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<DuplexStream>> + Send + 'static,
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
    F: Future<Output = io::Result<DuplexStream>> + Send + 'static,
{
    Arc::new(move || {
        let listener = Listener::same_connection();
        let (open, receiver) = (open.clone(), listener.clone());
        let connect = from_function(move || log_in(open(), receiver.clone()));
        let connecting = connect().map_ok(|mut link| {
            link.listener = listener;
            link
        });
        connecting.boxed()
    })
}

async fn log_in(
    socket: impl Future<Output = io::Result<DuplexStream>>,
    listener: Listener,
) -> RedisResult<MultiplexedConnection> {
    let settings =
        RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP3).set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let config = config.set_push_sender(move |push| {
        listener.push(push);
        Ok::<_, ()>(())
    });
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&settings, socket.await?, config).await?;
    // The driver ends with the last clone of the connection.
    tokio::spawn(driver);
    Ok(connection)
}
