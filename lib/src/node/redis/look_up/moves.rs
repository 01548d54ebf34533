//! Tells a node's task that its address may lead to another server now.

use std::sync::Arc;

use tokio::sync::watch;

/// Clones share their signals.
#[derive(Clone, Default)]
pub(crate) struct Moves(Arc<watch::Sender<()>>);

impl Moves {
    /// Makes the task look at once where the address leads. A wrong signal costs a look-up, and nothing else.
    pub(crate) fn signal(&self) {
        self.0.send_replace(());
    }

    /// Receives the later signals.
    pub(crate) fn watch(&self) -> Signals {
        Signals(self.0.subscribe())
    }
}

pub(crate) struct Signals(watch::Receiver<()>);

impl Signals {
    /// Waits for a signal, unless there was one since the last call.
    pub(crate) async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
