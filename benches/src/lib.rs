//! Code that the benchmarks share: lock clients, load and measurements.
//!
//! Each run checks that no two clients hold a lock at once, that the tokens of a key rise, and that no
//! lock is left at the end.

#![allow(clippy::missing_panics_doc, reason = "a benchmark panics if a server or a check fails")]

mod connection;
mod cost;
mod etcd;
mod load;
mod locker;
mod mix;
mod naive;
mod raw;
mod relay;
mod renewals;
mod report;
mod server;

use std::time::Duration;

pub use connection::{Connection, ProxyLock};
pub use cost::{Meter, calls, commands, cpu_nanos, memory_of};
pub use etcd::Etcd;
pub use load::{
    Contention, Seen, apart, contended, contended_among, histogram, nothing_left, on_own_keys,
    uncontended,
};
pub use locker::{Locker, Way, connect, connect_patiently};
pub use mix::{Keys, Kind, Mix, Route};
pub use naive::Naive;
pub use raw::Raw;
pub use relay::Relay;
pub use renewals::HeldLocks;
pub use report::{Chart, Report};
pub use server::Server;

/// The lease of every benchmark. It never ends within a cycle.
pub const LEASE: Duration = Duration::from_secs(10);

/// Deletes a lock if it has this owner.
const DELETE: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0";

/// A runtime with this number of threads.
pub fn runtime(threads: usize) -> tokio::runtime::Runtime {
    let mut builder = if threads == 1 {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    if threads > 1 {
        builder.worker_threads(threads);
    }
    let runtime = builder.enable_all().build();
    runtime.expect("a runtime can be built")
}
