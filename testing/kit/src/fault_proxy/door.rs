//! The listening port of the proxy. It accepts connections and serves each one until it ends.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::lane::{self, Ending};
use super::{Door, Switches};

/// The length of the accept queue.
const BACKLOG: u32 = 1024;

/// The number of attempts to listen, 1 ms apart (see [`listen`]).
const LISTEN_ATTEMPTS: u32 = 5_000;

/// A loopback handshake that takes longer than this will not be answered.
const UNANSWERED_AFTER: Duration = Duration::from_millis(50);

/// Runs until the task is aborted, which also closes its connections.
pub(super) async fn serve(addr: SocketAddr, switches: Arc<Switches>) {
    let mut wanted = switches.door.subscribe();
    let mut connections = JoinSet::new();
    loop {
        let door = *wanted.borrow_and_update();
        // With `Door::Hang`, these connections keep the accept queue full.
        let (listener, _fillers) = match door {
            Door::Open | Door::Reset => (Some(listen(addr, BACKLOG).await), Vec::new()),
            Door::Closed => (None, Vec::new()),
            Door::Hang => {
                let listener = listen(addr, 0).await;
                let fillers = fill(addr).await;
                (Some(listener), fillers)
            }
        };
        switches.door_now.send_replace(Some(door));
        loop {
            let welcome = listener.as_ref().filter(|_| door != Door::Hang);
            tokio::select! {
                _ = wanted.changed() => break,
                Some(_) = connections.join_next() => {}
                client = accept(welcome) => {
                    switches.accepted.fetch_add(1, Ordering::Relaxed);
                    if door == Door::Open {
                        connections.spawn(connect(client, Arc::clone(&switches)));
                    } else {
                        let _ = client.set_zero_linger();
                    }
                }
            }
        }
        if door == Door::Open {
            for client in listener.map_or_default(queued) {
                switches.accepted.fetch_add(1, Ordering::Relaxed);
                connections.spawn(connect(client, Arc::clone(&switches)));
            }
        }
    }
}

/// Listens on the reserved address. It retries, since a new child process has a copy of all sockets until it
/// executes its own program. This includes the previous listener. On a busy machine, that can take seconds.
async fn listen(addr: SocketAddr, backlog: u32) -> TcpListener {
    let listening = || -> io::Result<TcpListener> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(addr)?;
        socket.listen(backlog)
    };
    for _ in 0..LISTEN_ATTEMPTS {
        match listening() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            listener => return listener.expect("the proxy's port is reserved for it"),
        }
    }
    panic!("another process listens on the port {addr} of the proxy");
}

/// Fills the accept queue. The kernel then answers no further handshake.
async fn fill(addr: SocketAddr) -> Vec<TcpStream> {
    let mut fillers = Vec::new();
    while let Ok(Ok(filler)) =
        tokio::time::timeout(UNANSWERED_AFTER, TcpStream::connect(addr)).await
    {
        fillers.push(filler);
    }
    fillers
}

/// The next client. Without a listener, this future never ends.
async fn accept(listener: Option<&TcpListener>) -> TcpStream {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    loop {
        match listener.accept().await {
            Ok((client, _)) => return client,
            // The client has disconnected, or there is no free file descriptor at the moment.
            Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    }
}

/// Closes a listener. Returns the connections that it had not accepted yet.
fn queued(listener: TcpListener) -> Vec<TcpStream> {
    let Ok(listener) = listener.into_std() else {
        return Vec::new();
    };
    let mut clients = Vec::new();
    while let Ok((client, _)) = listener.accept() {
        let nonblocking = client.set_nonblocking(true);
        clients.extend(nonblocking.and_then(|()| TcpStream::from_std(client)));
    }
    clients
}

/// Serves one connection until it ends. A reset also ends it if its task has not run yet.
fn connect(client: TcpStream, switches: Arc<Switches>) -> impl Future<Output = ()> {
    let resets = switches.resets.subscribe();
    relay(client, switches, resets)
}

async fn relay(mut client: TcpStream, switches: Arc<Switches>, mut resets: watch::Receiver<u64>) {
    let (target, delay) = (*switches.target.borrow(), *switches.opens_after.borrow());
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let Ok(mut server) = TcpStream::connect(target).await else {
        let _ = client.set_zero_linger();
        return;
    };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let ending = tokio::select! {
        // Otherwise a request that is sent after the reset could still pass.
        biased;
        _ = resets.changed() => Ending::Reset,
        ending = lane::both(&mut client, &mut server, &switches) => ending,
    };
    if ending == Ending::Reset {
        let _ = (client.set_zero_linger(), server.set_zero_linger());
    }
}
