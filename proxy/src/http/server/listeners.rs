//! Listens on TCP addresses, with or without TLS, and on Unix sockets.
//!
//! Invariant: a proxy removes only the socket file that it created, or one on which no process
//! listens. TLS handshakes happen in the connection's task, so they don't delay the next accept.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixSocket, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::certificates::{Certificates, watch_files};
use crate::settings::{Listen, ServerTls};

/// Connections that the kernel queues until they are accepted, if its own limit allows that. A client beyond them tries
/// again only after a second.
const BACKLOG: u32 = 16_384;

/// All listeners of a proxy.
pub struct Listeners {
    pub(super) all: Vec<Listener>,
    /// The limit for each header on their connections.
    pub(crate) header_timeout: Option<Duration>,
}

pub(super) enum Listener {
    Tcp(TcpListener, Option<Certificates>),
    Unix(UnixListener, SocketFile),
}

impl From<TcpListener> for Listeners {
    fn from(listener: TcpListener) -> Self {
        Self { all: vec![Listener::Tcp(listener, None)], header_timeout: None }
    }
}

impl Listeners {
    /// Listens on all addresses, and watches the files of the certificate. Dropping the result closes them.
    ///
    /// # Errors
    ///
    /// The first address that can't be used, with the reason.
    #[allow(
        clippy::unused_async,
        clippy::unused_async_trait_impl,
        reason = "it needs a runtime, and callers await it"
    )]
    pub async fn bind(
        listen: &[Listen],
        socket_mode: u32,
        tls: Option<ServerTls>,
    ) -> Result<Self, String> {
        let certificates = tls.map(watch_files).transpose();
        let certificates =
            certificates.map_err(|error| format!("signals can't be handled: {error}"))?;
        let mut all = Vec::new();
        for one in listen {
            let bound = match one {
                Listen::Tcp(address) => {
                    let listener = bind_tcp(*address, listen);
                    listener.map(|listener| Listener::Tcp(listener, certificates.clone()))
                }
                Listen::Unix(path) => bind_unix(path, socket_mode),
            };
            all.push(bound.map_err(|error| format!("can't listen on {one}: {error}"))?);
        }
        Ok(Self { all, header_timeout: None })
    }

    /// The addresses with their actual ports.
    pub fn addresses(&self) -> Vec<Listen> {
        let addresses = self.all.iter().filter_map(|one| match one {
            Listener::Tcp(listener, _) => listener.local_addr().ok().map(Listen::Tcp),
            Listener::Unix(_, file) => Some(Listen::Unix(file.path.clone())),
        });
        addresses.collect()
    }
}

impl Listener {
    /// The next connection. Dropping the future loses no connection.
    pub(super) async fn accept(&self) -> io::Result<Accepted> {
        match self {
            Self::Tcp(listener, certificates) => {
                let (stream, _) = listener.accept().await?;
                // Otherwise, small responses would wait for acknowledgements of earlier ones.
                let _ = stream.set_nodelay(true);
                let tls = certificates.as_ref();
                let tls = tls.map(|current| Arc::clone(&current.borrow()));
                Ok((Either::Left(stream), tls))
            }
            Self::Unix(listener, _) => Ok((Either::Right(listener.accept().await?.0), None)),
        }
    }
}

/// Linux lets `[::]` accept IPv4, too. That stays so unless another address takes the port for IPv4.
fn bind_tcp(address: SocketAddr, all: &[Listen]) -> io::Result<TcpListener> {
    let has_ipv4 = all.iter().any(|other| {
        matches!(other, Listen::Tcp(SocketAddr::V4(other)) if other.port() == address.port())
    });
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if address.ip() == Ipv6Addr::UNSPECIFIED && address.port() != 0 && has_ipv4 {
        socket2::SockRef::from(&socket).set_only_v6(true)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// The file of a Unix socket. It is removed on drop, unless another process has replaced it.
pub(super) struct SocketFile {
    path: PathBuf,
    /// Device and inode.
    identity: (u64, u64),
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    let file = std::fs::symlink_metadata(path)?;
    Ok((file.dev(), file.ino()))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if identity(&self.path).is_ok_and(|identity| identity == self.identity) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

fn bind_unix(path: &Path, mode: u32) -> io::Result<Listener> {
    remove_stale(path)?;
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    let file = SocketFile { path: path.to_owned(), identity: identity(path)? };
    // No client can connect before `listen`, so none connects before the permissions are set.
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    Ok(Listener::Unix(socket.listen(BACKLOG)?, file))
}

/// Removes the socket of a process that has ended. Returns an error if the file is anything else.
fn remove_stale(path: &Path) -> io::Result<()> {
    let there = match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        there => there?,
    };
    let taken = |what| Err(io::Error::new(io::ErrorKind::AddrInUse, what));
    if !there.file_type().is_socket() {
        return taken("there is a file that is not a socket");
    }
    match std::os::unix::net::UnixStream::connect(path) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path)
        }
        Ok(_) => taken("another process listens there"),
        Err(error) => Err(error),
    }
}

/// A new connection, from which nothing has been read, and its certificate.
pub(super) type Accepted = (Either<TcpStream, UnixStream>, Option<Arc<ServerConfig>>);

/// The stream of a connection.
pub(super) type Transport = Either<Either<TcpStream, UnixStream>, Box<TlsStream<TcpStream>>>;

/// Enough for three round trips over a slow network, and a busy client.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of every TLS connection: the type of a handshake record.
const HANDSHAKE_RECORD: u8 = 22;
/// Limits of the response to a client that sends plain HTTP to a TLS port.
const EXPLANATION_TIME: Duration = Duration::from_secs(1);
const EXPLANATION_READ: u64 = 64 * 1024;
const EXPLANATION: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\n\
                           Cache-Control: no-store\r\nContent-Length: 81\r\n\
                           Connection: close\r\n\r\n{\"code\":\"invalid_request\",\
                           \"message\":\"this port speaks TLS: use https:// instead\"}";

/// Performs the TLS handshake, if the connection uses TLS. `None` if it fails.
pub(super) async fn open(accepted: Accepted) -> Option<Transport> {
    match accepted {
        (Either::Left(stream), Some(config)) => {
            // On the heap, so that connections without TLS use less memory.
            let handshake = Box::pin(handshake(stream, config));
            let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
            Some(Either::Right(Box::new(stream.ok()??)))
        }
        (stream, _) => Some(Either::Left(stream)),
    }
}

async fn handshake(
    mut stream: TcpStream,
    config: Arc<ServerConfig>,
) -> Option<TlsStream<TcpStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await.ok()? == 0 {
        return None;
    }
    if first[0] != HANDSHAKE_RECORD && first[0].is_ascii_alphabetic() {
        let _ = tokio::time::timeout(EXPLANATION_TIME, explain(&mut stream)).await;
        return None;
    }
    match TlsAcceptor::from(config).accept(stream).await {
        Ok(stream) => Some(stream),
        Err(error) => {
            // Any client can cause this at any rate, so it is logged at the debug level.
            tracing::debug!(%error, "a TLS handshake failed");
            None
        }
    }
}

/// Sends a response that says to use https. Then reads the rest of the request: closing a connection with
/// unread bytes would reset it, and the response would be lost.
async fn explain(stream: &mut TcpStream) -> std::io::Result<()> {
    stream.write_all(EXPLANATION.as_bytes()).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(EXPLANATION_READ), &mut tokio::io::sink()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_length_of_the_explanation_is_correct() {
        let (head, body) = EXPLANATION.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("Content-Length: {}\r\n", body.len())));
    }
}
