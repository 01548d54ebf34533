//! What a client does when the runtime of its tasks is gone, or is too busy to run them in time.
//!
//! Connections end with their runtime, and so do the requests that callers in other runtimes have under way. The nodes are
//! healthy, and the shared thread connects again, so these requests are repeated. The child of a fork has no such remedy.

use std::iter::repeat;
use std::time::Duration;

use super::Group;
use crate::clock::Moment;
use crate::error::Error;
use crate::protocol::vote::{Fault, FaultKind, Vote};
use crate::protocol::wait::outage_retry::Obstacle;

/// Together, these give the shared thread a second to connect again.
const MAX_REPETITIONS: u32 = 40;
const INTERVAL: Duration = Duration::from_millis(25);
/// How often a request is repeated if the client's own backlog has made it time out.
const MAX_REPETITIONS_IN_BACKLOG: u32 = 5;

impl Group {
    /// Fails if a fork has left the client's thread behind. A waiter would wait for that for ever.
    pub(crate) fn require_thread(&self) -> Result<(), Error> {
        let Some(advice) = self.env.background.origin().advice() else { return Ok(()) };
        let detail = format!("no request was sent; {advice}");
        let vote = Vote::Failed(Fault::unsent(FaultKind::Unreachable, detail));
        Err(self.unavailable(repeat(Some(&vote))))
    }

    /// Whether the end of the client's runtime may have caused this error.
    pub(crate) fn is_cut_off(&self, error: &Error) -> bool {
        let Error::Unavailable { report, .. } = error else { return false };
        Obstacle::of(report) == Obstacle::Disconnected && self.env.background.has_outlived_runtime()
    }

    /// Makes a request, and repeats it while it [is cut off](Self::is_cut_off).
    pub(crate) async fn repeat<T, F>(&self, request: impl Fn() -> F) -> Result<T, Error>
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

    /// Repeats a request that began at `started` and has got no answer, for as long as the client's own
    /// [backlog](crate::protocol::wait::backlog) may have used up its timeout. Returns whether it has succeeded.
    pub(crate) async fn repeat_in_backlog<F>(
        &self,
        mut started: Moment,
        request: impl Fn() -> F,
    ) -> bool
    where
        F: Future<Output = Result<(), Error>>,
    {
        for _ in 0..MAX_REPETITIONS_IN_BACKLOG {
            let now = self.now();
            let has_timed_out = started + self.env.settings.node_timeout <= now;
            if !has_timed_out || !self.env.backlog.lock().has_delayed_tasks(started, now) {
                break;
            }
            started = now;
            if request().await.is_ok() {
                return true;
            }
        }
        false
    }
}
