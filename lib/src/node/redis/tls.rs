//! TLS to the servers: certificates, and the handshakes that use them.
//!
//! [`ClientCertificates`] follow their files, [`UsedCertificates`] make the settings of rustls, and [`Handshakes`]
//! connects with them. [`ForHosts`] and [`AnyCertificate`] replace the usual check of a server's certificate.
//!
//! This is the only code that uses rustls. In a build without TLS, `no_tls.rs` takes its place.

mod files;
mod system;

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use self::files::{Content, Files, with_files};
use self::system::SystemAuthorities;
use crate::config::NodeTls;
use crate::config::mistakes::{certificate_remedy, unknown_authority};
use crate::error::ConfigError;
use crate::node::redis::access::{Encryption, ServerAccess};
use crate::node::redis::codec::{NO_TLS, NOT_IN_FILE};
use crate::observer::{Event, Observer};

const NO_PROVIDER: &str = "rustls has no provider of cryptography: call `install_default` on one before connecting, \
    or turn on everlock's feature `tls`";

/// A slower read takes effect for a later connection.
const READ_WITHIN: Duration = Duration::from_millis(500);

/// A handshake is suspicious after this time.
const SLOW: Duration = Duration::from_millis(300);

/// The certificates of all URLs of a client, which follow their files.
///
/// The files are read before each handshake. The nodes and Sentinels of a client share what was read, so a broken file
/// causes one warning.
///
/// Invariant: only usable files replace the certificates. If the file system hangs, it blocks one thread of the
/// blocking pool, and delays only the first connections, by at most [`READ_WITHIN`].
pub(crate) struct ClientCertificates {
    /// Those of the builder. A URL may add its own.
    common: NodeTls,
    observer: Option<Arc<dyn Observer>>,
    followed: Mutex<Vec<Arc<Certificates>>>,
}

impl ClientCertificates {
    pub(crate) fn new(common: &NodeTls, observer: Option<Arc<dyn Observer>>) -> Self {
        Self { common: common.clone(), observer, followed: Mutex::default() }
    }

    /// Begins with the content that `tls` has, unless another URL has the same files. With `is_insecure`, no
    /// authorities are needed.
    fn follow(&self, tls: NodeTls, is_insecure: bool) -> Arc<Certificates> {
        let (files, mut followed) = (Files::of(&tls), self.followed.lock());
        let trusts_system = tls.ca.is_none() && !is_insecure;
        let is_same =
            |it: &&Arc<Certificates>| it.files == files && it.system.is_some() == trusts_system;
        if let Some(same) = followed.iter().find(is_same) {
            return Arc::clone(same);
        }
        let system = trusts_system.then(SystemAuthorities::first);
        let used = UsedCertificates { given: tls, system: system.map(|it| Arc::clone(&it.store)) };
        let new = Arc::new(Certificates {
            seen: Arc::new(vec![LastRead::default(); files.len()].into()),
            files,
            system: system.cloned().map(Mutex::new),
            is_overdue: AtomicBool::new(false),
            used: Mutex::new(Arc::new(used)),
            observer: self.observer.clone(),
        });
        followed.push(Arc::clone(&new));
        new
    }
}

/// The certificates of the URLs that have the same files.
struct Certificates {
    files: Vec<Files>,
    /// The default authorities at the last read, if they are the ones in use.
    system: Option<Mutex<Arc<SystemAuthorities>>>,
    /// One for each of `files`. It is locked during a read.
    seen: Arc<tokio::sync::Mutex<Vec<LastRead>>>,
    /// Whether the last connection has stopped waiting for a read.
    is_overdue: AtomicBool,
    used: Mutex<Arc<UsedCertificates>>,
    observer: Option<Arc<dyn Observer>>,
}

impl Certificates {
    /// The last good certificates. The pointer changes only with their content.
    fn used(&self) -> Arc<UsedCertificates> {
        Arc::clone(&self.used.lock())
    }

    /// The file or folder in which a further authority takes effect.
    fn place_of_authorities(&self) -> Option<PathBuf> {
        match &self.system {
            Some(system) => system.lock().place().map(PathBuf::from),
            None => self.used().given.ca_path.clone(),
        }
    }

