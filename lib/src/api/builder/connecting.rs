//! Opens the nodes of a client, and waits until they can be used.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::RedlockBuilder;
use super::sources::{NodeSource, not_alone};
use crate::api::Redlock;
use crate::client::Client;
use crate::client::group::Group;
use crate::clock::RuntimeClock;
use crate::cluster::{
    Cluster, InitOptions, Maintenance, OpenedNodes, Opener, SlotGroups, agree_on_lease, init_group,
    rejoin,
};
use crate::config::process_note::ProcessNote;
use crate::config::{
    DEFAULT_NODE_TIMEOUT, DEFAULT_PATIENCE, MAX_NODE_TIMEOUT, MIN_NODE_TIMEOUT, Namespace,
    Provider, Settings,
};
use crate::entropy::check_process;
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::node::memory::MemoryNode;
use crate::node::redis::{ClientCertificates, HashSlots, Located, RedisNode, check_certificates};
use crate::observe::contained::contained;
use crate::protocol::members::init::Init;
use crate::protocol::validity::{DEFAULT_DRIFT_MARGIN, Drift, MAX_DRIFT_FACTOR};
use crate::runtime::Background;
use crate::runtime::application::Application;
use crate::runtime::scope::Scope;

/// `connect` waits for the nodes beyond a quorum for as long as the quorum took, plus this time.
const EXTRA_TIME: Duration = Duration::from_millis(100);
/// The time between two checks while an address leads to a replica.
const FAILOVER_INTERVAL: Duration = Duration::from_millis(250);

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
    pub(super) async fn connect_here(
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
