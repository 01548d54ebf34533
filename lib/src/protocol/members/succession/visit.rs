//! One connection's knowledge of its server, by which a client tells a restart in place from a move.
//!
//! A restart has ended the earlier server. After a move, that server may still grant locks.

use ::core::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::time::Moment;

/// A server's uptime is the difference of two times in whole seconds, so a new process may seem this much older.
const UPTIME_ERROR: Duration = Duration::from_secs(2);

/// Where a connection has found its server. The other addresses that DNS lists mean nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    /// The peer of the socket. `None` for a Unix socket, and if the application has opened the connection.
    pub(crate) address: Option<SocketAddr>,
    /// The [number](super::deployment::Deployments) of the Sentinels or the Redis Cluster that have named the server.
    pub(crate) deployment: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Visit {
    pub(crate) run_id: Arc<str>,
    /// Where the last look-up has found the server.
    pub(crate) place: Place,
    /// When that look-up began.
    pub(crate) found_at: Moment,
    /// When the client last asked for the server's marker and could read it. A retired server has no such marker.
    pub(crate) read_at: Moment,
}

/// What a client knows of a server when it has just connected to it.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    pub(crate) visit: Visit,
    /// When the server's process began, by its uptime.
    pub(crate) started: Moment,
    /// Whether the URL has an IP address, `localhost` or a socket.
    pub(crate) has_fixed_address: bool,
    /// Whether the earlier server has answered since, on its old connection.
    pub(crate) has_earlier_answered: bool,
}

impl Visit {
    /// Whether all three signs show that this server has restarted, and is now the `new` one. The place alone proves
    /// nothing, since a load balancer gives all of its servers the same one.
    pub(super) fn has_restarted_as(&self, new: &Arrival) -> bool {
        let address = self.place.address;
        let is_same_place =
            new.has_fixed_address || address.is_some() && address == new.visit.place.address;
        let has_started_later = self.found_at.max(self.read_at) <= new.started + UPTIME_ERROR;
        is_same_place && has_started_later && !new.has_earlier_answered
    }
}
