//! The builder's options for Redis nodes: where they are, and how to log in.

use std::collections::HashMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use redis::aio::MultiplexedConnection;

use super::RedlockBuilder;
use crate::config::scope::GivenScope;
use crate::config::{Credentials, NodeTls, Provider};
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::Node;
use crate::node::redis::{
    Asker, ClientCertificates, Connect, Endpoint, Located, Target, check_certificates,
    from_function,
};
use crate::protocol::members::init::{Init, PrefixMistake};
use crate::protocol::vote::majority;

#[cfg(feature = "sentinel")]
const IGNORED_BY_SENTINELS: &str = "failover=fenced, stale, aof, replica, init and pause have no effect in the URL of a Sentinel: \
    to use them, replace `node_sentinel_config` by `node_urls` with a redis+sentinel:// URL";
#[cfg(feature = "cluster")]
const IGNORED_BY_CLUSTER: &str = "failover=fenced, stale, aof, init and pause have no effect in the configuration of a \
    Redis Cluster: remove them from its URLs. `everlock cluster init` sets the limits of a Redis Cluster, and stale needs \
    `node_urls` with a redis+cluster:// URL";

/// Gives each node a simulated way to its server.
pub(super) type Network = Arc<dyn Fn(NodeId) -> Connect + Send + Sync>;

/// Where one node comes from.
pub(super) enum NodeSource {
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
    pub(super) const fn survives(&self) -> bool {
        match self {
            Self::Target(_) | Self::Memory => true,
            Self::Connections { survive, .. } => *survive,
            Self::Ready(_) => false,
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
    /// It is called for each new connection, and every five seconds for each node. If the credentials have changed, open
    /// connections log in again. So it should keep a token until that is about to expire. A call may take up to 30 s. Its
    /// errors are logged, so they must not contain secrets.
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
    /// The parameters `init`, `pause`, `failover`, `stale`, `aof` and `replica` have no effect in the URLs of the Sentinels, and cause a
    /// [warning](crate::Redlock::warnings). To use them, give [`node_urls`](Self::node_urls) a `redis+sentinel://` URL.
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
    /// The connections come from the pool, and everlock's parameters, such as `init` and `prefix`, from the URL. So this
    /// client has the same locks as one that got the URL by [`node_urls`](Self::node_urls).
    ///
    /// A pool does not show which address a host name has led to. So each restart of a single server with a host name
    /// counts as a move to another server, unless the URL has `failover=fenced`. [`node_config`](Self::node_config) avoids that.
    ///
    /// The client opens its own connections with the pool's settings and timeouts. They don't count for the pool's size.
    /// Waiters have a second connection for releases. The database is that of the settings, whatever a hook selects.
    ///
    /// The connection for locks passes the pool's `post_create` hooks, unless the pool is exhausted. For that, the pool's
    /// idle connections are closed when the client connects. If only a hook can log in, all connections pass the hooks, so
    /// that happens every ten seconds. [`node_config`](Self::node_config) with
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

    /// Adds a primary under Sentinel that an application's own pool connects to. The name is for reports and logs. Needs
    /// the feature `sentinel`.
    ///
    /// The pool is used as in [`node_pool_with_url`](Self::node_pool_with_url). It hides its URLs, so everlock's parameters
    /// in them, such as `prefix`, have no effect.
    ///
    /// Prefer [`node_sentinel_config`](Self::node_sentinel_config). A pool does not report failovers, so the client
    /// notices one only when the old primary fails or refuses writes, or after up to ten seconds. A pool also believes the
    /// first Sentinel that answers. That one may be cut off together with the old primary, so a pool can't be the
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
    pub(super) fn url_identities(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().filter_map(|source| match source {
            NodeSource::Target(Ok(target)) => target.identity.as_ref(),
            _ => None,
        })
    }

    /// The scope of the client's code and URLs. No other process shares the locks of nodes in memory, so variables
    /// don't matter for those.
    pub(super) fn checked_scope(&self) -> Result<GivenScope, ConfigError> {
        let scope = self.scope.clone().with_identities(self.url_identities())?;
        let is_redis =
            |it: &NodeSource| matches!(it, NodeSource::Target(_) | NodeSource::Connections { .. });
        if self.sources.iter().any(is_redis) {
            scope.check_variables(|name| Some(std::env::var_os(name)?.to_string_lossy().into()))?;
        }
        Ok(scope)
    }

    pub(super) fn prefix_mistake(&self) -> Option<PrefixMistake> {
        self.sources.iter().find_map(|source| match source {
            NodeSource::Target(Ok(target)) => target.prefix_mistake(),
            _ => None,
        })
    }

    /// The parameter `init` of the URL. Fails if there are other nodes, or options that contradict it.
    pub(super) fn url_init(&self) -> Result<Option<Init>, ConfigError> {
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
    pub(super) fn allows_no_pause(&self) -> bool {
        self.only_target().is_some_and(|target| target.statements.allows_no_pause)
            || self.initialise.is_some_and(|options| options.has_no_wait())
    }

    pub(super) fn only_target(&self) -> Option<&Target> {
        let [NodeSource::Target(target)] = &self.sources[..] else { return None };
        target.as_ref().ok()
    }

    /// The ways to the servers of the source at this index.
    pub(super) fn locate(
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

/// The problem of a Redis Cluster among other nodes.
pub(super) fn not_alone() -> String {
    "a Redis Cluster is a whole quorum, so it must be the only node; list its servers in one URL, as \
     redis+cluster://host:port,host:port"
        .to_owned()
}
