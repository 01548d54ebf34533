//! The requests of a listener, and the limit on its connections.
//!
//! Up to [`MAX_EXTRA`] connections beyond the limit are accepted, so that health checks, extensions and
//! releases get a response while the proxy is busy. Other requests on them are refused until a connection
//! within the limit closes.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use everlock::clock::Moment;
use hyper::body::{Body, Bytes, Incoming};
use hyper::{Request, Response};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

/// Connections beyond the limit that are open at once. The oldest is closed for a new one, so that
/// silent clients don't keep health checks out.
pub(crate) const MAX_EXTRA: usize = 32;
/// The request of a holder may take this long to end before its connection is closed for a new one.
const HOLDER_TIME: Duration = Duration::from_secs(1);
/// Clients whose acquires are refused leave one in this many connections to others.
const SPARE_ONE_IN: usize = 12;

/// Responds to the requests of a listener.
pub(crate) trait Service: Send + Sync + 'static {
    /// The body of a response.
    type Body: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static;

    /// `permit` is that of the connection. If the future is dropped, the client has disconnected. Then the
    /// request is cancelled, and a lock that it acquired is released.
    fn serve(
        &self,
        request: Request<Incoming>,
        tls: bool,
        permit: &ConnectionPermit,
    ) -> impl Future<Output = Response<Self::Body>> + Send;
}

/// Counts a listener's connections.
#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    permits: Arc<Semaphore>,
    spare: usize,
    /// Connections beyond the limit, the oldest first.
    extra: Mutex<VecDeque<(Weak<ConnectionPermit>, JoinHandle<()>)>>,
}

/// Held by a connection for as long as it is open.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    permits: Arc<Semaphore>,
    /// Empty while the connection is beyond the limit.
    permit: OnceLock<OwnedSemaphorePermit>,
    /// Connections are scarce if no more than this many are free.
    spare: usize,
    /// Cloned by each extension or release in progress, while the connection is beyond the limit.
    holders: Arc<()>,
    pub(crate) refusals: Mutex<Refusals>,
}

/// The acquires of one connection that were refused for overload.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    pub(crate) last: Option<Moment>,
    /// When the client has last asked again too soon.
    pub(crate) ignored_at: Option<Moment>,
}

impl ConnectionLimit {
    pub(crate) fn new(most: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(most)),
            spare: most / SPARE_ONE_IN,
            extra: Mutex::default(),
        }
    }

    /// Creates the permit of a connection that was just accepted.
    pub(crate) fn permit(&self) -> Arc<ConnectionPermit> {
        let permit = ConnectionPermit {
            permits: Arc::clone(&self.permits),
            permit: OnceLock::new(),
            spare: self.spare,
            holders: Arc::default(),
            refusals: Mutex::default(),
        };
        permit.is_within_limit();
        Arc::new(permit)
    }

    /// Registers the task that serves the connection with this permit. If there are too many extra
    /// connections, aborts the oldest one that serves no holder, and waits until it has closed, so that file
    /// descriptors don't run out.
    pub(crate) async fn served_by(&self, permit: Weak<ConnectionPermit>, task: JoinHandle<()>) {
        let is_extra = |permit: &Weak<ConnectionPermit>| {
            let open = permit.upgrade();
            open.is_some_and(|permit| permit.permit.get().is_none())
        };
        if !is_extra(&permit) {
            return;
        }
        let oldest = {
            let mut extra = self.extra.lock();
            extra.retain(|(permit, _)| is_extra(permit));
            let is_unused = |open: Arc<ConnectionPermit>| Arc::strong_count(&open.holders) == 1;
            // The request of a connection that is among the newest may not have arrived yet.
            let mut older = extra.iter().take(MAX_EXTRA / 2);
            let unused = older.position(|(permit, _)| permit.upgrade().is_none_or(is_unused));
            extra.push_back((permit, task));
            (extra.len() > MAX_EXTRA).then(|| (extra.remove(unused.unwrap_or(0)), unused.is_none()))
        };
        if let Some((Some((_, mut task)), serves_holder)) = oldest {
            // The response closes the connection.
            if serves_holder && tokio::time::timeout(HOLDER_TIME, &mut task).await.is_ok() {
                return;
            }
            task.abort();
            // The only error is that the task was aborted.
            let _ = task.await;
        }
    }
}

impl ConnectionPermit {
    /// Whether few more connections can be opened.
    pub(crate) fn are_scarce(&self) -> bool {
        self.permits.available_permits() <= self.spare
    }

    /// Keeps a connection beyond the limit open until the result is dropped. `None` if it is within the limit.
    pub(crate) fn keep_open(&self) -> Option<Arc<()>> {
        (!self.is_within_limit()).then(|| Arc::clone(&self.holders))
    }

    /// Whether the connection is within the limit. An extra connection takes a permit as soon as one is
    /// free.
    pub(crate) fn is_within_limit(&self) -> bool {
        if self.permit.get().is_some() {
            return true;
        }
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        // Another request on the same connection may have set the permit first. Then this one is dropped.
        permit.is_ok_and(|permit| {
            let _ = self.permit.set(permit);
            true
        })
    }
}
