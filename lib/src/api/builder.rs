//! The [`RedlockBuilder`], which configures a client and connects it.
//!
//! The options come first, in the groups that the documentation shows. Connecting then chooses the client's runtime,
//! opens its nodes, and waits until they can be used.

use std::collections::HashMap;
use std::fmt::Display;
#[cfg(feature = "test-util")]
use std::io;
#[cfg(feature = "test-util")]
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "test-util")]
use futures_util::future::FutureExt;
use futures_util::future::join_all;
use redis::aio::MultiplexedConnection;
#[cfg(feature = "test-util")]
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult};
#[cfg(feature = "test-util")]
use tokio::io::DuplexStream;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::api::{Redlock, blocking};
use crate::client::Client;
use crate::client::group::Group;
use crate::clock::{Clock, RuntimeClock, SystemClock};
use crate::cluster::{
    Cluster, InitOptions, Maintenance, OpenedNodes, Opener, SlotGroups, agree_on_lease, init_group,
    rejoin,
};
use crate::config::scope::{GivenScope, Spelling};
use crate::config::{
    Credentials, DEFAULT_NODE_TIMEOUT, DEFAULT_PATIENCE, MAX_NODE_TIMEOUT, MIN_NODE_TIMEOUT,
    Namespace, NodeTls, ProcessNote, Provider, Settings,
};
use crate::entropy::{Entropy, SystemEntropy, check_process};
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::Node;
use crate::node::memory::MemoryNode;
#[cfg(feature = "test-util")]
use crate::node::redis::codec::fault_of_connect;
use crate::node::redis::{
    Asker, ClientCertificates, Connect, Endpoint, HashSlots, Located, RedisNode, Target,
    check_certificates, from_function,
};
#[cfg(feature = "test-util")]
use crate::node::redis::{Link, Listener};
use crate::observe::lock_events::{LockEvent, OnEvent};
use crate::observe::observer::contained;
use crate::observer::Observer;
use crate::protocol::members::init::{Init, PrefixMistake};
#[cfg(feature = "test-util")]
use crate::protocol::members::succession::Place;
use crate::protocol::validity::{
    DEFAULT_DRIFT_FACTOR, DEFAULT_DRIFT_MARGIN, Drift, MAX_DRIFT_FACTOR,
};
use crate::protocol::vote::majority;
use crate::runtime::application::Application;
use crate::runtime::movable::MovableTasks;
use crate::runtime::thread::{block_on, call_provider, shared_runtime};
use crate::runtime::{Background, Runner, Scope};

#[cfg(feature = "sentinel")]
const IGNORED_BY_SENTINELS: &str = "failover=fenced, stale, aof, replica, init and pause have no effect in the URL of a Sentinel: \
    to use them, replace `node_sentinel_config` by `node_urls` with a redis+sentinel:// URL";
#[cfg(feature = "cluster")]
const IGNORED_BY_CLUSTER: &str = "failover=fenced, stale, aof, init and pause have no effect in the configuration of a \
    Redis Cluster: remove them from its URLs. `everlock cluster init` sets the limits of a Redis Cluster, and stale needs \
    `node_urls` with a redis+cluster:// URL";

/// `connect` waits for the nodes beyond a quorum for as long as the quorum took, plus this time.
const EXTRA_TIME: Duration = Duration::from_millis(100);
/// The time between two checks while an address leads to a replica.
const FAILOVER_INTERVAL: Duration = Duration::from_millis(250);

const IGNORED_FENCE: &str = "failover=fenced has no effect in a Redis Cluster: remove it. Holders keep their \
    locks through a failover only if the Redis Cluster was initialised with at least three primaries";
const IGNORED_OPTION: &str = "fenced_failover has no effect in a Redis Cluster: remove it. Holders keep their \
    locks through a failover only if the Redis Cluster was initialised with at least three primaries";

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
    network: Option<Network>,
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

