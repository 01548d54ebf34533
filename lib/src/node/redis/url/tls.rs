//! TLS in URLs, with the parameters that redis-py and Celery have.
//!
//! Invariant: none of them turns a check off, or is ignored if it asks for one.

use std::collections::HashMap;
use std::path::Path;

use redis::{ConnectionAddr, ConnectionInfo};

use super::Encryption;
use crate::config::NodeTls;

pub(super) const PARAMETERS: [&str; 5] =
    ["ssl_cert_reqs", "ssl_check_hostname", "ssl_ca_certs", "ssl_certfile", "ssl_keyfile"];

pub(super) const NO_TLS: &str =
    "the URL has a parameter for TLS, but no TLS: begin it with rediss://";
pub(super) const UNCHECKED: &str = "the URL's ssl_cert_reqs or ssl_check_hostname does not ask for a check: remove it, \
     and give a private authority as ssl_ca_certs=FILE; to accept any certificate, write rediss://host:port#insecure";
pub(super) const CHECKED: &str =
    "the URL asks for a check of the certificate, which #insecure turns off: remove one of the two";
const NO_CERTIFICATE: &str = "the URL's ssl_keyfile needs ssl_certfile";
const TWO_AUTHORITIES: &str = "the URL's ssl_ca_certs differs from the authorities in the other settings: remove one of the two";

/// The paths of PEM files.
#[derive(Clone, Default)]
pub(crate) struct TlsFiles {
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

impl TlsFiles {
    pub(super) fn of(
        all: &HashMap<String, String>,
        encryption: Encryption,
    ) -> Result<Self, &'static str> {
        let [of_chain, of_name, ca, certificate, key] =
            PARAMETERS.map(|name| all.get(name).cloned());
        // A server always sends a certificate, so `optional` checks it, too.
        let asks_for_check = |value: &String| {
            let value = value.to_ascii_lowercase();
            let value = value.trim_start_matches("ssl.").trim_start_matches("cert_");
            ["required", "optional", "true", "yes", "1", "2"].contains(&value)
        };
        let mut checks = of_chain.iter().chain(&of_name);
        match encryption {
            Encryption::None if PARAMETERS.iter().any(|name| all.contains_key(*name)) => {
                Err(NO_TLS)
            }
            Encryption::Tls if !checks.all(asks_for_check) => Err(UNCHECKED),
            Encryption::Insecure if ca.is_some() || checks.any(asks_for_check) => Err(CHECKED),
            _ if key.is_some() && certificate.is_none() => Err(NO_CERTIFICATE),
            _ => Ok(Self { ca, certificate, key }),
        }
    }

    /// Reads the files, and adds them to the certificates that all nodes have.
    pub(crate) fn added_to(&self, common: &NodeTls) -> Result<NodeTls, String> {
        let read = |name: &str, path: &String| {
            crate::config::text::read_file(path.as_ref())
                .map_err(|error| format!("the URL's {name} can't be read: {error}"))
        };
        let mut tls = common.clone();
        if let Some(path) = &self.ca {
            tls = tls.ca_of_file(Path::new(path), &read("ssl_ca_certs", path)?);
            // The same file may have been renewed since it was read for the other settings.
            if common.ca.is_some() && common.ca != tls.ca && common.ca_path != tls.ca_path {
                return Err(TWO_AUTHORITIES.to_owned());
            }
        }
        if let Some(path) = &self.certificate {
            // One file may have both.
            let key_path = self.key.as_ref().unwrap_or(path);
            let (certificate, key) = (read("ssl_certfile", path)?, read("ssl_keyfile", key_path)?);
            tls = tls.identity_of_files([path, key_path].map(Path::new), &certificate, &key);
        }
        if self.ca.is_some() || self.certificate.is_some() {
            tls.check().map_err(|error| error.to_string())?;
        }
        Ok(tls)
    }
}

/// The same settings with TLS. `None` unless they are for TCP.
pub(super) fn encrypted(info: ConnectionInfo, insecure: bool) -> Option<ConnectionInfo> {
    let ConnectionAddr::Tcp(host, port) = info.addr().clone() else { return None };
    Some(info.set_addr(ConnectionAddr::TcpTls { host, port, insecure, tls_params: None }))
}
