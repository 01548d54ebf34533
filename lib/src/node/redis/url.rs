//! Reads the URLs of servers, which may have passwords, and turns them into the ways to these servers.
//!
//! A [`Target`] has all that a URL or a configuration of deadpool-redis says, and [`Located`] has the ways to its
//! servers. [`OneHost`] and [`List`] parse the two forms of URLs.
//!
//! Invariant: errors and addresses contain no part of a password. An unencoded `#` or `?` in a password would end it,
//! and the rest would become a fragment or a parameter. So unknown ones are refused.

mod forms;
mod parameters;
mod tls;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::FutureExt;
use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo};

use self::parameters::{PARAMETERS, decoded};
use super::access::{Address, Addressing, Encryption, ServerAccess};
#[cfg(feature = "internal")]
use crate::config::mistakes::{NEEDS_CLUSTER_INIT, url_with};
use crate::config::mistakes::{QUOTED_URL, has_quotes};
use crate::config::{self, Provider};
use crate::names::NodeId;
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::login::Login;
use crate::node::redis::dns::PreviousAnswer;
use crate::node::redis::look_up::endpoint::Endpoint;
use crate::node::redis::look_up::sentinel::{Asker, Sentinels};
use crate::node::redis::tls::ClientCertificates;
use crate::protocol::members::init::{Init, PrefixMistake};
use crate::protocol::members::statements::Statements;

const SERVER_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
const MAX_PREFIX_BYTES: usize = 64;

const NOT_A_URL: &str = "not the URL of a Redis server: it takes \
     redis://[user:password@]host[:port][/db], redis+sentinel://host[:port],…/NAME, \
     redis+cluster://host[:port],…, rediss for TLS, or redis+unix:///path, with one text for each node; special characters of a \
     password are percent-encoded, # as %23, / as %2F and a comma as %2C";
const OF_CELERY: &str = "sentinel:// does not name the primary: write all Sentinels into one URL, as \
     redis+sentinel://[:password@]host:26379,host:26379/NAME[/db], where NAME is Celery's master_name";
const PROTOCOL: &str = "the URL's protocol is not known: it takes resp2 or resp3";
const PREFIX: &str = "the URL's prefix can't be used: it takes at most 64 printable ASCII \
     characters, and in a Redis Cluster no { or }";
const LAST_COMMA: &str = "the URL ends with a comma, which would be a part of its prefix here, but ends the list \
     for the program everlock. To keep the locks of this client, write %2C in its place. To remove it, first stop all \
     clients that have this URL, and wait until their leases have ended";
const IDENTITY: &str = "the URL's identity can't be used: it takes 1 to 64 of A-Z a-z 0-9 _ -; join further parameters with &";
const NO_NAME: &str = "the URL does not name the primary that the Sentinels monitor: it takes \
     redis+sentinel://host[:port],…/NAME[/db]; a / of a password is percent-encoded, as %2F";
const SENTINEL_TLS: &str = "the URL's sentinel_tls is neither true nor false";
const TWICE: &str = "the URL names the same host and port twice";
const NO_DATABASE: &str = "a Redis Cluster has only database 0: end the URL after its hosts, and \
     separate applications with ?prefix=";

const BOTH: &str = "the configuration has both a URL and a connection: it takes one of them";

/// All that a URL says.
#[derive(Clone)]
pub struct Target {
    pub(crate) servers: NamedServers,
    /// For the servers that store locks.
    pub(super) access: ServerAccess,
    /// The beginning of all keys.
    pub(crate) prefix: String,
    pub(crate) identity: Option<String>,
    pub(crate) statements: Statements,
    pub(crate) init: Option<Init>,
}

impl Target {
    /// A target without further parameters.
    pub(super) fn new(servers: NamedServers, access: ServerAccess, prefix: String) -> Self {
        let statements = Statements::default();
        Self { servers, access, prefix, identity: None, statements, init: None }
    }

    pub(crate) const fn has_sentinels(&self) -> bool {
        matches!(self.servers, NamedServers::Sentinel { .. })
    }

    pub(crate) fn addressing(&self) -> Addressing {
        match &self.servers {
            NamedServers::One(address) if address.is_fixed() => Addressing::Fixed,
            NamedServers::One(_) => Addressing::Name,
            NamedServers::Sentinel { sentinels, .. } => {
                Addressing::announced_by(sentinels.iter().map(|(address, _)| address))
            }
            NamedServers::Cluster(seeds) => Addressing::announced_by(seeds.iter()),
        }
    }

