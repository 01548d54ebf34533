//! TLS to the servers. This is the only code that uses rustls. In a build without TLS, `no_tls.rs` takes its place.

mod certificates;
mod files;
mod handshake;
mod hosts;
mod settings;
mod system;

pub(crate) use self::certificates::ClientCertificates;
pub(crate) use self::handshake::Handshakes;
pub(crate) use self::settings::check_certificates;
