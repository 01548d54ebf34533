//! Carries the bytes of the library's Redis client over a simulated link. A lost message ends its connection.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisResult};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::host::Host;
use super::wire_data::parse;
use crate::connection::Lane;
use crate::plan::Message;
use crate::process::Process;
use crate::wire::Wire;

/// No write has to wait.
const BUFFER: usize = 1 << 30;

/// The node's address, as one process resolves it.
pub(super) struct Address {
    pub(super) process: Arc<Process>,
    pub(super) wire: Arc<Wire>,
    pub(super) host: Mutex<Arc<Host>>,
    /// Until then, it names a server that the process can't reach. Open connections stay.
    pub(super) unreachable_until: Mutex<u64>,
}

struct Socket {
    address: Arc<Address>,
    host: Arc<Host>,
    id: usize,
    closed: CancellationToken,
}

impl Address {
    pub(super) async fn connect(self: Arc<Self>) -> RedisResult<MultiplexedConnection> {
        let notes = &self.process.notes;
        notes.wait_until(|| self.process.time()).await;
        let host = Arc::clone(&self.host.lock());
        let arrives =
            self.wire.carries(notes.now()).await && *self.unreachable_until.lock() <= notes.now();
        let accepted = arrives.then(|| host.accept()).flatten();
        let (id, closed) = accepted.ok_or(io::Error::from(ErrorKind::ConnectionRefused))?;
        let (near, far) = tokio::io::duplex(BUFFER);
        tokio::spawn(Arc::new(Socket { address: self, host, id, closed }).carry(far));
        let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (connection, driver) =
            MultiplexedConnection::new_with_config(&settings, near, config).await?;
        // It ends with the connection's last clone.
        tokio::spawn(driver);
        Ok(connection)
    }
}

impl Socket {
    /// Runs until either side closes the connection. Requests of a client that has left still arrive.
    async fn carry(self: Arc<Self>, mut stream: DuplexStream) -> Option<()> {
        let Address { process, wire, .. } = &*self.address;
        let (there, back) = (Lane::new(wire, None), Lane::new(wire, Some(Arc::clone(process))));
        let (sender, mut replies) = mpsc::unbounded_channel::<Option<String>>();
        let mut unread = Vec::with_capacity(1 << 16);
        loop {
            tokio::select! {
                biased;
                reply = replies.recv() => stream.write_all(reply??.as_bytes()).await.ok()?,
                () = self.closed.cancelled() => return None,
                read = stream.read_buf(&mut unread) => {
                    read.ok().filter(|length| *length > 0)?;
                    let requests = take_requests(&mut unread);
                    let (socket, back, sender) = (Arc::clone(&self), back.clone(), sender.clone());
                    there.send(process.sends(Message::Other), move |arrives| {
                        if !arrives {
                            return socket.closed.cancel();
                        }
                        let reply = socket.execute(&requests);
                        let now = socket.address.process.notes.now();
                        back.send(now, move |arrives| drop(sender.send(arrives.then_some(reply))));
                    });
                }
            }
        }
    }

    fn execute(&self, requests: &[Vec<String>]) -> String {
        let (mut replies, process) = (String::new(), &self.address.process);
        for request in requests.iter().take_while(|_| !self.closed.is_cancelled()) {
            let words: Vec<_> = request.iter().map(String::as_str).collect();
            let answer = self.host.answer(self.id, &words);
            if let Some(name) = self.host.shared_call(&words) {
                process.notes.count(name);
            }
            if process.notes.is_traced && !["SCRIPT", "INFO", "CONFIG", "TIME"].contains(&words[0])
            {
                let (proxy, server, words) = (process.number, self.host.number, words.join(" "));
                process.notes.trace(format_args!(
                    "  proxy {proxy} > server {server}: {words} => {answer:?}"
                ));
            }
            answer.write(&mut replies);
        }
        replies
    }
}

/// Removes the complete requests from these bytes.
fn take_requests(unread: &mut Vec<u8>) -> Vec<Vec<String>> {
    let (mut requests, mut taken) = (Vec::new(), 0);
    while let Some((request, length)) = parse(&unread[taken..]) {
        requests.push(request);
        taken += length;
    }
    unread.drain(..taken);
    requests
}
