//! Real `redis-server` processes: single servers, independent nodes, Sentinel and Redis Cluster.

mod builder;
mod cluster;
mod cluster_mode;
mod program;
mod replication;
pub(crate) mod resp;
mod sentinels;
mod server;

pub use builder::RedisBuilder;
pub use cluster::RedisCluster;
pub use cluster_mode::{ClusterMode, ClusterModeBuilder, Failover, Migration};
pub use resp::Reply;
pub use sentinels::{Sentinels, SentinelsBuilder};
pub use server::RedisServer;
