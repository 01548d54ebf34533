//! The builder's options that are not about the way to a Redis node, in the groups that the documentation shows.

use std::sync::Arc;
use std::time::Duration;

use super::RedlockBuilder;
use super::sources::NodeSource;
use super::thread::RuntimeChoice;
use crate::clock::Clock;
use crate::cluster::InitOptions;
use crate::entropy::Entropy;
use crate::node::Node;
use crate::observe::lock_events::LockEvent;
use crate::observer::Observer;

/// # The names of keys and owners
impl RedlockBuilder {
    /// The first segment of all keys on the nodes, by default
    /// `Evermind`.
    ///
    /// The lock `orders:42` has the key `<global prefix>:<identity>:orders:42`, also for the HTTP API, the
    /// command line and the TypeScript SDK. With an empty prefix, the key is the name itself, without the
    /// identity. Use that for locks that are shared with other Redlock clients.
    ///
    /// If the variable `EVERLOCK_GLOBAL_PREFIX` has another value than the default, `connect` fails without this call.
    pub fn global_prefix(mut self, value: impl Into<String>) -> Self {
        self.scope.global_prefix = Some(value.into());
        self
    }

    /// The second segment of all keys on the nodes, by default `anonymous`.
    /// The HTTP API uses the identity of the caller's API key. `?identity=` in a URL has the same effect.
    ///
    /// Without either, `connect` fails if `EVERLOCK_API_KEY` is set, or if a proxy on the same nodes requires API keys.
    pub fn identity(mut self, value: impl Into<String>) -> Self {
        self.scope.identity = Some(value.into());
        self
    }

    /// Puts this text and a colon before each name, as `EVERLOCK_PREFIX` does for the command. An empty prefix is none.
    ///
    /// If that variable is set, `connect` fails without this call. It also refuses a prefix of more than 510 bytes, or
    /// with white space at an end, in quotes or with a `#` comment.
    pub fn prefix(mut self, value: impl Into<String>) -> Self {
        self.scope.prefix = Some(value.into());
        self
    }

    /// Whether guards without a note get one that names this process, such as `web-1 pid 4242`. Lists and
    /// [`status`](crate::Redlock::status) show it.
    ///
    /// By default, those of the [handles](crate::sync) do. `true` adds those of [`lock`](crate::Redlock::lock), `lock_all`
    /// and `with_lock`, whose owner id is a bare UUID otherwise. An owner id of your own never changes.
    pub fn process_note(mut self, value: bool) -> Self {
        self.process_note = Some(value);
        self
    }
}

/// # Timeouts and limits
impl RedlockBuilder {
    /// The timeout for each node's response: 1 ms to 30 s, by default 300 ms.
    pub fn node_timeout(mut self, value: Duration) -> Self {
        self.node_timeout = value;
        self
    }

    /// How long an acquire request retries without a quorum before it fails, within its wait. By default for a second,
    /// and then for one pause of nodes that have lost data. With `?init=` in the URL, that second grows by the first pause.
    ///
    /// If it is set, a single try also retries for that long, and `connect` waits while an address leads to a replica.
    pub fn patience(mut self, value: Duration) -> Self {
        self.patience = Some(value);
        self
    }

    /// A maximum lease for this client, below that of the cluster.
    pub fn max_lease(mut self, value: Duration) -> Self {
        self.max_lease = Some(value);
        self
    }

    /// The fraction of each lease that is reserved for clock drift: 0 to 0.5, by default 0.01.
    pub fn drift_factor(mut self, value: f64) -> Self {
        self.drift_factor = value;
        self
    }
}

/// # New nodes, evictions and failovers
impl RedlockBuilder {
    /// Makes `connect` initialise new nodes, as `everlock cluster init` does. `max_lease` must be the maximum lease
    /// of an initialised cluster. `None` accepts any, and sets five minutes for a new cluster.
    ///
    /// New nodes look like ones that have lost their data, so they begin with the pause. Tests skip it with
    /// [`initialise_with`](Self::initialise_with) and [`InitOptions::new_servers`].
    pub const fn initialise(self, max_lease: Option<Duration>) -> Self {
        self.initialise_with(InitOptions::with_max_lease(max_lease))
    }

