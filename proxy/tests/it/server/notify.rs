//! Hazard: a service manager considers a proxy ready or hung when it isn't.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use everlock_testkit::{RedisCluster, Signal, TempDir};

use crate::support::{Proxy, SOON, init, run};

/// The socket of a service manager, and its folder.
struct Manager(UnixDatagram, TempDir);

impl Manager {
    fn listen() -> Self {
        let folder = TempDir::new("notify");
        let socket = UnixDatagram::bind(folder.path().join("socket")).unwrap();
        Self(socket, folder)
    }

    fn path(&self) -> String {
        self.1.path().join("socket").display().to_string()
    }

    /// The next message, or `None` after this time.
    fn read(&self, within: Duration) -> Option<String> {
        self.0.set_read_timeout(Some(within)).unwrap();
        let mut message = [0; 512];
        let length = self.0.recv(&mut message).ok()?;
        let message = String::from_utf8_lossy(&message[..length]);
        Some(message.trim().to_owned())
    }
}

#[tokio::test]
async fn readiness_and_shutdown_are_notified() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let manager = Manager::listen();
    let path = manager.path();
    let env = [("NOTIFY_SOCKET", path.as_str())];
    let flags = ["--drain-timeout", "3s"];
    let mut proxy = Proxy::over_with(&nodes.urls(), &flags, &env).await;
    assert_eq!(manager.read(SOON).as_deref(), Some("READY=1"));
    assert_eq!(proxy.client().get("/healthz").await.status, 200, "it serves");
    assert_eq!(manager.read(Duration::from_millis(50)), None, "only one message");
    // A pending undo delays the shutdown. The notification is sent before it.
    nodes.pause(1);
    nodes.pause(2);
    assert_eq!(proxy.client().try_acquire("k", "u").await.status, 503);
    proxy.process.signal(Signal::TERM);
    assert_eq!(manager.read(SOON).as_deref(), Some("STOPPING=1"));
    assert!(proxy.process.wait_exit(SOON).await.success());
}

#[tokio::test]
async fn a_failed_start_is_not_notified() {
    let manager = Manager::listen();
    let path = manager.path();
    let nodes = RedisCluster::start(1);
    let urls = nodes.urls();
    let args = ["serve", "--listen", "127.0.0.1:0", "--node", &urls[0]];
    let (status, output) = run(&args, &[("NOTIFY_SOCKET", &path)]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert_eq!(manager.read(Duration::from_millis(50)), None);
    drop(manager);
    let args = ["serve", "--dev", "--listen", "127.0.0.1:0"];
    let proxy = Proxy::spawn(&args, &[("NOTIFY_SOCKET", &path)]).await;
    assert_eq!(proxy.client().get("/healthz").await.status, 200);
}
