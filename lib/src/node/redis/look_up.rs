//! Finds the server of a node: at a fixed address, through Sentinels, in a pool or in a Redis Cluster.

pub(crate) mod endpoint;
pub(crate) mod moves;
pub(crate) mod schedule;
pub(crate) mod sentinel;
pub(crate) mod slots;
pub(crate) mod waking;
