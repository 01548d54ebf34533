//! Credentials for nodes that may change while the client runs.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _};

use super::text::{MARK, decode, read_file};
use crate::error::ConfigError;
use crate::names::NodeId;

/// Tokens of cloud services have a few kilobytes.
const MAX_FILE_BYTES: usize = 64 * 1024;

/// A password for a node, and optionally a user. `Debug` shows neither.
///
/// See [`RedlockBuilder::node_credentials`](crate::RedlockBuilder::node_credentials).
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Credentials")]
pub struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

impl Credentials {
    /// A password or token. It is for the user of the node's URL, or for the default user.
    pub fn password(password: impl Into<String>) -> Self {
        Self { user: None, password: password.into() }
    }

    /// Logs in as this user.
    #[must_use]
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }
}

type Providing = BoxFuture<'static, Result<Credentials, String>>;

/// Gives the present credentials of each node.
#[derive(Clone)]
pub(crate) enum Provider {
    PasswordFile(PathBuf),
    Function(Arc<dyn Fn(NodeId) -> Providing + Send + Sync>),
}

impl Provider {
    pub(crate) fn function<F, E>(provide: impl Fn(NodeId) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Display,
    {
        let failed = |error: E| format!("the provider of credentials has failed: {error}");
        Self::Function(Arc::new(move |node| {
            provide(node).map(move |provided| provided.map_err(failed)).boxed()
        }))
    }

    /// Checks what can be checked without connecting.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        match self {
            Self::PasswordFile(path) => read(path).map(drop),
            Self::Function(_) => Ok(()),
        }
    }

    pub(crate) async fn provide(self, node: NodeId) -> Result<Credentials, String> {
        match self {
            Self::PasswordFile(path) => {
                let read = tokio::task::spawn_blocking(move || read(&path)).await;
                read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
            }
            Self::Function(provide) => provide(node).await,
        }
    }
}

fn read(path: &Path) -> Result<Credentials, ConfigError> {
    // The path is not shown: it may be a password that was given in its place.
    let password = read_file(path).map_err(|error| format!("can't be read: {error}"));
    let password = password.and_then(|bytes| password_in(&bytes).map_err(ToOwned::to_owned));
    password.map(Credentials::password).map_err(|problem| ConfigError::BadPasswordFile { problem })
}

/// The only line of a file, without what editors add to it.
fn password_in(bytes: &[u8]) -> Result<String, &'static str> {
    if bytes.len() > MAX_FILE_BYTES {
        return Err("has more than 64 KiB: it takes only the password");
    }
    let text = decode(bytes).ok_or("is not text in UTF-8: save it with that encoding")?;
    let lines = text.trim_start_matches(MARK).split(['\r', '\n']).filter(|line| !line.is_empty());
    let mut lines: Vec<_> = lines.collect();
    // Spaces may be part of a password, or all of it.
    if lines.iter().any(|line| !line.trim().is_empty()) {
        lines.retain(|line| !line.trim().is_empty());
    }
    match lines[..] {
        [] => Err("is empty: it takes the password"),
        [password] => Ok(password.to_owned()),
        _ => Err("has several lines: it takes only the password"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_file_has_one_line() {
        for text in ["a ä#", "a ä#\n", "\u{feff}a ä#\r\n", "\na ä#\n\n", "a ä#\n \t\n"] {
            let marked = format!("\u{feff}{text}");
            let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
            for bytes in
                [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
            {
                assert_eq!(password_in(&bytes).as_deref(), Ok("a ä#"), "{bytes:?}");
            }
        }
        let long = vec![b'a'; MAX_FILE_BYTES + 1];
        for (bytes, problem) in [
            (&b"\n"[..], "empty"),
            (b"user\npassword", "several lines"),
            (b"\xff\xfea\0b", "UTF-8"),
            (b"a\0b\0", "UTF-8"),
            (&long, "64 KiB"),
        ] {
            assert!(password_in(bytes).unwrap_err().contains(problem), "{problem}");
        }
    }
}
