//! A reserved loopback port.
//!
//! A socket that is bound but not listening reserves the port. The kernel does not assign this port to other
//! processes, nor to outgoing connections. A server that sets `SO_REUSEADDR`, as Redis and tokio do, can
//! still listen on it. Without such a server, connections are refused. So a server can restart on the same
//! port, and a client that reconnects in the meantime cannot reach another server or itself.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::TcpSocket;

/// The default port of Redis. Tests never use it, since a developer may run a server there.
const DEFAULT_REDIS_PORT: u16 = 6379;

/// The ports that this process has reserved. Clients try for minutes to release locks on servers that have
/// ended, so another server must not get the same port.
static USED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// The last sockets of this process stay open until it ends. So the server of a test in another process does not
/// get such a port either.
static RECENT: Mutex<VecDeque<Arc<TcpSocket>>> = Mutex::new(VecDeque::new());
/// Their number. It is well below the usual limit of 1,024 open files.
const KEPT: usize = 128;

/// A loopback port that is reserved at least until this value is dropped.
#[derive(Debug)]
pub struct ReservedPort {
    socket: Arc<TcpSocket>,
    port: u16,
}

impl ReservedPort {
    /// Reserves a free port on 127.0.0.1.
    pub fn take() -> Self {
        loop {
            let reserved = Self::bind(0).expect("loopback has a free port");
            if reserved.claim() {
                return reserved;
            }
        }
    }

    /// Reserves two free ports. The second is `distance` above the first.
    pub(crate) fn take_pair(distance: u16) -> (Self, Self) {
        loop {
            let low = Self::take();
            let high = low.port.checked_add(distance).and_then(|port| Self::bind(port).ok());
            if let Some(high) = high.filter(Self::claim) {
                return (low, high);
            }
        }
    }

    /// Records the port as used. Returns whether a test may use it.
    fn claim(&self) -> bool {
        self.port != DEFAULT_REDIS_PORT && USED.lock().insert(self.port)
    }

    /// The number of the port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port with its loopback address.
    pub fn addr(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    fn bind(port: u16) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        // Without SO_REUSEADDR, the kernel chooses a port that no other socket uses. The option is set
        // afterwards, so that the server under test can listen on this port.
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
        socket.set_reuseaddr(true)?;
        let port = socket.local_addr()?.port();
        Ok(Self { socket: Arc::new(socket), port })
    }
}

impl Drop for ReservedPort {
    fn drop(&mut self) {
        let mut recent = RECENT.lock();
        recent.push_front(Arc::clone(&self.socket));
        recent.truncate(KEPT);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn reserved_ports_are_distinct_and_refuse_connections() {
        let held: Vec<_> = (0..50).map(|_| ReservedPort::take()).collect();
        let distinct: HashSet<_> = held.iter().map(ReservedPort::port).collect();
        assert_eq!(distinct.len(), held.len());
        let error = TcpStream::connect(held[0].addr()).expect_err("no server listens");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn a_port_stays_reserved_after_its_drop() {
        let port = ReservedPort::take().port();
        assert_eq!(ReservedPort::bind(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn a_server_can_listen_on_a_reserved_port_repeatedly() {
        let reserved = ReservedPort::take();
        for _ in 0..3 {
            let listener = std::net::TcpListener::bind(reserved.addr()).expect("the port is free");
            let _client = TcpStream::connect(reserved.addr()).expect("the server listens");
            drop(listener);
        }
    }
}
