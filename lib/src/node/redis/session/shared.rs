//! The state that a node's task shares with the rest of the client. It outlasts each connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

use crate::clock::Moment;
use crate::environment::Environment;
use crate::names::NodeId;
use crate::node::redis::client_context::ClientContext;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::data::DataNode;
use crate::node::redis::dns::PreviousAnswer;
use crate::node::redis::look_up::{IDLE_INTERVAL, LookUp, Moves, Waking};
use crate::node::redis::marker;
use crate::node::redis::server_history::ServerHistory;
use crate::node::{Admission, Checked, Subscribers};
use crate::protocol::clocks::{Baseline, ClockStep};
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{Marked, MarkerCommand};
use crate::protocol::vote::Fault;

/// The name of a node, and the task's handles to all that it shares. The parts of a session borrow it.
pub(crate) struct NodeContext {
    pub(crate) id: NodeId,
    /// The node's place among the client's nodes.
    pub(crate) index: usize,
    pub(crate) client: Arc<ClientContext>,
    pub(crate) status: StatusWriter,
    pub(crate) marker_state: Arc<Mutex<SharedMarkerState>>,
    pub(crate) history: Arc<ServerHistory>,
    pub(crate) look_up: LookUp,
    pub(crate) waking: Arc<Waking>,
    pub(crate) moves: Moves,
    pub(crate) previous_answer: PreviousAnswer,
    pub(crate) subscribers: Subscribers,
    pub(crate) data: DataNode,
}

impl NodeContext {
    pub(super) fn environment(&self) -> &Environment {
        &self.client.environment
    }

    pub(super) fn now(&self) -> Moment {
        self.client.environment.clock.now()
    }
}

/// The state of a node's connection.
#[derive(Default)]
pub(crate) struct Status {
    /// The present connection, or why the last one failed. `None` while commands wait for a connection.
    pub(crate) connection: Option<Result<Connection, Fault>>,
    /// The result of the last check.
    pub(crate) admission: Option<Admission>,
    /// The number of the last request for a check that this result answers.
    pub(crate) checked: u64,
    /// The server's `maxmemory` before the last change of this status.
    earlier_max_memory: u64,
}

impl Status {
    /// The server's `maxmemory`, or 0. It stays known while there is no connection.
    pub(crate) fn max_memory(&self) -> u64 {
        let connection = self.connection.as_ref().and_then(|it| it.as_ref().ok());
        let latest = connection.map(Connection::latest).filter(|it| it.asked_at.is_some());
        latest.map_or(self.earlier_max_memory, |it| it.max_memory)
    }
}

/// The status that the task writes, and that requests wait for.
///
/// A `watch` channel would wake the requests in a random order, so a simulation could not be replayed.
#[derive(Default)]
pub(crate) struct SharedStatus {
    status: RwLock<Status>,
    has_no_writer: AtomicBool,
    changed: Notify,
}

impl SharedStatus {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Status> {
        self.status.read()
    }

    /// Waits until the status `is_ready`, and returns a `part` of it. `None` if the node's task ends before that.
    pub(crate) async fn wait_for<T>(
        &self,
        is_ready: impl Fn(&Status) -> bool,
        part: impl FnOnce(&Status) -> Option<T>,
    ) -> Option<T> {
        loop {
            let changed = self.changed.notified();
            let is_final = self.has_no_writer.load(Ordering::Acquire);
            if let Some(status) = Some(self.read()).filter(|status| is_ready(status)) {
                return part(&status);
            }
            if is_final {
                return None;
            }
            changed.await;
        }
    }
}

/// The task's handle to the status. All waits end when it is dropped.
#[derive(Default)]
pub(crate) struct StatusWriter(Arc<SharedStatus>);

impl StatusWriter {
    pub(crate) fn shared(&self) -> Arc<SharedStatus> {
        Arc::clone(&self.0)
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Status> {
        self.0.read()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Status)) {
        let mut status = self.0.status.write();
        status.earlier_max_memory = status.max_memory();
        change(&mut status);
        drop(status);
        self.0.changed.notify_waiters();
    }
}

impl Drop for StatusWriter {
    fn drop(&mut self) {
        self.0.has_no_writer.store(true, Ordering::Release);
        self.0.changed.notify_waiters();
    }
}

