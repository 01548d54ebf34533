//! Checks certificates, and makes the settings of rustls from them.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::hosts::ForHosts;
use crate::config::NodeTls;
use crate::error::ConfigError;

const NO_PROVIDER: &str = "rustls has no provider of cryptography: call `install_default` on one before connecting, \
    or turn on everlock's feature `tls`";

/// The provider for connections. If the process has none, the feature `tls` installs `ring`: the redis crate needs one,
/// and programs rely on that.
pub(super) fn crypto_provider() -> Result<Arc<CryptoProvider>, &'static str> {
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

/// All certificates that a handshake uses.
#[derive(Clone)]
pub(super) struct UsedCertificates {
    /// Those of the builder and the URL.
    pub(super) given: NodeTls,
    /// The default authorities. They are `None` if `given` has its own, or if any certificate is accepted.
    pub(super) system: Option<Arc<RootCertStore>>,
}

impl UsedCertificates {
    /// The settings for connections. With `is_insecure`, any certificate is accepted. A server at an IP address
    /// may also have a certificate for one of these `hosts`.
    pub(super) fn settings(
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