/// # Redis nodes
impl RedlockBuilder {
    /// Adds Redis nodes by URL.
    ///
    /// | URL | node |
    /// |---|---|
    /// | `redis://[user:password@]host[:6379][/db]` | a server |
    /// | `redis+unix:///path[?db=&user=&pass=]` | a server at a Unix socket |
    /// | `redis+sentinel://[user:password@]host[:26379],…/NAME[/db]` | the primary that these Sentinels monitor as `NAME` |
    /// | `redis+cluster://[user:password@]host[:6379],…` | a Redis Cluster, which must be the only node |
    ///
    /// `rediss` in the place of `redis` selects TLS; see [`NodeTls`]. `valkey` and `valkeys` mean the same.
    /// Special characters are percent-encoded.
    ///
    /// | parameter | meaning |
    /// |---|---|
    /// | `prefix=app:` | All keys begin with this text, also everlock's own. At most 64 printable ASCII characters. |
    /// | `identity=shop` | See [`identity`](Self::identity). |
    /// | `init=30s` | A single server needs no `cluster init`. If it is empty, it gets this maximum lease, and grants locks after a pause. |
    /// | `init=test` | The same without any pause, so a restart can give a lock a second holder. |
    /// | `init=30s&pause=5s` | The pause after a restart or a failover takes only 5 s. A holder that does not reach the server in that time can get a second holder. |
    /// | `failover=fenced` | See [`fenced_failover`](Self::fenced_failover). |
    /// | `stale=45s` | For how long DNS or a load balancer may lead clients to an old server; by default 150 s. The pause after a failover is longer by this time. |
    /// | `aof=trusted` | A restart of a server that syncs every write is no loss of data. A start from an old copy of its disk can then give a lock a second holder. |
    /// | `replica=unchecked` | Accepts a server that shows a replica but no replication id, although its failover may go unnoticed. |
    /// | `pause=0s` | Accepts a single server whose recovery wait is zero, so a loss of data can give a lock a second holder. |
    /// | `protocol=resp2` | RESP3 is not tried. Without it, the client changes to RESP2 if a server refuses RESP3. |
    /// | `db=`, `username=`, `password=` | The same as the path and the login. |
    /// | `ssl_ca_certs=`, `ssl_certfile=`, `ssl_keyfile=` | The paths of PEM files, in place of [`NodeTls`]. They are read again for each new connection. |
    /// | `sentinel_username=`, `sentinel_password=` | The login for the Sentinels. They never get that of the primary. |
    /// | `sentinel_tls=true` or `false` | Whether the Sentinels have TLS, if they differ from the primary. |
    pub fn node_urls<U: Into<String>>(mut self, urls: impl IntoIterator<Item = U>) -> Self {
        self.sources
            .extend(urls.into_iter().map(|url| NodeSource::Target(Target::parse(&url.into()))));
        self
    }

    /// The certificates for nodes at `rediss://` URLs.
    pub fn node_tls(mut self, value: NodeTls) -> Self {
        self.node_tls = value;
        self
    }

