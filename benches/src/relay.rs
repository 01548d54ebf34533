//! A relay on loopback that gives a Redis server a longer round trip.
//!
//! It uses threads, since tokio's timers have steps of a millisecond. Only requests are delayed, so that a round
//! trip needs one timer.

use std::io::{Read as _, Write as _, copy};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};

const PINGS: usize = 101;

/// A relay for one server. It accepts no connections after it was dropped.
#[derive(Debug)]
pub struct Relay {
    addr: SocketAddr,
    delay: Arc<Duration>,
}

impl Relay {
    /// Starts a relay that delays each request by this time. A round trip takes a little longer.
    pub fn start(server: SocketAddr, delay: Duration) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let addr = listener.local_addr().expect("it has an address");
        let relay = Self { addr, delay: Arc::new(delay) };
        let delay = Arc::downgrade(&relay.delay);
        thread::spawn(move || accept(&listener, server, &delay));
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
        // Wakes the thread that accepts, which then finds that the delay is gone.
        self.delay = Arc::default();
        let _ = TcpStream::connect(self.addr);
    }
}

fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).expect("a server listens");
    stream.set_nodelay(true).expect("TCP has the option");
    stream
}

fn accept(listener: &TcpListener, server: SocketAddr, delay: &Weak<Duration>) {
    while let (Ok((client, _)), Some(delay)) = (listener.accept(), delay.upgrade()) {
        let delay = *delay;
        client.set_nodelay(true).expect("TCP has the option");
        thread::spawn(move || relay(&client, &connect(server), delay));
    }
}

/// Relays one connection until it ends. Requests are read while earlier ones wait, as on a long cable.
fn relay(mut client: &TcpStream, mut server: &TcpStream, delay: Duration) {
    let (cable, arrivals) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = client.read(&mut buffer) {
                let _ = cable.send((SystemClock.now() + delay, buffer[..length].to_vec()));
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
