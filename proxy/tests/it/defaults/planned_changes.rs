//! Other servers answer after an ordinary change, which the rules against a second holder must not make dearer.

use everlock_testkit::{RedisServer, Sentinels, Signal, TestDns, eventually};
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::lock::{
    Lock, SECOND, USUAL_LEASE, assert_grants_locks, assert_short_pause, keep_busy, pause_at,
};
use super::site::{Site, servers, stop, twins};
use crate::support::{Proxy, SOON};

/// A proxy that has used the servers, and notices nothing until it gets SIGCONT.
async fn frozen_proxy(site: &Site) -> Proxy {
    let mut proxy = site.running_proxy().await;
    assert_grants_locks(&proxy).await;
    proxy.process.signal(Signal::STOP);
    proxy
}

async fn rolling_replacement_has_no_pause(do_old_servers_stop: bool) {
    let old = servers(3);
    let site = Site::named(&old, USUAL_LEASE).initialised().await;
    let (new, idle) = (twins(&old), site.running_proxy().await);
    let (active, mut frozen) = tokio::join!(site.running_proxy(), frozen_proxy(&site));
    let (lock, _busy) = (Lock::held("job", &active, USUAL_LEASE).await, keep_busy(&active));
    // A proxy is idle after 3 s without a request.
    sleep(4 * SECOND).await;
    for (node, server) in old.iter().enumerate() {
        site.move_name(node);
        if do_old_servers_stop {
            server.kill();
        }
        site.operate("repair --wait 20s").await;
        lock.assert_kept_without_pause(&active).await;
    }
    frozen.process.signal(Signal::CONT);
    for proxy in [&frozen, &idle, &active] {
        lock.assert_kept_without_pause(proxy).await;
    }
    // No proxy can go on with the old servers now.
    stop(&old);
    for proxy in [&frozen, &idle, &active] {
        lock.assert_kept_without_pause(proxy).await;
    }
    assert!(new.iter().filter_map(|it| it.get("Evermind:anonymous:job")).count() >= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_are_replaced_in_turn_without_a_pause_past_a_frozen_and_an_idle_proxy() {
    rolling_replacement_has_no_pause(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_in_turn_has_no_pause_either_if_the_old_servers_run_on() {
    rolling_replacement_has_no_pause(false).await;
}

async fn sentinel_failover_has_the_short_pause(is_new_proxy_first: bool) {
    let sentinels = block_in_place(|| Sentinels::builder().sentinels(3).down_after(SOON).start());
    let site = Site::new(vec![TestDns::named(&sentinels.url())], USUAL_LEASE);
    let site = site.with_init().initialised().await;
    let mut running = site.running_proxy().await;
    let lock = Lock::held("job", &running, USUAL_LEASE).await;
    let has_lock = |it: &RedisServer| it.get("Evermind:anonymous:job").is_some();
    assert!(eventually(SOON, async || sentinels.servers().iter().all(has_lock)).await);
    if is_new_proxy_first {
        running.process.signal(Signal::STOP);
    }
    block_in_place(|| sentinels.promote());
    if !is_new_proxy_first {
        assert_short_pause(&site, &running).await;
    }
    let new = site.proxy().await;
    assert_short_pause(&site, &new).await;
    lock.assert_renewed(&new, USUAL_LEASE).await;
    running.process.signal(Signal::CONT);
    lock.assert_kept_through_short_pause(&site, &running).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_by_sentinels_with_host_names_has_the_short_pause_and_keeps_its_holder() {
    sentinel_failover_has_the_short_pause(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn such_a_failover_costs_no_more_if_a_new_proxy_finds_it_first() {
    sentinel_failover_has_the_short_pause(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_follow_cluster_move_without_a_pause_beside_a_running_and_a_frozen_proxy() {
    for count in [1, 3] {
        let old = servers(count);
        let site = Site::named(&old, USUAL_LEASE).with_init().initialised().await;
        let (running, mut frozen) = tokio::join!(site.running_proxy(), frozen_proxy(&site));
        let (lock, _busy) = (Lock::held("job", &running, USUAL_LEASE).await, keep_busy(&running));
        let new = twins(&old);
        let targets: Vec<_> = new.iter().map(RedisServer::url).collect();
        site.operate(&format!("move --to {}", targets.join(","))).await;
        site.move_names();
        lock.assert_kept_without_pause(&running).await;
        frozen.process.signal(Signal::CONT);
        for proxy in [&frozen, &running] {
            lock.assert_kept_without_pause(proxy).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_follows_the_names_after_cluster_resume_begins_no_second_pause() {
    for count in [1, 3] {
        let old = servers(count);
        let site = Site::named(&old, USUAL_LEASE).with_init().initialised().await;
        let (first, mut late) = tokio::join!(site.running_proxy(), frozen_proxy(&site));
        let _new = twins(&old);
        stop(&old);
        site.move_names();
        assert!(pause_at(&first).await > 4 * USUAL_LEASE);
        site.operate("resume").await;
        let lock = Lock::held("job", &first, USUAL_LEASE).await;
        late.process.signal(Signal::CONT);
        for proxy in [&late, &first] {
            lock.assert_kept_without_pause(proxy).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_init_test_a_name_moves_without_a_pause_to_an_empty_server_or_one_in_use() {
    for is_in_use in [false, true] {
        let old = servers(1);
        let site = Site::named(&old, USUAL_LEASE).with("init=test");
        let (proxy, new) = (site.running_proxy().await, twins(&old));
        assert_grants_locks(&proxy).await;
        if is_in_use {
            let (code, output) = site.moved().run("acquire other --node-timeout 2s").await;
            assert_eq!(code, 0, "{output}");
        }
        stop(&old);
        site.move_names();
        Lock::held("job", &proxy, USUAL_LEASE).await.assert_contended(&proxy).await;
        assert!(new[0].get("Evermind:anonymous:job").is_some());
    }
}
