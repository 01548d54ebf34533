//! Makes TLS handshakes with the present certificates, and recognises servers without TLS.
//!
//! A server without TLS takes the handshake for the beginning of a command, and usually waits for the rest. So it looks
//! like one that hangs, until it answers a `PING` on a second connection.
//!
//! Invariant: nothing but that `PING` is sent without encryption, and only until the first handshake has succeeded.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::certificates::{Certificates, ClientCertificates};
use super::files::with_files;
use super::settings::{UsedCertificates, crypto_provider};
use crate::config::mistakes::{certificate_remedy, unknown_authority};
use crate::node::redis::access::{Encryption, ServerAccess};
use crate::node::redis::codec::errors::{NO_TLS, NOT_IN_FILE};

/// A handshake is suspicious after this time.
const SLOW: Duration = Duration::from_millis(300);

/// A connector, and the certificates that it was made of.
type TrustingConnector = (Arc<UsedCertificates>, TlsConnector);

#[derive(Clone)]
pub(crate) struct Handshakes {
    certificates: Arc<Certificates>,
    is_insecure: bool,
    hosts: Arc<[String]>,
    connector: Arc<Mutex<Option<TrustingConnector>>>,
    has_succeeded: Arc<AtomicBool>,
    /// The servers whose refused certificate was reported.
    distrusted: Arc<Mutex<HashSet<SocketAddr>>>,
}

impl Handshakes {
    /// `None` without TLS. A server at an IP address may also have a certificate for one of these `hosts`.
    pub(crate) fn new(
        access: &ServerAccess,
        all: &ClientCertificates,
        hosts: &[&str],
    ) -> Result<Option<Self>, String> {
        if access.encryption == Encryption::None {
            return Ok(None);
        }
        let is_insecure = access.encryption == Encryption::Insecure;
        let this = Self {
            certificates: all.follow(with_files(&all.common, &access.files)?, is_insecure),
            is_insecure,
            hosts: hosts.iter().copied().map(str::to_owned).collect(),
            connector: Arc::default(),
            has_succeeded: Arc::default(),
            distrusted: Arc::default(),
        };
        this.connector()?;
        Ok(Some(this))
    }

    /// New certificates get a new connector, which has no sessions yet. A resumed session would skip the check of the
    /// server's certificate, and keep the client's old one.
    fn connector(&self) -> Result<TlsConnector, String> {
        let (mut known, tls) = (self.connector.lock(), self.certificates.used());
        if let Some((_, connector)) = known.as_ref().filter(|(of, _)| Arc::ptr_eq(of, &tls)) {
            return Ok(connector.clone());
        }
        let hosts: Vec<_> = self.hosts.iter().map(String::as_str).collect();
        let settings = tls.settings(crypto_provider()?, self.is_insecure, &hosts);
        let settings = Arc::new(settings.map_err(|error| format!("TLS: {error}"))?);
        Ok(known.insert((tls, settings.into())).1.clone())
    }

    pub(crate) async fn connect(
        &self,
        host: &str,
        socket: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let address = socket.peer_addr()?;
        self.certificates.refresh().await;
        let connector = self.connector().map_err(io::Error::other)?;
        let is_plain = async {
            tokio::time::sleep(SLOW).await;
            !self.has_succeeded.load(Ordering::Relaxed)
                && answers_plainly(address).await.unwrap_or(false)
        };
        let connected = tokio::select! {
            biased;
            connected = connector.connect(name, socket) => connected,
            true = is_plain => Err(io::Error::other(NO_TLS)),
        };
        if connected.is_ok() {
            self.has_succeeded.store(true, Ordering::Relaxed);
            self.distrusted.lock().remove(&address);
        }
        connected.map_err(|error| match error.get_ref().and_then(|it| it.downcast_ref()) {
            // The handshake happened to contain a line end, and the server has answered with an error.
            Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
                io::Error::other(NO_TLS)
            }
            Some(rustls::Error::InvalidCertificate(_)) => {
                let text = error.to_string();
                self.report_refusal(host, address, &text);
                self.not_in_file(&text).unwrap_or(error)
            }
            _ => error,
        })
    }

    /// The error for an unknown authority if the client has a file of authorities. A second one would be refused.
    fn not_in_file(&self, error: &str) -> Option<io::Error> {
        let name = unknown_authority(error)?;
        let path = self.certificates.used().given.ca_path.as_ref()?.display().to_string();
        let error = format!("invalid peer certificate: {name}, since {NOT_IN_FILE} {path}");
        Some(io::Error::other(error))
    }

    /// Warns once of a server whose certificate is not accepted any more. No request fails while the open connections
    /// or the other nodes work, so nothing else would show it in time.
    fn report_refusal(&self, host: &str, address: SocketAddr, error: &str) {
        if !self.has_succeeded.load(Ordering::Relaxed) || !self.distrusted.lock().insert(address) {
            return;
        }
        let (problem, remedy) = if unknown_authority(error).is_some() {
            let remedy = self.certificates.place_of_authorities().map_or_else(
                || "restart this client with that authority".to_owned(),
                |path| format!("add that authority to {}, which needs no restart", path.display()),
            );
            ("of an unknown authority".to_owned(), remedy)
        } else {
            let remedy = certificate_remedy(error);
            let remedy = remedy.unwrap_or_else(|| "give the server another certificate".to_owned());
            (format!("that is refused ({error})"), remedy)
        };
        self.certificates.warn(&format!(
            "Redis at {host}:{} has a certificate {problem}, so new connections to it fail: {remedy}",
            address.port()
        ));
    }
}

async fn answers_plainly(address: SocketAddr) -> io::Result<bool> {
    let mut socket = TcpStream::connect(address).await?;
    socket.write_all(b"PING\r\n").await?;
    Ok(matches!(socket.read_u8().await?, b'+' | b'-'))
}
