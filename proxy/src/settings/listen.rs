//! The addresses that the API listens on: TCP addresses and Unix sockets.
//!
//! Invariant: each address occurs once.

use std::fmt;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use super::parse;
use super::sources::Reader;

/// The prefix of a Unix socket's path.
const UNIX: &str = "unix:";
/// The kernel's limit in bytes, including a zero byte at the end.
const MAX_SOCKET_PATH: usize = 108;

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listen {
    /// A TCP address.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl Listen {
    /// Reads `127.0.0.1:8080`, `localhost:8080`, `[::1]:8080` or `unix:/run/everlock.sock`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if let Some(path) = text.strip_prefix(UNIX) {
            return socket(Path::new(path)).map(Self::Unix);
        }
        let address = parse::address(text);
        address.map(Self::Tcp).map_err(|problem| format!("{problem}, or unix:/path/to.sock"))
    }

    /// Whether only this machine can connect to it.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Tcp(address) => address.ip().to_canonical().is_loopback(),
            Self::Unix(_) => true,
        }
    }
}

fn socket(path: &Path) -> Result<PathBuf, String> {
    let shown = path.display();
    // A relative path would depend on the working directory.
    if !path.is_absolute() {
        return Err(format!("unix:{shown} is not an absolute path: write unix:/path/to.sock"));
    }
    let bytes = path.as_os_str().as_bytes();
    if bytes.len() >= MAX_SOCKET_PATH || bytes.contains(&0) {
        let most = MAX_SOCKET_PATH - 1;
        return Err(format!(
            "unix:{shown} is not the path of a socket: it takes up to {most} bytes"
        ));
    }
    Ok(path.to_owned())
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "{UNIX}{}", path.display()),
        }
    }
}

/// Parses permissions. Only the nine bits that apply to sockets are allowed.
pub(super) fn mode(text: &str) -> Result<u32, String> {
    let octal = text.bytes().all(|byte| byte.is_ascii_digit());
    let parsed = u32::from_str_radix(text, 8).ok();
    parsed
        .filter(|mode| octal && *mode <= 0o777)
        .ok_or_else(|| format!("{text:?} is not a valid mode: it takes octal digits, up to 777"))
}

/// Adds a problem for each duplicate address.
pub(super) fn check(reader: &mut Reader<'_>, listen: &[Listen]) {
    for (index, one) in listen.iter().enumerate() {
        // Port 0 means a free port, so it can be used several times.
        let fixed = !matches!(one, Listen::Tcp(address) if address.port() == 0);
        if fixed && listen[..index].contains(one) {
            reader.problem("listen", &format!("{one} is given twice"));
        }
    }
}
