//! Configures a client.

mod connecting;
mod first_round;
#[cfg(feature = "test-util")]
mod simulated;
mod sources;
mod thread;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use derive_setters::Setters;

use self::sources::Source;
use self::thread::Placement;
use crate::clock::{Clock, SystemClock};
use crate::cluster::InitOptions;
use crate::config::{
    DEFAULT_GLOBAL_PREFIX, DEFAULT_IDENTITY, DEFAULT_NODE_TIMEOUT, NodeTls, Provider,
};
use crate::core::validity::DEFAULT_DRIFT_FACTOR;
use crate::entropy::{Entropy, SystemEntropy};
use crate::node::Node;
use crate::observer::Observer;

/// Configures a [`Redlock`](crate::Redlock). Every default is a named constant of [`crate::config`].
#[derive(derive_more::Debug, Setters)]
#[debug("RedlockBuilder")]
#[setters(strip_option)]
#[must_use]
#[allow(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct RedlockBuilder {
    #[setters(skip)]
    sources: Vec<Source>,
    /// The pools that open the connections of URLs, by the index of their source.
    #[setters(skip)]
    pools: HashMap<usize, deadpool_redis::Pool>,
    /// The certificates for nodes at `rediss://` URLs.
    node_tls: NodeTls,
    #[setters(skip)]
    credentials: Option<Provider>,
    /// Opens the connections of all URLs in a simulation.
    #[setters(skip)]
    network: Option<sources::Network>,
    /// The timeout for each node's response: [`MIN_NODE_TIMEOUT`](crate::config::MIN_NODE_TIMEOUT) to
    /// [`MAX_NODE_TIMEOUT`](crate::config::MAX_NODE_TIMEOUT).
    node_timeout: Duration,
    /// The fraction of each lease that is reserved for clock drift: 0 to 0.5.
    drift_factor: f64,
    /// How long an acquire request retries without a quorum before it fails, within its wait. By default for a second,
    /// or for one pause of nodes that have lost data. With `?init=` in the URL, the default is the sum of both.
    ///
    /// If it is set, a single try also retries for that long, and `connect` waits while an address leads to a replica.
    patience: Option<Duration>,
    /// A maximum lease for this client, below that of the cluster.
    max_lease: Option<Duration>,
    /// Whether evictions are ignored, although one can give a lock to a second holder. By default, a server with a
    /// `volatile-` policy is rebuilt after each eviction, or waits. Those with an `allkeys-` policy need `?init=` in
    /// the URL, and format 2 needs `noeviction`.
    allow_eviction: bool,
    #[setters(skip)]
    stores_identities: bool,
    /// States that no client can write to the old primary of a single node after a failover, as `?failover=fenced` does
    /// in a URL. Only then, or with Sentinels, holders keep their locks through a failover. If the statement is wrong,
    /// a lock can get a second holder. It has no effect in a Redis Cluster.
    fenced_failover: bool,
    /// Whether the URLs in the configuration of a Redis Cluster have parameters for a single server.
    #[setters(skip)]
    has_ignored_parameters: bool,
    /// The first segment of all keys on the nodes, by default [`DEFAULT_GLOBAL_PREFIX`].
    ///
    /// The lock `orders:42` has the key `<global prefix>:<identity>:orders:42`, also for the HTTP API, the
    /// command line and the TypeScript SDK. With an empty prefix, the key is the name itself, without the
    /// identity. Use that for locks that are shared with other Redlock clients.
    #[setters(into)]
    global_prefix: String,
    /// The second segment of all keys on the nodes, by default [`DEFAULT_IDENTITY`]. The HTTP API uses the
    /// identity of the caller's API key.
    #[setters(into)]
    identity: String,
    /// Whether guards without a note get one that names this process, such as `web-1 pid 4242`. Lists and
    /// [`status`](crate::Redlock::status) show it.
    ///
    /// By default, those of the [handles](crate::sync) do. `true` adds those of [`lock`](crate::Redlock::lock), `lock_all`
    /// and `with_lock`, whose owner id is a bare UUID otherwise. An owner id of your own never changes.
    process_note: Option<bool>,
    /// How `connect` initialises new nodes, if it does.
    #[setters(skip)]
    initialise: Option<InitOptions>,
    #[setters(skip)]
    clock: Arc<dyn Clock>,
    #[setters(skip)]
    has_own_clock: bool,
    #[setters(skip)]
    placement: Placement,
    /// The source of random numbers, for tests.
    entropy: Arc<dyn Entropy>,
    /// Receives events.
    observer: Option<Arc<dyn Observer>>,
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
            has_ignored_parameters: false,
            global_prefix: DEFAULT_GLOBAL_PREFIX.to_owned(),
            identity: DEFAULT_IDENTITY.to_owned(),
            initialise: None,
            clock: Arc::new(SystemClock),
            has_own_clock: false,
            placement: Placement::Automatic,
            entropy: Arc::new(SystemEntropy),
            observer: None,
        }
    }
}

impl RedlockBuilder {
    /// Adds other implementations of [`Node`].
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = Arc<dyn Node>>) -> Self {
        self.sources.extend(nodes.into_iter().map(Source::Ready));
        self
    }

    /// Adds nodes in this process's memory, for development and tests. `connect` initialises them. Other
    /// processes can't use them.
    ///
    /// If all nodes are in memory, they and the client follow the time of the runtime that calls `connect`. So a test can
    /// pause that time.
    pub fn memory_nodes(mut self, count: usize) -> Self {
        self.sources.extend((0..count).map(|_| Source::Memory));
        self
    }

    /// The source of time, for tests.
    pub fn clock(self, value: Arc<dyn Clock>) -> Self {
        Self { clock: value, has_own_clock: true, ..self }
    }

    /// States that no work of the application runs in the client's runtime, so that it needs no watchdog thread. This is
    /// for the Python package, and not part of the stable interface.
    #[doc(hidden)]
    pub const fn in_own_runtime(mut self) -> Self {
        self.placement = Placement::OwnRuntime;
        self
    }

    /// Runs connections and renewals in the runtime that calls `connect`, instead of on
    /// [the library's thread](crate#runtimes-and-blocking-work). That saves some CPU, but locks are lost if the tasks of
    /// that runtime keep waiting for about as long as the node timeout.
    pub const fn in_current_runtime(mut self) -> Self {
        self.placement = Placement::CurrentRuntime;
        self
    }

    /// Makes `connect` initialise new nodes, as `everlock cluster init` does. `max_lease` must be the maximum lease
    /// of an initialised cluster. `None` accepts any, and sets five minutes for a new cluster.
    ///
    /// This suits tests and development. If all nodes have lost their data, the next start makes them grant locks
    /// that are still held. [`initialise_with`](Self::initialise_with) and [`InitOptions::unattended`] prevent that.
    pub const fn initialise(self, max_lease: Option<Duration>) -> Self {
        self.initialise_with(InitOptions::with_max_lease(max_lease))
    }

    /// Like [`initialise`](Self::initialise), with more options.
    pub const fn initialise_with(mut self, options: InitOptions) -> Self {
        self.initialise = Some(options);
        self
    }
}
