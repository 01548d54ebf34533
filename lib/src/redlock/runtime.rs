//! What a client in the application's runtime does when that ends.
//!
//! Connections end with their runtime, and so do the requests that callers in other runtimes have under way. The nodes are
//! healthy, and the shared thread connects again, so these requests are repeated.

use std::sync::Arc;
use std::time::Duration;

use super::{Inner, Redlock};
use crate::background::Background;
use crate::core::waiting::outage_retry::Obstacle;
use crate::error::Error;

/// Together, these give the shared thread a second.
const MAX_REPETITIONS: u32 = 40;
const INTERVAL: Duration = Duration::from_millis(25);

impl Redlock {
    /// The tasks of all groups.
    pub(crate) fn background(&self) -> &Arc<Background> {
        &self.inner.background
    }
}

impl Inner {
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
