//! Names move from servers that have stopped to ones that would vote before the old leases have ended.

use std::time::Duration;

use tokio::time::sleep;

use super::lock::{Lock, RIVAL, SECOND, is_granted, keep_busy, pause_in, until};
use super::site::{Site, servers, stop, twins};
use crate::support::SOON;

const LEASE: Duration = Duration::from_secs(8);
/// No DNS is stale in these tests.
const STALE: Duration = SECOND;

async fn new_servers_outwait_the_old_leases(count: usize) {
    let old = servers(count);
    let site = Site::named(&old, LEASE).with_init().with_stale(STALE).initialised().await;
    let _new = twins(&old);
    site.moved().init("--new").await;
    let proxy = site.running_proxy().await;
    let lock = Lock::held("job", &proxy, LEASE).await;
    stop(&old);
    site.move_names();
    lock.until_rival_has_it(&proxy, LEASE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_declared_new_outwaits_the_leases_of_the_old_one() {
    new_servers_outwait_the_old_leases(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_that_were_declared_new_outwait_the_leases_of_the_old_ones() {
    new_servers_outwait_the_old_leases(3).await;
}

/// The new servers have a shorter maximum lease, so their own pause lasts for at most 10 s.
async fn waiting_servers_outwait_the_old_leases(count: usize) {
    let (old, old_lease, new_lease) = (servers(count), 12 * SECOND, 2 * SECOND);
    let site = Site::named(&old, old_lease).with_stale(STALE).initialised().await;
    let (proxy, _new) = (site.running_proxy().await, twins(&old));
    Site::new(site.urls.clone(), new_lease).moved().init("--unattended").await;
    let lock = Lock::held("job", &proxy, old_lease).await;
    stop(&old);
    site.move_names();
    lock.until_rival_has_it(&proxy, new_lease).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_pause_would_end_too_early_waits_longer() {
    waiting_servers_outwait_the_old_leases(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_whose_pause_would_end_too_early_wait_longer() {
    waiting_servers_outwait_the_old_leases(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_knows_only_the_three_new_servers_does_not_end_their_pause() {
    let old = servers(3);
    let site = Site::named(&old, LEASE).with_stale(STALE).initialised().await;
    let (_new, new_site) = (twins(&old), site.moved().initialised().await);
    let (witness, unaware) = tokio::join!(site.running_proxy(), new_site.running_proxy());
    let _busy = keep_busy(&unaware);
    let lock = Lock::held("job", &witness, LEASE).await;
    stop(&old);
    // In between, the other proxy has the time to rebuild a server from the two others.
    let moves = async {
        for node in 0..3 {
            site.move_name(node);
            sleep(3 * SECOND / 2).await;
        }
    };
    // That proxy can't know of the holder before the witness has reached the new servers.
    let ask = async || lock.acquire(&witness, RIVAL, LEASE).await;
    tokio::join!(moves, until(&witness, SOON, ask, |it| pause_in(it).is_some() || is_granted(it)));
    tokio::join!(
        lock.until_rival_has_it(&unaware, LEASE),
        lock.until_rival_has_it(&witness, LEASE)
    );
}
