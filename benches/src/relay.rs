//! A relay on loopback that gives a Redis server a longer round trip, or a slower link.
//!
//! It uses threads, since tokio's timers have steps of a millisecond. Only requests are delayed, so that a round
//! trip needs one timer.

use std::io::{Read as _, Write as _, copy};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::thread;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};

const PINGS: usize = 101;
/// A slow link delivers this many bytes at once.
const PACKET: usize = 1_460;

/// A relay for one server. It accepts no connections after it was dropped.
#[derive(Debug)]
pub struct Relay {
    addr: SocketAddr,
    link: Arc<Link>,
    /// Only the relay has a strong reference.
    running: Arc<()>,
}

/// The way to the server, which all connections share.
#[derive(Debug)]
struct Link {
    delay: Duration,
    bytes_per_second: Option<u32>,
    /// When it has carried all bytes so far.
    free_at: Mutex<Moment>,
}

impl Link {
    /// Uses the link for this time, after all earlier bytes. Returns the end.
    fn occupy(&self, time: Duration) -> Moment {
        let mut free_at = self.free_at.lock().expect("no thread panics");
        *free_at = SystemClock.now().max(*free_at) + time;
        *free_at
    }

    /// When so many bytes arrive, if they are sent now.
    fn carry(&self, bytes: usize) -> Moment {
        let time = self.bytes_per_second.map(|rate| Duration::from_secs(bytes as u64) / rate);
        self.occupy(time.unwrap_or_default()) + self.delay
    }
}

impl Relay {
    /// Starts a relay that delays each request by this time. A round trip takes a little longer.
    pub fn start(server: SocketAddr, delay: Duration) -> Self {
        Self::with(server, delay, None)
    }

    /// Starts a relay that carries requests at this rate. The others wait in a buffer without a limit.
    pub fn limited(server: SocketAddr, bytes_per_second: u32) -> Self {
        Self::with(server, Duration::ZERO, Some(bytes_per_second))
    }

    /// Carries nothing for this time, after the requests so far.
    pub fn stall(&self, time: Duration) {
        self.link.occupy(time);
    }

    fn with(server: SocketAddr, delay: Duration, bytes_per_second: Option<u32>) -> Self {
        let link = Arc::new(Link { delay, bytes_per_second, free_at: Mutex::default() });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let addr = listener.local_addr().expect("it has an address");
        let relay = Self { addr, link: Arc::clone(&link), running: Arc::default() };
        let running = Arc::downgrade(&relay.running);
        thread::spawn(move || accept(&listener, server, &link, &running));
        relay
    }

    /// The URL for clients.
    pub fn url(&self) -> String {
        format!("redis://{}", self.addr)
    }

    /// Measures the median time of a `PING`.
    pub fn round_trip(&self) -> Duration {
        let mut stream = connect(self.addr);
        let mut times = [(); PINGS].map(|()| {
            let (sent, mut reply) = (SystemClock.now(), [0; 7]);
            stream.write_all(b"PING\r\n").expect("the relay reads");
            stream.read_exact(&mut reply).expect("the server replies");
            assert_eq!(&reply, b"+PONG\r\n");
            SystemClock.now().saturating_since(sent)
        });
        times.sort();
        times[PINGS / 2]
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // Wakes the thread that accepts, which then finds that the relay is gone.
        self.running = Arc::default();
        let _ = TcpStream::connect(self.addr);
    }
}

fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).expect("a server listens");
    stream.set_nodelay(true).expect("TCP has the option");
    stream
}

fn accept(listener: &TcpListener, server: SocketAddr, link: &Arc<Link>, running: &Weak<()>) {
    while let (Ok((client, _)), Some(_)) = (listener.accept(), running.upgrade()) {
        let link = Arc::clone(link);
        client.set_nodelay(true).expect("TCP has the option");
        thread::spawn(move || relay(&client, &connect(server), &link));
    }
}

/// Relays one connection until it ends. Requests are read while earlier ones wait, as on a long cable.
fn relay(mut client: &TcpStream, mut server: &TcpStream, link: &Link) {
    let (cable, arrivals) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut buffer = vec![0; link.bytes_per_second.map_or(1 << 16, |_| PACKET)];
            while let Ok(length @ 1..) = client.read(&mut buffer) {
                let _ = cable.send((link.carry(length), buffer[..length].to_vec()));
            }
        });
        scope.spawn(move || {
            let _ = copy(&mut server, &mut client);
            let _ = client.shutdown(Shutdown::Both);
        });
        for (due, bytes) in arrivals {
            thread::sleep(due.saturating_since(SystemClock.now()));
            let _ = server.write_all(&bytes);
        }
        let _ = server.shutdown(Shutdown::Both);
    });
}
