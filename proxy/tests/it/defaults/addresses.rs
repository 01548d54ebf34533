//! A name has several addresses, which may belong to one server or to two.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use everlock_testkit::{Door, FaultProxy, RedisServer, TlsFiles, eventually};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::lock::{
    HOLDER, INTERVAL, Lock, RIVAL, SECOND, USUAL_LEASE, assert_grants_locks, assert_short_pause,
    is_granted, keep_busy,
};
use super::site::{
    FIRST_MACHINE, OTHER_MACHINE, PATIENT, Site, name, restart, servers, stop, twins,
};
use crate::support::{Proxy, SOON};

const NEW_BEFORE_OLD: [IpAddr; 2] = [IpAddr::V4(OTHER_MACHINE), IpAddr::V4(FIRST_MACHINE)];

/// The holder and its rival keep asking for this `time`, in which the new servers could have had a short pause.
async fn holder_stays_on_the_old_servers(count: usize, time: Duration) {
    let (old, lease) = (servers(count), 5 * SECOND);
    let new = twins(&old);
    stop(&new);
    let site = Site::named(&old, lease).with_init().initialised().await;
    let of_rival = site.elsewhere();
    site.list(&NEW_BEFORE_OLD);
    let (holder, rival) = tokio::join!(site.running_proxy(), of_rival.running_proxy());
    let (lock, _busy) = (Lock::held("job", &holder, lease).await, keep_busy(&holder));
    restart(&new);
    let end = Instant::now() + time;
    while Instant::now() < end {
        if !is_granted(&lock.renew(&holder, lease).await) {
            lock.acquire(&holder, HOLDER, lease).await;
        }
        lock.acquire(&rival, RIVAL, lease).await;
        sleep(INTERVAL).await;
    }
    assert_eq!(lock.valid_until(RIVAL), None, "the holder has lost its lock");
    assert!(new.iter().all(|server| server.keys().is_empty()), "{}", holder.process.output());
    lock.release(&holder).await;
    lock.until_rival_has_it(&rival, lease).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_stays_on_its_server_when_another_one_starts_under_the_same_name() {
    holder_stays_on_the_old_servers(1, 9 * SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_stays_on_three_servers_when_others_start_under_the_same_names() {
    holder_stays_on_the_old_servers(3, 15 * SECOND).await;
}

/// The old connections end and the new servers have just started. So only the address tells this from a restart.
async fn other_addresses_are_no_restart(count: usize, stale: Duration) {
    let (old, new, lease) = (servers(count), servers(count), 3 * SECOND);
    let to_old = join_all(old.iter().map(FaultProxy::in_front_of)).await;
    let site = Site::named_urls(to_old.iter().map(FaultProxy::url), lease);
    let site = site.with_init().with_stale(stale).initialised().await;
    let direct = Site::named(&old, lease).with_init().with_stale(stale);
    site.list(&NEW_BEFORE_OLD);
    let (on_old, cut_off) = tokio::join!(direct.running_proxy(), site.running_proxy());
    let lock = Lock::held("job", &on_old, lease).await;
    restart(&new);
    let stale_until = Instant::now() + stale;
    join_all(to_old.iter().map(|way| way.door(Door::Closed))).await;
    to_old.iter().for_each(FaultProxy::reset_connections);
    let ways = to_old.iter().zip(&new);
    let _to_new = join_all(
        ways.map(|(way, new)| FaultProxy::start_at(OTHER_MACHINE, way.port(), new.addr())),
    )
    .await;
    lock.assert_outwaited([&on_old, &cut_off], lease, stale_until).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_reaches_only_the_other_server_of_a_name_outwaits_the_old_one() {
    other_addresses_are_no_restart(1, 5 * SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_reaches_only_the_other_servers_of_three_names_outwaits_the_old_ones() {
    other_addresses_are_no_restart(3, 8 * SECOND).await;
}

/// Returns the servers after their restart, and a lock from before it.
async fn restart_with_ipv6(count: usize) -> (Vec<RedisServer>, Site, Proxy, Lock) {
    // The dash lets a server start on a machine without IPv6.
    let start = |_| RedisServer::builder().config("bind", "127.0.0.1 -::1").start();
    let servers: Vec<_> = (0..count).map(start).collect();
    let site = Site::named(&servers, USUAL_LEASE).with_init().initialised().await;
    let proxy = site.running_proxy().await;
    let lock = Lock::held("job", &proxy, USUAL_LEASE).await;
    site.list(&[Ipv6Addr::LOCALHOST.into(), FIRST_MACHINE.into()]);
    restart(&servers);
    (servers, site, proxy, lock)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_has_the_short_pause_and_keeps_its_holder_after_the_name_has_gained_ipv6() {
    let (_server, site, proxy, lock) = restart_with_ipv6(1).await;
    lock.assert_kept_through_short_pause(&site, &proxy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_three_servers_has_the_short_pause_after_their_names_have_gained_ipv6() {
    let (_servers, site, proxy, _) = restart_with_ipv6(3).await;
    assert_short_pause(&site, &proxy).await;
    site.operate("resume").await;
    assert_grants_locks(&proxy).await;
}

async fn look_ups_use_one_address(server: RedisServer, flags: &[&str]) {
    let first = FaultProxy::in_front_of(&server).await;
    let second = FaultProxy::start_at(OTHER_MACHINE, first.port(), server.addr()).await;
    let url = server.url().replace(&server.port().to_string(), &first.port().to_string());
    let site = Site::named_urls([url].into_iter(), 3 * SECOND).with_init();
    site.init(&format!("--new {}", flags.join(" "))).await;
    site.list(&[FIRST_MACHINE.into(), OTHER_MACHINE.into()]);
    let flags = [flags, &PATIENT].concat();
    let proxy = Proxy::over_with(&site.urls, &flags, &site.dns.env()).await.ready().await;
    let _busy = keep_busy(&proxy);
    let (used, unused) = (first.connections(), second.connections());
    assert!(eventually(SOON, async || first.connections() >= used + 5).await);
    // A busy machine can delay a connection for so long that the proxy tries the next address.
    let needless = second.connections() - unused;
    assert!(needless <= 2, "{needless} of 5 look-ups have used both addresses:\n{}", server.log());

    first.door(Door::Hang).await;
    first.reset_connections();
    assert!(eventually(SOON, async || second.connections() > unused + needless).await);
    assert_grants_locks(&proxy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn look_ups_use_the_second_address_of_a_name_only_if_the_first_does_not_answer() {
    look_ups_use_one_address(RedisServer::start(), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn look_ups_with_tls_use_one_address_too() {
    let (files, builder) = (TlsFiles::for_name(&name(0)), RedisServer::builder());
    let server = builder.tls(&files.certificate(), &files.key(), &files.ca()).start();
    look_ups_use_one_address(server, &["--node-ca", files.ca().to_str().unwrap()]).await;
}
