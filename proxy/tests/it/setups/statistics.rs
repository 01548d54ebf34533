//! One server that may evict keys, whose statistics an operator resets.

use everlock_testkit::{RedisServer, eventually};

use super::{PATIENT, operate};
use crate::identity::setup::{Holder, SECRET, guarded, issue};
use crate::support::{SOON, cluster};

#[tokio::test(flavor = "multi_thread")]
async fn the_pause_after_a_reset_has_its_time_and_does_not_blame_memory() {
    let server = RedisServer::builder().config("maxmemory-policy", "volatile-lru").start();
    let urls = [server.url()];
    operate("init", &urls, &[]).await;
    let proxy = guarded(&urls, SECRET, &PATIENT).await.ready().await;
    let holder = Holder::new(proxy.client(), &issue("acme", SECRET).await);
    assert_eq!(holder.try_acquire("before", "u").await.status, 200);
    server.command(&["CONFIG", "RESETSTAT"]);
    let has_time = || async {
        let answer = holder.try_acquire("after", "u").await;
        assert!(answer.status == 503 && !answer.text.contains("memory"), "{answer:?}");
        answer.text.contains("new locks are paused for")
    };
    assert!(eventually(SOON, has_time).await);
    let has_cause = |text: &str| text.contains("CONFIG RESETSTAT") && !text.contains("more memory");
    let (_, status) = cluster("status", &urls, &[]).await;
    assert!(has_cause(&status), "{status}");
    let is_logged = eventually(SOON, || async { has_cause(&proxy.process.output()) }).await;
    assert!(is_logged, "{}", proxy.process.output());
}
