//! Recognises a proxy that closes the connection after each command that it does not know, as twemproxy does.
//!
//! A server that expects TLS closes the connection, too, and so does one that stops. But neither answers a `PING` first.
//!
//! Invariant: no credentials are sent. Once a server has turned out to be something else, it is not asked again.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};

use crate::protocol::vote::{Fault, FaultKind};

/// With the attempt before it, this fits into the shortest time for a connection.
const TIMEOUT: Duration = Duration::from_millis(500);
/// One closed connection may be chance.
const TRIES: usize = 2;
const LONGEST_LINE: u64 = 256;
const PROBLEM: &str = "it lacks INFO, and closes the connection after that command, as a proxy such as twemproxy \
     does: give the address of Redis itself";

#[derive(Clone, Default)]
pub(super) struct Probe {
    is_ruled_out: Arc<AtomicBool>,
}

impl Probe {
    /// The refusal, if the server at the end of these connections is such a proxy.
    pub(super) async fn refusal<S, F>(&self, connect: impl Fn() -> F) -> Option<Fault>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        F: Future<Output = io::Result<S>>,
    {
        if self.is_ruled_out.load(Ordering::Relaxed) {
            return None;
        }
        let tried = async {
            for _ in 0..TRIES {
                if !closes_after_info(connect().await?).await? {
                    return Ok(false);
                }
            }
            io::Result::Ok(true)
        };
        let is_proxy =
            tokio::time::timeout(TIMEOUT, tried).await.is_ok_and(|it| it.unwrap_or(false));
        self.is_ruled_out.store(!is_proxy, Ordering::Relaxed);
        is_proxy.then(|| Fault::unsent(FaultKind::Unsuitable, PROBLEM))
    }
}

/// Whether the server answers `PING`, and then closes the connection instead of answering `INFO`.
async fn closes_after_info(socket: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<bool> {
    let (mut socket, mut line) = (BufReader::new(socket), Vec::new());
    socket.write_all(b"*1\r\n$4\r\nPING\r\n").await?;
    socket.flush().await?;
    (&mut socket).take(LONGEST_LINE).read_until(b'\n', &mut line).await?;
    if !line.starts_with(b"+PONG") && !line.starts_with(b"-NOAUTH") {
        return Ok(false);
    }
    socket.write_all(b"*1\r\n$4\r\nINFO\r\n").await?;
    socket.flush().await?;
    Ok(socket.read_u8().await.is_err())
}
