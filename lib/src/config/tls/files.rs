//! Reads the files of certificates again, and decides whether their content replaces the one in use.
//!
//! Changes are found by content, since a mounted file changes behind a link, and may keep its time.
//!
//! Invariant: a replacement passes the checks of the start, and a certificate changes only together with its key. No
//! problem shows the content of a file.

use std::fs;
use std::path::{Path, PathBuf};

use super::NodeTls;
use crate::config::text::{CUT_OFF, is_cut_off, read_file};
use crate::error::ConfigError;

/// Files that change together. Their paths are absolute.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Files {
    Authorities(PathBuf),
    /// A certificate and its key.
    Identity([PathBuf; 2]),
}

/// The bytes of each file, or why one can't be read.
pub(crate) type Content = Result<Vec<Vec<u8>>, String>;

/// A path that names this file also after a change of the working directory. Links are kept, since they may get another
/// target.
pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

impl Files {
    fn paths(&self) -> &[PathBuf] {
        match self {
            Self::Authorities(path) => std::slice::from_ref(path),
            Self::Identity(paths) => paths,
        }
    }

    /// Reads the files, which may block. `None` if they still have the `known` content.
    pub(crate) fn read_if_changed(&self, known: Option<&Content>) -> Option<Content> {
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
    pub(crate) fn renewed(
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
        match part.check() {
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
