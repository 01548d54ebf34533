//! A Sentinel deployment: one primary, its replicas and the Sentinel processes that watch them.
//!
//! All methods block until their change has taken effect.

mod partition;

use std::time::Duration;

use super::builder::{Mode, RedisBuilder};
use super::program::program;
use super::replication::{addresses, ask, check_link, insist, wait_for};
use super::resp::ADMIN_USER;
use super::server::RedisServer;
use crate::tls::TlsFiles;

/// The configuration of a deployment, from [`Sentinels::builder`].
#[derive(Clone, Debug)]
#[must_use = "a deployment runs once it is started"]
pub struct SentinelsBuilder {
    replicas: usize,
    sentinels: usize,
    down_after: Duration,
    is_separable: bool,
    server: RedisBuilder,
    sentinel: RedisBuilder,
}

impl SentinelsBuilder {
    /// Sets the number of replicas. The default is 1.
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = replicas;
        self
    }

    /// Sets the number of Sentinel processes. The default is 1. A majority of them can start a failover.
    pub fn sentinels(mut self, sentinels: usize) -> Self {
        self.sentinels = sentinels;
        self
    }

    /// Sets the time after which a silent primary is replaced. The default is one second.
    pub fn down_after(mut self, time: Duration) -> Self {
        self.down_after = time;
        self
    }

    /// Sets the configuration of the primary and the replicas, for example their password.
    pub fn server(mut self, server: RedisBuilder) -> Self {
        self.server = server;
        self
    }

    /// Sets the configuration of the Sentinel processes, for example their password.
    pub fn sentinel(mut self, sentinel: RedisBuilder) -> Self {
        self.sentinel = sentinel;
        self
    }

    /// All processes accept only TLS. Call this after `server` and `sentinel`, which replace it. It raises
    /// `down_after` to at least four seconds, since handshakes are slow on a busy machine.
    pub fn tls(mut self, files: &TlsFiles) -> Self {
        self.server = self.server.tls_files(files);
        self.sentinel = self.sentinel.tls_files(files);
        self.down_after = self.down_after.max(Duration::from_secs(4));
        self
    }

    /// Starts the processes and waits until a failover is possible.
    pub fn start(self) -> Sentinels {
        let server = self.server.clone().mode(Mode::Monitored);
        let servers: Vec<_> = (0..=self.replicas).map(|_| server.clone().start()).collect();
        // Sentinel learns of replicas from the primary: at its start, and then only every ten seconds.
        replicate(&servers, 0);
        let sentinels =
            (0..self.sentinels).map(|index| self.start_sentinel(index, &servers[0])).collect();
        let deployment = Sentinels { servers, sentinels, options: self };
        wait_for("discovery by Sentinel", || deployment.check_discovery());
        deployment
    }

    fn start_sentinel(&self, index: usize, primary: &RedisServer) -> RedisServer {
        let name = Sentinels::NAME;
        let user = if self.is_separable { partition::user(index) } else { ADMIN_USER.to_owned() };
        let quorum = self.sentinels / 2 + 1;
        let directives = [
            format!("monitor {name} 127.0.0.1 {} {quorum}", primary.port()),
            format!("down-after-milliseconds {name} {}", self.down_after.as_millis()),
            format!("failover-timeout {name} 5000"),
            format!("auth-user {name} {user}"),
            format!("auth-pass {name} -"),
            format!("sentinel-user {user}"),
            "sentinel-pass -".to_owned(),
        ];
        let builder = self.sentinel.clone().mode(Mode::Sentinel);
        let sentinel = directives
            .iter()
            .fold(builder, |builder, line| builder.config("sentinel", line))
            .start();
        if program().is_modern() {
            // After a stall of two seconds, which a busy machine can cause, Sentinel would do nothing for
            // half a minute.
            insist(
                &sentinel,
                &["SENTINEL", "DEBUG", "tilt-trigger", "60000", "info-period", "1000"],
            );
        }
        sentinel
    }
}

/// A primary with replicas, under Sentinel.
#[derive(Debug)]
#[allow(clippy::struct_field_names, reason = "a Sentinel is also one process of a deployment")]
pub struct Sentinels {
    sentinels: Vec<RedisServer>,
    servers: Vec<RedisServer>,
    options: SentinelsBuilder,
}

impl Sentinels {
    /// The name under which Sentinel knows the primary.
    pub const NAME: &str = "locks";

    /// Starts a primary, one replica and one Sentinel.
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// The configuration of another deployment.
    pub fn builder() -> SentinelsBuilder {
        SentinelsBuilder {
            replicas: 1,
            sentinels: 1,
            down_after: Duration::from_secs(1),
            is_separable: false,
            server: RedisServer::builder(),
            sentinel: RedisServer::builder(),
        }
    }

    /// The URL for clients, with the password of the servers' default user if there is one. It has no
    /// credentials for Sentinel itself.
    pub fn url(&self) -> String {
        self.url_with(None)
    }

    /// The URL for a user of the servers.
    pub fn url_as(&self, user: &str, password: &str) -> String {
        self.url_with(Some((user, password)))
    }

    fn url_with(&self, login: Option<(&str, &str)>) -> String {
        let start = self.options.server.url_start("+sentinel", login);
        format!("{start}{}/{}", self.addresses(), Self::NAME)
    }

    /// The addresses of the Sentinel processes, separated by commas.
    pub fn addresses(&self) -> String {
        addresses(&self.sentinels)
    }

