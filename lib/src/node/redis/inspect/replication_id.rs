//! The warning for a server that reports no replication id. Unless it shows a replica, it is used like any other.

use crate::node::redis::connect::connection::Connection;
use crate::node::redis::format::Server;

const NO_REPLICATION_ID: &str = "its INFO response has no replication id, so a failover may go unnoticed and \
    give a lock a second holder: unless it can't fail over, test that as in \
    docs/reference/redis.md#testing-a-failover";

impl Connection {
    /// The warning, if the server's last description of itself calls for it.
    pub(crate) fn failover_warning(&self) -> Option<&'static str> {
        self.latest().lacks_replication_id.then_some(NO_REPLICATION_ID)
    }
}

impl Server {
    /// See [`Connection::failover_warning`].
    pub(crate) fn failover_warning(&self) -> Option<&'static str> {
        self.0.failover_warning()
    }
}
