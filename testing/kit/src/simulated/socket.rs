//! Carries the bytes of one connection between a Redis client and a simulated server.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;

use super::resp::take_requests;
use super::{Answer, Request, Server};

/// No write has to wait.
const BUFFER: usize = 1 << 30;

/// Gets `true` when its message arrives, and `false` if the connection is reset instead. It is dropped if the message
/// is lost without notice.
pub type Arrival = Box<dyn FnOnce(bool) + Send>;

/// The network under one connection. It must keep the order of the messages in each direction.
pub trait Route: Send + Sync + 'static {
    /// Carries one write of the client. A message without requests closes the connection.
    fn to_server(&self, requests: &[Request], arrival: Arrival);

    /// Carries one write of the server.
    fn to_client(&self, arrival: Arrival);

    /// Learns of each request that the server has executed.
    fn executed(&self, words: &[&str], answer: &Answer);
}

/// Opens a connection, and returns the client's end of it.
pub fn connect(server: &Arc<Server>, route: Arc<dyn Route>) -> io::Result<DuplexStream> {
    let ((sender, replies), back) = (mpsc::unbounded_channel(), Arc::clone(&route));
    let send = move |bytes: Option<String>| {
        let sender = sender.clone();
        back.to_client(Box::new(move |arrives| drop(sender.send(bytes.filter(|_| arrives)))));
    };
    let id = server.accept(send).ok_or(ErrorKind::ConnectionRefused)?;
    let socket = Arc::new(Socket { server: Arc::clone(server), id, route });
    let (near, far) = tokio::io::duplex(BUFFER);
    tokio::spawn(async move {
        socket.carry(far, replies).await;
        // The requests of a client that has left still arrive.
        socket.send(Vec::new());
    });
    Ok(near)
}

struct Socket {
    server: Arc<Server>,
    id: usize,
    route: Arc<dyn Route>,
}

/// The server keeps the route of each open connection, and a route may keep its server.
impl Drop for Socket {
    fn drop(&mut self) {
        self.server.close(self.id);
    }
}

impl Socket {
    /// Runs until either side closes the connection.
    async fn carry(
        self: &Arc<Self>,
        mut stream: DuplexStream,
        mut replies: mpsc::UnboundedReceiver<Option<String>>,
    ) -> Option<()> {
        let mut unread = Vec::with_capacity(1 << 16);
        loop {
            tokio::select! {
                biased;
                Some(reply) = replies.recv() => stream.write_all(reply?.as_bytes()).await.ok()?,
                read = stream.read_buf(&mut unread) => {
                    read.ok().filter(|length| *length > 0)?;
                    let requests = take_requests(&mut unread);
                    if !requests.is_empty() {
                        self.send(requests);
                    }
                }
            }
        }
    }

    fn send(self: &Arc<Self>, requests: Vec<Request>) {
        let (socket, requests) = (Arc::clone(self), Arc::new(requests));
        let sent = Arc::clone(&requests);
        let arrival = move |arrives| {
            let Self { server, id, route } = &*socket;
            if arrives && !requests.is_empty() {
                server.execute(*id, &requests, |words, answer| route.executed(words, answer));
            } else {
                server.close(*id);
            }
        };
        self.route.to_server(&sent, Box::new(arrival));
    }
}
