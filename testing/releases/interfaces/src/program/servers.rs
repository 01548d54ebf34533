//! Servers on free loopback ports, and requests to them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use crate::Result;

const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(20);

/// A process that is killed when this is dropped.
pub struct Server(Child);

impl Server {
    pub fn start(command: &mut Command) -> Result<Self> {
        let started = command.stdout(Stdio::null()).spawn();
        Ok(Self(started.map_err(|error| format!("{}: {error}", command.get_program().display()))?))
    }

    /// Waits until the server listens at this address.
    pub fn wait_for(&mut self, address: SocketAddr) -> Result<()> {
        wait_until(&format!("a server listens on {address}"), || match self.0.try_wait()? {
            Some(status) => Err(format!("the server for {address} ended: {status}").into()),
            None => Ok(TcpStream::connect(address).is_ok()),
        })
    }

    pub fn redis(folder: &Path) -> Result<(Self, SocketAddr)> {
        let address = free_address()?;
        let mut command = Command::new("redis-server");
        command.args(["--bind", "127.0.0.1", "--save", "", "--port", &address.port().to_string()]);
        let mut server = Self::start(command.current_dir(folder))?;
        server.wait_for(address)?;
        Ok((server, address))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn free_address() -> Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}

pub fn wait_until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    for _ in 0..TIMEOUT.as_millis() / PAUSE.as_millis() {
        if condition()? {
            return Ok(());
        }
        sleep(PAUSE);
    }
    Err(format!("timed out while waiting until {what}").into())
}

/// Sends a request such as `GET /healthz`. Returns the status and the body, which is empty for a stream.
pub fn request(address: SocketAddr, route: &str, key: &str, body: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let request = format!(
        "{route} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {key}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut stream = BufReader::new(stream);
    let head = stream.by_ref().lines().map_while(std::result::Result::ok);
    let head: Vec<_> = head.take_while(|line| !line.is_empty()).collect();
    let status = head.first().and_then(|line| line.split(' ').nth(1));
    let status = status.ok_or_else(|| format!("no response to {route}"))?.parse()?;
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(Ok(0), str::parse)?];
    stream.read_exact(&mut body)?;
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}
