//! Remembers the servers that a node's address has led to, so that the client can tell a restart from a failover.
//!
//! [`Succession`] makes the decisions. This file gives it what the connections see and what the URL states, and keeps a
//! connection to the previous server while that may give evidence.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use redis::Pipeline;

use super::access::Addressing;
use super::connect::connection::Connection;
use super::connect::info::{Info, text};
use super::connect::{ConnectAt, connect_timeout};
use super::look_up::sentinel::Sentinels;
use super::marker;
use crate::clock::Moment;
use crate::environment::Environment;
use crate::protocol::members::init::Init;
use crate::protocol::members::marker::Marked;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::statements::Statements;
use crate::protocol::members::succession::old_primary::OldPrimary;
use crate::protocol::members::succession::{Arrival, Fence, Succession, Visit, WayToServer};
use crate::protocol::vote::Fault;

/// The servers that one node has had.
pub(crate) struct ServerHistory {
    pub(crate) statements: Statements,
    addressing: Addressing,
    sentinels: Option<Arc<Sentinels>>,
    succession: Arc<Mutex<Succession>>,
    /// `None` unless evidence can shorten the node's pause.
    old_server: Option<OldServerAccess>,
}

/// The means to reach a server that the node's address no longer leads to.
struct OldServerAccess {
    /// The last connection to the predecessor.
    connection: Mutex<Option<Connection>>,
    connect_at: Option<ConnectAt>,
    timeout: Duration,
}

impl ServerHistory {
    pub(super) fn new(
        statements: Statements,
        addressing: Addressing,
        sentinels: Option<Arc<Sentinels>>,
    ) -> Self {
        Self { statements, addressing, sentinels, succession: Arc::default(), old_server: None }
    }

    /// Lets the client gather evidence, if the node `is_alone` and has no fence.
    pub(super) fn with_old_server_access(
        self,
        is_alone: bool,
        connect_at: Option<ConnectAt>,
        node_timeout: Duration,
    ) -> Self {
        let (connection, timeout) = (Mutex::default(), connect_timeout(node_timeout));
        let is_unfenced = self.sentinels.is_none() && !self.statements.is_fenced;
        let access = OldServerAccess { connection, connect_at, timeout };
        Self { old_server: (is_alone && is_unfenced).then_some(access), ..self }
    }

    /// Makes a new connection report what its server says about replication.
    pub(super) fn watch_replication(&self, mut connection: Connection) -> Connection {
        connection.watcher = self.old_server.as_ref().map(|_| Arc::clone(&self.succession));
        connection
    }

    /// The last visit to the predecessor, as long as the client may ask that server for evidence.
    fn visit_to_ask(&self, now: Moment) -> Option<Visit> {
        self.succession().visit_to_ask(self.addressing.stale_time(&self.statements), now)
    }

    /// Keeps a connection whose session has ended, if it leads to the predecessor.
    pub(super) fn keep_old_connection(&self, connection: &Connection) {
        let visit = self.visit_to_ask(connection.clock.now());
        if let Some(access) = &self.old_server
            && visit.is_some_and(|it| it.run_id == connection.run_id)
        {
            *access.connection.lock() = Some(connection.clone());
        }
    }

    /// Closes the connection to an old server once the client has no question for it.
    pub(super) fn close_unneeded_connection(&self, present: &Connection) {
        let visit = self.visit_to_ask(present.clock.now()).filter(|it| it.run_id != present.run_id);
        if let Some(access) = &self.old_server {
            access.connection.lock().take_if(|old| visit.is_none_or(|it| it.run_id != old.run_id));
        }
    }

    /// The last connection to the predecessor, also if it has failed.
    pub(super) fn old_connection(&self) -> Option<Connection> {
        self.old_server.as_ref()?.connection.lock().clone()
    }

    /// Returns a connection to the predecessor. It opens a new one only within the stale time, since the predecessor's IP
    /// address may soon belong to another server.
    pub(super) async fn connect_to_old_server(&self, present: &Connection) -> Option<Connection> {
        let (access, now) = (self.old_server.as_ref()?, present.clock.now());
        if let Some(open) = self.old_connection().filter(|it| !it.has_failed()) {
            return Some(open);
        }
        let stale_time = self.addressing.stale_time(&self.statements);
        let visit = self.visit_to_ask(now).filter(|it| now < it.found_at + stale_time)?;
        let peer = visit.place.address.filter(|_| visit.place != present.place)?;
        let opened = Connection::open(access.connect_at.as_ref()?(peer), access.timeout);
        let mut opened = tokio::time::timeout(access.timeout, opened).await.ok()?.ok()?;
        opened.clock = Arc::clone(&present.clock);
        *access.connection.lock() = Some(opened.clone());
        Some(opened)
    }

