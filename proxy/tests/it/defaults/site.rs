//! Servers behind host names, and the programs that use them.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use everlock_testkit::{RedisServer, TestDns};

use super::everlock;
use crate::support::Proxy;

pub(super) const FIRST_MACHINE: Ipv4Addr = Ipv4Addr::LOCALHOST;
pub(super) const OTHER_MACHINE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// On a busy machine, an answer may take this long.
pub(super) const PATIENT: [&str; 2] = ["--node-timeout", "2s"];

pub(super) fn servers(count: usize) -> Vec<RedisServer> {
    (0..count).map(|_| RedisServer::start()).collect()
}

/// Empty servers with the same ports on the other machine.
pub(super) fn twins(servers: &[RedisServer]) -> Vec<RedisServer> {
    servers.iter().map(|server| server.twin_at(OTHER_MACHINE)).collect()
}

pub(super) fn stop(servers: &[RedisServer]) {
    servers.iter().for_each(RedisServer::kill);
}

/// All are down before the first one is back, so none can be rebuilt.
pub(super) fn restart(servers: &[RedisServer]) {
    stop(servers);
    servers.iter().for_each(RedisServer::restart);
}

/// The host name of a node.
pub(super) fn name(node: usize) -> String {
    format!("redis-{node}.test")
}

/// The URLs of a deployment, as a machine with its own DNS sees them.
pub(super) struct Site {
    pub(super) urls: Vec<String>,
    pub(super) dns: TestDns,
    max_lease: Duration,
}

impl Site {
    /// For URLs that are complete. All names lead to the first machine.
    pub(super) fn new(urls: Vec<String>, max_lease: Duration) -> Self {
        Self { urls, dns: TestDns::new(Duration::ZERO), max_lease }
    }

    /// Gives each of these servers a host name.
    pub(super) fn named(servers: &[RedisServer], max_lease: Duration) -> Self {
        Self::named_urls(servers.iter().map(RedisServer::url), max_lease)
    }

    pub(super) fn named_urls(urls: impl Iterator<Item = String>, max_lease: Duration) -> Self {
        let urls = urls.enumerate().map(|(node, url)| url.replace("127.0.0.1", &name(node)));
        Self::new(urls.collect(), max_lease)
    }

    /// Adds a parameter to each URL.
    pub(super) fn with(mut self, parameter: &str) -> Self {
        for url in &mut self.urls {
            url.push(if url.contains('?') { '&' } else { '?' });
            url.push_str(parameter);
        }
        self
    }

    /// Adds `init` to the URL of a single server. Several servers can't have it.
    pub(super) fn with_init(self) -> Self {
        let init = format!("init={}s", self.max_lease.as_secs());
        if self.urls.len() == 1 { self.with(&init) } else { self }
    }

    pub(super) fn with_stale(self, time: Duration) -> Self {
        self.with(&format!("stale={}s", time.as_secs()))
    }

    /// Initialises the servers, which vote at once.
    pub(super) async fn initialised(self) -> Self {
        self.init("--new").await;
        self
    }

    pub(super) async fn init(&self, flag: &str) {
        let max_lease = self.max_lease.as_secs();
        self.operate(&format!("init {flag} --max-lease {max_lease}s --wait 15s")).await;
    }

    /// The same URLs on a machine with another DNS, in which all names lead to the first machine.
    pub(super) fn elsewhere(&self) -> Self {
        Self::new(self.urls.clone(), self.max_lease)
    }

    /// The same, but all names lead to the other machine.
    pub(super) fn moved(&self) -> Self {
        let site = self.elsewhere();
        site.move_names();
        site
    }

    /// Lets all names lead to the other machine.
    pub(super) fn move_names(&self) {
        self.dns.answer(OTHER_MACHINE, Duration::ZERO);
    }

    pub(super) fn move_name(&self, node: usize) {
        self.dns.list(&name(node), &[OTHER_MACHINE.into()]);
    }

    /// Gives each name these addresses.
    pub(super) fn list(&self, addresses: &[IpAddr]) {
        (0..self.urls.len()).for_each(|node| self.dns.list(&name(node), addresses));
    }

    /// A command line with these servers.
    pub(super) fn line(&self, command: &str) -> String {
        format!("{command} --node {}", self.urls.join(" --node "))
    }

    /// The exit code and the output of a command.
    pub(super) async fn run(&self, command: &str) -> (i32, String) {
        everlock(&self.line(command), &self.dns.env()).await
    }

    /// Runs `everlock cluster COMMAND`, which must succeed.
    pub(super) async fn operate(&self, command: &str) {
        let (code, output) = self.run(&format!("cluster {command}")).await;
        assert_eq!(code, 0, "{command}: {output}");
    }

    pub(super) async fn proxy(&self) -> Proxy {
        Proxy::over_with(&self.urls, &PATIENT, &self.dns.env()).await
    }

    /// A proxy that has seen the servers vote.
    pub(super) async fn running_proxy(&self) -> Proxy {
        self.proxy().await.ready().await
    }
}
