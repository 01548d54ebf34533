//! One node: its rules, its server and its connection.

pub(crate) mod batches;
pub(crate) mod conformance_memory;
pub(crate) mod conformance_redis;
pub(crate) mod connecting;
pub(crate) mod credentials;
mod full_server;
pub(crate) mod fuzz_seeds;
pub(crate) mod idle;
pub(crate) mod managed_servers;
pub(crate) mod pools;
pub(crate) mod prefix;
pub(crate) mod redis_cluster;
mod renewed_certificates;
pub(crate) mod rotation;
pub(crate) mod sentinel;
mod sentinel_majority;
pub(crate) mod shared_calls;
mod tls;
pub(crate) mod wrong_servers;
