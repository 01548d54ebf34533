//! What a client does when the runtime of its tasks is gone.
//!
//! Connections end with their runtime, and so do the requests that callers in other runtimes have under way. The nodes are
//! healthy, and the shared thread connects again, so these requests are repeated. The child of a fork has no such remedy.

use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use super::{Client, Inner, quorum};
use crate::background::Background;
use crate::core::vote::{Fault, FaultKind, Vote};
use crate::core::waiting::outage_retry::Obstacle;
use crate::error::Error;

/// Together, these give the shared thread a second.
const MAX_REPETITIONS: u32 = 40;
const INTERVAL: Duration = Duration::from_millis(25);

impl Client {
    /// The tasks of all groups.
    pub(crate) fn background(&self) -> &Arc<Background> {
        &self.inner.background
    }
}

impl Inner {
    /// Fails if a fork has left the client's thread behind. A waiter would wait for that for ever.
    pub(super) fn require_thread(&self) -> Result<(), Error> {
        let Some(advice) = self.background.origin().advice() else { return Ok(()) };
        let detail = format!("no request was sent; {advice}");
        let vote = Vote::Failed(Fault::unsent(FaultKind::Unreachable, detail));
        Err(Error::unavailable(quorum::report(&self.nodes, repeat(Some(&vote)))))
    }

    /// Whether the end of the client's runtime may have caused this error.
    pub(super) fn is_cut_off(&self, error: &Error) -> bool {
        let Error::Unavailable { report, .. } = error else { return false };
        Obstacle::of(report) == Obstacle::Disconnected && self.background.has_outlived_runtime()
    }

    /// Makes a request, and repeats it while it [is cut off](Self::is_cut_off).
    pub(super) async fn repeat<T, F>(&self, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        for _ in 1..MAX_REPETITIONS {
            match request().await {
                Err(error) if self.is_cut_off(&error) => {}
                result => return result,
            }
            tokio::time::sleep(INTERVAL).await;
        }
        request().await
    }
}
