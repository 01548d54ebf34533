//! Reads the files of certificates, and decides whether a new content replaces the one in use.
//!
//! Changes are found by content, since a mounted file changes behind a link, and may keep its time.
//!
//! Invariant: a replacement passes the checks of the start, and a certificate changes only together with its key. No
//! problem shows the content of a file.

use std::fs;
use std::path::{Path, PathBuf};

use super::check_certificates;
use crate::config::NodeTls;
use crate::config::text::{CUT_OFF, is_cut_off, read_file};
use crate::error::ConfigError;
use crate::node::redis::access::TlsFiles;

const TWO_AUTHORITIES: &str = "the URL's ssl_ca_certs differs from the authorities in the other settings: remove one of the two";

/// Reads the files of a URL, and adds them to the certificates that all nodes have.
pub(super) fn with_files(common: &NodeTls, files: &TlsFiles) -> Result<NodeTls, String> {
    let read = |name: &str, path: &String| {
        read_file(path.as_ref()).map_err(|error| format!("the URL's {name} can't be read: {error}"))
    };
    let mut tls = common.clone();
    if let Some(path) = &files.ca {
        tls = tls.ca_of_file(Path::new(path), &read("ssl_ca_certs", path)?);
        // The same file may have been renewed since it was read for the other settings.
        if common.ca.is_some() && common.ca != tls.ca && common.ca_path != tls.ca_path {
            return Err(TWO_AUTHORITIES.to_owned());
        }
    }
    if let Some(path) = &files.certificate {
        // One file may have both.
        let key_path = files.key.as_ref().unwrap_or(path);
        let (certificate, key) = (read("ssl_certfile", path)?, read("ssl_keyfile", key_path)?);
        tls = tls.identity_of_files([path, key_path].map(Path::new), &certificate, &key);
    }
    if files.ca.is_some() || files.certificate.is_some() {
        check_certificates(&tls).map_err(|error| error.to_string())?;
    }
    Ok(tls)
}

/// Files that change together. Their paths are absolute.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Files {
    Authorities(PathBuf),
    /// A certificate and its key.
    Identity([PathBuf; 2]),
}

/// The bytes of each file, or why one can't be read.
pub(super) type Content = Result<Vec<Vec<u8>>, String>;

impl Files {
    /// The files of these certificates, which are read again.
    pub(super) fn of(tls: &NodeTls) -> Vec<Self> {
        let ca = tls.ca_path.clone().map(Self::Authorities);
        ca.into_iter().chain(tls.identity_paths.clone().map(Self::Identity)).collect()
    }

    fn paths(&self) -> &[PathBuf] {
        match self {
            Self::Authorities(path) => std::slice::from_ref(path),
            Self::Identity(paths) => paths,
        }
    }

    /// Reads the files, which may block. `None` if they still have the `known` content.
    pub(super) fn read_if_changed(&self, known: Option<&Content>) -> Option<Content> {
        // A pipe, as in `<(command)`, gives its content only once, and a second read may wait for ever.
        let is_stream =
            |path: &PathBuf| fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir());
        if self.paths().iter().any(is_stream) {
            return None;
        }
        // The first read may have met the change, and got the old certificate with the new key.
        (Some(&self.read()) != known).then(|| self.read())
    }

    fn read(&self) -> Content {
        let read = |path: &PathBuf| {
            read_file(path).map_err(|error| format!("a file can't be read: {error}"))
        };
        self.paths().iter().map(read).collect()
    }

    /// The certificates in use, with this content of the files. `None` if that changes nothing. The error is a warning.
    pub(super) fn renewed(
        &self,
        used: &NodeTls,
        content: &Content,
    ) -> Result<Option<NodeTls>, String> {
        let content = content.as_ref().map_err(|problem| self.warning(problem))?;
        let part = match self {
            Self::Authorities(_) => NodeTls::default().ca(&*content[0]),
            Self::Identity(_) => NodeTls::default().identity(&*content[0], &*content[1]),
        };
        let renewed = NodeTls {
            ca: part.ca.clone().or_else(|| used.ca.clone()),
            identity: part.identity.clone().or_else(|| used.identity.clone()),
            ..used.clone()
        };
        if renewed.ca == used.ca && renewed.identity == used.identity {
            return Ok(None);
        }
        if content.iter().any(|pem| is_cut_off(pem)) {
            return Err(self.warning(&format!("a file {CUT_OFF}")));
        }
        match check_certificates(&part) {
            Ok(()) => Ok(Some(renewed)),
            Err(ConfigError::BadTls { problem }) => Err(self.warning(problem)),
            Err(error) => Err(self.warning(&error.to_string())),
        }
    }

    pub(super) fn warning(&self, problem: &str) -> String {
        match self {
            Self::Authorities(path) => format!(
                "the authorities in {} can't be used ({problem}), so the last good ones stay in use: \
                 put a complete PEM file there",
                path.display()
            ),
            Self::Identity([certificate, key]) => format!(
                "the client certificate in {} and its key in {} can't be used ({problem}), so the last \
                 good ones stay in use: put a complete certificate and its own key there",
                certificate.display(),
                key.display()
            ),
        }
    }
}
