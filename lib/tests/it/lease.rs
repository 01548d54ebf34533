//! The contract of leases, on each backend.

#[cfg(feature = "kubernetes")]
pub(crate) mod api_server;
pub(crate) mod election;
#[cfg(feature = "kubernetes")]
pub(crate) mod kubernetes;
pub(crate) mod memory;
pub(crate) mod redis;
pub(crate) mod redlock;
pub(crate) mod same_owner;
mod simulation;
pub(crate) mod waiting;
