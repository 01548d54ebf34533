//! A client that connects at its first request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::DEFAULT_NODE_TIMEOUT;
use everlock::internal::prelude::*;
use everlock::observer::Observer;
use everlock::{ConfigError, Redlock};
use tokio::sync::OnceCell;

use crate::credentials::{Ask, Callback, Warn};
use crate::settings::ClientSettings;

const RECONNECT_EVERY: Duration = Duration::from_millis(250);
/// How long the end of a client waits for its releases, and then for its rebuilds.
const DRAIN_WITHIN: Duration = Duration::from_secs(2);

/// A client in one process. Its asynchronous methods must run on the library's thread.
pub struct Connection {
    settings: Arc<ClientSettings>,
    has_started: Arc<AtomicBool>,
    observer: Arc<dyn Observer>,
    warn: Warn,
    callback: Option<Arc<Callback>>,
    redlock: OnceCell<Redlock>,
}

impl Connection {
    /// `has_started` is set when it has connected. Another client with that flag goes on like one that has lost its
    /// connections. `warn` gets the warnings about the settings.
    pub fn new(
        settings: Arc<ClientSettings>,
        has_started: Arc<AtomicBool>,
        observer: Arc<dyn Observer>,
        warn: impl Fn(&str) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Self::asking(settings, has_started, observer, warn, None)
    }

    /// Like [`new`](Self::new), for a client that may `ask` a callback for its credentials.
    pub fn asking(
        settings: Arc<ClientSettings>,
        has_started: Arc<AtomicBool>,
        observer: Arc<dyn Observer>,
        warn: impl Fn(&str) + Send + Sync + 'static,
        ask: Option<Ask>,
    ) -> Arc<Self> {
        let warn: Warn = Arc::new(warn);
        let node_timeout = settings.node_timeout.unwrap_or(DEFAULT_NODE_TIMEOUT);
        let callback = ask.map(|ask| Callback::new(ask, Arc::clone(&warn), node_timeout));
        Arc::new(Self { settings, has_started, observer, warn, callback, redlock: OnceCell::new() })
    }

    /// How long a request with this wait tries to reach a Redis Cluster. One that tries once has the whole patience.
    pub fn patience_for(&self, wait: Duration) -> Duration {
        let patience = self.settings.patience.unwrap_or_default();
        if wait.is_zero() { patience } else { patience.min(wait) }
    }

    /// The maximum lease, if the client has connected and knows it.
    pub fn max_lease(&self) -> Option<Duration> {
        self.redlock.get()?.max_lease()
    }

    /// Connects, unless it has done so before. While a Redis Cluster is out of reach, it tries `within` this time.
    ///
    /// # Panics
    ///
    /// If the task that connects has panicked.
    pub async fn redlock(self: &Arc<Self>, within: Duration) -> Result<&Redlock, ConfigError> {
        let mut began = None;
        loop {
            if let Some(redlock) = self.redlock.get() {
                return Ok(redlock);
            }
            let began = *began.get_or_insert_with(|| SystemClock.now());
            // A task of its own goes on if the request is cancelled, so the next one need not begin again.
            let task = tokio::spawn(Arc::clone(self).connect_once());
            match task.await.expect("connecting does not panic") {
                Err(ConfigError::Unreachable { .. })
                    if SystemClock.now().saturating_since(began) < within =>
                {
                    tokio::time::sleep(RECONNECT_EVERY).await;
                }
                connected => connected?,
            }
        }
    }

    /// Waits until the nodes have executed the releases in the background.
    pub async fn settle(&self) {
        if let Some(redlock) = self.redlock.get() {
            redlock.drained(DRAIN_WITHIN).await;
        }
    }

    /// Finishes all work in the background, before the client ends.
    pub async fn drain(&self) {
        self.settle().await;
        if let Some(redlock) = self.redlock.get() {
            redlock.finish_rebuilds(DRAIN_WITHIN).await;
        }
    }

    async fn connect_once(self: Arc<Self>) -> Result<(), ConfigError> {
        self.redlock.get_or_try_init(|| Box::pin(self.connect())).await.map(drop)
    }

    async fn connect(&self) -> Result<Redlock, ConfigError> {
        let mut builder = self.settings.builder().observer(Arc::clone(&self.observer));
        if let Some(callback) = self.callback.clone() {
            builder = builder.node_credentials(move |node| Arc::clone(&callback).provide(node));
        }
        let builder = builder.continues(self.has_started.load(Ordering::Relaxed));
        let redlock = builder.connect().await.map_err(|error| self.settings.explain(error))?;
        self.has_started.store(true, Ordering::Relaxed);
        for warning in redlock.warnings() {
            (self.warn)(&warning);
        }
        Ok(redlock)
    }
}