    /// Whether DNS can move any address of the URL.
    pub(crate) fn has_host_name(&self) -> bool {
        matches!(self.addressing(), Addressing::Name | Addressing::Announced { has_names: true })
    }

    /// By how much a wait is longer if it must outlast an old server.
    pub(crate) fn added_wait(&self) -> Duration {
        self.addressing().stale_time(&self.statements)
    }

    pub(crate) fn prefix_mistake(&self) -> Option<PrefixMistake> {
        parameters::inside(&self.prefix)
    }

    pub(crate) const fn is_cluster(&self) -> bool {
        matches!(self.servers, NamedServers::Cluster(_))
    }

    /// Reads a URL. The error is the message for the user.
    pub fn parse(url: &str) -> Result<Self, String> {
        let url = url.trim();
        // Its options could pass for a part of the host, which reports show.
        if let Some(problem) = forms::connection_string(url) {
            return Err(problem);
        }
        if Self::ends_prefix_with_comma(url) {
            return Err(LAST_COMMA.to_owned());
        }
        Self::read(url).map_err(|problem| {
            let cause = match &*problem {
                NOT_A_URL if has_quotes(url) => return QUOTED_URL.to_owned(),
                NOT_A_URL => forms::other_form(url)
                    .or_else(|| forms::other_scheme(url))
                    .or_else(|| Self::wrong_database(url)),
                _ => None,
            };
            forms::wrong_order(url, |url| Self::read(url).is_ok()).or(cause).unwrap_or(problem)
        })
    }

    /// Whether clients that split a list at commas would read another prefix, and so lock other keys.
    pub fn ends_prefix_with_comma(url: &str) -> bool {
        let last = url.split_once('?').and_then(|(_, query)| query.rsplit('&').next());
        last.is_some_and(|it| it.starts_with("prefix=") && it.trim_end().ends_with(','))
    }

    /// The problem of a text that would be a URL with a number at the end of its path.
    fn wrong_database(url: &str) -> Option<String> {
        match Self::read(&forms::with_database_zero(url)?) {
            Ok(target) if target.is_cluster() => Some(NO_DATABASE.to_owned()),
            Err(problem) if problem == NOT_A_URL => None,
            _ => forms::word_as_database(url),
        }
    }

    fn read(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        match scheme.to_ascii_lowercase().split_once('+') {
            Some((scheme, "sentinel")) => Self::sentinel(scheme, rest),
            Some((scheme, "cluster")) => Self::cluster(scheme, rest),
            _ if scheme.eq_ignore_ascii_case("sentinel") => Err(OF_CELERY.to_owned()),
            _ => {
                OneHost::parse(url, &[]).map(|it| it.target(NamedServers::One(it.address.clone())))
            }
        }
    }

    fn sentinel(scheme: &str, rest: &str) -> Result<Self, String> {
        let list = List::parse(scheme, rest, SENTINEL_PORT)?;
        let (name, db) = list.path.split_once('/').unwrap_or((list.path, ""));
        // With an @, it would be the end of a password.
        if name.is_empty() || name.contains('@') {
            return Err(NO_NAME.to_owned());
        }
        let name = decoded(name).ok_or(NO_NAME)?;
        let known = parameters::OF_SENTINEL;
        let server = OneHost::parse(&list.with_path(db), &known)?;
        let [user, password, tls] =
            known.map(|name| server.parameters.get(name).map(String::as_str));
        let encryption = match (tls, server.access.encryption) {
            (Some("false"), _) => Encryption::None,
            (Some("true"), Encryption::None) => Encryption::Tls,
            (Some("true") | None, same) => same,
            _ => return Err(SENTINEL_TLS.to_owned()),
        };
        let files = server.access.files.clone();
        let access = ServerAccess { encryption, files, ..ServerAccess::default() }
            .with_login(user, password);
        let sentinels = list.hosts.into_iter().map(|host| (host, access.clone())).collect();
        Ok(server.target(NamedServers::Sentinel { sentinels, name }))
    }

    fn cluster(scheme: &str, rest: &str) -> Result<Self, String> {
        let list = List::parse(scheme, rest, SERVER_PORT)?;
        let target = OneHost::parse(&list.with_path(list.path), &[])?;
        Ok(target.target(NamedServers::Cluster(list.hosts)).for_cluster()?)
    }

