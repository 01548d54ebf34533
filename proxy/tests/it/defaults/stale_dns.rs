//! One machine's DNS names the old servers until the very end of the stale time, or even later.

use std::time::Duration;

use everlock_testkit::{RedisServer, Signal, eventually};
use tokio::time::{Instant, sleep_until};

use super::lock::{HOLDER, INTERVAL, Lock, SECOND, pause_at};
use super::site::{OTHER_MACHINE, Site, servers, stop, twins};
use crate::support::{Proxy, SOON};

const LEASE: Duration = Duration::from_secs(3);
/// The delay of a DNS that has stopped answering.
const NEVER: Duration = Duration::from_hours(1);

/// Moves the names for one of two proxies, which notices that at once. Returns that proxy second, and when they moved.
async fn split(old: &[RedisServer], stale: &Site, fresh: &Site) -> ([Proxy; 2], Instant) {
    let (on_old, mut on_new) = tokio::join!(stale.running_proxy(), fresh.running_proxy());
    // If it left the old servers in turn, it would tell them of their successors.
    on_new.process.signal(Signal::STOP);
    let moved_at = Instant::now();
    fresh.move_names();
    for server in old {
        server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    on_new.process.signal(Signal::CONT);
    ([on_old, on_new], moved_at)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_outwaits_a_holder_that_goes_on_with_its_previous_answer() {
    let (old, stale) = (servers(1), 20 * SECOND);
    let site = Site::named(&old, LEASE).with_init().with_stale(stale).initialised().await;
    let (_new, fresh, lock) = (twins(&old), site.elsewhere(), Lock::new("job"));
    let ([on_old, on_new], moved_at) = split(&old, &site, &fresh).await;
    let dies_at = moved_at + stale - SECOND;
    let outage = async {
        sleep_until(dies_at).await;
        site.dns.set_delay(NEVER);
    };
    // The holder asks for as long as the rival does.
    tokio::select! {
        _ = async { tokio::join!(outage, lock.hold_until(&on_old, LEASE, dies_at + NEVER)) } => {}
        () = lock.until_rival_has_it(&on_new, LEASE) => {}
    }
    assert!(lock.valid_until(HOLDER).unwrap() > dies_at, "{}", on_old.process.output());
}

/// DNS stops answering at once, so that the test need not wait for the stale time.
#[tokio::test(flavor = "multi_thread")]
async fn the_pause_of_three_successors_covers_the_stale_time_and_a_previous_answer() {
    let (old, stale) = (servers(3), 45 * SECOND);
    let site = Site::named(&old, LEASE).with_stale(stale).initialised().await;
    let (_new, fresh) = (twins(&old), site.elsewhere());
    let ([on_old, on_new], moved_at) = split(&old, &site, &fresh).await;
    let lock = Lock::held("job", &on_old, LEASE).await;
    site.dns.set_delay(NEVER);
    let died_at = Instant::now();
    // This ends when the holder's last lease does.
    while lock.valid_until(HOLDER).unwrap() > Instant::now() {
        lock.hold_until(&on_old, LEASE, Instant::now() + INTERVAL).await;
        assert!(died_at.elapsed() < stale, "the holder never leaves the old servers");
    }
    let went_on = lock.valid_until(HOLDER).unwrap() - died_at;
    let pause = pause_at(&on_new).await + moved_at.elapsed();
    assert!(
        pause >= stale + went_on,
        "the pause lasts {pause:.1?}, but a lock {went_on:.1?} longer than the stale time of {stale:?}"
    );
    stop(&old);
    fresh.operate("resume").await;
    lock.until_rival_has_it(&on_new, LEASE).await;
}

/// No client can tell that an answer is older than the stale time. So the operator must `retire` the old primary.
async fn a_late_answer_leads_to_no_lock(retire: fn(&RedisServer, &RedisServer)) {
    let old = [RedisServer::builder().config("repl-diskless-sync-delay", "0").start()];
    let (new, lease) = (old[0].twin_at(OTHER_MACHINE), 5 * SECOND);
    let site = Site::named(&old, lease).with_init().with_stale(SECOND).initialised().await;
    new.command(&["REPLICAOF", "127.0.0.1", &old[0].port().to_string()]);
    assert!(eventually(SOON, async || !new.keys().is_empty()).await);
    let (proxy, stale) = (site.running_proxy().await, site.elsewhere());
    new.command(&["REPLICAOF", "NO", "ONE"]);
    site.move_names();
    pause_at(&proxy).await;
    let lock = Lock::held("job", &proxy, lease).await;

    let job =
        |key: &str| format!("acquire {key} --lease 5s --wait 0s --patience 3s --node-timeout 2s");
    let jobs = async {
        let (code, output) = stale.run(&job("other")).await;
        assert_eq!(code, 0, "the old primary grants locks until it is retired: {output}");
        retire(&old[0], &new);
        for (site, expected) in [(&stale, 1), (&site, 75)] {
            let (code, output) = site.run(&job("job")).await;
            assert_eq!(code, expected, "{output}");
        }
    };
    tokio::select! {
        () = jobs => {}
        () = lock.hold_until(&proxy, lease, Instant::now() + NEVER) => {}
    }
    lock.release(&proxy).await;
    lock.until_rival_has_it(&proxy, lease).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_answer_after_the_pause_gives_no_second_holder_if_the_old_primary_is_demoted() {
    a_late_answer_leads_to_no_lock(|old, new| {
        let (host, port) = (new.addr().ip().to_string(), new.port().to_string());
        assert_eq!(old.command(&["REPLICAOF", &host, &port]), "OK");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_answer_after_the_pause_gives_no_second_holder_if_the_old_primary_is_stopped() {
    a_late_answer_leads_to_no_lock(|old, _| old.kill()).await;
}
