//! Lets all nodes of a Redis Cluster share the result of one request.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::clock::{Clock, Moment};
use crate::core::vote::Fault;

/// The last result of a request, and when that request began.
pub(super) struct Recent<T> {
    clock: Arc<dyn Clock>,
    last: Mutex<Option<(Moment, Result<T, Fault>)>>,
}

impl<T: Clone> Recent<T> {
    pub(super) fn new(clock: &Arc<dyn Clock>) -> Self {
        Self { clock: Arc::clone(clock), last: Mutex::default() }
    }

    /// The result of a request that began at most `age` before this call. It makes the `request` if there is none.
    /// If the future is dropped, the next caller makes its own.
    pub(super) async fn get(
        &self,
        age: Duration,
        request: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let called = self.clock.now();
        let mut last = self.last.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(began, _)| called < *began + age) {
            return result.clone();
        }
        let began = self.clock.now();
        let result = request.await;
        *last = Some((began, result.clone()));
        result
    }
}
