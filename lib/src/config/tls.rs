//! Certificates for nodes with TLS. They are checked before the client connects.

pub(crate) mod files;
mod hosts;
pub(crate) mod provider;
pub(crate) mod system;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use self::files::{Files, absolute};
use self::hosts::ForHosts;
use self::system::SystemAuthorities;
use super::text::strict_pem;
use crate::error::ConfigError;

/// Certificates for nodes with `rediss://` URLs.
///
/// By default, Mozilla's public authorities are trusted, and those of the system. The variables `SSL_CERT_FILE` and
/// `SSL_CERT_DIR` replace the system's. Changes of these files count for each new connection, but the certificate stores
/// of macOS and Windows are read only once. A URL that ends with `#insecure` accepts any certificate.
///
/// The certificates that you give here never change. To renew them while the client runs, name their files in the
/// [URLs](crate::RedlockBuilder::node_urls) instead, as in `rediss://host?ssl_ca_certs=/etc/redis/ca.crt`. Those files are
/// read again for each new connection. If one can't be used, its last good content stays in use, and the observer gets
/// [`Event::CertificateProblem`](crate::observer::Event::CertificateProblem).
#[derive(Clone, Default, derive_more::Debug)]
#[debug("NodeTls")]
pub struct NodeTls {
    pub(crate) ca: Option<Vec<u8>>,
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
    /// The file that `ca` came from.
    pub(crate) ca_path: Option<PathBuf>,
    /// The files that `identity` came from.
    identity_paths: Option<[PathBuf; 2]>,
    /// The default authorities, if they have changed since the process first read them.
    pub(crate) system: Option<Arc<RootCertStore>>,
}

impl NodeTls {
    /// Trusts only these authorities, in PEM format.
    #[must_use]
    pub fn ca(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca = Some(strict_pem(&pem.into()));
        self.ca_path = None;
        self
    }

    /// Authenticates with this certificate and its key, both in PEM format.
    #[must_use]
    pub fn identity(mut self, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.identity = Some((strict_pem(&certificate.into()), strict_pem(&key.into())));
        self.identity_paths = None;
        self
    }

    /// Like [`ca`](Self::ca) for the content of a file, which is read again for each new connection. This is for the
    /// proxy and Python.
    #[must_use]
    pub(crate) fn ca_of_file(self, path: &Path, pem: &[u8]) -> Self {
        Self { ca_path: Some(absolute(path)), ..self.ca(pem) }
    }

    /// Like [`identity`](Self::identity) for the contents of files, which are read again for each new connection.
    #[must_use]
    pub(crate) fn identity_of_files(
        self,
        paths: [&Path; 2],
        certificate: &[u8],
        key: &[u8],
    ) -> Self {
        Self { identity_paths: Some(paths.map(absolute)), ..self.identity(certificate, key) }
    }

    /// The files that are read again.
    pub(crate) fn files(&self) -> Vec<Files> {
        let ca = self.ca_path.clone().map(Files::Authorities);
        ca.into_iter().chain(self.identity_paths.clone().map(Files::Identity)).collect()
    }

    /// Checks the certificates without connecting.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let bad = |problem| ConfigError::BadTls { problem };
        let are_valid = |authorities| {
            let (_, invalid) = RootCertStore::empty().add_parsable_certificates(authorities);
            invalid == 0
        };
        if !self.ca.iter().all(|pem| certificates(pem).is_some_and(are_valid)) {
            return Err(bad("the authority is no certificate in PEM"));
        }
        if let Some((chain, key)) = &self.identity {
            let chain = certificates(chain);
            let chain = chain.ok_or(bad("the client's certificate is no certificate in PEM"))?;
            let key = PrivateKeyDer::from_pem_slice(key).ok();
            let keys = provider::current().map_err(bad)?.key_provider;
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

    /// The settings for connections. With `is_insecure`, any certificate is accepted. A server at an IP address
    /// may also have a certificate for one of these `hosts`.
    pub(crate) fn settings(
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
        let Some((chain, key)) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_slice(key);
        let key = key.map_err(|error| rustls::Error::General(error.to_string()))?;
        builder.with_client_auth_cert(certificates(chain).unwrap_or_default(), key)
    }

    fn trusted(&self) -> Arc<RootCertStore> {
        let Some(pem) = &self.ca else {
            return Arc::clone(
                self.system.as_ref().unwrap_or_else(|| &SystemAuthorities::first().store),
            );
        };
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(certificates(pem).unwrap_or_default());
        Arc::new(authorities)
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

/// The certificates in this text; `None` if there is none, or if one of them is invalid.
fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok().filter(|all| !all.is_empty())
}
