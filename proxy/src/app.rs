//! The state that all requests share: the lock client, the limits, and the progress of a shutdown.
//!
//! Invariant: the key of a lock on the nodes contains the identity of its client, so clients of
//! different identities never share a lock.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use everlock::clock::Moment;
use everlock::internal::LONGEST_MAX_LEASE;
use everlock::internal::prelude::*;
use everlock::observer::{Event, Observer, Trace};
use everlock::operator::Readiness;
use everlock::{ConfigError, Redlock, Resource};
use everlock_http_api::Code;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::audit::AuditLog;
use crate::identity::{Authenticator, Identity, IdentityLimits, Storage, StorageLimit};
use crate::insights::Insights;
use crate::problem::Problem;
use crate::settings::{AuthMode, Limits, Settings};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::{EventObserver, log_overload};

/// Nodes in memory for development. A small cluster in production has as many.
const DEV_NODES: usize = 5;

/// Bounds the requests that only read locks, or that operators send. The others wait in their order.
pub(crate) struct Turns {
    /// Each takes the nodes as long as hundreds of locks.
    pub(crate) lists: Semaphore,
    pub(crate) reads: Semaphore,
    /// Revocations and releases by force.
    pub(crate) endings: Semaphore,
}

impl Turns {
    const fn new() -> Self {
        Self {
            lists: Semaphore::const_new(2),
            reads: Semaphore::const_new(64),
            endings: Semaphore::const_new(32),
        }
    }
}

/// The recorders of a proxy. Both are off by default.
#[derive(Clone, Default)]
pub struct Recorders {
    /// Counts requests and operations.
    pub metrics: Metrics,
    /// Records how locks are used.
    pub insights: Arc<Insights>,
}

/// The proxy, without a listener.
pub struct App {
    pub(crate) redlock: Redlock,
    pub(crate) limits: Limits,
    pub(crate) authenticator: Authenticator,
    pub(crate) identity_limits: IdentityLimits,
    pub(crate) storage: Storage,
    /// The time of the last health check of the nodes, and its result.
    pub(crate) checked: Mutex<Option<(Moment, Arc<[Readiness]>)>>,
    pub(crate) insights: Arc<Insights>,
    /// It is set before the first request, or never.
    pub(crate) audit: OnceLock<AuditLog>,
    /// One permit for each acquire in progress.
    waiters: Semaphore,
    pub(crate) turns: Turns,
    /// Requests in progress.
    pub(crate) requests: TaskTracker,
    /// Open connections.
    pub(crate) connections: TaskTracker,
    pub(crate) metrics: Metrics,
    /// Cancelled when the shutdown begins. The proxy is not ready any more, but serves all requests.
    pub(crate) leaving: CancellationToken,
    /// Cancelled when acquires may no longer wait.
    pub(crate) draining: CancellationToken,
    prefix: String,
}

impl App {
    /// Creates a proxy for locks whose keys begin with `prefix`.
    pub fn new(
        redlock: Redlock,
        prefix: &str,
        limits: Limits,
        authenticator: Authenticator,
        recorders: Recorders,
    ) -> Arc<Self> {
        let limit = StorageLimit::new(authenticator.max_stored, authenticator.has_keys(), &redlock);
        Arc::new(Self {
            metrics: recorders.metrics,
            insights: recorders.insights,
            storage: Storage::new(limit),
            authenticator,
            identity_limits: IdentityLimits::new(limits.identity_rate, limits.identity_max_waiters),
            checked: Mutex::default(),
            audit: OnceLock::new(),
            redlock,
            waiters: Semaphore::new(limits.max_waiters),
            turns: Turns::new(),
            limits,
            requests: TaskTracker::new(),
            connections: TaskTracker::new(),
            leaving: CancellationToken::new(),
            draining: CancellationToken::new(),
            prefix: prefix.to_owned(),
        })
    }

    /// The metrics in Prometheus's text format. `has_quorum` is the result of a health check of the nodes.
    pub(crate) fn metrics(&self, has_quorum: bool) -> String {
        let is_leaving = self.leaving.is_cancelled();
        let is_ready = !is_leaving && self.authenticator.is_ready() && has_quorum;
        let limits = &self.limits;
        let acquires = limits.max_waiters - self.waiters.available_permits();
        self.metrics.render(&[
            ("everlock_ready", is_ready.into(), "Whether /readyz returns 200."),
            ("everlock_draining", is_leaving.into(), "Whether the proxy is shutting down."),
            ("http_server_active_requests", self.requests.len(), "Requests in progress."),
            ("everlock_acquires_in_progress", acquires, "Acquires in progress."),
            (
                "everlock_acquires_limit",
                limits.max_waiters,
                "Acquires that may be in progress; further ones get status 429.",
            ),
            (
                "everlock_acquires_queued",
                self.redlock.queued_attempts(),
                "Acquires that wait for their turn on the nodes.",
            ),
            (
                "everlock_identity_stored_bytes",
                self.storage.most_bytes(self.redlock.now()),
                "The most that one identity has stored on each node through this proxy.",
            ),
            (
                "everlock_identity_stored_limit_bytes",
                self.storage.limit().unwrap_or(0),
                "What one identity may store; 0 without a limit.",
            ),
            ("everlock_connections", self.connections.len(), "Open connections to the API."),
            (
                "everlock_connections_limit",
                limits.max_connections,
                "Connections to the API that may be open.",
            ),
            (
                "everlock_undo_pending",
                self.redlock.pending_cleanups(),
                "Clean-up commands without a response of the node.",
            ),
        ])
    }