    /// Reads the nodes' password from this file, so that it can change while the client runs.
    ///
    /// The file has one line. Otherwise this is like [`node_credentials`](Self::node_credentials), which it replaces.
    pub fn node_password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials = Some(Provider::PasswordFile(path.into()));
        self
    }

    /// Gets the credentials of each node from this function, such as the short-lived tokens of a cloud service.
    ///
    /// It is called for each new connection, and every five seconds for each node. If the credentials have changed,
    /// open connections log in again. So it should keep a token until that is about to expire. A call may take up to
    /// 30 s. Its errors are logged, so they must not contain secrets.
    ///
    /// It is not used for URLs with a password, for Sentinels, or for an application's pools and connections.
    ///
    /// ```
    /// # async fn cached_token(_: &str) -> std::io::Result<String> { Ok(String::new()) }
    /// use everlock::{Credentials, Redlock};
    ///
    /// let builder = Redlock::builder().node_urls(["rediss://cache.example.com"]);
    /// let builder = builder.node_credentials(async |node| {
    ///     let token = cached_token(node.as_str()).await?;
    ///     Ok::<_, std::io::Error>(Credentials::password(token).user("locker"))
    /// });
    /// ```
    pub fn node_credentials<F, E>(
        mut self,
        provide: impl Fn(NodeId) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Display,
    {
        self.credentials = Some(Provider::function(provide));
        self
    }

    /// Adds the Redis node of this configuration, as its URL would. The settings of the pool are not used.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use everlock::Redlock;
    /// use everlock::deadpool_redis::{Config, Runtime};
    ///
    /// let config = Config::from_url("redis://127.0.0.1:6379?init=test&prefix=test:");
    /// let pool = config.create_pool(Some(Runtime::Tokio1))?; // for your own commands
    /// let redlock = Redlock::builder().node_config(&config).connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn node_config(mut self, config: &deadpool_redis::Config) -> Self {
        self.sources.push(NodeSource::Target(Target::of_config(config)));
        self
    }

    /// Adds the primary of this configuration, as a `redis+sentinel://` URL would. Needs the feature `sentinel`.
    ///
    /// The parameters `init`, `pause`, `failover`, `stale`, `aof` and `replica` have no effect in the URLs of the
    /// Sentinels, and cause a [warning](crate::Redlock::warnings). To use them, give [`node_urls`](Self::node_urls) a
    /// `redis+sentinel://` URL.
    #[cfg(feature = "sentinel")]
    pub fn node_sentinel_config(mut self, config: &deadpool_redis::sentinel::Config) -> Self {
        self.note_ignored(config.urls.as_deref(), false, IGNORED_BY_SENTINELS);
        self.sources.push(NodeSource::Target(Target::of_sentinel_config(config)));
        self
    }

    /// Uses the Redis Cluster of this configuration, as a `redis+cluster://` URL would. Needs the feature `cluster`.
    ///
    /// The login, TLS and prefix are those of its first server. A pool for Redis Cluster can't be used, since its
    /// connections repeat and redirect commands by themselves.
    #[cfg(feature = "cluster")]
    pub fn node_cluster_config(mut self, config: &deadpool_redis::cluster::Config) -> Self {
        self.note_ignored(config.urls.as_deref(), true, IGNORED_BY_CLUSTER);
        self.sources.push(NodeSource::Target(Target::of_cluster_config(config)));
        self
    }

    /// Keeps the `warning` if one of these URLs has a parameter for a single server.
    #[cfg(any(feature = "sentinel", feature = "cluster"))]
    fn note_ignored(
        &mut self,
        urls: Option<&[String]>,
        reads_replica: bool,
        warning: &'static str,
    ) {
        let mut servers = urls.into_iter().flatten().filter_map(|url| Target::parse(url).ok());
        let is_ignored = |Target { mut statements, init, .. }| {
            statements.allows_unchecked_replica &= !reads_replica;
            init.is_some()
                || statements != crate::protocol::members::statements::Statements::default()
        };
        if servers.any(is_ignored) {
            self.ignored_parameters = Some(warning);
        }
    }

    /// Adds a Redis node that an application's own pool connects to. `url` is the URL that the pool was made from.
    ///
    /// The connections come from the pool, and everlock's parameters, such as `init` and `prefix`, from the URL. So
    /// this client has the same locks as one that got the URL by [`node_urls`](Self::node_urls).
    ///
    /// A pool does not show which address a host name has led to. So each restart of a single server with a host name
    /// counts as a move to another server, unless the URL has `failover=fenced`. [`node_config`](Self::node_config)
    /// avoids that.
    ///
    /// The client opens its own connections with the pool's settings and timeouts. They don't count for the pool's
    /// size. Waiters have a second connection for releases. The database is that of the settings, whatever a hook
    /// selects.
    ///
    /// The connection for locks passes the pool's `post_create` hooks, unless the pool is exhausted. For that, the
    /// pool's idle connections are closed when the client connects. If only a hook can log in, all connections pass the
    /// hooks, so that happens every ten seconds. [`node_config`](Self::node_config) with
    /// [`node_credentials`](Self::node_credentials) avoids it.
    pub fn node_pool_with_url(
        mut self,
        url: impl Into<String>,
        pool: deadpool_redis::Pool,
    ) -> Self {
        let target = Target::parse(&url.into()).and_then(|target| {
            if target.is_cluster() || target.has_sentinels() {
                return Err(
                    "a pool takes the URL of one server: give this URL to `node_urls`".to_owned()
                );
            }
            Ok(target)
        });
        self.pools.insert(self.sources.len(), pool);
        self.sources.push(NodeSource::Target(target));
        self
    }

    /// Adds a primary under Sentinel that an application's own pool connects to. The name is for reports and logs.
    /// Needs the feature `sentinel`.
    ///
    /// The pool is used as in [`node_pool_with_url`](Self::node_pool_with_url). It hides its URLs, so everlock's
    /// parameters in them, such as `prefix`, have no effect.
    ///
    /// Prefer [`node_sentinel_config`](Self::node_sentinel_config). A pool does not report failovers, so the client
    /// notices one only when the old primary fails or refuses writes, or after up to ten seconds. A pool also believes
    /// the first Sentinel that answers. That one may be cut off together with the old primary, so a pool can't be the
    /// only node.
    #[cfg(feature = "sentinel")]
    pub fn node_sentinel_pool(
        mut self,
        name: impl Into<String>,
        pool: deadpool_redis::sentinel::Pool,
    ) -> Self {
        let endpoint = Endpoint::of_sentinel_pool(NodeId::new(name.into()), pool);
        self.sources.push(NodeSource::Connections { endpoint, survive: true, needs_peers: true });
        self
    }

    /// Adds a Redis node that `connect` connects to, for example through a tunnel. The name is for reports and logs.
    ///
    /// It must open a new connection each time, which is logged in. It is called after each failure, and every ten
    /// seconds, since the address may lead to another server. The connections may end with the runtime in which the
    /// client was built. Waiters can't subscribe to releases on this node.
    pub fn node_connections<F>(
        mut self,
        name: impl Into<String>,
        connect: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = redis::RedisResult<MultiplexedConnection>> + Send + 'static,
    {
        let endpoint = Endpoint::new(NodeId::new(name.into()), from_function(connect));
        let endpoint = endpoint.without_subscriptions();
        self.sources.push(NodeSource::Connections { endpoint, survive: false, needs_peers: false });
        self
    }

    /// Checks the nodes' URLs, certificates and password file without connecting, and returns all problems. Nodes are
    /// counted from 1. The errors contain no part of a URL.
    pub(crate) fn node_problems(&self) -> Vec<ConfigError> {
        let (mut problems, mut seen) = (Vec::new(), HashMap::new());
        for (index, source) in (1..).zip(&self.sources) {
            let problem = match source {
                NodeSource::Target(Err(problem)) => Some(problem.clone()),
                NodeSource::Target(Ok(target)) if target.is_cluster() && self.sources.len() > 1 => {
                    Some(not_alone())
                }
                NodeSource::Target(Ok(target)) => {
                    let first = *seen.entry(target.address()).or_insert(index);
                    (first != index).then(|| format!("the same server as node {first}"))
                }
                _ => None,
            };
            problems.extend(problem.map(|problem| ConfigError::BadUrl { index, problem }));
        }
        problems.extend(self.url_init().err());
        problems.extend(GivenScope::default().with_identities(self.url_identities()).err());
        problems.extend(check_certificates(&self.node_tls).err());
        problems.extend(self.credentials.as_ref().and_then(|provider| provider.check().err()));
        problems
    }

    /// The identities that the URLs name.
    fn url_identities(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().filter_map(|source| match source {
            NodeSource::Target(Ok(target)) => target.identity.as_ref(),
            _ => None,
        })
    }

    /// The scope of the client's code and URLs. No other process shares the locks of nodes in memory, so variables
    /// don't matter for those.
    fn checked_scope(&self) -> Result<GivenScope, ConfigError> {
        let scope = self.scope.clone().with_identities(self.url_identities())?;
        let is_redis =
            |it: &NodeSource| matches!(it, NodeSource::Target(_) | NodeSource::Connections { .. });
        if self.sources.iter().any(is_redis) {
            scope.check_variables(|name| Some(std::env::var_os(name)?.to_string_lossy().into()))?;
        }
        Ok(scope)
    }

    fn prefix_mistake(&self) -> Option<PrefixMistake> {
        self.sources.iter().find_map(|source| match source {
            NodeSource::Target(Ok(target)) => target.prefix_mistake(),
            _ => None,
        })
    }

    /// The parameter `init` of the URL. Fails if there are other nodes, or options that contradict it.
    fn url_init(&self) -> Result<Option<Init>, ConfigError> {
        let has_init =
            |source: &NodeSource| matches!(source, NodeSource::Target(Ok(it)) if it.init.is_some());
        let Some(index) = self.sources.iter().position(has_init) else { return Ok(None) };
        let Some(target) = self.only_target().filter(|target| !target.is_cluster()) else {
            let problem = "the URL's init is only for a single server: remove it and any pause, and run `everlock \
                           cluster init` once for several nodes or a Redis Cluster";
            return Err(ConfigError::BadUrl { index: index + 1, problem: problem.to_owned() });
        };
        self.initialise.unwrap_or_default().with_url(target.init).map(|_| target.init)
    }

    /// Whether the URL or the options for a new cluster ask for a recovery wait of zero.
    fn allows_no_pause(&self) -> bool {
        self.only_target().is_some_and(|target| target.statements.allows_no_pause)
            || self.initialise.is_some_and(|options| options.has_no_wait())
    }

    fn only_target(&self) -> Option<&Target> {
        let [NodeSource::Target(target)] = &self.sources[..] else { return None };
        target.as_ref().ok()
    }

    /// The ways to the servers of the source at this index.
    fn locate(
        &self,
        target: &Result<Target, String>,
        index: usize,
        tls: &ClientCertificates,
    ) -> Result<Located, ConfigError> {
        let has_sentinels =
            |it: &&NodeSource| matches!(it, NodeSource::Target(Ok(it)) if it.has_sentinels());
        let under_sentinel = self.sources.iter().filter(has_sentinels).count();
        let relies_on_sentinels = under_sentinel >= majority(self.sources.len());
        let asker = Asker { relies_on_sentinels, node_timeout: self.node_timeout };
        let locate = |target: Target| target.locate(tls, self.credentials.as_ref(), asker);
        let mut located = target.clone().and_then(locate);
        if let (Ok(Located::Node(endpoint)), Some(network)) = (&mut located, &self.network) {
            (endpoint.connect, endpoint.connect_at) = (network(endpoint.id.clone()), None);
        }
        if let (Ok(Located::Node(endpoint)), Some(pool)) = (&mut located, self.pools.get(&index)) {
            let pooled = Endpoint::of_pool(endpoint.id.clone(), pool.clone());
            (endpoint.connect, endpoint.look_up) = (pooled.connect, pooled.look_up);
        }
        located.map_err(|problem| ConfigError::BadUrl { index: index + 1, problem })
    }
}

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
    /// By default, those of the [handles](crate::sync) do. `true` adds those of [`lock`](crate::Redlock::lock),
    /// `lock_all` and `with_lock`, whose owner id is a bare UUID otherwise. An owner id of your own never changes.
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
    /// and then for one pause of nodes that have lost data. With `?init=` in the URL, that second grows by the first
    /// pause.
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

    /// States that no client can write to an old server once its successor takes writes, as `?failover=fenced` does in
    /// a URL. Only then, or with Sentinels, holders on a single node keep their locks through a failover, and the pause
    /// need not outlast stale DNS. If the statement is wrong, a lock can get a second holder. It has no effect in a
    /// Redis Cluster.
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
    /// [the library's thread](crate#runtimes-and-blocking-work). That saves some CPU, but locks are lost if the tasks
    /// of that runtime keep waiting for about as long as the node timeout.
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
    /// If all nodes are in memory, they and the client follow the time of the runtime that calls `connect`. So a test
    /// can pause that time.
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

