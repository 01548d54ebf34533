//! Lets all nodes of a Redis Cluster share the result of one request.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::clock::{Clock, Moment};
use crate::node::redis::dns::{DnsDelay, DnsWait, POLL_INTERVAL};
use crate::protocol::vote::Fault;

/// The last result of a request, and when that request began.
pub(super) struct Recent<T> {
    clock: Arc<dyn Clock>,
    last: Mutex<Option<(Moment, Result<T, Fault>)>>,
    /// That of the request which is running.
    dns: DnsDelay,
}

impl<T: Clone> Recent<T> {
    pub(super) fn new(clock: &Arc<dyn Clock>) -> Self {
        Self { clock: Arc::clone(clock), last: Mutex::default(), dns: DnsDelay::default() }
    }

    /// The result of a request that began at most `age` before this call. It makes the `request` if there is none.
    /// If the future is dropped, the next caller makes its own.
    pub(super) async fn get(
        &self,
        age: Duration,
        request: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let called = self.clock.now();
        let mut turn = std::pin::pin!(self.last.lock());
        let mut last = loop {
            // While another caller's request waits for DNS, so does this caller.
            let _wait = self.dns.is_running().then(DnsWait::begin);
            if let Ok(last) = tokio::time::timeout(POLL_INTERVAL, &mut turn).await {
                break last;
            }
        };
        if let Some((_, result)) = last.as_ref().filter(|(began, _)| called < *began + age) {
            return result.clone();
        }
        let began = self.clock.now();
        let result = self.dns.measure(request).await;
        *last = Some((began, result.clone()));
        result
    }
}
