//! Opens connections that are logged in, to any address, with the encryption and the credentials of one URL.
//!
//! It has no timeouts: its callers have one for all their steps. TLS is not left to the redis crate, which would read and
//! parse all of the system's certificates for each connection, and has no others if the system has none.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::FutureExt;
use redis::aio::MultiplexedConnection;
use redis::io::AsyncDNSResolver;
use redis::io::tcp::TcpSettings;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ErrorKind, IntoConnectionInfo, ProtocolVersion,
    RedisConnectionInfo, RedisError, RedisFuture, RedisResult,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::addresses::first_that_answers;
use super::login::{Login, auth};
use super::pub_sub::{Listener, PubSubConnection, PubSubEvent};
use super::twemproxy::Probe;
use super::{Connect, ConnectAt, Link, naming};
use crate::config::Credentials;
use crate::node::redis::access::{Address, ServerAccess};
use crate::node::redis::codec;
use crate::node::redis::dns::{PreviousAnswer, Resolver};
use crate::node::redis::tls::{ClientCertificates, Handshakes};
use crate::protocol::members::succession::Place;
use crate::protocol::vote::{Fault, FaultKind};

/// The writes that a connection to a Redis Cluster can queue. It is enough for the sessions of all slots together, since
/// a write that has to wait could be overtaken. The memory is only allocated when it is needed.
const SHARED_QUEUE: usize = 1 << 16;

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A connection or a socket, and the address of its peer. A Unix socket has none.
type WithPeer<T> = (T, Option<SocketAddr>);

/// Makes the redis crate connect to this address, whatever the name.
struct Chosen(SocketAddr);

impl AsyncDNSResolver for Chosen {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _host: &'b str,
        _port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        std::future::ready(Ok(Box::new(std::iter::once(self.0)) as Box<_>)).boxed()
    }
}

#[derive(Clone)]
pub(crate) struct Dialer {
    tls: Option<Handshakes>,
    login: Login,
    db: i64,
    /// Whether RESP2 was asked for, or a server has refused RESP3.
    is_resp2: Arc<AtomicBool>,
    is_cluster: bool,
    probe: Probe,
    resolver: Resolver,
    /// The peer of all connections, in place of those that DNS names.
    peer: Option<SocketAddr>,
}

impl Dialer {
    /// A server at an IP address may also have a certificate for one of these `hosts`.
    pub(crate) fn new(
        access: &ServerAccess,
        tls: &ClientCertificates,
        hosts: &[&str],
        login: Login,
    ) -> Result<Self, String> {
        Ok(Self {
            tls: Handshakes::new(access, tls, hosts)?,
            login,
            db: access.db,
            is_resp2: Arc::new(AtomicBool::new(access.is_resp2)),
            is_cluster: false,
            probe: Probe::default(),
            resolver: Resolver::new(),
            peer: None,
        })
    }

    /// For the servers of a Redis Cluster, which have sharded channels.
    pub(crate) fn for_cluster(self) -> Self {
        Self { is_cluster: true, ..self }
    }

    /// For a single address, whose look-ups may use this answer while DNS is slow.
    pub(crate) fn using(self, previous: PreviousAnswer) -> Self {
        Self { resolver: self.resolver.using(previous), ..self }
    }

    /// The function that opens connections to this address.
    pub(crate) fn connect_to(&self, address: &Address) -> Connect {
        let (dialer, address) = (self.clone(), address.clone());
        Arc::new(move || {
            let (dialer, address) = (dialer.clone(), address.clone());
            Box::pin(async move { dialer.open(&address).await })
        })
    }

    /// The same for an earlier peer of this address. Its certificate must still have the address's host.
    pub(crate) fn connect_at(&self, address: &Address) -> ConnectAt {
        let (dialer, address) = (self.clone(), address.clone());
        Arc::new(move |peer| Self { peer: Some(peer), ..dialer.clone() }.connect_to(&address))
    }

