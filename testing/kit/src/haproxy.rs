//! A real HAProxy with the configuration of `deploy/haproxy.cfg`, in front of proxies on loopback ports.
//!
//! It differs only in its addresses and its size, and in a header of each response that names the proxy.

use std::fmt::Write as _;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::port::ReservedPort;
use crate::temp_dir::TempDir;
use crate::wait::poll;
use crate::watchdog::Watched;

const DEPLOYED: &str = include_str!("../../../deploy/haproxy.cfg");
const START_WITHIN: Duration = Duration::from_secs(20);

/// A running load balancer. It ends with this value, or with the test process.
#[derive(Debug)]
pub struct HaProxy {
    process: Watched,
    port: ReservedPort,
    dir: TempDir,
}

impl HaProxy {
    /// The header with the position of the proxy that got the request.
    pub const PROXY_HEADER: &str = "x-proxy";

    /// Blocks until it listens on a free loopback port.
    pub fn start(proxies: &[SocketAddr]) -> Self {
        let (dir, port) = (TempDir::new("haproxy"), ReservedPort::take());
        let file = dir.path().join("haproxy.cfg");
        fs::write(&file, configuration(port.addr(), proxies)).expect("the directory is ours");
        let file = file.to_str().expect("the path is text");
        let process = Watched::spawn(dir.path(), "haproxy", &["-db", "-f", file]);
        let started = Self { process, port, dir };
        let listens = || TcpStream::connect(started.addr()).is_ok();
        poll(START_WITHIN, || (started.process.has_ended() || listens()).then_some(()));
        assert!(listens(), "haproxy does not start; is it installed?\n{}", started.log());
        started
    }

    /// The address for clients.
    pub fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// Its output so far, which has the results of health checks.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("output.log")).unwrap_or_default()
    }
}

fn configuration(listen: SocketAddr, proxies: &[SocketAddr]) -> String {
    let mut text = String::new();
    let mut servers = format!("\n    http-response set-header {} %s", HaProxy::PROXY_HEADER);
    for (position, proxy) in proxies.iter().enumerate() {
        let _ = write!(servers, "\n    server {position} {proxy}");
    }
    let mut is_resolver = false;
    for line in DEPLOYED.lines() {
        if !line.starts_with(' ') {
            is_resolver = line.starts_with("resolvers");
        }
        let line = match line.split_whitespace().next() {
            _ if is_resolver => continue,
            Some("server") => continue,
            Some("default-server") => line.replace(" resolvers system", "") + &servers,
            Some("bind") => format!("    bind {listen}"),
            Some("maxconn") => "    maxconn 450\n    nbthread 1".to_owned(),
            Some("acl") => line.replace("fe_conn gt 8000", "fe_conn gt 400"),
            _ => line.to_owned(),
        };
        let _ = writeln!(text, "{line}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_keeps_the_deployed_rules_and_has_only_the_given_addresses() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let text = configuration(address(1), &[address(2), address(3)]);
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        let is_about_addresses =
            |line: &&str| ["127.", "${", "resolvers"].iter().any(|word| line.contains(word));
        let addresses: Vec<_> = lines.filter(is_about_addresses).collect();
        let servers = ["server 0 127.0.0.1:2", "server 1 127.0.0.1:3"];
        assert_eq!(
            addresses,
            [&["bind 127.0.0.1:1"][..], &servers, &servers, &servers, &servers].concat()
        );
        assert!(text.contains("option abortonclose") && text.contains("uri /readyz"), "{text}");
    }
}
