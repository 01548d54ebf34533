//! The connections of a client, from its first call until it is closed or dropped.
//!
//! Invariant: each call and each lock has its session, so the connections end only after the last of them, and after the
//! work that these have left in the background.

use std::sync::Arc;

use tokio::runtime::Handle;

use crate::Connection;

pub(super) struct Session {
    pub(super) connection: Arc<Connection>,
    runtime: Handle,
    is_drained: bool,
}

impl Session {
    pub(super) fn new(connection: Arc<Connection>, runtime: Handle) -> Arc<Self> {
        Arc::new(Self { connection, runtime, is_drained: false })
    }

    /// Waits for the work in the background, and disconnects unless a call or a lock has this session.
    pub(super) async fn close(self: Arc<Self>) {
        match Arc::try_unwrap(self) {
            Ok(mut unused) => {
                unused.connection.drain().await;
                unused.is_drained = true;
            }
            Err(shared) => shared.connection.settle().await,
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.is_drained {
            let connection = Arc::clone(&self.connection);
            self.runtime.spawn(async move { connection.drain().await });
        }
    }
}
