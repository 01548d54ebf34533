//! Gives a node's [`Succession`] what its connections see, and what its URL states.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::connect::connection::Connection;
use super::look_up::sentinel::Sentinels;
use super::marker;
use crate::environment::Environment;
use crate::protocol::members::init::Init;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::members::statements::Statements;
use crate::protocol::members::succession::{Fence, Location, Succession, WayToServer};
use crate::protocol::vote::Fault;

/// The servers that one node has had.
pub(crate) struct Lineage {
    pub(crate) statements: Statements,
    has_fixed_address: bool,
    sentinels: Option<Arc<Sentinels>>,
    succession: Mutex<Succession>,
}

impl Lineage {
    pub(super) fn new(
        statements: Statements,
        has_fixed_address: bool,
        sentinels: Option<Arc<Sentinels>>,
    ) -> Self {
        Self { statements, has_fixed_address, sentinels, succession: Mutex::default() }
    }

    pub(super) fn succession(&self) -> MutexGuard<'_, Succession> {
        self.succession.lock()
    }

    pub(super) fn fence(&self, connection: &Connection) -> Fence {
        match &self.sentinels {
            _ if self.statements.is_fenced || connection.is_slot => Fence::Certain,
            Some(sentinels) if sentinels.is_full_list() => Fence::Certain,
            Some(_) => Fence::FewSentinels,
            None => Fence::None,
        }
    }

    /// Notes the server that has given this answer.
    pub(super) fn see(&self, connection: &Connection, marked: &Marked) {
        let place = match &connection.addresses {
            _ if self.has_fixed_address => Location::Fixed,
            Some(addresses) => Location::Resolved(Arc::clone(addresses)),
            None => Location::Hidden,
        };
        let (fence, replicates) = (self.fence(connection), connection.latest().replicates);
        self.succession().see(marked, &WayToServer { place, fence, replicates });
    }

    /// Why holders must not reclaim their locks through this client. A URL with `pause` accepts the risk.
    pub(super) fn reclaim_refusal(&self, environment: &Environment) -> Option<&'static str> {
        let refusal = self.succession().reclaim_refusal(environment.short_wait().is_some());
        refusal.filter(|_| !environment.settings.init.is_some_and(Init::has_pause))
    }

    /// Adds to a change that the node also outwaits an old server that may still run.
    pub(super) fn outwaiting(&self, change: Change) -> Change {
        change.outwaiting(self.succession().old_server(self.statements.stale_time))
    }

    /// The change for the server of this answer, which was replaced and is back.
    pub(super) fn returned(
        &self,
        generation: u64,
        connection: &Connection,
        marked: &Marked,
    ) -> Change {
        self.see(connection, marked);
        self.succession().see_return(marked, self.fence(connection));
        self.outwaiting(Change::Returned { generation })
    }

    /// Completes a change of the maintenance or of an operator, if it records a loss of data.
    pub(super) async fn complete(
        &self,
        change: Change,
        connection: &mut Connection,
    ) -> Result<Change, Fault> {
        Ok(match change {
            Change::Returned { generation } => {
                let marked = marker::find(connection, true).await?.marked;
                self.returned(generation, connection, &marked)
            }
            Change::Guard(..) => {
                let marked = marker::find(connection, true).await?.marked;
                self.see(connection, &marked);
                self.outwaiting(change)
            }
            change => change,
        })
    }
}
