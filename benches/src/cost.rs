//! Measures CPU time, memory and Redis commands.

use everlock_testkit::{RedisCluster, RedisServer};

/// Measures the CPU time that this process and the nodes have used since its start.
#[derive(Clone, Copy, Debug)]
pub struct Meter {
    own: u64,
    nodes: u64,
}

impl Meter {
    /// Starts a measurement.
    pub fn start(nodes: &RedisCluster) -> Self {
        Self { own: cpu_nanos("self"), nodes: nodes_nanos(nodes) }
    }

    /// The CPU time of this process, in microseconds.
    pub fn own_micros(&self) -> u64 {
        (cpu_nanos("self") - self.own) / 1_000
    }

    /// The CPU time of all nodes, in microseconds.
    pub fn nodes_micros(&self, nodes: &RedisCluster) -> u64 {
        (nodes_nanos(nodes) - self.nodes) / 1_000
    }
}

fn nodes_nanos(nodes: &RedisCluster) -> u64 {
    let pids = nodes.servers().iter().filter_map(RedisServer::pid);
    pids.map(|pid| cpu_nanos(&pid.to_string())).sum()
}

/// The total CPU time of a process, in nanoseconds.
///
/// Reads `schedstat`, which is exact. `stat` counts clock ticks.
pub fn cpu_nanos(process: &str) -> u64 {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{process}/task")) else {
        return 0;
    };
    let of = |thread: std::io::Result<std::fs::DirEntry>| {
        let text = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        text.split_whitespace().next()?.parse::<u64>().ok()
    };
    threads.filter_map(of).sum()
}

/// A field of the memory of a process, such as `VmRSS:`, in bytes.
pub fn memory_of(process: &str, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1_024
}

/// The number of commands with which clients have acquired and released locks on all nodes.
///
/// It leaves out the commands that the clients' scripts call: the servers count them, too.
pub fn commands(nodes: &RedisCluster) -> u64 {
    nodes.servers().iter().map(|node| calls(node, &["set", "eval", "evalsha"])).sum()
}

/// How often a server has executed these commands, also in scripts.
pub fn calls(node: &RedisServer, commands: &[&str]) -> u64 {
    let stats = node.command(&["INFO", "commandstats"]);
    let calls = |line: &str| {
        let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        let number = rest.split(',').next()?.parse::<u64>().ok()?;
        commands.contains(&name).then_some(number)
    };
    stats.lines().filter_map(calls).sum()
}