    /// The servers with the data. The first one begins as the primary.
    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }

    /// The Sentinel processes.
    pub fn sentinels(&self) -> &[RedisServer] {
        &self.sentinels
    }

    /// The server that all running Sentinels name as the primary.
    pub fn primary(&self) -> &RedisServer {
        &self.servers[self.primary_index()]
    }

    /// The index of [`Sentinels::primary`].
    pub fn primary_index(&self) -> usize {
        wait_for("agreement on the primary", || self.agreed_primary())
    }

    /// Promotes a replica and makes the old primary its replica. Returns the index of the new primary.
    pub fn fail_over(&self) -> usize {
        let primary = self.promote();
        self.settle();
        primary
    }

    /// Promotes a replica with `SENTINEL FAILOVER`, and returns its index. The old primary accepts writes
    /// for about ten more seconds, or until [`Sentinels::settle`].
    pub fn promote(&self) -> usize {
        let old = self.primary_index();
        wait_for("failover", || {
            let sentinel = self.running_sentinels().next().ok_or("no Sentinel runs")?;
            let state = ask(sentinel, &["SENTINEL", "MASTER", Self::NAME])?.to_string();
            let is_unchanged = field(&state, "port") == self.servers[old].port().to_string();
            // Sentinel refuses while it knows no usable replica, and it may abort a failover.
            if is_unchanged && !state.contains("failover_in_progress") {
                ask(sentinel, &["SENTINEL", "FAILOVER", Self::NAME])?;
            }
            self.successor_of(old)
        })
    }

    /// Waits until Sentinel has replaced the primary `old`, and returns the index of the new one.
    pub fn wait_for_failover(&self, old: usize) -> usize {
        wait_for("failover", || self.successor_of(old))
    }

    /// Makes all other running servers replicas of the primary, and waits until they are in sync.
    pub fn settle(&self) {
        let primary = self.primary_index();
        wait_for("end of the failover", || {
            self.running_sentinels().try_for_each(|sentinel| {
                let state = ask(sentinel, &["SENTINEL", "MASTER", Self::NAME])?.to_string();
                if state.contains("failover_in_progress") { Err(state) } else { Ok(()) }
            })
        });
        replicate(&self.servers, primary);
    }

    /// Replaces a Sentinel by one with a new id and a new port. Waits until the others know that one.
    pub fn replace_sentinel(&mut self, index: usize) {
        self.sentinels[index].kill();
        self.sentinels[index] = self.options.start_sentinel(index, self.primary());
        let sentinel = &self.sentinels[index];
        let id = sentinel.command(&["SENTINEL", "MYID"]);
        for other in self.running_sentinels().filter(|it| it.port() != sentinel.port()) {
            wait_for("discovery of the new Sentinel", || {
                let known = ask(other, &["SENTINEL", "SENTINELS", Self::NAME])?.to_string();
                if known.contains(&id) { Ok(()) } else { Err(known) }
            });
        }
    }

    fn running_sentinels(&self) -> impl Iterator<Item = &RedisServer> {
        self.sentinels.iter().filter(|sentinel| sentinel.is_running())
    }

    fn successor_of(&self, old: usize) -> Result<usize, String> {
        let primary = self.agreed_primary()?;
        if primary == old { Err(format!("server {old} is still the primary")) } else { Ok(primary) }
    }

    fn agreed_primary(&self) -> Result<usize, String> {
        let mut ports = Vec::new();
        for sentinel in self.running_sentinels() {
            let address = ask(sentinel, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::NAME])?;
            ports.extend(address.into_array().pop().map(|port| port.to_string()));
        }
        ports.dedup();
        let agreed = self.servers.iter().position(|server| ports == [server.port().to_string()]);
        agreed.ok_or_else(|| format!("the Sentinels name the ports {ports:?}"))
    }

    /// Succeeds if each Sentinel knows all replicas, and is connected to all other Sentinels.
    fn check_discovery(&self) -> Result<(), String> {
        self.sentinels.iter().try_for_each(|sentinel| {
            let state = ask(sentinel, &["SENTINEL", "MASTER", Self::NAME])?.to_string();
            let knows_all = field(&state, "num-slaves") == self.options.replicas.to_string()
                && field(&state, "num-other-sentinels") == (self.sentinels.len() - 1).to_string();
            // It connects to another Sentinel only a moment after it has learnt of it.
            let others = ask(sentinel, &["SENTINEL", "SENTINELS", Self::NAME])?.to_string();
            if knows_all && !others.contains("disconnected") {
                Ok(())
            } else {
                Err(state + &others)
            }
        })
    }
}

/// Makes all other running servers replicas of `servers[primary]`, and waits until they are in sync.
fn replicate(servers: &[RedisServer], primary: usize) {
    let primary = &servers[primary];
    let is_replica = |server: &&RedisServer| server.is_running() && server.port() != primary.port();
    for replica in servers.iter().filter(is_replica) {
        insist(replica, &["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
        insist(replica, &["CONFIG", "REWRITE"]);
    }
    for replica in servers.iter().filter(is_replica) {
        wait_for("synchronisation", || check_link(replica, primary));
    }
}

/// The line after `name` in a reply of names and values, or an empty text.
fn field<'a>(reply: &'a str, name: &str) -> &'a str {
    reply.lines().skip_while(|line| *line != name).nth(1).unwrap_or_default()
}
