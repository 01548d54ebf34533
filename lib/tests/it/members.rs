//! Which servers are nodes, and whether their votes count.

mod append_only;
pub(crate) mod attacks_opening;
pub(crate) mod attacks_redis;
pub(crate) mod clock_guard;
pub(crate) mod clock_monitor;
pub(crate) mod eviction;
pub(crate) mod failover;
pub(crate) mod membership;
pub(crate) mod moving;
pub(crate) mod one_server;
mod partial_eviction;
pub(crate) mod pause;
mod power_loss;
pub(crate) mod reclaims;
mod reclaims_random;
mod restart;
pub(crate) mod spare_servers;
mod url_init;
