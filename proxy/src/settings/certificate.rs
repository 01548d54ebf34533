//! Loads the certificate of the API, its private key, and the authorities of client certificates.
//!
//! `http::server::certificates` watches the files for changes.
//!
//! Invariant: the key that is used belongs to its certificate.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use everlock::internal::mistakes::certificate_remedy;
use everlock::internal::text::{CUT_OFF, is_cut_off, strict_pem};
use rustls::Error::InvalidCertificate;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore, ServerConfig};

use super::listen::Listen;
use super::sources::{ReadFile, Reader, Wrong, read_file};

const CERTIFICATE: &str = "tls-cert";
const KEY: &str = "tls-key";
const CLIENT_CA: &str = "tls-client-ca";

/// The names of the files, and their content at the start.
#[derive(Clone)]
pub struct ServerTls {
    pub(crate) files: Files,
    pub(crate) pem: Pem,
    pub(crate) config: Arc<ServerConfig>,
}

/// The paths of the certificate, its key and the authorities of clients.
#[derive(Args, Clone)]
#[expect(clippy::struct_field_names, reason = "the names are those of the flags")]
pub(crate) struct Files {
    /// Serve HTTPS with this certificate chain (PEM). Needs --tls-key. Read again when the file
    /// changes, and on SIGHUP
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert (PEM)
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Require client certificates signed by these authorities (PEM)
    #[arg(long, value_name = "FILE")]
    tls_client_ca: Option<PathBuf>,
}

/// The content of the files.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Pem {
    certificate: Vec<u8>,
    key: Vec<u8>,
    client_ca: Option<Vec<u8>>,
}

/// Adds the flag of the file to an error.
fn wrong<E: ToString>(flag: &'static str) -> impl Fn(E) -> Wrong {
    move |error| (flag, error.to_string())
}

impl Files {
    /// Whether clients need a certificate.
    pub(super) const fn require_clients(&self) -> bool {
        self.tls_client_ca.is_some()
    }

    /// Reads all files with this function.
    pub(crate) fn read(&self, files: ReadFile<'_>) -> Result<Pem, Wrong> {
        let read =
            |flag, path: &Option<PathBuf>| read_file(files, path.as_ref()).map_err(wrong(flag));
        Ok(Pem {
            certificate: read(CERTIFICATE, &self.tls_cert)?.unwrap_or_default(),
            key: read(KEY, &self.tls_key)?.unwrap_or_default(),
            client_ca: read(CLIENT_CA, &self.tls_client_ca)?,
        })
    }

    /// The certificate, if the settings name one. Problems are added to `reader`.
    pub(super) fn load(&self, reader: &mut Reader<'_>, listen: &[Listen]) -> Option<ServerTls> {
        if self.tls_cert.is_none() || self.tls_key.is_none() {
            reader.refuse(&[CERTIFICATE], "needs --tls-key");
            reader.refuse(&[KEY], "needs --tls-cert");
            let problem = "has no effect without --tls-cert and --tls-key";
            reader.refuse(&[CLIENT_CA], problem);
            return None;
        }
        if !listen.iter().any(|listen| matches!(listen, Listen::Tcp(_))) {
            let problem = "has no effect: Unix sockets speak plain HTTP";
            reader.problem(CERTIFICATE, problem);
        }
        let files = self.clone();
        let pem = self.read(reader.files);
        let loaded = pem.and_then(|pem| Ok((pem.load()?, pem)));
        loaded
            .map(|(config, pem)| ServerTls { files, pem, config })
            .map_err(|(flag, problem)| reader.problem(flag, &problem))
            .ok()
    }
}

impl Pem {
    /// Creates the configuration for connections. Returns an error if a file is invalid, or if the key does
    /// not belong to the certificate.
    pub(crate) fn load(&self) -> Result<Arc<ServerConfig>, Wrong> {
        let chain = certificates(&self.certificate, CERTIFICATE)?;
        let key = PrivateKeyDer::from_pem_slice(&strict_pem(&self.key))
            .map_err(|_| "it contains no private key in PEM without a password")
            .map_err(wrong(KEY))?;
        #[allow(
            deprecated,
            reason = "`ring` lacks post-quantum algorithms, but builds for each target"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(wrong(CERTIFICATE))?;
        let builder = if let Some(pem) = &self.client_ca {
            let mut roots = RootCertStore::empty();
            for authority in certificates(pem, CLIENT_CA)? {
                roots.add(authority).map_err(wrong(CLIENT_CA))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            builder.with_client_cert_verifier(verifier.build().map_err(wrong(CLIENT_CA))?)
        } else {
            builder.with_no_client_auth()
        };
        let config = builder.with_single_cert(chain, key);
        let mut config = config.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => wrong(KEY)(
                "is not the key of the first certificate of --tls-cert, which must be the \
                 server's own",
            ),
            InvalidCertificate(error) => {
                let error = error.to_string();
                wrong(CERTIFICATE)(certificate_remedy(&error).unwrap_or(error))
            }
            error => wrong(KEY)(error),
        })?;
        // Each configuration has its own session tickets, so clients see a new certificate at their next
        // connection. Early data stays off, because it can be replayed.
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }

    /// Fails if a file that differs from the one in use was written only in part.
    pub(crate) fn check_complete(&self, used: &Self) -> Result<(), Wrong> {
        let files = [
            (CERTIFICATE, Some(&self.certificate), Some(&used.certificate)),
            (CLIENT_CA, self.client_ca.as_ref(), used.client_ca.as_ref()),
        ];
        let mut changed = files.into_iter().filter(|(_, new, old)| new != old);
        let cut = changed.find(|(_, new, _)| new.is_some_and(|pem| is_cut_off(pem)));
        cut.map_or(Ok(()), |(flag, ..)| Err((flag, format!("it {CUT_OFF}"))))
    }

    /// The last second of the server's certificate, counted from the epoch.
    pub(crate) fn expires_at(&self) -> Option<i64> {
        let chain = certificates(&self.certificate, CERTIFICATE).ok()?;
        let own = ParsedCertificate::try_from(chain.first()?).ok()?;
        // rustls reveals the expiry only in the error of a check at a later time.
        let (roots, last) = (RootCertStore::empty(), UnixTime::since_unix_epoch(Duration::MAX));
        match verify_server_cert_signed_by_trust_anchor(&own, &roots, &[], last, &[]) {
            Err(InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
                not_after.as_secs().try_into().ok()
            }
            // It ends before it begins.
            Err(InvalidCertificate(CertificateError::Expired)) => Some(0),
            _ => None,
        }
    }
}

fn certificates(pem: &[u8], flag: &'static str) -> Result<Vec<CertificateDer<'static>>, Wrong> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&strict_pem(pem)).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or("it contains no certificate in PEM").map_err(wrong(flag))
}
