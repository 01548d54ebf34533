//! The facts about the server that the maintenance and other users of a node pass to its session.

use parking_lot::Mutex;

use super::idle::IdleHints;
use crate::node::Checked;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::marker;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::vote::Fault;

/// The facts that the node's other users have learnt about its server.
#[derive(Default)]
pub(crate) struct Hints {
    /// The generation of a slot that was seen to move. If the move is aborted, the marker may stay while locks are gone.
    pub(crate) redirected: Option<u64>,
    pub(crate) idle: IdleHints,
    /// The other way round: what the last check of the session has seen.
    pub(crate) checked: Option<Checked>,
}

/// Tells the session of a request that fails, or that the maintenance gives up.
struct PendingMark<'a> {
    hints: &'a Mutex<Hints>,
    is_answered: bool,
}

impl Drop for PendingMark<'_> {
    fn drop(&mut self) {
        self.hints.lock().idle.has_failed |= !self.is_answered;
    }
}

/// Like [`marker::mark`], for the maintenance: with this client's latest baseline.
pub(crate) async fn mark_for_maintenance(
    connection: &mut Connection,
    mut change: Change,
    hints: &Mutex<Hints>,
) -> Result<Marked, Fault> {
    let deferred = hints.lock().idle.defer(&mut change, &connection.run_id);
    let mut marked = if let Some(marked) = deferred {
        marked
    } else {
        let asked_at = connection.clock.now();
        let mut request = PendingMark { hints, is_answered: false };
        let marked = marker::mark(connection, &change).await?;
        request.is_answered = true;
        hints.lock().idle.last = Some((marked.clone(), asked_at));
        marked
    };
    if let (Some(unwritten), Some(stored)) = (hints.lock().idle.unwritten, &mut marked.stored) {
        unwritten.replace(&mut stored.marker.clock.baseline);
    }
    Ok(marked)
}
