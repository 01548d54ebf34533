//! Where a server listens, and how a client connects to it and logs in. `url.rs` reads all this from a URL.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::Credentials;
use crate::protocol::members::statements::Statements;

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Address {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl Address {
    /// Whether DNS can't change it.
    pub(crate) fn is_fixed(&self) -> bool {
        let Self::Tcp(host, _) = self else { return true };
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(f),
        }
    }
}

/// How a node's server is addressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Addressing {
    /// By an IP address, `localhost` or a socket.
    Fixed,
    /// By a host name, or in a way that only the application knows.
    Name,
    /// By Sentinels or a Redis Cluster, which the URL may give by host names.
    Announced { has_names: bool },
}

impl Addressing {
    /// For the servers that Sentinels or a Redis Cluster at these addresses announce.
    pub(crate) fn announced_by<'a>(mut addresses: impl Iterator<Item = &'a Address>) -> Self {
        Self::Announced { has_names: !addresses.all(Address::is_fixed) }
    }

    /// For how long look-ups may find an old server that no fence stops. Those of a host name may use a previous answer
    /// of DNS from the end of the stale time.
    pub(crate) fn stale_time(self, statements: &Statements) -> Duration {
        let age = if self == Self::Name { statements.answer_life() } else { Duration::ZERO };
        statements.stale_time + age
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Encryption {
    #[default]
    None,
    Tls,
    /// TLS that accepts any certificate.
    Insecure,
}

/// How to connect to servers and to log in, whatever their address.
#[derive(Clone, Default)]
pub(crate) struct ServerAccess {
    pub(super) encryption: Encryption,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) db: i64,
    /// Whether RESP3 is not even tried.
    pub(super) is_resp2: bool,
    pub(super) files: TlsFiles,
}

impl ServerAccess {
    /// An empty user or password counts as none, since templates leave them so.
    pub(super) fn with_login(self, user: Option<&str>, password: Option<&str>) -> Self {
        let given = |text: Option<&str>| text.filter(|it| !it.is_empty()).map(ToOwned::to_owned);
        Self { user: given(user), password: given(password), ..self }
    }

    /// `None` if there is no login. A user without a password can log in with any.
    pub(super) fn credentials(&self) -> Option<Credentials> {
        let password = self.password.clone().or_else(|| self.user.as_ref().map(|_| String::new()));
        Some(Credentials { user: self.user.clone(), password: password? })
    }
}

/// The paths of PEM files.
#[derive(Clone, Default)]
#[cfg_attr(not(feature = "tls-no-provider"), allow(dead_code, reason = "only TLS reads the files"))]
pub(crate) struct TlsFiles {
    pub(super) ca: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
}