/// What a node's sessions and the maintenance tell each other about the marker.
#[derive(Default)]
pub(crate) struct SharedMarkerState {
    /// The generation of a slot that was seen to move. If the move is aborted, the marker may stay while locks are gone.
    pub(crate) redirected: Option<u64>,
    pub(crate) idle: IdleState,
    /// What the last check has seen, until the maintenance takes it.
    pub(crate) checked: Option<Checked>,
}

/// Keeps the commands of an idle client few. The session reads the maintenance's answers instead of asking the server,
/// and new baselines of the clock stay in memory for a minute.
#[derive(Default)]
pub(crate) struct IdleState {
    pub(crate) is_idle: bool,
    pub(crate) unwritten: Option<UnwrittenBaseline>,
    /// The last answer to the maintenance, and when that asked for it.
    pub(crate) last: Option<(Marked, Moment)>,
    /// Whether a request of the maintenance has failed since the session last looked.
    pub(crate) has_failed: bool,
}

impl IdleState {
    /// Keeps a new baseline in memory, and returns the marker. `None` if the change must be written.
    fn keep_in_memory(&mut self, change: &mut Change, run_id: &str) -> Option<Marked> {
        let Change::Command(MarkerCommand::Clock(update)) = change else { return None };
        if let Some(unwritten) = self.unwritten.filter(|it| update.from == Some(it.newer)) {
            update.from = Some(unwritten.stored);
        }
        let (stored, (marked, _)) = (update.from?, self.last.as_ref()?);
        let may_wait = self.is_idle
            && update.step == ClockStep::Refresh
            && *marked.run.id == *run_id
            && marked.marker()?.clock.baseline == Some(stored)
            && update.baseline.at.saturating_since(stored.at) < IDLE_INTERVAL;
        may_wait.then(|| {
            self.unwritten = Some(UnwrittenBaseline { stored, newer: update.baseline });
            marked.clone()
        })
    }
}

/// A baseline that only this client knows. It stands for an older one in the marker.
#[derive(Clone, Copy)]
pub(crate) struct UnwrittenBaseline {
    stored: Baseline,
    newer: Baseline,
}

impl UnwrittenBaseline {
    pub(crate) fn replace(self, baseline: &mut Option<Baseline>) {
        if *baseline == Some(self.stored) {
            *baseline = Some(self.newer);
        }
    }
}

/// Tells the session of a request that fails, or that the maintenance gives up.
struct PendingMark<'a> {
    state: &'a Mutex<SharedMarkerState>,
    is_answered: bool,
}

impl Drop for PendingMark<'_> {
    fn drop(&mut self) {
        self.state.lock().idle.has_failed |= !self.is_answered;
    }
}

/// Calls [`marker::mark`] for the maintenance, and shares the answer with the session. The returned marker has this
/// client's latest baseline, even if that is not written yet.
pub(crate) async fn mark_for_maintenance(
    connection: &mut Connection,
    mut change: Change,
    state: &Mutex<SharedMarkerState>,
) -> Result<Marked, Fault> {
    let kept = state.lock().idle.keep_in_memory(&mut change, &connection.run_id);
    let mut marked = if let Some(marked) = kept {
        marked
    } else {
        let asked_at = connection.clock.now();
        let mut request = PendingMark { state, is_answered: false };
        let marked = marker::mark(connection, &change).await?;
        request.is_answered = true;
        state.lock().idle.last = Some((marked.clone(), asked_at));
        marked
    };
    if let (Some(unwritten), Some(stored)) = (state.lock().idle.unwritten, &mut marked.stored) {
        unwritten.replace(&mut stored.marker.clock.baseline);
    }
    Ok(marked)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn checked(status: &SharedStatus, least: u64) -> Option<u64> {
        status.wait_for(|it| it.checked >= least, |it| Some(it.checked)).await
    }

    #[tokio::test]
    async fn requests_wake_in_the_order_of_their_waits() {
        let (writer, mut requests) = (StatusWriter::default(), tokio::task::JoinSet::new());
        for number in 0..20 {
            let status = writer.shared();
            requests.spawn(async move { checked(&status, 1).await.map(|_| number) });
        }
        tokio::task::yield_now().await;
        writer.change(|status| status.checked = 1);
        assert_eq!(requests.join_all().await, (0..20).map(Some).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_wait_ends_with_the_task_and_its_last_status_stays() {
        let writer = StatusWriter::default();
        let status = writer.shared();
        writer.change(|status| status.checked = 1);
        let (unanswered, ()) = tokio::join!(checked(&status, 2), async move { drop(writer) });
        assert_eq!((unanswered, checked(&status, 1).await), (None, Some(1)));
    }
}