    /// Refuses what a Redis Cluster does not have.
    pub(super) fn for_cluster(self) -> Result<Self, &'static str> {
        if self.access.db != 0 {
            return Err(NO_DATABASE);
        }
        if self.prefix.contains(['{', '}']) {
            return Err(PREFIX);
        }
        parameters::for_cluster(self.statements).map(|()| self)
    }

    /// An address that all URLs of one server share. It does not depend on the order of their hosts, or on a failover.
    pub(crate) fn address(&self) -> String {
        let first = |first: Option<&Address>| first.map_or_default(ToString::to_string);
        match &self.servers {
            NamedServers::One(address) => address.to_string(),
            NamedServers::Sentinel { sentinels, name } => {
                format!("{name}@{}", first(sentinels.iter().map(|(address, _)| address).min()))
            }
            NamedServers::Cluster(seeds) => first(seeds.iter().min()),
        }
    }

    /// The node's name in reports and logs.
    pub(super) fn id(&self) -> NodeId {
        match self.access.db {
            0 => NodeId::new(self.address()),
            db => NodeId::new(format!("{}/{db}", self.address())),
        }
    }
}

// These methods read the configurations of deadpool-redis as URLs are read.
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

    /// The servers of a list, of which there is at least one, the identity that their URLs name, and what the first one
    /// states.
    #[cfg(any(feature = "sentinel", feature = "cluster"))]
    fn each(
        urls: Option<&[String]>,
        connections: Option<&[deadpool_redis::ConnectionInfo]>,
    ) -> Result<(Vec<ListedServer>, Option<String>, Statements), String> {
        let targets: Vec<_> = match (urls, connections) {
            (Some(_), Some(_)) => return Err(BOTH.to_owned()),
            (Some(urls), None) => urls.iter().map(|url| Self::parse(url)).collect(),
            (None, Some(all)) => all.iter().cloned().map(Self::of_connection).collect(),
            (None, None) => vec![Self::of_connection(deadpool_redis::ConnectionInfo::default())],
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
    fn of_connection(connection: deadpool_redis::ConnectionInfo) -> Result<Self, String> {
        let info =
            connection.into_connection_info().map_err(|error| error.category().to_owned())?;
        let (address, access): (Address, _) = access_of(&info)?;
        Ok(Self::new(NamedServers::One(address), access, String::new()))
    }
}

// Turns what a URL says into the ways to its servers.
impl Target {
    /// Does not connect yet.
    pub(crate) fn locate(
        self,
        tls: &ClientCertificates,
        provider: Option<&Provider>,
        asker: Asker,
    ) -> Result<Located, String> {
        let (id, addressing) = (self.id(), self.addressing());
        let Self { servers, access, prefix, statements, .. } = self;
        let login = Login::new(&access, provider, &id);
        let dialer = Dialer::new(&access, tls, &announcers(&servers, &access), login)?;
        let endpoint = match servers {
            NamedServers::One(address) => {
                let previous_answer = PreviousAnswer::within(statements.answer_life());
                let connect_at = Some(dialer.connect_at(&address));
                let connect = dialer.using(previous_answer.clone()).connect_to(&address);
                Endpoint { previous_answer, connect_at, ..Endpoint::new(id, connect) }
            }
            NamedServers::Sentinel { sentinels, name } => {
                through(Sentinels::new(sentinels, name, tls, asker)?, id, dialer)
            }
            NamedServers::Cluster(seeds) => {
                return Ok(Located::Cluster {
                    seeds,
                    dialer: dialer.for_cluster(),
                    prefix,
                    statements,
                });
            }
        };
        let has_tls = access.encryption != Encryption::None;
        Ok(Located::Node(Endpoint { prefix, has_tls, statements, addressing, ..endpoint }))
    }
}

/// The servers that a URL names.
#[derive(Clone)]
pub(crate) enum NamedServers {
    One(Address),
    /// The primary that these Sentinels know by this name.
    Sentinel {
        sentinels: Vec<(Address, ServerAccess)>,
        name: String,
    },
    /// Some servers of a Redis Cluster.
    Cluster(Vec<Address>),
}

/// The address, the access and the prefix of a server in a list.
#[cfg(any(feature = "sentinel", feature = "cluster"))]
type ListedServer = (Address, ServerAccess, String);

/// The ways to the servers of a target.
pub(crate) enum Located {
    Node(Endpoint),
    Cluster { seeds: Vec<Address>, dialer: Dialer, prefix: String, statements: Statements },
}

/// A URL with one host.
struct OneHost {
    address: Address,
    access: ServerAccess,
    parameters: HashMap<String, String>,
    statements: Statements,
    init: Option<Init>,
}

impl OneHost {
    /// `extra` are the parameters that only this kind of URL has.
    fn parse(url: &str, extra: &[&str]) -> Result<Self, String> {
        let mut url = redis::parse_redis_url(url).ok_or(NOT_A_URL)?;
        let extra = if url.scheme().ends_with("unix") { &["db", "user", "pass"] } else { extra };
        let parameters = parameters::read(url.query().unwrap_or_default(), url.fragment(), extra)?;
        let is_tls = matches!(url.scheme(), "rediss" | "valkeys");
        let is_insecure = is_tls && url.fragment() == Some("insecure");
        if !(url.fragment().unwrap_or_default().is_empty() || is_insecure) {
            return Err(PARAMETERS.to_owned());
        }
        let is_resp2 = match parameters.get("protocol").map(String::as_str) {
            Some("2" | "resp2") => true,
            Some("3" | "resp3") | None => false,
            Some(_) => return Err(PROTOCOL.to_owned()),
        };
        let statements = parameters::read_statements(&parameters)?;
        let is_printable = |byte| (b' '..=b'~').contains(&byte);
        let fits = |text: &String| text.len() <= MAX_PREFIX_BYTES && text.bytes().all(is_printable);
        if !parameters.get("prefix").is_none_or(fits) {
            return Err(PREFIX.to_owned());
        }
        if parameters.get("identity").is_some_and(|it| config::identity(it).is_err()) {
            return Err(IDENTITY.to_owned());
        }
        let has_database =
            !url.scheme().ends_with("unix") && !url.path().trim_matches('/').is_empty();
        if url.scheme().ends_with("unix") {
            let query = url.query().map(parameters::without_empty_login);
            url.set_query(query.as_deref());
        }
        if is_tls {
            // The redis crate refuses the scheme if the application has given it no TLS.
            url.set_scheme("redis").map_err(|()| NOT_A_URL)?;
        }
        let info = url.into_connection_info().map_err(|_| NOT_A_URL)?;
        let info = if is_tls { tls::encrypted(info, is_insecure).ok_or(NOT_A_URL)? } else { info };
        let info = parameters::with_login(info, has_database, &parameters)?;
        let (address, access) = access_of(&info)?;
        let files = tls::files(&parameters, access.encryption)?;
        let init = parameters::init(&parameters)?;
        let access = ServerAccess { is_resp2, files, ..access };
        Ok(Self { address, access, parameters, statements, init })
    }

    fn target(&self, servers: NamedServers) -> Target {
        let prefix = self.parameters.get("prefix").cloned().unwrap_or_default();
        let identity = self.parameters.get("identity").cloned();
        Target {
            servers,
            access: self.access.clone(),
            prefix,
            identity,
            statements: self.statements,
            init: self.init,
        }
    }
}

/// A URL with a list of hosts, which the standard for URLs does not allow.
struct List<'a> {
    scheme: &'a str,
    /// With its `@`.
    login: &'a str,
    hosts: Vec<Address>,
    path: &'a str,
    /// The query and the fragment.
    end: &'a str,
}