    pub(crate) async fn open(&self, address: &Address) -> Result<Link, Fault> {
        let credentials = self.login.credentials().await?;
        let opened = self.resp3(address, credentials.as_ref()).await?;
        let naming = Some(naming(opened.is_some().then_some(3)));
        let ((mut redis, peer), listener) = match opened {
            Some(opened) => opened,
            None => (self.resp2(address, credentials.as_ref()).await?, self.listener(address)),
        };
        // Along with a login, the redis crate would hide the server's error.
        if self.db != 0 {
            let selected = redis::cmd("SELECT").arg(self.db).exec_async(&mut redis).await;
            selected.map_err(|error| codec::fault_of_command("SELECT", &error))?;
        }
        let renewal = self.login.renewal(&redis, credentials);
        Ok(Link { redis, listener, renewal, naming, place: Place { address: peer, deployment: 0 } })
    }

    /// With RESP3, a connection can have subscriptions and send other commands. `None` if RESP2 must be used.
    async fn resp3(
        &self,
        address: &Address,
        credentials: Option<&Credentials>,
    ) -> Result<Option<(WithPeer<MultiplexedConnection>, Listener)>, Fault> {
        if self.is_resp2.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let mut settings = RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP3);
        if let Some(Credentials { user, password }) = credentials {
            settings = settings.set_username(user.as_deref().unwrap_or("default"));
            settings = settings.set_password(password);
        }
        let listener =
            if self.is_cluster { self.listener(address) } else { Listener::same_connection() };
        let mut config = AsyncConnectionConfig::new();
        if !self.is_cluster {
            let listener = listener.clone();
            config = config.set_push_sender(move |push| {
                listener.push(push);
                Ok::<_, ()>(())
            });
        }
        match self.connect(address, settings, config).await {
            Ok(opened) => Ok(Some((opened, listener))),
            Err(error) if lacks_resp3(&error, credentials.is_some()) => {
                self.is_resp2.store(true, Ordering::Relaxed);
                Ok(None)
            }
            Err(error) if error.is_connection_dropped() && !error.is_connection_refusal() => {
                let socket = async || Ok(self.socket(address).await?.0);
                let refusal = Box::pin(self.probe.refusal(socket)).await;
                Err(refusal.unwrap_or_else(|| self.explained("HELLO", &error, credentials)))
            }
            Err(error) => Err(self.explained("HELLO", &error, credentials)),
        }
    }

    pub(crate) async fn resp2(
        &self,
        address: &Address,
        credentials: Option<&Credentials>,
    ) -> Result<WithPeer<MultiplexedConnection>, Fault> {
        let (settings, config) = (RedisConnectionInfo::default(), AsyncConnectionConfig::new());
        let connected = self.connect(address, settings, config).await;
        let (mut redis, peer) = connected.map_err(|error| codec::fault_of_connect(&error))?;
        if let Some(credentials) = credentials {
            let answer = auth(credentials).exec_async(&mut redis).await;
            answer.map_err(|error| self.explained("AUTH", &error, Some(credentials)))?;
        }
        Ok((redis, peer))
    }

    fn listener(&self, address: &Address) -> Listener {
        let (dialer, address) = (self.clone(), address.clone());
        let open = move || {
            let (dialer, address) = (dialer.clone(), address.clone());
            async move { dialer.pub_sub(&address).await }.boxed()
        };
        Listener::second_connection(Box::new(open), self.is_cluster)
    }

    /// Opens a connection for subscriptions. Problems are not reported, since the other connections have them, too.
    pub(crate) async fn pub_sub(&self, address: &Address) -> Option<PubSubConnection> {
        let credentials = self.login.credentials().await.ok()?;
        let mut pub_sub = PubSubConnection::over(self.socket(address).await.ok()?.0);
        if let Some(credentials) = &credentials {
            pub_sub.send(auth(credentials));
        }
        pub_sub.send(naming((!self.is_resp2.load(Ordering::Relaxed)).then_some(2)));
        if credentials.is_some() {
            pub_sub.next().await.filter(|event| !matches!(event, PubSubEvent::Error(_)))?;
        }
        // The server may forbid names.
        pub_sub.next().await?;
        Some(pub_sub)
    }

    async fn connect(
        &self,
        address: &Address,
        settings: RedisConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> RedisResult<WithPeer<MultiplexedConnection>> {
        let settings = settings.set_skip_set_lib_name();
        let config = config.set_connection_timeout(None).set_response_timeout(None);
        let config =
            if self.is_cluster { config.set_pipeline_buffer_size(SHARED_QUEUE) } else { config };
        if self.tls.is_some() {
            let (socket, peer) = self.socket(address).await?;
            let (redis, driver) =
                MultiplexedConnection::new_with_config(&settings, socket, config).await?;
            // It ends with the last clone of the connection.
            tokio::spawn(driver);
            return Ok((redis, peer));
        }
        let named = match address.clone() {
            Address::Tcp(host, port) => ConnectionAddr::Tcp(host, port),
            Address::Unix(path) => ConnectionAddr::Unix(path),
        };
        let info = named.into_connection_info()?.set_redis_settings(settings);
        let client = Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?;
        let Address::Tcp(host, port) = address else {
            return Ok((client.get_multiplexed_async_connection_with_config(&config).await?, None));
        };
        // Only a connection that the redis crate has opened itself closes at once when it is dropped.
        let open = async |peer| {
            let config = config.clone().set_dns_resolver(Chosen(peer));
            match client.get_multiplexed_async_connection_with_config(&config).await {
                Err(error) if has_reached_no_server(&error) => Err(error),
                answered => Ok(answered),
            }
        };
        let (answered, peer) = self.reach(host, *port, open).await?;
        Ok((answered?, peer))
    }

    /// Calls `open` with the addresses of a host, until it succeeds for one of them.
    async fn reach<T, E: From<io::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        host: &str,
        port: u16,
        open: impl Fn(SocketAddr) -> F,
    ) -> Result<WithPeer<T>, E> {
        if let Some(peer) = self.peer {
            return Ok((open(peer).await?, Some(peer)));
        }
        let found = self.resolver.addresses(host, port).await?;
        let (peer, opened) =
            first_that_answers(&found, self.resolver.last_good(host), open).await?;
        self.resolver.note_good(host, peer.ip());
        Ok((opened, Some(peer)))
    }

    async fn socket(&self, address: &Address) -> io::Result<WithPeer<Box<dyn Socket>>> {
        let (host, port) = match address {
            Address::Tcp(host, port) => (host.as_str(), *port),
            #[cfg(unix)]
            Address::Unix(path) => {
                return Ok((Box::new(tokio::net::UnixStream::connect(path).await?), None));
            }
            #[cfg(not(unix))]
            Address::Unix(_) => return Err(io::ErrorKind::Unsupported.into()),
        };
        let (socket, peer) = self.reach(host, port, TcpStream::connect).await?;
        socket.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok((Box::new(socket), peer)) };
        Ok((Box::new(Box::pin(tls.connect(host, socket)).await?), peer))
    }

    /// The fault of a connection's first command, with causes that the server can't name.
    fn explained(
        &self,
        command: &str,
        error: &RedisError,
        credentials: Option<&Credentials>,
    ) -> Fault {
        let fault = codec::fault_of_command(command, error);
        let is_padded = credentials.is_some_and(|it| it.password.trim() != it.password);
        let lacks_password = credentials.is_some_and(|it| it.password.is_empty());
        let hint = match fault.kind {
            FaultKind::NotAuthenticated if lacks_password => {
                let detail = fault.detail.replace(codec::LOGIN, codec::NO_PASSWORD);
                return Fault::unsent(fault.kind, detail);
            }
            FaultKind::NotAuthenticated if is_padded => {
                "the password begins or ends with white space, which counts as a part of it"
            }
            FaultKind::Unreachable if self.tls.is_none() && error.is_connection_dropped() => {
                "if the server expects TLS, write rediss in the URL. Otherwise it may be down behind a load balancer"
            }
            _ => return fault,
        };
        Fault::unsent(fault.kind, format!("{}; {hint}", fault.detail))
    }
}

/// Whether nothing has accepted the connection, so that another address may do better.
fn has_reached_no_server(error: &RedisError) -> bool {
    error.is_connection_refusal() || error.is_io_error() && !error.is_connection_dropped()
}

/// Whether this answer to `HELLO` means that the server does not have the command or the protocol.
fn lacks_resp3(error: &RedisError, has_login: bool) -> bool {
    match error.code() {
        Some("NOPROTO" | "NOPERM") => true,
        Some("NOAUTH") => has_login,
        Some("ERR") => codec::fault_of_connect(error).kind == FaultKind::Unexpected,
        _ => error.kind() == ErrorKind::RESP3NotSupported,
    }
}