    /// Reads the files again.
    async fn refresh(self: &Arc<Self>) {
        let hangs = self.is_overdue.load(Ordering::Relaxed) && self.seen.try_lock().is_err();
        if self.files.is_empty() && self.system.is_none() || hangs {
            return;
        }
        let read = async {
            let (this, mut seen) = (Arc::clone(self), Arc::clone(&self.seen).lock_owned().await);
            // The task keeps the lock if the connection stops waiting.
            let task = tokio::spawn(async move {
                for (files, seen) in this.files.iter().zip(seen.iter_mut()) {
                    this.read(files, seen).await;
                }
                this.read_system().await;
            });
            task.await
        };
        let is_overdue = tokio::time::timeout(READ_WITHIN, read).await.is_err();
        self.is_overdue.store(is_overdue, Ordering::Relaxed);
    }

    async fn read(&self, files: &Files, seen: &mut LastRead) {
        let (own, known) = (files.clone(), seen.content.clone());
        let read = tokio::task::spawn_blocking(move || own.read_if_changed(known.as_deref()));
        let Ok(Some(content)) = read.await else { return };
        let used = self.used();
        let renewed = files.renewed(&used.given, &content);
        seen.content = Some(Arc::new(content));
        let earlier = std::mem::replace(&mut seen.warning, renewed.as_ref().err().cloned());
        match renewed {
            Ok(Some(given)) => {
                *self.used.lock() =
                    Arc::new(UsedCertificates { given, system: used.system.clone() });
            }
            Err(warning) if earlier.as_ref() != Some(&warning) => self.warn(&warning),
            _ => {}
        }
    }

    async fn read_system(&self) {
        let Some(system) = &self.system else { return };
        let known = Arc::clone(&system.lock());
        let earlier = Arc::clone(&known.store);
        let read = tokio::task::spawn_blocking(move || known.renewed());
        let Ok((renewed, warnings)) = read.await else { return };
        if !Arc::ptr_eq(&earlier, &renewed.store) {
            let (given, system) = (self.used().given.clone(), Some(Arc::clone(&renewed.store)));
            *self.used.lock() = Arc::new(UsedCertificates { given, system });
        }
        *system.lock() = Arc::new(renewed);
        for warning in &warnings {
            self.warn(warning);
        }
    }

    fn warn(&self, notice: &str) {
        if let Some(observer) = &self.observer {
            observer.event(&Event::CertificateProblem { notice });
        }
    }
}

/// The result of the last read.
#[derive(Clone, Default)]
struct LastRead {
    content: Option<Arc<Content>>,
    warning: Option<String>,
}

/// All certificates that a handshake uses.
#[derive(Clone)]
struct UsedCertificates {
    /// Those of the builder and the URL.
    given: NodeTls,
    /// The default authorities. They are `None` if `given` has its own, or if any certificate is accepted.
    system: Option<Arc<RootCertStore>>,
}

impl UsedCertificates {
    /// The settings for connections. With `is_insecure`, any certificate is accepted. A server at an IP address
    /// may also have a certificate for one of these `hosts`.
    fn settings(
        &self,
        provider: Arc<CryptoProvider>,
        is_insecure: bool,
        hosts: &[&str],
    ) -> Result<ClientConfig, rustls::Error> {
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?;
        let builder = if is_insecure {
            let verifier = Arc::new(AnyCertificate(algorithms));
            builder.dangerous().with_custom_certificate_verifier(verifier)
        } else {
            let verifier = Arc::new(ForHosts::new(self.trusted(), provider, hosts)?);
            builder.dangerous().with_custom_certificate_verifier(verifier)
        };
        let Some((chain, key)) = &self.given.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let key = PrivateKeyDer::from_pem_slice(key);
        let key = key.map_err(|error| rustls::Error::General(error.to_string()))?;
        builder.with_client_auth_cert(certificates(chain).unwrap_or_default(), key)
    }

    fn trusted(&self) -> Arc<RootCertStore> {
        self.system.clone().unwrap_or_else(|| {
            let given = self.given.ca.as_deref().and_then(certificates);
            let mut authorities = RootCertStore::empty();
            authorities.add_parsable_certificates(given.unwrap_or_default());
            Arc::new(authorities)
        })
    }
}