impl<'a> List<'a> {
    fn parse(scheme: &'a str, rest: &'a str, default_port: u16) -> Result<Self, &'static str> {
        if !matches!(scheme, "redis" | "rediss" | "valkey" | "valkeys") {
            return Err(NOT_A_URL);
        }
        let (rest, end) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, list) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
        let mut hosts = Vec::new();
        for host in list.split(',') {
            let url = format!("redis://{}", host.trim());
            let url = redis::parse_redis_url(&url).ok_or(NOT_A_URL)?;
            let port = url.port().unwrap_or(default_port);
            let info = url.into_connection_info().map_err(|_| NOT_A_URL)?;
            let (Address::Tcp(host, _), _) = access_of(&info)? else { return Err(NOT_A_URL) };
            let address = Address::Tcp(host, port);
            if hosts.contains(&address) {
                return Err(TWICE);
            }
            hosts.push(address);
        }
        Ok(Self { scheme, login, hosts, path, end })
    }

    /// A standard URL that has all other parts.
    fn with_path(&self, path: &str) -> String {
        format!("{}://{}host/{path}{}", self.scheme, self.login, self.end)
    }
}

/// The address and the access of these settings of the redis crate.
fn access_of(info: &ConnectionInfo) -> Result<(Address, ServerAccess), &'static str> {
    let (address, encryption) = match info.addr().clone() {
        ConnectionAddr::Tcp(host, port) => (Address::Tcp(host, port), Encryption::None),
        ConnectionAddr::TcpTls { host, port, insecure, .. } => {
            let encryption = if insecure { Encryption::Insecure } else { Encryption::Tls };
            (Address::Tcp(host, port), encryption)
        }
        ConnectionAddr::Unix(path) => (Address::Unix(path), Encryption::None),
        _ => return Err(NOT_A_URL),
    };
    let settings = info.redis_settings();
    let access = ServerAccess { encryption, db: settings.db(), ..ServerAccess::default() };
    Ok((address, access.with_login(settings.username(), settings.password())))
}

