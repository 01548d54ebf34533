//! TLS in URLs, with the parameters that redis-py and Celery have.
//!
//! Invariant: none of them turns a check off, or is ignored if it asks for one.

use std::collections::HashMap;

use redis::{ConnectionAddr, ConnectionInfo};

use crate::node::redis::access::{Encryption, TlsFiles};

pub(super) const PARAMETERS: [&str; 5] =
    ["ssl_cert_reqs", "ssl_check_hostname", "ssl_ca_certs", "ssl_certfile", "ssl_keyfile"];

pub(super) const NO_TLS: &str =
    "the URL has a parameter for TLS, but no TLS: begin it with rediss://";
pub(super) const UNCHECKED: &str = "the URL's ssl_cert_reqs or ssl_check_hostname does not ask for a check: remove it, \
     and give a private authority as ssl_ca_certs=FILE; to accept any certificate, write rediss://host:port#insecure";
pub(super) const CHECKED: &str =
    "the URL asks for a check of the certificate, which #insecure turns off: remove one of the two";
const NO_CERTIFICATE: &str = "the URL's ssl_keyfile needs ssl_certfile";

/// The files that these parameters name.
pub(super) fn files(
    all: &HashMap<String, String>,
    encryption: Encryption,
) -> Result<TlsFiles, &'static str> {
    let [of_chain, of_name, ca, certificate, key] = PARAMETERS.map(|name| all.get(name).cloned());
    // A server always sends a certificate, so `optional` checks it, too.
    let asks_for_check = |value: &String| {
        let value = value.to_ascii_lowercase();
        let value = value.trim_start_matches("ssl.").trim_start_matches("cert_");
        ["required", "optional", "true", "yes", "1", "2"].contains(&value)
    };
    let mut checks = of_chain.iter().chain(&of_name);
    match encryption {
        Encryption::None if PARAMETERS.iter().any(|name| all.contains_key(*name)) => Err(NO_TLS),
        Encryption::Tls if !checks.all(asks_for_check) => Err(UNCHECKED),
        Encryption::Insecure if ca.is_some() || checks.any(asks_for_check) => Err(CHECKED),
        _ if key.is_some() && certificate.is_none() => Err(NO_CERTIFICATE),
        _ => Ok(TlsFiles { ca, certificate, key }),
    }
}

/// Turns TLS on in these settings. Returns `None` unless they are for TCP.
pub(super) fn encrypted(info: ConnectionInfo, insecure: bool) -> Option<ConnectionInfo> {
    let ConnectionAddr::Tcp(host, port) = info.addr().clone() else { return None };
    Some(info.set_addr(ConnectionAddr::TcpTls { host, port, insecure, tls_params: None }))
}
