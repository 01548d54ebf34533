//! Reads the configurations of deadpool-redis as URLs are read.

use deadpool_redis::ConnectionInfo;
use redis::IntoConnectionInfo;

use super::{NamedServers, Target, access_of};
use crate::node::redis::access::Address;
#[cfg(any(feature = "sentinel", feature = "cluster"))]
use crate::node::redis::access::ServerAccess;
#[cfg(any(feature = "sentinel", feature = "cluster"))]
use crate::protocol::members::statements::Statements;

const BOTH: &str = "the configuration has both a URL and a connection: it takes one of them";

/// The address, the access and the prefix of a server in a list.
#[cfg(any(feature = "sentinel", feature = "cluster"))]
type ListedServer = (Address, ServerAccess, String);

impl Target {
    pub(crate) fn of_config(config: &deadpool_redis::Config) -> Result<Self, String> {
        match (&config.url, &config.connection) {
            (Some(_), Some(_)) => Err(BOTH.to_owned()),
            (Some(url), None) => Self::parse(url),
            (None, connection) => Self::of_connection(connection.clone().unwrap_or_default()),
        }
    }

    #[cfg(feature = "sentinel")]
    pub(crate) fn of_sentinel_config(
        config: &deadpool_redis::sentinel::Config,
    ) -> Result<Self, String> {
        use deadpool_redis::sentinel::{SentinelServerType, TlsMode};

        use crate::node::redis::access::Encryption;

        if matches!(config.server_type, SentinelServerType::Replica) {
            return Err("the configuration asks for a replica: locks need the primary".to_owned());
        }
        let (sentinels, identity, _) =
            Self::each(config.urls.as_deref(), config.connections.as_deref())?;
        let prefix = sentinels[0].2.clone();
        let sentinels = sentinels.into_iter().map(|(address, access, _)| (address, access));
        let servers = NamedServers::Sentinel {
            sentinels: sentinels.collect(),
            name: config.master_name.clone(),
        };
        let primary = config.node_connection_info.clone().unwrap_or_default();
        let encryption = match primary.tls_mode {
            None => Encryption::None,
            Some(TlsMode::Secure) => Encryption::Tls,
            Some(TlsMode::Insecure) => Encryption::Insecure,
        };
        let login = primary.redis_connection_info.unwrap_or_default();
        let access = ServerAccess { encryption, db: login.db, ..ServerAccess::default() }
            .with_login(login.username.as_deref(), login.password.as_deref());
        Ok(Self::new(servers, access, prefix).with_identity(identity))
    }

    #[cfg(feature = "cluster")]
    pub(crate) fn of_cluster_config(
        config: &deadpool_redis::cluster::Config,
    ) -> Result<Self, String> {
        let (seeds, identity, statements) =
            Self::each(config.urls.as_deref(), config.connections.as_deref())?;
        let (_, access, prefix) = seeds[0].clone();
        let servers =
            NamedServers::Cluster(seeds.into_iter().map(|(address, ..)| address).collect());
        let mut target = Self::new(servers, access, prefix).with_identity(identity);
        target.statements.allows_unchecked_replica = statements.allows_unchecked_replica;
        Ok(target.for_cluster()?)
    }

    #[cfg(any(feature = "sentinel", feature = "cluster"))]
    fn with_identity(mut self, identity: Option<String>) -> Self {
        self.identity = identity;
        self
    }

    /// The servers of a list, of which there is at least one, the identity that their URLs name, and what the first one states.
    #[cfg(any(feature = "sentinel", feature = "cluster"))]
    fn each(
        urls: Option<&[String]>,
        connections: Option<&[ConnectionInfo]>,
    ) -> Result<(Vec<ListedServer>, Option<String>, Statements), String> {
        let targets: Vec<_> = match (urls, connections) {
            (Some(_), Some(_)) => return Err(BOTH.to_owned()),
            (Some(urls), None) => urls.iter().map(|url| Self::parse(url)).collect(),
            (None, Some(all)) => all.iter().cloned().map(Self::of_connection).collect(),
            (None, None) => vec![Self::of_connection(ConnectionInfo::default())],
        };
        if targets.is_empty() {
            return Err("the configuration names no server".to_owned());
        }
        let named = targets.iter().flatten().filter_map(|target| target.identity.as_ref());
        let scope = crate::config::scope::GivenScope::default().with_identities(named);
        let identity = scope.map_err(|problem| problem.to_string())?.identity;
        let statements = targets[0].as_ref().map_or_default(|first| first.statements);
        let one = |target: Result<Self, String>| match target? {
            Self { servers: NamedServers::One(address), access, prefix, .. } => {
                Ok((address, access, prefix))
            }
            _ => Err("each URL of the configuration must be that of one server".to_owned()),
        };
        Ok((targets.into_iter().map(one).collect::<Result<_, _>>()?, identity, statements))
    }

    /// Its protocol is ignored, since RESP2 is only the default there.
    fn of_connection(connection: ConnectionInfo) -> Result<Self, String> {
        let info =
            connection.into_connection_info().map_err(|error| error.category().to_owned())?;
        let (address, access): (Address, _) = access_of(&info)?;
        Ok(Self::new(NamedServers::One(address), access, String::new()))
    }
}