    /// Like [`initialise`](Self::initialise), with more options.
    pub const fn initialise_with(mut self, options: InitOptions) -> Self {
        self.initialise = Some(options);
        self
    }

    /// Whether evictions are ignored, although one can give a lock to a second holder. By default, a server with a
    /// `volatile-` policy is rebuilt after each eviction, or waits. Those with an `allkeys-` policy need `?init=` in
    /// the URL.
    pub fn allow_eviction(mut self, value: bool) -> Self {
        self.allow_eviction = value;
        self
    }

    /// States that no client can write to an old server once its successor takes writes, as `?failover=fenced` does in a
    /// URL. Only then, or with Sentinels, holders on a single node keep their locks through a failover, and the pause need
    /// not outlast stale DNS. If the statement is wrong, a lock can get a second holder. It has no effect in a Redis Cluster.
    pub fn fenced_failover(mut self, value: bool) -> Self {
        self.fenced_failover = value;
        self
    }
}

/// # Events and the runtime
impl RedlockBuilder {
    /// Calls `hook` after each wait for a guard, and after each hold, with the same events as in the other languages.
    ///
    /// It runs in the caller's task: when the wait ends, and when the guard is released or dropped. So a span gets the
    /// caller's context, and a hook that blocks does not delay the renewals on
    /// [the library's thread](crate#runtimes-and-blocking-work). Its panic is caught. A wait that is cancelled has no
    /// event, and neither have conversions, [leases](crate::Redlock::lease) and locks without a guard.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// let builder = everlock::Redlock::builder().on_event(|event| {
    ///     println!("{:?} is {} after {:?}", event.name, event.kind, event.duration);
    /// });
    /// # builder.memory_nodes(1).connect().await?.mutex("import").lock().await?.release().await
    /// # }
    /// ```
    pub fn on_event(mut self, hook: impl Fn(&LockEvent<'_>) + Send + Sync + 'static) -> Self {
        self.on_event = Some(Arc::new(hook));
        self
    }

    /// Receives the events of the client's inner workings and of its nodes.
    pub fn observer(mut self, value: Arc<dyn Observer>) -> Self {
        self.observer = Some(value);
        self
    }

    /// Runs connections and renewals in the runtime that calls `connect`, instead of on
    /// [the library's thread](crate#runtimes-and-blocking-work). That saves some CPU, but locks are lost if the tasks of
    /// that runtime keep waiting for about as long as the node timeout.
    pub const fn in_current_runtime(mut self) -> Self {
        self.placement = RuntimeChoice::CurrentRuntime;
        self
    }
}

/// # Tests and custom nodes
impl RedlockBuilder {
    /// Adds nodes in this process's memory, for development and tests. `connect` initialises them. Other
    /// processes can't use them.
    ///
    /// If all nodes are in memory, they and the client follow the time of the runtime that calls `connect`. So a test can
    /// pause that time.
    pub fn memory_nodes(mut self, count: usize) -> Self {
        self.sources.extend((0..count).map(|_| NodeSource::Memory));
        self
    }

    /// Adds other implementations of [`Node`].
    pub(crate) fn nodes(mut self, nodes: impl IntoIterator<Item = Arc<dyn Node>>) -> Self {
        self.sources.extend(nodes.into_iter().map(NodeSource::Ready));
        self
    }

    /// The source of time, for tests.
    pub fn clock(self, value: Arc<dyn Clock>) -> Self {
        Self { clock: value, has_own_clock: true, ..self }
    }

    /// The source of random numbers, for tests.
    pub(crate) fn entropy(mut self, value: Arc<dyn Entropy>) -> Self {
        self.entropy = value;
        self
    }
}