    /// Counts an acquire until the permit is dropped. Returns an error if too many are in progress.
    pub(crate) fn begin_acquire(&self) -> Result<SemaphorePermit<'_>, Problem> {
        self.count_acquires(1)
    }

    /// Counts the further keys of an acquire. One request alone always fits.
    pub(crate) fn more_keys(&self, keys: usize) -> Result<SemaphorePermit<'_>, Problem> {
        self.count_acquires(keys.min(self.limits.max_waiters.saturating_sub(1)))
    }

    fn count_acquires(&self, count: usize) -> Result<SemaphorePermit<'_>, Problem> {
        self.waiters.try_acquire_many(u32::try_from(count).unwrap_or(u32::MAX)).map_err(|_| {
            let most = self.limits.max_waiters;
            let message = format!(
                "overloaded: {most} acquires are in progress, which is the limit of this proxy: --max-waiters"
            );
self.note_overload(&message);
            Problem::new(Code::TooManyRequests, message)
        })
    }

    /// Counts and logs an acquire that a limit of this proxy has refused.
    pub(crate) fn note_overload(&self, reason: &str) {
        log_overload(reason);
        if let Some(metrics) = self.metrics.locks() {
            metrics.event(&Event::Overloaded);
        }
    }

    /// The longest lease that clients can request. The cluster's own maximum is not known until the first
    /// node responds.
    pub(crate) fn max_lease(&self) -> Duration {
        let known = self.redlock.max_lease().unwrap_or(LONGEST_MAX_LEASE);
        self.limits.max_lease.map_or(known, |most| most.min(known))
    }

    /// The beginning of the keys of all identities on the nodes.
    pub(crate) fn start_of_keys(&self) -> String {
        format!("{}:", self.prefix)
    }

    /// The key on the nodes. Clients choose only its last part. Prefix and identity contain no `:`, so
    /// no identity can use the keys of another one.
    pub(crate) fn resource(&self, identity: &Identity, key: &str) -> Resource {
        resource(&self.prefix, identity, key)
    }
}

/// Like [`App::resource`], for any prefix.
pub(crate) fn resource(prefix: &str, identity: &Identity, key: &str) -> Resource {
    let identity = identity.as_str();
    Resource::new(format!("{prefix}:{identity}:{key}"))
        .expect("prefix, identity and key are bounded, and the prefix has no '~'")
}

/// Passes the events of the library on to telemetry and insights.
struct Observers {
    events: EventObserver,
    insights: Arc<Insights>,
}

impl Observer for Observers {
    fn event(&self, event: &Event<'_>) {
        self.events.event(event);
        self.insights.node_event(event);
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        self.events.follow()
    }
}

/// Connects to the nodes, and passes their events to `recorders`. Nodes that don't respond cause no error. A
/// cluster that was never initialised does.
pub async fn connect(settings: &Settings, recorders: &Recorders) -> Result<Redlock, ConfigError> {
    // The prefix is empty, since each request passes the whole key, with the identity of its client.
    let mut builder = settings
        .nodes
        .builder()
        .stores_identities(settings.auth.mode != AuthMode::None)
        .observer(Arc::new(Observers {
            events: EventObserver::new(recorders.metrics.locks()),
            insights: Arc::clone(&recorders.insights),
        }))
        .node_timeout(settings.client.node_timeout)
        .drift_factor(settings.client.drift_factor);
    if let Some(max_lease) = settings.limits.max_lease {
        builder = builder.max_lease(max_lease);
    }
    if settings.dev {
        builder = builder.memory_nodes(DEV_NODES);
    }
    builder.connect().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    /// All strings of one to four of these characters.
    fn texts(alphabet: &[char]) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        let mut last = vec![String::new()];
        for _ in 0..4 {
            let longer = |text: &String| {
                let text = text.clone();
                alphabet.iter().map(move |next| format!("{text}{next}"))
            };
            last = last.iter().flat_map(longer).collect();
            all.extend(last.iter().cloned());
        }
        all
    }

    #[test]
    fn identities_share_no_keys_on_the_nodes() {
        let mut owners: HashMap<String, (String, String)> = HashMap::new();
        let identities = texts(&['a', '-', '_']);
        let keys = texts(&['a', ':', '~', '-']);
        for identity in identities.iter().filter_map(|name| Identity::new(name)) {
            for key in &keys {
                let resource = resource("P", &identity, key);
                let beside = [resource.queue_key(), resource.expiry_key()];
                let all = beside.into_iter().chain([resource.as_str().to_owned()]);
                let owner = (identity.as_str().to_owned(), key.clone());
                for name in all {
                    let first = name.split(':').next().unwrap_or_default();
                    assert!(
                        !["P~usage", "P~unreported", "P~revoked", "P~revoked-mark"]
                            .contains(&first)
                    );
                    let other = owners.insert(name.clone(), owner.clone());
                    assert_eq!(other, None, "{name} also belongs to {owner:?}");
                }
            }
        }
        assert!(owners.len() > 60_000, "{}", owners.len());
    }
}