    /// What this client can say about its predecessor, if the server of this connection waits for evidence.
    pub(super) fn old_primary(&self, connection: &Connection) -> Option<OldPrimary> {
        let way = self.way(connection);
        self.succession().old_primary(&way, connection.clock.now())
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

    /// Describes how the client reaches the server of this connection.
    fn way(&self, connection: &Connection) -> WayToServer {
        // The statement of a fence has no effect in a Redis Cluster.
        let is_stated = self.statements.is_fenced && !connection.is_slot;
        WayToServer {
            has_fixed_address: self.addressing == Addressing::Fixed,
            fence: self.fence(connection),
            has_named_fence: !is_stated
                && self.addressing == Addressing::Announced { has_names: true },
            replicates: connection.latest().replicates,
            stale_time: self.addressing.stale_time(&self.statements),
            trusts_aof: self.statements.trusts_aof,
        }
    }

    /// Notes the server of a new connection, whose look-up began at `found_at`. If it looks like a restart in place, and
    /// the `earlier` connection still works, the server of that one gets this `time` to show that it still runs.
    pub(super) async fn note_connection(
        &self,
        connection: &Connection,
        found_at: Moment,
        earlier: Option<Connection>,
        time: Duration,
    ) {
        let (run_id, place) = (Arc::clone(&connection.run_id), connection.place);
        let mut arrival = Arrival {
            visit: Visit { run_id, place, found_at, read_at: Moment::default() },
            started: connection.clock.now() - connection.uptime,
            has_fixed_address: self.addressing == Addressing::Fixed,
            has_earlier_answered: false,
        };
        let is_restart = self.succession().is_restart(&arrival);
        if let Some(mut earlier) = earlier.filter(|_| is_restart) {
            // A relay may keep the connection, and forward the question to the new server.
            let mut question = Pipeline::new();
            let answer =
                tokio::time::timeout(time, earlier.send(question.cmd("INFO").arg("server")));
            let answer = answer.await.ok().and_then(|it| text(it.ok()?.pop()?).ok());
            arrival.has_earlier_answered =
                answer.is_some_and(|it| Info::new(&it).run_id() == &*earlier.run_id);
        }
        self.succession().arrive(arrival);
    }

    /// Notes the server that has given this answer.
    pub(super) fn note_marker(&self, connection: &Connection, marked: &Marked) {
        let way = self.way(connection);
        self.succession().see(marked, &way);
    }

    /// Whether this client would make the server of this answer wait until an old server has stopped.
    pub(super) fn doubts(&self, connection: &Connection, marked: &Marked) -> bool {
        let way = self.way(connection);
        self.succession().doubts(marked, &way)
    }

    /// Why holders must not reclaim their locks through this client. A URL with `pause` accepts the risk.
    pub(super) fn reclaim_refusal(&self, environment: &Environment) -> Option<&'static str> {
        let refusal = self.succession().reclaim_refusal(environment.short_wait().is_some());
        refusal.filter(|_| !environment.settings.init.is_some_and(Init::has_pause))
    }

    /// Extends the wait of a change, if an old server may still grant locks.
    pub(super) fn with_wait_for_old_server(
        &self,
        change: Change,
        connection: &Connection,
    ) -> Change {
        let way = self.way(connection);
        change.outwaiting(self.succession().old_server(&way))
    }

    /// The change for the server of this answer, if it votes too early for the leases of the last one.
    pub(super) fn change_for_early_vote(
        &self,
        connection: &Connection,
        marked: &Marked,
    ) -> Option<Change> {
        let (way, now) = (self.way(connection), connection.clock.now());
        let change = self.succession().object(marked, &way, now)?;
        Some(self.with_wait_for_old_server(change, connection))
    }

    /// The change for the server of this answer, which was replaced and is back.
    pub(super) fn change_for_return(
        &self,
        generation: u64,
        connection: &Connection,
        marked: &Marked,
    ) -> Change {
        self.note_marker(connection, marked);
        let way = self.way(connection);
        self.succession().see_return(marked, &way);
        self.with_wait_for_old_server(Change::Returned { generation }, connection)
    }

    /// Completes a change of the maintenance or of an operator, if it records a loss of data.
    pub(super) async fn complete_change(
        &self,
        change: Change,
        connection: &mut Connection,
    ) -> Result<Change, Fault> {
        Ok(match change {
            Change::Returned { generation } => {
                let marked = marker::find(connection, true).await?.marked;
                self.change_for_return(generation, connection, &marked)
            }
            Change::Guard(..) => {
                let marked = marker::find(connection, true).await?.marked;
                self.note_marker(connection, &marked);
                self.with_wait_for_old_server(change, connection)
            }
            change => change,
        })
    }
}
