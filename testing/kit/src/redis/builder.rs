//! The configuration of a test server.
//!
//! The defaults are: no snapshots, no append-only file, only warnings in the log, `DEBUG` allowed.

use std::fmt::Write as _;
use std::path::Path;

use super::program::program;
use super::resp::ADMIN_USER;
use super::server::RedisServer;
use crate::tls::TlsFiles;

/// The kind of deployment that a server is a part of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Independent,
    /// A primary or replica that Sentinel watches.
    Monitored,
    Sentinel,
    Cluster,
}

/// The configuration of a server, from [`RedisServer::builder`].
#[derive(Clone, Debug, Default)]
#[must_use = "a server runs once it is started"]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct RedisBuilder {
    directives: Vec<(String, String)>,
    pub(super) mode: Mode,
    pub(super) password: Option<String>,
    pub(super) tls: bool,
    pub(super) clock: bool,
    pub(super) power: bool,
    pub(super) is_durable: bool,
}

impl RedisBuilder {
    /// The server syncs each write to disk before it replies, so it loses no acknowledged write.
    pub fn durable(mut self) -> Self {
        self.is_durable = true;
        self.config("appendonly", "yes")
            .config("appendfsync", "always")
            .config("no-appendfsync-on-rewrite", "no")
    }

    /// Adds a line to the configuration file. `value` is written unchanged, so it can contain several
    /// arguments and must include any quotes. A later directive overrides an earlier one.
    pub fn config(mut self, name: &str, value: &str) -> Self {
        self.directives.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the password of the default user. [`RedisServer::url`] contains it, so it must not need escaping
    /// in a URL.
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self.config("requirepass", password)
    }

    /// Adds a user, for example `("alice", "secret", "~app:* +@all")`.
    pub fn acl_user(self, name: &str, password: &str, rules: &str) -> Self {
        self.config("user", &format!("{name} on >{password} {rules}"))
    }

    /// Accepts only TLS connections, with these PEM files. Clients need no certificate, unless
    /// `.config("tls-auth-clients", "yes")` follows.
    pub fn tls(mut self, certificate: &Path, key: &Path, ca: &Path) -> Self {
        self.tls = true;
        self.config("tls-cert-file", &quoted(certificate))
            .config("tls-key-file", &quoted(key))
            .config("tls-ca-cert-file", &quoted(ca))
            .config("tls-auth-clients", "no")
    }

    /// The same as [`RedisBuilder::tls`], with these files.
    pub(super) fn tls_files(self, files: &TlsFiles) -> Self {
        self.tls(&files.certificate(), &files.key(), &files.ca())
    }

    pub(super) fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Gives the server its own wall clock, for [`RedisServer::set_clock_offset`].
    pub fn with_clock(mut self) -> Self {
        self.clock = true;
        self
    }

    /// Records how much the server has synced to disk, for [`RedisServer::power_loss`].
    pub fn with_power(mut self) -> Self {
        self.power = true;
        self
    }

    /// Starts the server and waits until it replies.
    pub fn start(self) -> RedisServer {
        RedisServer::start_with(&self)
    }

    /// The start of a URL, up to the host. `kind` follows the scheme, for example `+cluster`. Without a
    /// `login`, it has the password of the default user if there is one.
    pub(super) fn url_start(&self, kind: &str, login: Option<(&str, &str)>) -> String {
        let scheme = if self.tls { "rediss" } else { "redis" };
        match login.or(self.password.as_deref().map(|password| ("", password))) {
            Some((user, password)) => format!("{scheme}{kind}://{user}:{password}@"),
            None => format!("{scheme}{kind}://"),
        }
    }

    /// Whether the server opens the bus of a Redis Cluster.
    pub(super) fn has_bus(&self) -> bool {
        self.mode == Mode::Cluster
            || self.directives.iter().any(|(name, _)| name == "cluster-enabled")
    }

    /// The configuration file for a server in `dir`, on `port`. The title of its processes contains `tag`.
    pub(super) fn render(&self, dir: &Path, socket: &Path, port: u16, tag: &str) -> String {
        let (plain, tls) = if self.tls { (0, port) } else { (port, 0) };
        let mut text = format!(
            "bind 127.0.0.1\n\
             port {plain}\n\
             dir {dir}\n\
             unixsocket {socket}\n\
             proc-title-template \"{{title}} {{listen-addr}} {tag}\"\n\
             loglevel warning\n\
             save \"\"\n\
             appendonly no\n\
             user {ADMIN_USER} on nopass ~* &* +@all\n",
            dir = quoted(dir),
            socket = quoted(socket),
        );
        if program().is_modern() {
            text.push_str("enable-debug-command yes\n");
        }
        if self.tls {
            writeln!(text, "tls-port {tls}").expect("a string takes any text");
        }
        if self.mode != Mode::Independent {
            // Servers log in to each other as the user of the kit, whatever a test does to other users.
            writeln!(text, "masteruser {ADMIN_USER}\nmasterauth -")
                .expect("a string takes any text");
            text.push_str("repl-diskless-sync yes\nrepl-diskless-sync-delay 0\n");
            // `CLUSTER SLOTS` lists a replica only after it has received something.
            text.push_str("repl-ping-replica-period 1\n");
            if self.tls {
                text.push_str("tls-replication yes\ntls-cluster yes\n");
            }
        }
        if self.mode == Mode::Cluster {
            text.push_str(
                "cluster-enabled yes\n\
                 cluster-require-full-coverage no\n\
                 cluster-allow-replica-migration no\n\
                 cluster-replica-validity-factor 0\n",
            );
        }
        for (name, value) in &self.directives {
            writeln!(text, "{name} {value}").expect("a string takes any text");
        }
        text
    }
}

fn quoted(path: &Path) -> String {
    format!("{:?}", path.to_str().expect("the paths of tests are UTF-8"))
}
