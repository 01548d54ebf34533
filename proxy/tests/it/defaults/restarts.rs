//! Servers behind host names restart in place, beside a proxy that knows them. That must not cost the long pause.

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, RedisServer, Signal, eventually};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::lock::{
    Lock, SECOND, USUAL_LEASE, assert_grants_locks, assert_short_pause, keep_busy, pause_at,
    short_pause,
};
use super::site::{Site, restart, servers};
use crate::support::{BINARY, SOON, words};

/// The time for which a job has the server to itself.
const HEAD_START: Duration = Duration::from_millis(300);

fn has_client(server: &RedisServer) -> bool {
    server.command(&["CLIENT", "LIST"]).contains("name=everlock")
}

fn has_marker_of_this_run(server: &RedisServer) -> bool {
    let run_id = server.info("run_id").unwrap();
    server.get("everlock~marker").is_some_and(|marker| marker.contains(&run_id))
}

/// Lets a job reach the restarted servers before the proxy does. A job leaves them to running clients for only a second,
/// so this returns `false` if the machine was too busy for that.
async fn job_comes_first(count: usize) -> bool {
    let servers = servers(count);
    let site = Site::named(&servers, USUAL_LEASE).with_init().initialised().await;
    let mut proxy = site.running_proxy().await;
    let lock = Lock::held("job", &proxy, USUAL_LEASE).await;
    if count > 1 {
        // Without `init`, a job can use only servers that have a marker.
        for server in &servers {
            assert_eq!(server.command(&["SAVE"]), "OK");
        }
    }
    proxy.process.signal(Signal::STOP);
    let restarted_at = Instant::now();
    restart(&servers);
    let line = site.line("acquire other --wait 0s --patience 2s --node-timeout 2s");
    let mut job = ProcessUnderTest::spawn(BINARY, &words(&line), &site.dns.env());
    let is_there = |server| has_client(server) || has_marker_of_this_run(server);
    assert!(eventually(SOON, async || servers.iter().any(is_there)).await, "{}", job.output());
    sleep(HEAD_START).await;
    proxy.process.signal(Signal::CONT);
    let _busy = keep_busy(&proxy);
    assert!(eventually(SOON, async || servers.iter().all(has_marker_of_this_run)).await);
    let was_slow = restarted_at.elapsed() > SECOND;

    assert_eq!(job.wait_exit(SOON).await.code(), Some(1), "{}", job.output());
    if was_slow && pause_at(&proxy).await > short_pause(&site) {
        return false;
    }
    if count == 1 {
        lock.assert_kept_through_short_pause(&site, &proxy).await;
    } else {
        assert_short_pause(&site, &proxy).await;
        site.operate("resume").await;
        assert_grants_locks(&proxy).await;
    }
    true
}

async fn job_leaves_the_pause_to_the_proxy(count: usize) {
    for _ in 0..8 {
        if job_comes_first(count).await {
            return;
        }
    }
    panic!("each restart had the long pause, and no client has begun it within a second");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_finds_a_restarted_server_first_does_not_lengthen_the_pause() {
    job_leaves_the_pause_to_the_proxy(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_finds_three_restarted_servers_first_does_not_lengthen_the_pause() {
    job_leaves_the_pause_to_the_proxy(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_holders_of_unequal_leases_keep_their_locks_through_the_short_pause() {
    let server = servers(1);
    let site = Site::named(&server, USUAL_LEASE).with_init().initialised().await;
    let proxy = site.running_proxy().await;
    let holders = (0..50).map(async |number: u32| {
        let lease = USUAL_LEASE.saturating_sub(number * SECOND / 4);
        (Lock::held(&format!("job-{number}"), &proxy, lease).await, lease)
    });
    let held = join_all(holders).await;
    let renew_all =
        || join_all(held.iter().map(|(lock, lease)| lock.assert_renewed(&proxy, *lease)));
    restart(&server);
    tokio::join!(assert_short_pause(&site, &proxy), renew_all());
    assert_short_pause(&site, &proxy).await;
    site.operate("resume").await;
    renew_all().await;
    join_all(held.iter().map(|(lock, _)| lock.assert_contended(&proxy))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_are_declared_new_after_a_restart_have_no_pause() {
    for count in [1, 3] {
        let servers = servers(count);
        let site = Site::named(&servers, USUAL_LEASE).initialised().await;
        let mut proxy = site.running_proxy().await;
        assert_grants_locks(&proxy).await;
        // Otherwise the proxy might find the empty servers before the command does.
        proxy.process.signal(Signal::STOP);
        restart(&servers);
        site.init("--new").await;
        proxy.process.signal(Signal::CONT);
        Lock::held("job", &proxy, USUAL_LEASE).await.assert_kept_without_pause(&proxy).await;
    }
}
