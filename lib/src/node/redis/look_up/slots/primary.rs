//! One primary of a Redis Cluster. All of its nodes share one connection.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::recent::Recent;
use crate::clock::Clock;
use crate::node::redis::access::Address;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::{Connect, Connector, Link};
use crate::node::redis::look_up::LookUp;
use crate::protocol::vote::Fault;

/// The nodes of a primary that is down share each attempt to connect for this long.
const ATTEMPT_AGE: Duration = Duration::from_millis(100);

pub(super) struct SharedPrimary {
    address: Address,
    connect: Connect,
    look_up: LookUp,
    connector: tokio::sync::Mutex<Connector>,
    attempt: Recent<()>,
    connection: Mutex<Option<Connection>>,
}

/// The fault with the address of its server, since the name of a node does not show that.
pub(super) fn at(address: &Address, fault: &Fault) -> Fault {
    Fault { detail: format!("{address}: {}", fault.detail).into(), ..*fault }
}

impl SharedPrimary {
    pub(super) fn new(
        address: Address,
        dialer: &Dialer,
        clock: &Arc<dyn Clock>,
        node_timeout: Duration,
    ) -> Self {
        let connect = dialer.connect_to(&address);
        let connector = Connector::new(Arc::clone(&connect), node_timeout);
        Self {
            address,
            look_up: LookUp::new(Arc::clone(&connect), None, node_timeout),
            connect,
            connector: connector.into(),
            attempt: Recent::new(clock),
            connection: Mutex::default(),
        }
    }

    /// The shared connection, unless it has failed.
    pub(super) fn present(&self) -> Option<Connection> {
        self.connection.lock().clone().filter(|connection| !connection.has_failed())
    }

    /// The shared connection. After a failure it is a new one, and the server has closed the earlier one.
    pub(super) async fn connection(&self) -> Result<Connection, Fault> {
        loop {
            if let Some(connection) = self.present() {
                return Ok(connection);
            }
            let attempt = async {
                if self.present().is_none() {
                    let connection = self.connector.lock().await.connect().await?;
                    *self.connection.lock() = Some(connection);
                }
                Ok(())
            };
            self.attempt
                .get(ATTEMPT_AGE, attempt)
                .await
                .map_err(|fault| at(&self.address, &fault))?;
            if self.present().is_none() {
                // The connection has failed again at once.
                tokio::time::sleep(ATTEMPT_AGE).await;
            }
        }
    }

    /// Gives up the shared connection if the address leads to another server now.
    pub(super) async fn look_up(&self) -> Result<(), Fault> {
        let run_id = self.look_up.server().await?.run_id;
        self.connection.lock().take_if(|connection| connection.run_id != run_id);
        Ok(())
    }

    /// A new connection that is not shared.
    pub(super) async fn open(&self) -> Result<Link, Fault> {
        (self.connect)().await
    }
}