/// # Connecting
impl RedlockBuilder {
    /// Connects to the nodes. It returns as soon as a quorum of them can be used.
    ///
    /// It does not fail if nodes don't respond, or if a minority of them can't be used: replicas, servers in
    /// cluster mode or that may evict any key, servers of another cluster, and nodes that are not initialised or
    /// refuse the credentials. [`Redlock::warnings`] lists that minority. The client uses such nodes once the
    /// problem is solved. It fails if no quorum is left. With a Redis Cluster, it fails if no server answers, since
    /// the nodes are not known then.
    ///
    /// Must be called within a tokio runtime. The connections run on
    /// [a thread of the library](crate#runtimes-and-blocking-work), so a client in a `static` can be used in several
    /// runtimes, such as those of `#[tokio::test]` functions. Those of
    /// [`node_connections`](Self::node_connections) may end with the runtime.
    pub async fn connect(self) -> Result<Redlock, ConfigError> {
        match self.library_runtime() {
            #[cfg(feature = "metrics")]
            Some(library) if self.has_local_recorder(library).await => {
                Box::pin(self.connect_here(None)).await
            }
            Some(library) => self.connect_in(library).await,
            None => Box::pin(self.connect_here(None)).await,
        }
    }

    /// Returns the nodes as a cluster, for its operator. Does not connect to them.
    ///
    /// Must be called within a tokio runtime.
    pub fn cluster(self) -> Result<Cluster, ConfigError> {
        let opener = self.opener(None)?;
        match self.slot_groups(&opener)? {
            Some(groups) => Ok(Cluster::of_slots(groups, &opener)),
            None => Ok(self.open(&opener)?.cluster),
        }
    }