/// Checks the certificates without connecting.
pub(crate) fn check_certificates(tls: &NodeTls) -> Result<(), ConfigError> {
    let bad = |problem| ConfigError::BadTls { problem };
    let are_valid = |authorities| {
        let (_, invalid) = RootCertStore::empty().add_parsable_certificates(authorities);
        invalid == 0
    };
    if !tls.ca.iter().all(|pem| certificates(pem).is_some_and(are_valid)) {
        return Err(bad("the authority is no certificate in PEM"));
    }
    if let Some((chain, key)) = &tls.identity {
        let chain = certificates(chain);
        let chain = chain.ok_or(bad("the client's certificate is no certificate in PEM"))?;
        let key = PrivateKeyDer::from_pem_slice(key).ok();
        let keys = current_provider().map_err(bad)?.key_provider;
        let key = key.and_then(|key| keys.load_private_key(key).ok());
        let key = key.ok_or(bad("the client's key is no private key in PEM"))?;
        let matches = CertifiedKey::new(chain, key).keys_match();
        matches.map_err(|error| match error {
            rustls::Error::InvalidCertificate(_) => bad(
                "the client's certificate is not one of X.509 version 3: make a new one with an \
                 extension, such as basicConstraints=CA:FALSE",
            ),
            _ => bad("the client's key is not that of its certificate"),
        })?;
    }
    Ok(())
}

/// The certificates in this text; `None` if there is none, or if one of them is invalid.
fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok().filter(|all| !all.is_empty())
}

/// The provider for connections. If the process has none, the feature `tls` installs `ring`: the redis crate needs one,
/// and programs rely on that.
fn crypto_provider() -> Result<Arc<CryptoProvider>, &'static str> {
    let _ = Arc::unwrap_or_clone(current_provider()?).install_default();
    current_provider()
}

/// The provider that the application has installed, or else that of the feature `tls`. This installs nothing.
fn current_provider() -> Result<Arc<CryptoProvider>, &'static str> {
    let provider = CryptoProvider::get_default().cloned();
    #[cfg(feature = "tls")]
    #[allow(
        deprecated,
        reason = "`ring` lacks post-quantum algorithms, but builds for each target"
    )]
    let provider = provider.or_else(|| Some(Arc::new(rustls::crypto::ring::default_provider())));
    provider.ok_or(NO_PROVIDER)
}

/// A connector, and the certificates that it was made of.
type TrustingConnector = (Arc<UsedCertificates>, TlsConnector);

/// Makes TLS handshakes with the present certificates, and recognises servers without TLS.
///
/// A server without TLS takes the handshake for the beginning of a command, and usually waits for the rest. So it looks
/// like one that hangs, until it answers a `PING` on a second connection.
///
/// Invariant: nothing but that `PING` is sent without encryption, and only until the first handshake has succeeded.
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

/// Checks the certificate of a server whose address a Redis Cluster or a Sentinel has announced.
///
/// They announce IP addresses, which certificates seldom have. Such a server may have a certificate for a host of the
/// URL instead: the owner of that certificate chooses the addresses anyway.
///
/// Invariant: the certificate passes all of the usual checks for one of these names.
#[derive(Debug)]
struct ForHosts {
    usual: Arc<WebPkiServerVerifier>,
    hosts: Vec<ServerName<'static>>,
}

impl ForHosts {
    fn new(
        authorities: Arc<RootCertStore>,
        provider: Arc<CryptoProvider>,
        hosts: &[&str],
    ) -> Result<Self, Error> {
        let usual = WebPkiServerVerifier::builder_with_provider(authorities, provider).build();
        Ok(Self {
            usual: usual.map_err(|error| Error::General(error.to_string()))?,
            hosts: hosts.iter().filter_map(|host| (*host).to_owned().try_into().ok()).collect(),
        })
    }
}

impl ServerCertVerifier for ForHosts {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |name: &ServerName<'_>| {
            self.usual.verify_server_cert(certificate, intermediates, name, ocsp, now)
        };
        verify(name).or_else(|error| {
            let hosts = self.hosts.iter().filter(|_| matches!(name, ServerName::IpAddress(_)));
            hosts.map(verify).find(Result::is_ok).unwrap_or(Err(error))
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Accepts any certificate without parsing it. Self-signed ones often have a version that rustls can't parse.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