/// The hosts of a URL that announce the addresses of servers, and prove their names.
fn announcers<'a>(servers: &'a NamedServers, access: &ServerAccess) -> Vec<&'a str> {
    let addresses: Vec<_> = match servers {
        NamedServers::One(_) => Vec::new(),
        NamedServers::Sentinel { sentinels, .. } => {
            let verified = sentinels.iter().filter(|(_, own)| own.encryption == access.encryption);
            verified.map(|(address, _)| address).collect()
        }
        NamedServers::Cluster(seeds) => seeds.iter().collect(),
    };
    let host = |address: &'a Address| match address {
        Address::Tcp(host, _) => Some(host.as_str()),
        Address::Unix(_) => None,
    };
    addresses.into_iter().filter_map(host).collect()
}

/// Each connection asks the Sentinels again, so that it confirms the server as a new connection to an address does.
fn through(sentinels: Sentinels, id: NodeId, dialer: Dialer) -> Endpoint {
    let sentinels = Arc::new(sentinels);
    let asked = Arc::clone(&sentinels);
    let connect = move || {
        let (dialer, sentinels) = (dialer.clone(), Arc::clone(&asked));
        let opening = async move {
            let (primary, deployment) = sentinels.primary().await?;
            let mut link = dialer.open(&primary).await?;
            link.place.deployment = deployment;
            Ok(link)
        };
        opening.boxed()
    };
    Endpoint { sentinels: Some(sentinels), ..Endpoint::new(id, Arc::new(connect)) }
}

/// The error for empty nodes with these URLs. Each advice names the case in which it is safe.
#[cfg(feature = "internal")]
pub fn not_initialised(urls: &[String]) -> String {
    let [url] = urls else { return NEEDS_CLUSTER_INIT.to_owned() };
    // With `init`, only an unfinished `cluster init` leaves a server in this state.
    let takes_init = |it: &Target| !it.is_cluster() && it.init.is_none();
    let Some(target) = Target::parse(url).ok().filter(takes_init) else {
        return NEEDS_CLUSTER_INIT.to_owned();
    };
    // A failover under Sentinel takes more than 30 s by default, which a holder's lease must cover.
    let init = Init::MaxLease(Duration::from_secs(if target.has_sentinels() { 60 } else { 30 }));
    let new_url = url_with(url, &init.to_string());
    // Nothing can be appended to a URL with a fragment.
    let advice = if url.contains('#') {
        format!("write the URL as `{new_url}`")
    } else {
        format!("add `{}{init}` to the URL", if url.contains('?') { '&' } else { '?' })
    };
    let seconds = |more: Duration| (init.pause() + more).as_secs_f64().ceil();
    let (short, long) = (seconds(Duration::ZERO), seconds(target.added_wait()));
    let pause = match (target.statements.is_fenced, target.has_host_name()) {
        (false, true) => format!("{long} s"),
        (false, false) if !target.has_sentinels() => {
            format!("{short} s, or {long} s with a replica")
        }
        _ => format!("{short} s"),
    };
    let secrets =
        if new_url.contains("PASS") { ", with your login in place of the capitals" } else { "" };
    format!(
        "Redis is not initialised: it is new, or has lost its data. If it is new, {advice}: new locks then pause once, \
         for about {pause}. To skip that pause, run `everlock cluster init --new --node '{new_url}'`{secrets}. If it \
         has lost its data, give init its earlier maximum lease instead, which is 5m unless you have chosen another. \
         On a laptop or in tests, write `init=test`, which has no pause but is not safe in production"
    )
}

#[cfg(test)]
mod tests;
