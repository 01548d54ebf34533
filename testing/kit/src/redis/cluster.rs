//! Several independent Redis servers, as the nodes of a cluster.

use everlock::testing::Entry;
use std::ops::Index;
use std::thread;

use super::builder::RedisBuilder;
use super::server::RedisServer;

/// Several independent servers, by index.
#[derive(Debug)]
pub struct RedisCluster {
    servers: Vec<RedisServer>,
}

impl RedisCluster {
    /// Starts `n` servers without persistence.
    pub fn start(n: usize) -> Self {
        Self::start_with(n, |_, server| server)
    }

    /// Starts `n` servers that sync each write before they reply.
    pub fn start_durable(n: usize) -> Self {
        Self::start_with(n, |_, server| server.durable())
    }

    /// Starts `n` servers, each with its own configuration.
    pub fn start_with(n: usize, configure: impl Fn(usize, RedisBuilder) -> RedisBuilder) -> Self {
        let builders: Vec<_> = (0..n).map(|i| configure(i, RedisServer::builder())).collect();
        let servers = thread::scope(|scope| {
            let starting: Vec<_> =
                builders.into_iter().map(|builder| scope.spawn(move || builder.start())).collect();
            let started = starting.into_iter();
            started.map(|server| server.join().expect("every server starts")).collect()
        });
        Self { servers }
    }

    /// Starts `n` servers, each with its own wall clock.
    pub fn start_with_clocks(n: usize) -> Self {
        Self::start_with(n, |_, server| server.with_clock())
    }

    /// The URLs in the order of the nodes. They [trust](RedisServer::trust) durable servers.
    pub fn urls(&self) -> Vec<String> {
        self.servers.iter().map(|it| it.url() + it.trust()).collect()
    }

    /// The servers in the order of the nodes.
    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }

    /// The number of nodes.
    #[allow(clippy::len_without_is_empty, reason = "a cluster has nodes")]
    pub fn len(&self) -> usize {
        self.servers.len()
    }

    /// Pauses node `i` (see [`RedisServer::pause`]).
    pub fn pause(&self, i: usize) {
        self[i].pause();
    }

    /// Resumes node `i` (see [`RedisServer::resume`]).
    pub fn resume(&self, i: usize) {
        self[i].resume();
    }

    /// Kills node `i` (see [`RedisServer::kill`]).
    pub fn kill(&self, i: usize) {
        self[i].kill();
    }

    /// Restarts node `i` (see [`RedisServer::restart`]).
    pub fn restart(&self, i: usize) {
        self[i].restart();
    }

    /// Sets the clock offset of node `i` (see [`RedisServer::set_clock_offset`]).
    pub fn set_clock_offset(&self, i: usize, ms: i64) {
        self[i].set_clock_offset(ms);
    }

    /// The value of `key` on each node, or `None` if the key is missing or the node is down.
    pub fn get(&self, key: &str) -> Vec<Option<String>> {
        let servers = self.servers.iter();
        servers.map(|server| server.pid().and_then(|_| server.get(key))).collect()
    }

    /// The number of running nodes on which the lock has this owner.
    pub fn count(&self, lock: &str, owner: &str) -> usize {
        let is_of_owner = |value: &String| match Entry::parse(value) {
            Some((_, of)) => of == owner,
            None => value == owner,
        };
        let values = self.get(lock).into_iter().flatten();
        values.filter(is_of_owner).count()
    }
}

impl Index<usize> for RedisCluster {
    type Output = RedisServer;

    fn index(&self, i: usize) -> &RedisServer {
        &self.servers[i]
    }
}
