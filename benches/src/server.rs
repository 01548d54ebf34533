//! Servers in separate processes.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use everlock_testkit::{RedisCluster, ReservedPort, eventually};
use tokio::net::TcpStream;

/// A server in a separate process. It is killed when this value is dropped.
#[derive(Debug)]
pub struct Server {
    /// Its address.
    pub addr: SocketAddr,
    process: Child,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Server {
    /// The command of the proxy that was built with the same profile as this program.
    pub fn everlock_command() -> Command {
        let this = std::env::current_exe().expect("this program has a path");
        let program = this.ancestors().map(|it| it.join("everlock")).find(|it| it.is_file());
        Command::new(program.expect("run cargo build --release -p everlock-proxy first"))
    }

    /// Starts a proxy for these nodes, with more options and environment variables.
    pub async fn everlock(
        nodes: &RedisCluster,
        options: &[&str],
        variables: &[(&str, &str)],
    ) -> Self {
        Self::everlock_at(&nodes.urls(), options, variables).await
    }

    /// The same for nodes with these URLs.
    pub async fn everlock_at(
        urls: &[String],
        options: &[&str],
        variables: &[(&str, &str)],
    ) -> Self {
        let addr = ReservedPort::take().addr();
        let mut command = Self::everlock_command();
        command.args(["serve", "--listen", &addr.to_string()]);
        command.args(options).envs(variables.iter().copied());
        for url in urls {
            command.args(["--node", url]);
        }
        Self::start(addr, &mut command).await
    }

    /// Starts a server, and waits until it listens at this address.
    pub async fn start(addr: SocketAddr, command: &mut Command) -> Self {
        let command = command.stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().expect("a server can be started");
        let server = Self { addr, process };
        let listens = || async { TcpStream::connect(addr).await.is_ok() };
        let started = eventually(Duration::from_secs(20), listens).await;
        assert!(started, "{command:?} does not listen");
        tokio::time::sleep(Duration::from_millis(500)).await;
        server
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}
