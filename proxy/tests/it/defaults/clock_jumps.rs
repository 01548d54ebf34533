//! The clock of the only server jumps ahead, so its leases end early.

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, RedisServer, eventually};

use super::lock::{Lock, SECOND, USUAL_LEASE, assert_short_pause};
use super::site::Site;
use crate::support::{BINARY, SOON, words};

async fn start(max_lease: Duration) -> (RedisServer, Site) {
    let server = RedisServer::builder().with_clock().start();
    let site = Site::new(vec![server.url()], max_lease).with_init().initialised().await;
    (server, site)
}

#[tokio::test(flavor = "multi_thread")]
async fn running_proxies_outwait_the_leases_that_a_jump_has_ended() {
    let lease = 10 * SECOND;
    let (server, site) = start(lease).await;
    let (first, second) = tokio::join!(site.running_proxy(), site.running_proxy());
    let lock = Lock::held("job", &first, lease).await;
    server.set_clock_offset(60_000);
    tokio::join!(lock.until_rival_has_it(&first, lease), lock.until_rival_has_it(&second, lease));
    for proxy in [first, second] {
        let has_warned = async || proxy.process.output().contains("clock has jumped");
        assert!(eventually(SOON, has_warned).await, "{}", proxy.process.output());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_outlasts_the_jump_is_renewed_while_new_locks_are_paused() {
    let (server, site) = start(USUAL_LEASE).await;
    let proxy = site.running_proxy().await;
    let lock = Lock::held("job", &proxy, USUAL_LEASE).await;
    server.set_clock_offset(10_000);
    assert_short_pause(&site, &proxy).await;
    lock.assert_renewed(&proxy, USUAL_LEASE).await;
    // The proxy's own machine may have been suspended instead, so it stops no other client.
    site.operate("status").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_names_the_jump_and_goes_on() {
    let (server, site) = start(USUAL_LEASE).await;
    let line = site.line("lock job --node-timeout 2s");
    let args = [words(&line), vec!["--", "sh", "-c", "echo running; exec sleep 600"]].concat();
    let mut job = ProcessUnderTest::spawn(BINARY, &args, &[]);
    job.wait_for_line(|line| line == "running", SOON).await;
    server.set_clock_offset(5_000);
    let has_warned = async || job.stderr().contains("clock has jumped ahead");
    assert!(eventually(SOON, has_warned).await, "{}", job.output());
    Lock::new("job").assert_contended(&site.running_proxy().await).await;
}
