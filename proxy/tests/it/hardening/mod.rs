//! Hazard: malicious clients block other clients or use up the memory.
//!
//! Each test runs one attack against the real program. `routes/` has the tests of single
//! requests.

mod descriptors;
mod floods;
mod http2;
mod slow;
mod smuggling;

use std::net::SocketAddr;
use std::time::Duration;

use crate::support::{Client, Proxy, timed};

/// The maximum time for other clients during an attack, on a busy machine.
const CANARY: Duration = Duration::from_secs(15);

/// A proxy with in-memory nodes, in its own process.
struct Attacked {
    proxy: Proxy,
    before: u64,
    /// Connected before the attack.
    old_client: Client,
}

impl Attacked {
    async fn start(flags: &[&str]) -> Self {
        let args = ["serve", "--dev", "--listen", "127.0.0.1:0"];
        let args = [&args[..], flags].concat();
        let proxy = Proxy::spawn(&args, &[]).await;
        let old_client = proxy.client();
        // The memory that every process needs is not counted.
        for key in ["a", "b"] {
            assert_eq!(old_client.try_acquire(key, "warm").await.status, 200);
            assert_eq!(old_client.release(key, "warm").await.status, 200);
        }
        let before = peak_kib(proxy.process.pid());
        Self { proxy, before, old_client }
    }

    fn addr(&self) -> SocketAddr {
        self.proxy.addr
    }

    /// Asserts that a new and an old client can acquire and release a lock in time.
    async fn serves_others(&self) {
        serves(&self.proxy.client(), "a new client").await;
        serves(&self.old_client, "an old client").await;
    }

    /// Asserts a limit for the growth of the peak memory.
    #[track_caller]
    fn grew_by_less_than(&self, mib: u64) {
        // The kernel's peak is approximate, and may fall.
        let grown = peak_kib(self.proxy.process.pid()).saturating_sub(self.before) / 1_024;
        assert!(grown < mib, "the memory grew by {grown} MiB");
    }
}

async fn serves(client: &Client, name: &str) {
    // The proxy may close an idle connection just when the next request starts.
    let _ = client.try_send("GET", "/healthz", &[], "").await;
    let ((), took) = timed(async {
        let mut answer = client.try_acquire("canary", name).await;
        // Closed connections may still count for a moment.
        while answer.code() == "too_many_requests" {
            tokio::time::sleep(Duration::from_millis(100)).await;
            answer = client.try_acquire("canary", name).await;
        }
        assert_eq!(answer.status, 200, "{name}: {answer:?}");
        assert_eq!(client.release("canary", name).await.status, 200, "{name}");
    })
    .await;
    assert!(took < CANARY, "{name} waited for {took:?}");
}

fn peak_kib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number.unwrap().parse().unwrap()
}