    /// Connects in the present runtime. If that is not the caller's, `application` is.
    async fn connect_here(
        mut self,
        application: Option<Arc<Application>>,
    ) -> Result<Redlock, ConfigError> {
        let scope = self.checked_scope()?;
        let namespace = Arc::new(scope.namespace()?);
        let in_memory = self.sources.iter().all(|source| matches!(source, NodeSource::Memory));
        if in_memory && !self.sources.is_empty() && !self.has_own_clock {
            self.clock = Arc::new(RuntimeClock::current());
        }
        self.observer =
            self.observer.map(|it| contained(it, application.clone(), Scope::current()));
        let mut opener = self.opener(application)?;
        opener.environment.sign = scope.sign();
        let init = opener.environment.settings.init;
        if let Some(problem) = init.and_then(|init| init.timeout_problem(self.node_timeout)) {
            return Err(ConfigError::BadUrl { index: 1, problem });
        }
        // No earlier process can have had these nodes.
        let in_memory = in_memory.then(|| self.initialise.unwrap_or_default().new_servers(true));
        let mut options = in_memory.or(self.initialise);
        let groups = if let Some(slot_groups) = self.slot_groups(&opener)? {
            let groups = Box::pin(slot_groups.open(options)).await?;
            if let Some(options) = &mut options {
                let clusters: Vec<_> = groups.iter().map(|group| group.cluster.clone()).collect();
                *options = slot_groups.protect(&clusters, *options).await.without_shape();
            }
            groups
        } else {
            vec![self.open(&opener)?]
        };
        let connected =
            groups.into_iter().map(|group| self.connect_group(group, options, &namespace));
        let groups: Vec<_> = join_all(connected).await.into_iter().collect::<Result<_, _>>()?;
        Ok(Redlock { client: Client::new(groups.into_iter().collect()) })
    }

    /// With `options`, new nodes are initialised.
    async fn connect_group(
        &self,
        OpenedNodes { environment, tokens, cluster }: OpenedNodes,
        options: Option<InitOptions>,
        namespace: &Arc<Namespace>,
    ) -> Result<Arc<Group>, ConfigError> {
        let nodes = cluster.nodes().to_vec();
        let mut seen = cluster.check(EXTRA_TIME).await;
        let end = self.clock.now() + self.patience.unwrap_or_default();
        while seen.awaits_primary() && self.clock.now() < end {
            tokio::time::sleep(FAILOVER_INTERVAL).await;
            seen = cluster.check(EXTRA_TIME).await;
        }
        seen.require_no_sign(environment.sign.as_deref())?;
        let is_changed = match (options, seen.cluster()) {
            (None, Some(_)) => false,
            (None, None) => rejoin(&cluster, &seen).await,
            (Some(options), Some(own))
                if seen.new.is_empty() && agree_on_lease(own, options.max_lease()).is_ok() =>
            {
                false
            }
            (Some(options), _) => init_group(&cluster, options).await.map(|_| true)?,
        };
        if is_changed {
            seen = cluster.check(EXTRA_TIME).await;
        }
        seen.require_quorum()?;
        // No lock waits for these responses, so their timeout can be longer than the node timeout.
        let timeout = self.node_timeout.max(DEFAULT_NODE_TIMEOUT);
        let (clock, entropy) = (Arc::clone(&self.clock), Arc::clone(&self.entropy));
        let maintenance =
            Maintenance::new(nodes.clone(), clock, entropy, self.observer.clone(), timeout);
        Group::start(environment, nodes, tokens, maintenance, Arc::clone(namespace)).await
    }

