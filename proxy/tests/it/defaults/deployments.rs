//! Names move to another deployment, whose Sentinels or Redis Cluster know nothing of the old one.

use std::time::Duration;

use everlock_testkit::{ClusterMode, FaultProxy, RedisServer, Sentinels, TestDns};
use futures_util::future::join_all;
use tokio::task::block_in_place;
use tokio::time::{Instant, timeout_at};

use super::lock::{Lock, SECOND, keep_busy, pause_at};
use super::site::{OTHER_MACHINE, Site};
use crate::support::SOON;

const LEASE: Duration = Duration::from_secs(3);

/// Starts two deployments at once.
fn two<T: Send>(start: impl Fn() -> T + Sync) -> [T; 2] {
    block_in_place(|| {
        std::thread::scope(|scope| {
            let starting = [scope.spawn(&start), scope.spawn(&start)];
            starting.map(|it| it.join().unwrap())
        })
    })
}

/// Lets the port of an `old` process lead to a `new` one on the other machine.
async fn on_other_machine(old: &RedisServer, new: &RedisServer) -> FaultProxy {
    FaultProxy::start_at(OTHER_MACHINE, old.port(), new.addr()).await
}

async fn new_sentinels_outwait_a_stale_machine(is_rival_new: bool, stale: Duration) {
    let [old, new] = two(|| Sentinels::builder().sentinels(3).replicas(0).down_after(SOON).start());
    let pairs = old.sentinels().iter().zip(new.sentinels());
    let _relays = join_all(pairs.map(|(old, new)| on_other_machine(old, new))).await;
    let site = Site::new(vec![TestDns::named(&old.url())], LEASE).with_init().with_stale(stale);
    let (fresh, site) = (site.elsewhere(), site.initialised().await);
    let on_old = site.running_proxy().await;
    let running = if is_rival_new { None } else { Some(fresh.running_proxy().await) };
    let _busy = running.as_ref().map(keep_busy);
    let lock = Lock::held("job", &on_old, LEASE).await;
    let stale_until = Instant::now() + stale;
    fresh.move_names();
    let on_new = match running {
        Some(running) => running,
        None => fresh.proxy().await,
    };
    lock.assert_outwaited([&on_old, &on_new], LEASE, stale_until).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_proxy_that_finds_other_sentinels_outwaits_a_machine_with_stale_dns() {
    new_sentinels_outwait_a_stale_machine(false, 6 * SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_proxy_that_finds_an_empty_primary_behind_sentinels_does_so_too() {
    new_sentinels_outwait_a_stale_machine(true, 10 * SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redis_cluster_that_is_not_declared_new_outwaits_a_machine_with_stale_dns() {
    let [old, new] = two(|| ClusterMode::builder().node_timeout(SOON).start());
    let (old_servers, new_servers) = (old.servers(), new.servers());
    let pairs = old_servers.iter().zip(&new_servers);
    let _relays = join_all(pairs.map(|(old, new)| on_other_machine(old, new))).await;
    let site = Site::new(vec![TestDns::named(&old.url())], LEASE).initialised().await;
    let (on_old, fresh) = (site.running_proxy().await, site.moved());
    let lock = Lock::held("job", &on_old, LEASE).await;
    let moved_at = Instant::now();
    fresh.init("--unattended").await;
    let on_new = fresh.proxy().await;

    // Without the stale time, the pause would last for 8 s.
    let end = Instant::now() + 9 * SECOND;
    let rival = timeout_at(end, lock.until_rival_has_it(&on_new, LEASE));
    let ((), rival) = tokio::join!(lock.hold_until(&on_old, LEASE, end), rival);
    assert!(rival.is_err(), "the rival has the lock");
    let pause = pause_at(&on_new).await + moved_at.elapsed();
    assert!(pause >= 150 * SECOND + LEASE, "the pause lasts {pause:?}");

    // The operator may end the pause once the old cluster and its holder have stopped.
    lock.release(&on_old).await;
    drop((old, old_servers));
    fresh.operate("resume").await;
    lock.until_rival_has_it(&on_new, LEASE).await;
}
