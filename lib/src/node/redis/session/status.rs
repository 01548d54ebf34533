//! The state of a node's connection, which its task writes and requests wait for.
//!
//! A `watch` channel would wake the requests in a random order, so a simulation could not be replayed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

use crate::node::Admission;
use crate::node::redis::connect::connection::Connection;
use crate::protocol::vote::Fault;

#[derive(Default)]
pub(crate) struct Status {
    /// The present connection, or why the last one failed. `None` while commands wait for a connection.
    pub(crate) connection: Option<Result<Connection, Fault>>,
    /// The result of the last check.
    pub(crate) admission: Option<Admission>,
    /// The number of the last request for a check that it has answered.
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

/// The task's side. All waits end when it is dropped.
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