    /// Checks the settings.
    fn opener(&self, application: Option<Arc<Application>>) -> Result<Opener, ConfigError> {
        check_process();
        if self.sources.is_empty() {
            return Err(ConfigError::NoNodes);
        }
        if let [NodeSource::Connections { needs_peers: true, .. }] = self.sources[..] {
            let problem = "a Sentinel pool can't be the only node, since it believes a Sentinel that \
                           is cut off: use `node_sentinel_config` or a redis+sentinel:// URL";
            return Err(ConfigError::BadUrl { index: 1, problem: problem.to_owned() });
        }
        let init = self.url_init()?;
        check_certificates(&self.node_tls)?;
        self.credentials.iter().try_for_each(Provider::check)?;
        let timeouts = MIN_NODE_TIMEOUT..=MAX_NODE_TIMEOUT;
        ConfigError::check("node timeout", self.node_timeout, timeouts)?;
        let factors = 0.0..=MAX_DRIFT_FACTOR;
        ConfigError::check_number("drift factor", self.drift_factor, factors)?;
        let drift = Drift::new(self.drift_factor, DEFAULT_DRIFT_MARGIN);
        // Other nodes may need the present runtime, so all tasks end with it.
        let environment = Environment {
            settings: Settings {
                node_timeout: self.node_timeout,
                drift: drift.unwrap_or_default(),
                patience: self
                    .patience
                    .unwrap_or(DEFAULT_PATIENCE + init.map_or(Duration::ZERO, Init::patience)),
                given_patience: self.patience,
                max_lease: self.max_lease,
                allow_eviction: self.allow_eviction,
                is_fenced: self.fenced_failover,
                allows_no_pause: self.allows_no_pause(),
                init,
                prefix_mistake: self.prefix_mistake(),
                ignored: self.ignored_setting(),
                stores_identities: self.stores_identities,
            },
            process_note: ProcessNote::new(self.process_note, self.has_own_clock),
            clock: Arc::clone(&self.clock),
            entropy: Arc::clone(&self.entropy),
            observer: self.observer.clone(),
            on_event: self.on_event.clone(),
            background: Background::new(
                self.runner(application),
                self.network.is_none() && self.sources.iter().all(NodeSource::survives),
            ),
            maintenance_due: Arc::default(),
            short_wait: Arc::default(),
            limits: Arc::default(),
            freezes: Arc::default(),
            backlog: Arc::default(),
            has_warned_of_hidden_failover: Arc::default(),
            sign: None,
        };
        Ok(Opener { environment, observer: self.observer.clone() })
    }

    /// The groups of a Redis Cluster, if that is the only source.
    fn slot_groups(&self, opener: &Opener) -> Result<Option<SlotGroups>, ConfigError> {
        let [NodeSource::Target(target)] = &self.sources[..] else { return Ok(None) };
        let tls = ClientCertificates::new(&self.node_tls, opener.observer.clone());
        let Located::Cluster { seeds, dialer, prefix, statements } =
            self.locate(target, 0, &tls)?
        else {
            return Ok(None);
        };
        let slots =
            HashSlots::new(seeds, dialer, prefix, statements, &self.clock, self.node_timeout);
        Ok(Some(SlotGroups::new(slots, opener.clone())))
    }

    /// Creates one node for each source.
    fn open(&self, opener: &Opener) -> Result<OpenedNodes, ConfigError> {
        let tls = ClientCertificates::new(&self.node_tls, opener.observer.clone());
        let group = opener.open(self.sources.len(), |index, context| {
            Ok(match &self.sources[index] {
                NodeSource::Target(target) => match self.locate(target, index, &tls)? {
                    Located::Node(endpoint) => Arc::new(RedisNode::new(endpoint, index, context)),
                    Located::Cluster { .. } => {
                        return Err(ConfigError::BadUrl { index: index + 1, problem: not_alone() });
                    }
                },
                NodeSource::Connections { endpoint, .. } => {
                    Arc::new(RedisNode::new(endpoint.clone(), index, context))
                }
                NodeSource::Ready(node) => Arc::clone(node),
                NodeSource::Memory => {
                    let name = format!("memory-{}", index + 1);
                    Arc::new(MemoryNode::new(&name, Arc::clone(&self.clock)))
                }
            })
        })?;
        let ids: Vec<_> = group.cluster.nodes().iter().map(|node| node.id()).collect();
        opener.report(&ids, ids.len());
        Ok(group)
    }
}

