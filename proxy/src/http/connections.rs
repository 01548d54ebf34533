//! The requests of a listener, and the limit on its connections.
//!
//! [Some](most_extra) connections beyond the limit are accepted, so that health checks, extensions and
//! releases get a response while the proxy is busy. Other requests on them are refused until a connection
//! within the limit closes.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use everlock::clock::Moment;
use hyper::body::{Body, Bytes, Incoming};
use hyper::{Request, Response};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

/// The bounds of [`most_extra`].
pub(crate) const FEWEST_EXTRA: usize = 32;
const MOST_EXTRA: usize = 256;
/// So many connections beyond the limit are a crowd.
const CROWD: usize = 8;
/// The request of a holder may take this long to end before its connection is closed for a new one.
const HOLDER_TIME: Duration = Duration::from_secs(1);
/// Clients whose acquires are refused leave one in this many connections to others.
const SPARE_ONE_IN: usize = 12;

/// The connections beyond a limit that are open at once. Their share decides how fast a busy proxy empties its accept
/// queue. The oldest is closed for a new one, so that silent clients don't keep health checks out.
pub(crate) fn most_extra(limit: usize) -> usize {
    (limit / 6).clamp(FEWEST_EXTRA, MOST_EXTRA)
}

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
    most_extra: usize,
    /// Connections beyond the limit, the oldest first.
    extra: Mutex<VecDeque<Extra>>,
}

/// A connection that was beyond the limit when it was accepted.
#[derive(Debug)]
struct Extra {
    permit: Weak<ConnectionPermit>,
    task: JoinHandle<()>,
    /// Whether its task has run since, so that a request that had arrived was read.
    has_run: bool,
}

impl Extra {
    fn is_beyond_limit(&self) -> bool {
        self.permit.upgrade().is_some_and(|open| open.permit.get().is_none())
    }

    fn serves_holder(&self) -> bool {
        self.permit.upgrade().is_some_and(|open| Arc::strong_count(&open.holders) > 1)
    }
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
    /// Whether many connections were beyond the limit when it was accepted. While it is, too, it closes after a
    /// response. That makes room for the next ones much faster than closing the oldest does.
    pub(crate) is_in_crowd: bool,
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
            most_extra: most_extra(most),
            extra: Mutex::default(),
        }
    }

    fn extra(&self) -> MutexGuard<'_, VecDeque<Extra>> {
        let mut extra = self.extra.lock();
        extra.retain(Extra::is_beyond_limit);
        extra
    }

    /// Creates the permit of a connection that was just accepted.
    pub(crate) fn permit(&self) -> Arc<ConnectionPermit> {
        let permit = ConnectionPermit {
            permits: Arc::clone(&self.permits),
            permit: OnceLock::new(),
            spare: self.spare,
            holders: Arc::default(),
            is_in_crowd: self.extra().len() >= CROWD,
            refusals: Mutex::default(),
        };
        permit.is_within_limit();
        Arc::new(permit)
    }

    /// Registers the task that serves the connection with this permit. If there are too many extra
    /// connections, aborts the oldest one that serves no holder, and waits until it has closed, so that file
    /// descriptors don't run out.
    pub(crate) async fn served_by(&self, permit: Weak<ConnectionPermit>, task: JoinHandle<()>) {
        self.extra.lock().push_back(Extra { permit, task, has_run: false });
        let mut oldest = loop {
            {
                let mut extra = self.extra();
                if extra.len() <= self.most_extra {
                    return;
                }
                // The request of a connection that is among the newest may not have arrived yet.
                let index = extra
                    .iter()
                    .take(self.most_extra / 2)
                    .position(|it| !it.serves_holder())
                    .unwrap_or(0);
                if extra[index].has_run
                    && let Some(oldest) = extra.remove(index)
                {
                    break oldest;
                }
            }
            // A new task runs after all that are ready, and after a yield also after those whose sockets are.
            let _ = tokio::spawn(tokio::task::yield_now()).await;
            self.extra().iter_mut().for_each(|it| it.has_run = true);
        };
        // The response closes the connection.
        if oldest.serves_holder()
            && tokio::time::timeout(HOLDER_TIME, &mut oldest.task).await.is_ok()
        {
            return;
        }
        oldest.task.abort();
        // The only error is that the task was aborted.
        let _ = oldest.task.await;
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
