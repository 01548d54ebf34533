//! The certificates that an application gives for nodes with TLS. `node/redis/tls.rs` checks and uses them.

use std::path::{Path, PathBuf};

use super::text::{absolute, strict_pem};

/// Certificates for nodes with `rediss://` URLs, which need one of [the features for TLS](crate#tls).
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
    pub(crate) identity_paths: Option<[PathBuf; 2]>,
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
}
