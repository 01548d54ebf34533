//! Checks the certificate of a server whose address a Redis Cluster or a Sentinel has announced.
//!
//! They announce IP addresses, which certificates seldom have. Such a server may have a certificate for a host of the
//! URL instead: the owner of that certificate chooses the addresses anyway.
//!
//! Invariant: the certificate passes all of the usual checks for one of these names.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub(super) struct ForHosts {
    usual: Arc<WebPkiServerVerifier>,
    hosts: Vec<ServerName<'static>>,
}

impl ForHosts {
    pub(super) fn new(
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
