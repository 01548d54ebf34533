//! Takes the place of `tls.rs` in a build without TLS, and refuses each URL and setting that asks for TLS.
//!
//! Invariant: a server whose URL asks for TLS never gets a connection without it.

use std::future::Ready;
use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;

use crate::config::NodeTls;
use crate::error::ConfigError;
use crate::node::redis::access::{Encryption, ServerAccess};
use crate::observer::Observer;

const NO_FEATURE: &str = "everlock was built without TLS: turn on its feature `tls` in Cargo.toml, or \
    `tls-no-provider` if your application installs a provider of rustls";

/// Fails if the application has given any certificate.
pub(crate) fn check_certificates(tls: &NodeTls) -> Result<(), ConfigError> {
    if tls.ca.is_some() || tls.identity.is_some() {
        return Err(ConfigError::BadTls { problem: NO_FEATURE });
    }
    Ok(())
}

/// A client without TLS keeps no certificates.
pub(crate) struct ClientCertificates;

impl ClientCertificates {
    pub(crate) fn new(_common: &NodeTls, _observer: Option<Arc<dyn Observer>>) -> Self {
        Self
    }
}

/// This type has no values, since no connection makes a handshake.
#[derive(Clone)]
pub(crate) enum Handshakes {}

impl Handshakes {
    /// Fails if the server needs TLS.
    pub(crate) fn new(
        access: &ServerAccess,
        _all: &ClientCertificates,
        _hosts: &[&str],
    ) -> Result<Option<Self>, String> {
        match access.encryption {
            Encryption::None => Ok(None),
            Encryption::Tls | Encryption::Insecure => Err(NO_FEATURE.to_owned()),
        }
    }

    pub(crate) fn connect(&self, _host: &str, _socket: TcpStream) -> Ready<io::Result<TcpStream>> {
        match *self {}
    }
}
