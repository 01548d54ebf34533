//! Configures a client.

// The documentation shows the groups of methods in the order of these modules.
mod sources;

mod connecting;

mod settings;

mod without_runtime;

mod hidden;
#[cfg(feature = "test-util")]
mod simulated;
mod thread;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use self::sources::NodeSource;
use self::thread::RuntimeChoice;
use crate::clock::{Clock, SystemClock};
use crate::cluster::InitOptions;
use crate::config::scope::GivenScope;
use crate::config::{DEFAULT_NODE_TIMEOUT, NodeTls, Provider};
use crate::entropy::{Entropy, SystemEntropy};
use crate::observe::lock_events::OnEvent;
use crate::observer::Observer;
use crate::protocol::validity::DEFAULT_DRIFT_FACTOR;

/// Configures a [`Redlock`](crate::Redlock). Most programs need only [`node_urls`](Self::node_urls) and
/// [`connect`](Self::connect).
#[derive(derive_more::Debug)]
#[debug("RedlockBuilder")]
#[must_use]
#[allow(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct RedlockBuilder {
    sources: Vec<NodeSource>,
    /// The pools that open the connections of URLs, by the index of their source.
    pools: HashMap<usize, deadpool_redis::Pool>,
    node_tls: NodeTls,
    credentials: Option<Provider>,
    /// Opens the connections of all URLs in a simulation.
    network: Option<sources::Network>,
    node_timeout: Duration,
    drift_factor: f64,
    patience: Option<Duration>,
    max_lease: Option<Duration>,
    allow_eviction: bool,
    stores_identities: bool,
    fenced_failover: bool,
    /// The warning if the URLs in a configuration of deadpool-redis have parameters that it does not pass on.
    ignored_parameters: Option<&'static str>,
    scope: GivenScope,
    process_note: Option<bool>,
    /// How `connect` initialises new nodes, if it does.
    initialise: Option<InitOptions>,
    clock: Arc<dyn Clock>,
    has_own_clock: bool,
    placement: RuntimeChoice,
    entropy: Arc<dyn Entropy>,
    observer: Option<Arc<dyn Observer>>,
    on_event: Option<OnEvent>,
}

impl Default for RedlockBuilder {
    fn default() -> Self {
        Self {
            sources: Vec::new(),
            pools: HashMap::new(),
            process_note: None,
            node_tls: NodeTls::default(),
            credentials: None,
            network: None,
            node_timeout: DEFAULT_NODE_TIMEOUT,
            drift_factor: DEFAULT_DRIFT_FACTOR,
            patience: None,
            max_lease: None,
            allow_eviction: false,
            stores_identities: false,
            fenced_failover: false,
            ignored_parameters: None,
            scope: GivenScope::default(),
            initialise: None,
            clock: Arc::new(SystemClock),
            has_own_clock: false,
            placement: RuntimeChoice::Automatic,
            entropy: Arc::new(SystemEntropy),
            observer: None,
            on_event: None,
        }
    }
}
