//! Loads that use up something else than the turns of acquires: connections, the CPU, or the nodes' time.

use std::net::SocketAddr;
use std::process::Command;

use everlock_benches::{Connection, Server};
use everlock_testkit::{RedisCluster, ReservedPort};

/// The connections that list locks, and the locks that they find.
pub(super) const LISTERS: usize = 200;
const LISTED: usize = 1_000;

/// A proxy with the limit on open files that many systems have.
pub(super) async fn proxy_with_few_descriptors(nodes: &RedisCluster) -> Server {
    let (addr, mut command) = (ReservedPort::take().addr(), Command::new("sh"));
    command
        .args(["-c", r#"ulimit -n 1024 && exec "$@""#, "sh"])
        .arg(Server::everlock_command().get_program());
    command.args(["serve", "--listen", &addr.to_string(), "--node", &nodes.urls().join(",")]);
    Server::start(addr, &mut command).await
}

/// Runs two busy threads for each CPU, until this process ends.
pub(super) fn occupy_cpus() {
    for _ in 0..2 * std::thread::available_parallelism().map_or(1, usize::from) {
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop();
            }
        });
    }
}

pub(super) async fn hold_locks_to_list(addr: SocketAddr) {
    let mut connection = Connection::open(addr).await;
    for number in 0..LISTED {
        connection
            .post("/lock/acquire", &format!(r#"{{"key":"listed:{number}","lease":60000}}"#))
            .await;
    }
}

/// Sends requests without a pause. `body` gets the number of each.
pub(super) async fn repeat(addr: SocketAddr, path: &str, body: impl Fn(u64) -> String) {
    let mut connection = Connection::open(addr).await;
    for turn in 0..u64::MAX {
        connection.succeeds(path, &body(turn)).await;
    }
}
