//! The Redis servers of a run: independent ones, Sentinel deployments or a Redis Cluster.

use std::sync::Arc;

use everlock_testkit::{ClusterMode, RedisCluster, RedisServer, Sentinels};

use crate::options::{Deployment, RunOptions};
use crate::world::{NODES, PERSISTENCE};

/// The number of nodes, or of nodes in a group, in runs that expect availability.
pub(crate) const FEW_NODES: usize = 3;

/// On a node, the key of a lock of a proxy is this and its name.
pub(crate) const LOCK_PREFIX: &str = "Evermind:anonymous:";

pub(crate) enum Servers {
    Independent(Arc<RedisCluster>),
    /// One deployment for each node.
    Sentinel(Vec<Arc<Sentinels>>),
    Cluster {
        cluster: Arc<ClusterMode>,
        /// The servers with which it began.
        servers: Vec<Arc<RedisServer>>,
    },
}

impl Servers {
    /// Blocks until the servers run.
    pub(crate) fn start(options: &RunOptions) -> Self {
        match options.on {
            Some(Deployment::Sentinel) => {
                Self::Sentinel((0..FEW_NODES).map(|_| Arc::new(Sentinels::start())).collect())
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

    /// The URLs of the nodes.
    pub(crate) fn urls(&self) -> Vec<String> {
        match self {
            Self::Independent(nodes) => nodes.urls(),
            Self::Sentinel(nodes) => nodes.iter().map(|node| node.url()).collect(),
            Self::Cluster { cluster, .. } => vec![cluster.url()],
        }
    }

    /// The servers that have data, in a fixed order.
    pub(crate) fn all(&self) -> Vec<&RedisServer> {
        match self {
            Self::Independent(nodes) => nodes.servers().iter().collect(),
            Self::Sentinel(nodes) => nodes.iter().flat_map(|node| node.servers()).collect(),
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