// These methods choose the runtime of a client, and build the client on the library's thread if it can run there.
impl RedlockBuilder {
    /// The runtime of the library's thread, unless this client needs that of its caller: for its time, or for the tasks
    /// and sockets of custom nodes.
    fn library_runtime(&self) -> Option<&'static Handle> {
        let is_redis =
            |source: &NodeSource| source.survives() && !matches!(source, NodeSource::Memory);
        let can_move = self.placement == RuntimeChoice::Automatic
            && self.clock.is_system_clock()
            && self.network.is_none()
            && self.sources.iter().all(is_redis);
        can_move.then(shared_runtime)?
    }

    /// Whether the observer may write to a recorder of metrics that only the caller's thread has, as in a test. Such a
    /// recorder can't be passed to the `library`'s thread.
    #[cfg(feature = "metrics")]
    async fn has_local_recorder(&self, library: &Handle) -> bool {
        let recorder = || metrics::with_recorder(|it| std::ptr::from_ref(it).addr());
        self.observer.is_some()
            && library.spawn(async move { recorder() }).await.is_ok_and(|it| it != recorder())
    }

    /// How a client runs that connects in the present runtime. If that is not the caller's, `application` is.
    fn runner(&self, application: Option<Arc<Application>>) -> Runner {
        if let Some(application) = application {
            return Runner::LibraryThread(application);
        }
        match self.placement {
            // The watchdog can't read the clock of a test.
            _ if !self.clock.is_system_clock() => Runner::OwnRuntime,
            RuntimeChoice::OwnRuntime => Runner::OwnRuntime,
            RuntimeChoice::LibraryThread => Runner::Blocking,
            RuntimeChoice::Automatic | RuntimeChoice::CurrentRuntime => {
                Runner::ApplicationRuntime(MovableTasks::new())
            }
        }
    }

    /// For a client that connects with the context of the library's thread.
    fn on_library_thread(mut self, application: Option<Arc<Application>>) -> Self {
        self.placement = RuntimeChoice::LibraryThread;
        if let Some(provider @ Provider::Function(_)) = self.credentials.clone() {
            let scope = Scope::current();
            self.credentials = Some(Provider::Function(Arc::new(move |node| {
                let provider = provider.clone();
                let provide = move || provider.clone().provide(node.clone());
                Box::pin(call_provider(application.clone(), scope.clone(), provide))
            })));
        }
        self
    }

    /// Connects in that runtime, so that it has all sockets and timers.
    async fn connect_in(self, library: &Handle) -> Result<Redlock, ConfigError> {
        let (application, scope) = (Some(Application::current(library)), Scope::current());
        let builder = self.on_library_thread(application.clone());
        let connecting = Box::pin(builder.connect_here(application));
        let connecting = async move { scope.poll(connecting).await };
        let dropped = CancellationToken::new();
        let _guard = dropped.clone().drop_guard();
        match library.spawn(dropped.run_until_cancelled_owned(connecting)).await {
            Ok(connected) => connected.expect("only the drop of this future cancels it"),
            Err(error) => resume_unwind(error.into_panic()),
        }
    }
}

/// # Connecting without an async runtime
impl RedlockBuilder {
    /// Like [`connect`](Self::connect), for programs without an async runtime: see [`blocking`](crate::blocking).
    pub fn connect_blocking(self) -> Result<blocking::Redlock, ConfigError> {
        block_on(self.on_library_thread(None).connect())?.map(blocking::Redlock)
    }
}

// These methods are for the proxy and the Python package. The modules `internal` and `testing` export them.
impl RedlockBuilder {
    /// States that no work of the application runs in the client's runtime, so that it needs no watchdog thread. This
    /// is for the Python package.
    pub(crate) const fn in_own_runtime(mut self) -> Self {
        self.placement = RuntimeChoice::OwnRuntime;
        self
    }

    /// States whether the nodes keep deleted API keys and usage. This is for the proxy.
    pub(crate) const fn stores_identities(mut self, stores_them: bool) -> Self {
        self.stores_identities = stores_them;
        self
    }

    /// Sets how errors write the settings of the scope.
    pub(crate) fn spelling(mut self, spelling: Spelling) -> Self {
        self.scope.spelling = spelling;
        self
    }

    /// States whether the client goes on with the work of an earlier one, as `everlock extend` and a forked Python
    /// client do.
    pub(crate) const fn continues(mut self, continues: bool) -> Self {
        self.scope.ignores_sign = continues;
        self
    }

    /// The error of `connect` for the client's scope, apart from what only the nodes show.
    pub(crate) fn scope_problem(&self) -> Option<ConfigError> {
        self.checked_scope().err()
    }

    /// The parameter `identity` of the URLs.
    pub(crate) fn identity_of_url(&self) -> Option<&str> {
        self.url_identities().next().map(String::as_str)
    }

    /// Whether a single URL has `failover=fenced`.
    pub(crate) fn states_fence(&self) -> bool {
        self.only_target().is_some_and(|target| target.statements.is_fenced)
    }

    /// The stale time of a single URL.
    pub(crate) fn stale_time(&self) -> std::time::Duration {
        self.only_target().map_or_default(|target| target.statements).stale_time
    }

    /// By how much the pause of a single URL is longer if it must outlast an old server.
    pub(crate) fn added_wait(&self) -> std::time::Duration {
        self.only_target().map_or_default(Target::added_wait)
    }

    /// Whether DNS can move any address of a single URL.
    pub(crate) fn has_host_name(&self) -> bool {
        self.only_target().is_some_and(Target::has_host_name)
    }

