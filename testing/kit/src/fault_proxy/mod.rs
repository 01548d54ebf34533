//! A TCP proxy for one address that injects network faults.
//!
//! Each direction has a [`Flow`], and new connections have a [`Door`]. Tests can change both while
//! connections are open. A fault also affects the bytes in flight. Bytes are never reordered. If a connection
//! has lost bytes, it delivers nothing more in that direction, even after [`FaultProxy::heal`], since TCP
//! never delivers data after a gap.
//!
//! The buffers are bounded. Further data waits in the kernel, as with a real network.

mod door;
mod lane;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::port::ReservedPort;
use crate::redis::RedisServer;

/// The state of one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flow {
    /// Bytes pass immediately.
    #[default]
    Pass,
    /// Bytes pass after this delay. The delay of bytes in flight does not change.
    Delay(Duration),
    /// Bytes are kept. They are delivered in order after a change to another state.
    Stall,
    /// Bytes are lost, and so are all later bytes of the same connection and direction. The end of a
    /// connection is lost too, so a client does not notice if the server closes it.
    Swallow,
}

/// The state of the listening port. It does not affect open connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Door {
    /// New connections are accepted and connected to the target, or reset if the target is unreachable.
    #[default]
    Open,
    /// New connections are accepted and reset immediately.
    Reset,
    /// New connections are refused.
    Closed,
    /// The handshake is not answered. A client waits until its timeout. If the state changes to `Open` before
    /// that, the client connects with its next SYN, about a second later.
    Hang,
}

/// A running proxy. Dropping it closes its port and its connections. It runs in the tokio runtime in which it
/// was started.
#[derive(Debug)]
pub struct FaultProxy {
    addr: SocketAddr,
    _port: Option<ReservedPort>,
    switches: Arc<Switches>,
    server: JoinHandle<()>,
}

/// The settings, shared with the tasks of the proxy.
#[derive(Debug)]
struct Switches {
    target: watch::Sender<SocketAddr>,
    requests: watch::Sender<Flow>,
    replies: watch::Sender<Flow>,
    door: watch::Sender<Door>,
    /// The state that is in effect. It follows `door`.
    door_now: watch::Sender<Option<Door>>,
    /// A new connection reaches the target after this time.
    opens_after: watch::Sender<Duration>,
    /// The number of resets. A change resets all connections.
    resets: watch::Sender<u64>,
    /// The number of bytes of the next reply that pass before its connection is closed.
    cut_after: watch::Sender<Option<usize>>,
    accepted: AtomicU64,
    /// The round trips so far, and whether the last one still awaits its first reply.
    round_trips: parking_lot::Mutex<(u64, bool)>,
}

impl FaultProxy {
    /// Listens on a free loopback port and forwards connections to `target`.
    pub async fn start(target: SocketAddr) -> Self {
        let port = ReservedPort::take();
        Self::listen(port.addr(), Some(port), target).await
    }

    /// Listens at another loopback address, such as 127.0.0.2, on a port that the test has on 127.0.0.1. It stands for
    /// another machine, to which a host name can move. Only Linux has such addresses by default.
    pub async fn start_at(host: Ipv4Addr, port: u16, target: SocketAddr) -> Self {
        assert!(host.is_loopback(), "{host} is no loopback address");
        Self::listen((host, port).into(), None, target).await
    }

    async fn listen(addr: SocketAddr, port: Option<ReservedPort>, target: SocketAddr) -> Self {
        let switches = Arc::new(Switches {
            target: watch::Sender::new(target),
            requests: watch::Sender::default(),
            replies: watch::Sender::default(),
            door: watch::Sender::default(),
            door_now: watch::Sender::default(),
            opens_after: watch::Sender::default(),
            resets: watch::Sender::default(),
            cut_after: watch::Sender::default(),
            round_trips: parking_lot::Mutex::default(),
            accepted: AtomicU64::new(0),
        });
        let server = tokio::spawn(door::serve(addr, Arc::clone(&switches)));
        let proxy = Self { addr, _port: port, switches, server };
        proxy.door(Door::Open).await;
        proxy
    }

    /// The same for a server of the kit.
    pub async fn in_front_of(server: &RedisServer) -> Self {
        Self::start(server.addr()).await
    }

    /// Forwards new connections to another server, as after a DNS change. Open connections stay.
    pub fn move_to(&self, server: &RedisServer) {
        self.switches.target.send_replace(server.addr());
    }

    /// The proxy's address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The proxy's port.
    pub fn port(&self) -> u16 {
        self.addr.port()
    }

    /// The URL of the proxy, for a Redis server without TLS.
    pub fn url(&self) -> String {
        format!("redis://{}/", self.addr)
    }

    /// Sets the state of the direction from clients to the target.
    pub fn requests(&self, flow: Flow) {
        self.switches.requests.send_replace(flow);
    }

    /// Sets the state of the direction from the target to clients.
    pub fn replies(&self, flow: Flow) {
        self.switches.replies.send_replace(flow);
    }

    /// Sets the state of both directions.
    pub fn both(&self, flow: Flow) {
        self.requests(flow);
        self.replies(flow);
    }

    /// Sets the state of the listening port, and waits until it is in effect.
    pub async fn door(&self, door: Door) {
        self.switches.door.send_replace(door);
        let mut now = self.switches.door_now.subscribe();
        now.wait_for(|now| *now == Some(door)).await.expect("the sender is ours");
    }

    /// Delays the beginning of each new connection, as slow DNS does.
    pub fn open_after(&self, delay: Duration) {
        self.switches.opens_after.send_replace(delay);
    }

    /// Resets all open connections (RST) on both sides.
    pub fn reset_connections(&self) {
        self.switches.resets.send_modify(|resets| *resets += 1);
    }

    /// Forwards only the first `keep` bytes of the next reply, and then closes its connection. Applies once.
    pub fn truncate_next_reply(&self, keep: usize) {
        self.switches.cut_after.send_replace(Some(keep));
    }

    /// Ends all faults.
    pub async fn heal(&self) {
        self.switches.cut_after.send_replace(None);
        self.open_after(Duration::ZERO);
        self.both(Flow::Pass);
        self.door(Door::Open).await;
    }

    /// The number of accepted connections so far, including those that were reset immediately.
    pub fn connections(&self) -> u64 {
        self.switches.accepted.load(Ordering::Relaxed)
    }

    /// Counts how often requests follow replies during this `work`. With delayed replies, requests that don't wait for
    /// each other count once.
    pub async fn round_trips(&self, work: impl Future<Output = ()>) -> u64 {
        *self.switches.round_trips.lock() = (0, false);
        work.await;
        self.switches.round_trips.lock().0
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.server.abort();
    }
}
