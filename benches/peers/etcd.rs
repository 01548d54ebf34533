//! Starts etcd, with its data in memory and its default timeouts.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use everlock_benches::{Connection, Server};
use everlock_testkit::{ReservedPort, eventually};
use tokio::task::JoinSet;

/// The data of all members. It is removed on drop.
pub(crate) struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Whether etcd is installed. Prints a line if it is not.
pub(crate) fn is_installed() -> bool {
    let is_installed = Command::new("etcd").arg("--version").output().is_ok();
    if !is_installed {
        println!("skipped: etcd is not installed (on Debian: apt-get install etcd-server)");
    }
    is_installed
}

/// Starts a cluster, and waits until it has a leader. The leader is the last member.
pub(crate) async fn start(count: usize) -> (Folder, Vec<Server>) {
    let folder = Folder(format!("/dev/shm/bench-etcd-{}", std::process::id()).into());
    let ports: Vec<_> = (0..count).map(|_| [ReservedPort::take(), ReservedPort::take()]).collect();
    let url = |port: &ReservedPort| format!("http://{}", port.addr());
    let all = ports.iter().enumerate().map(|(name, [_, peer])| format!("{name}={}", url(peer)));
    let all = all.collect::<Vec<_>>().join(",");
    let mut starting = JoinSet::new();
    for (name, [client, peer]) in ports.iter().enumerate() {
        let mut command = Command::new("etcd");
        command.arg("--data-dir").arg(folder.0.join(name.to_string()));
        for (option, value) in [
            ("--name", name.to_string()),
            ("--listen-client-urls", url(client)),
            ("--advertise-client-urls", url(client)),
            ("--listen-peer-urls", url(peer)),
            ("--initial-advertise-peer-urls", url(peer)),
            ("--initial-cluster", all.clone()),
        ] {
            command.args([option, &value]);
        }
        let addr = client.addr();
        starting.spawn(async move { Server::start(addr, &mut command).await });
    }
    let mut members = starting.join_all().await;
    let addrs: Vec<_> = members.iter().map(|member| member.addr).collect();
    let has_leader = || async { leader(&addrs).await.is_some() };
    assert!(eventually(Duration::from_secs(20), has_leader).await, "etcd elects no leader");
    members.swap(leader(&addrs).await.expect("the leader stays"), count - 1);
    (folder, members)
}

/// The index of the member that says that it leads.
pub(crate) async fn leader(members: &[SocketAddr]) -> Option<usize> {
    for (index, addr) in members.iter().enumerate() {
        let mut connection = Connection::open(*addr).await;
        let status = connection.try_post("/v3/maintenance/status", "{}").await.ok()?;
        if status["leader"] == status["header"]["member_id"] {
            return Some(index);
        }
    }
    None
}
