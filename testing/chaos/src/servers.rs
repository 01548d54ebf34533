//! The Redis servers of a run: independent ones, Sentinel deployments or a Redis Cluster.

use std::sync::Arc;

use everlock_testkit::{ClusterMode, RedisBuilder, RedisCluster, RedisServer, Sentinels};

use crate::options::{Deployment, RunOptions};

/// The number of independent servers in a run with all kinds of faults.
pub(crate) const NODES: usize = 5;

/// The number of nodes, or of nodes in a group, in runs that expect availability.
pub(crate) const FEW_NODES: usize = 3;

/// On a node, the key of a lock of a proxy is this and its name.
pub(crate) const LOCK_PREFIX: &str = "Evermind:anonymous:";

/// The data that a node keeps over a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persistence {
    Nothing,
    /// Synced each second: a crash loses nothing, but a power loss can lose the last writes.
    EverySecond,
    /// Synced before each reply.
    Always,
}

impl Persistence {
    pub(crate) fn configure(self, server: RedisBuilder) -> RedisBuilder {
        // The servers rewrite their append-only files several times during a run.
        let server = server.config("auto-aof-rewrite-min-size", "1mb");
        let server = server.config("repl-diskless-sync-delay", "0");
        match self {
            Self::Nothing => server,
            Self::EverySecond => {
                server.config("appendonly", "yes").config("appendfsync", "everysec")
            }
            Self::Always => server.durable(),
        }
    }
}

/// In the order of the nodes.
pub(crate) const PERSISTENCE: [Persistence; NODES] = [
    Persistence::Nothing,
    Persistence::Nothing,
    Persistence::EverySecond,
    Persistence::Always,
    Persistence::Always,
];

pub(crate) enum Servers {
    Independent(Arc<RedisCluster>),
    /// One deployment for each node.
    Sentinel(Vec<Arc<Sentinels>>),
    OnePrimary {
        node: Arc<Sentinels>,
        url: String,
    },
    Cluster {
        cluster: Arc<ClusterMode>,
        /// The servers with which it began.
        servers: Vec<Arc<RedisServer>>,
    },
}

impl Servers {
    /// Blocks until the servers run.
    pub(crate) fn start(options: &RunOptions) -> Self {
        // Sentinel may need a second to connect to a new primary, and must not replace that one, too.
        let node = Sentinels::builder().down_after(std::time::Duration::from_secs(2));
        match options.on {
            Some(Deployment::OnePrimary) => {
                let node = Arc::new(node.sentinels(3).start());
                Self::OnePrimary { url: node.url() + &options.parameters(), node }
            }
            Some(Deployment::Sentinel) => {
                Self::Sentinel((0..FEW_NODES).map(|_| Arc::new(node.clone().start())).collect())
            }
            Some(Deployment::Cluster) => {
                let cluster = Arc::new(ClusterMode::start(FEW_NODES, 1));
                Self::Cluster { servers: cluster.servers(), cluster }
            }
            None if options.rolling.is_some() => {
                Self::Independent(Arc::new(RedisCluster::start(FEW_NODES)))
            }
            None => Self::Independent(Arc::new(RedisCluster::start_with(NODES, |i, server| {
                PERSISTENCE[i].configure(server.with_clock().with_power())
            }))),
        }
    }

    /// The number of nodes that vote on a lock.
    pub(crate) fn nodes(&self) -> usize {
        if matches!(self, Self::Cluster { .. }) { FEW_NODES } else { self.urls().len() }
    }

    /// The URLs of the nodes.
    pub(crate) fn urls(&self) -> Vec<String> {
        match self {
            Self::Independent(nodes) => nodes.urls(),
            Self::Sentinel(nodes) => nodes.iter().map(|node| node.url()).collect(),
            Self::OnePrimary { url, .. } => vec![url.clone()],
            Self::Cluster { cluster, .. } => vec![cluster.url()],
        }
    }

    /// The servers that have data, in a fixed order.
    pub(crate) fn all(&self) -> Vec<&RedisServer> {
        match self {
            Self::Independent(nodes) => nodes.servers().iter().collect(),
            Self::Sentinel(nodes) => nodes.iter().flat_map(|node| node.servers()).collect(),
            Self::OnePrimary { node, .. } => node.servers().iter().collect(),
            Self::Cluster { servers, .. } => servers.iter().map(Arc::as_ref).collect(),
        }
    }

    /// The logs of these servers.
    pub(crate) fn logs(&self) -> String {
        let log = |server: &RedisServer| format!("\nserver {}:\n{}", server.addr(), server.log());
        self.all().into_iter().map(log).collect()
    }
}

/// The hash slot of a node of a Redis Cluster, from its id.
pub(crate) fn slot_of_node(id: &str) -> Option<u16> {
    id.strip_prefix("slot ")?.parse().ok()
}
