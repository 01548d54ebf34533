//! The test kit of Everlock, for its tests and benchmarks.
//!
//! - [`RedisServer`] and [`RedisCluster`]: real `redis-server` processes on free loopback ports. Tests can
//!   pause, kill and restart them, change their clocks and cut their power. They end with the test process.
//!   The servers of a [`RedisCluster`] are independent.
//! - [`ClusterMode`] and [`Sentinels`]: a Redis Cluster and a Sentinel deployment of such processes.
//! - [`simulated`]: a Redis server in memory, which executes the Lua scripts under paused time.
//! - [`PostgresServer`]: a real Postgres server, as storage that checks fencing tokens.
//! - [`TlsFiles`]: certificates for these servers.
//! - [`FaultProxy`]: a TCP proxy for one address that can lose, delay, stall, cut or refuse traffic.
//! - [`TestDns`]: host names for these servers, which can move, have several addresses, or resolve slowly.
//! - [`hosted`]: a relay that hides or changes fields of a server's `INFO`.
//! - [`FullValkey`]: a relay that makes a full server refuse `SCRIPT LOAD`, as Valkey 9.2 does.
//! - [`HaProxy`]: a real load balancer with the configuration of `deploy/`.
//! - [`ProcessUnderTest`]: a program with its output, its signals and its exit status.
//! - [`Terminal`]: a program in a pseudo-terminal, with keys, job control, size and hang-up.
//! - [`history`]: the locks that clients held, and the specification that checks them.
//! - [`workload`]: clients that use the whole HTTP API through several proxies.
//! - [`FakePolar`]: the part of Polar's API that licences need, over TLS, with faults.
//! - [`scenarios`]: plays the table of scenarios with a client.
//! - [`schedules`]: runs many seeded schedules, and counts their events.
//! - [`replay_seeds`]: runs the seeds of the fuzzers, and mutations of them, in an ordinary test.
//! - [`ManualClock`] and [`TokioClock`]: a clock that is set by calls, and one on tokio's time.
//! - [`TempDir`]: a directory that is removed on drop.
//! - [`eventually`]: waits for a condition.
//! - [`nodes`]: nodes with faults, and the conformance suite of nodes.
//! - [`leases`]: the same for leases.
//! - [`fuzz`]: the bodies of the fuzz targets.
//!
//! The kit panics on errors, for example if a server does not start. The test then fails.

#![allow(clippy::missing_panics_doc, reason = "a test kit panics where a test should fail")]

mod clock;
mod dice;
mod dns;
mod fault_proxy;
mod full_valkey;
pub mod fuzz;
mod haproxy;
pub mod history;
pub mod hosted;
pub mod leases;
mod new_servers;
pub mod nodes;
mod polar;
mod port;
mod postgres;
mod process;
mod redis;
pub mod renewals;
pub mod scenarios;
pub mod schedules;
mod seeds;
mod shim;
pub mod simulated;
mod temp_dir;
mod terminal;
mod tls;
mod typed;
mod wait;
mod watchdog;
pub mod workload;

pub use clock::{ManualClock, TokioClock};
pub use dice::Dice;
pub use dns::TestDns;
pub use fault_proxy::{Door, FaultProxy, Flow};
pub use full_valkey::FullValkey;
pub use haproxy::HaProxy;
pub use new_servers::{InitNew, InitialiseNew, new_servers};
pub use polar::{FakePolar, Fault as PolarFault, Licence as PolarLicence};
pub use port::ReservedPort;
pub use postgres::PostgresServer;
pub use process::{ProcessUnderTest, Signal};
pub use redis::{
    ClusterMode, ClusterModeBuilder, Failover, Migration, RedisBuilder, RedisCluster, RedisServer,
    Reply, Sentinels, SentinelsBuilder,
};
pub use seeds::replay_seeds;
pub use temp_dir::TempDir;
pub use terminal::Terminal;
pub use tls::TlsFiles;
pub use typed::Typed;
pub use wait::{SETTLED, eventually, poll_at_most};