    /// Whether a single URL has `aof=trusted`.
    pub(crate) fn trusts_aof(&self) -> bool {
        self.only_target().is_some_and(|target| target.statements.trusts_aof)
    }

    /// The recovery wait that `init` in the URL asks for.
    pub(crate) fn recovery_wait_of_url(&self) -> Option<std::time::Duration> {
        Some(self.only_target()?.init?.limits().1)
    }

    /// Whether the URL has `pause`.
    pub(crate) fn has_pause(&self) -> bool {
        self.only_target().and_then(|target| target.init).is_some_and(Init::has_pause)
    }

    /// The parameter `prefix` of the first URL.
    pub(crate) fn prefix_of_url(&self) -> Option<&str> {
        let NodeSource::Target(Ok(target)) = self.sources.first()? else { return None };
        Some(target.prefix.as_str()).filter(|prefix| !prefix.is_empty())
    }

    /// The warning if a URL has a parameter inside its prefix.
    pub(crate) fn prefix_warning(&self) -> Option<String> {
        self.prefix_mistake().map(PrefixMistake::warning)
    }

    /// The warning if a setting has no effect, as some have in a Redis Cluster.
    pub(crate) fn ignored_setting(&self) -> Option<&'static str> {
        let cluster = self.only_target().filter(|target| target.is_cluster());
        let in_url = cluster.is_some_and(|it| it.statements.is_fenced).then_some(IGNORED_FENCE);
        let option = (cluster.is_some() && self.fenced_failover).then_some(IGNORED_OPTION);
        in_url.or(self.ignored_parameters).or(option)
    }
}

// The simulation uses this to carry the bytes of a client's connections.
#[cfg(feature = "test-util")]
impl RedlockBuilder {
    /// Gets the sockets for each URL of one server from `open`, each with the address of its peer. This is for the
    /// simulation.
    pub(crate) fn simulated_network<F>(
        mut self,
        open: impl Fn(&NodeId) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<(DuplexStream, SocketAddr)>> + Send + 'static,
    {
        let open = Arc::new(open);
        self.network = Some(Arc::new(move |node| {
            let open = Arc::clone(&open);
            over_sockets(move || open(&node))
        }));
        self
    }
}

/// Gives each node a simulated way to its server.
type Network = Arc<dyn Fn(NodeId) -> Connect + Send + Sync>;

/// Where one node comes from.
enum NodeSource {
    /// A URL or a configuration, or why it can't be read.
    Target(Result<Target, String>),
    Connections {
        endpoint: Endpoint,
        /// Whether they can move to another runtime.
        survive: bool,
        /// Whether they may lead to a replaced server for ever, which only other nodes can reveal.
        needs_peers: bool,
    },
    Ready(Arc<dyn Node>),
    Memory,
}

impl NodeSource {
    /// Whether the node works after the present runtime has ended. If one does not, all tasks end with the runtime.
    const fn survives(&self) -> bool {
        match self {
            Self::Target(_) | Self::Memory => true,
            Self::Connections { survive, .. } => *survive,
            Self::Ready(_) => false,
        }
    }
}

/// What the builder was told about the runtime. With the nodes and the clock, it decides on the [`Runner`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum RuntimeChoice {
    /// On the library's thread if possible, and otherwise in the caller's runtime.
    Automatic,
    /// In the caller's runtime, with the watchdog.
    CurrentRuntime,
    /// In the caller's runtime, which has no work of the application.
    OwnRuntime,
    /// In the caller's runtime, which is that of the library's thread.
    LibraryThread,
}

/// The problem of a Redis Cluster among other nodes.
fn not_alone() -> String {
    "a Redis Cluster is a whole quorum, so it must be the only node; list its servers in one URL, as \
     redis+cluster://host:port,host:port"
        .to_owned()
}

/// Each connection also carries its subscriptions, as it does with a real server that has RESP3.
#[cfg(feature = "test-util")]
fn over_sockets<F>(open: impl Fn() -> F + Clone + Send + Sync + 'static) -> Connect
where
    F: Future<Output = io::Result<(DuplexStream, SocketAddr)>> + Send + 'static,
{
    Arc::new(move || {
        let opening = open();
        let connecting = async move {
            let (socket, address) = opening.await.map_err(|it| fault_of_connect(&it.into()))?;
            let listener = Listener::same_connection();
            let redis =
                log_in(socket, listener.clone()).await.map_err(|it| fault_of_connect(&it))?;
            Ok(Link {
                redis,
                listener,
                renewal: None,
                naming: None,
                place: Place { address: Some(address), deployment: 0 },
            })
        };
        connecting.boxed()
    })
}

#[cfg(feature = "test-util")]
async fn log_in(socket: DuplexStream, listener: Listener) -> RedisResult<MultiplexedConnection> {
    let settings =
        RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP3).set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let config = config.set_push_sender(move |push| {
        listener.push(push);
        Ok::<_, ()>(())
    });
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&settings, socket, config).await?;
    // The driver ends with the last clone of the connection.
    tokio::spawn(driver);
    Ok(connection)
}
