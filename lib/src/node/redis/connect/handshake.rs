//! Makes TLS handshakes, and recognises servers without TLS.
//!
//! Such a server takes the handshake for the beginning of a command, and usually waits for the rest. So it looks like
//! one that hangs, until it answers a `PING` on a second connection.
//!
//! Invariant: nothing but that `PING` is sent without encryption, and only until the first handshake has succeeded.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::node::redis::codec::errors::NO_TLS;

/// A handshake is suspicious after this time.
const SLOW: Duration = Duration::from_millis(300);

#[derive(Clone)]
pub(super) struct Handshakes {
    connector: TlsConnector,
    has_succeeded: Arc<AtomicBool>,
}

impl Handshakes {
    pub(super) fn new(settings: rustls::ClientConfig) -> Self {
        Self { connector: Arc::new(settings).into(), has_succeeded: Arc::default() }
    }

    pub(super) async fn connect(
        &self,
        host: &str,
        socket: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let address = socket.peer_addr()?;
        let is_plain = async {
            tokio::time::sleep(SLOW).await;
            !self.has_succeeded.load(Ordering::Relaxed)
                && answers_plainly(address).await.unwrap_or(false)
        };
        let connected = tokio::select! {
            biased;
            connected = self.connector.connect(name, socket) => connected,
            true = is_plain => Err(io::Error::other(NO_TLS)),
        };
        self.has_succeeded.fetch_or(connected.is_ok(), Ordering::Relaxed);
        connected.map_err(|error| match error.get_ref().and_then(|it| it.downcast_ref()) {
            // The handshake happened to contain a line end, and the server has answered with an error.
            Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
                io::Error::other(NO_TLS)
            }
            _ => error,
        })
    }
}

async fn answers_plainly(address: SocketAddr) -> io::Result<bool> {
    let mut socket = TcpStream::connect(address).await?;
    socket.write_all(b"PING\r\n").await?;
    Ok(matches!(socket.read_u8().await?, b'+' | b'-'))
}
