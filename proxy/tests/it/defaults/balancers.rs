//! A load balancer leads one proxy to empty servers, while another proxy stays on the old ones. No IP address changes,
//! and in each test only one sign tells this from a restart.

use std::time::Duration;

use everlock_testkit::{FaultProxy, RedisServer, Signal, eventually};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::lock::{Lock, SECOND, USUAL_LEASE, keep_busy, until};
use super::site::{Site, restart, servers, stop};
use crate::support::{Answer, Proxy, SOON};

const LEASE: Duration = Duration::from_secs(3);

/// A proxy behind a balancer for each server, and a holder whose proxy stays on these servers.
struct Balanced {
    _busy: JoinSet<()>,
    balancers: Vec<FaultProxy>,
    proxies: [Proxy; 2],
    lock: Lock,
    stale: Duration,
}

impl Balanced {
    async fn start(old: &[RedisServer]) -> Self {
        // The holder must outlast the short pause, which is longer on several servers.
        let stale = if old.len() == 1 { 5 * SECOND } else { 8 * SECOND };
        let balancers = join_all(old.iter().map(FaultProxy::in_front_of)).await;
        let site = |urls| Site::new(urls, LEASE).with_init().with_stale(stale);
        let balanced = site(balancers.iter().map(FaultProxy::url).collect()).initialised().await;
        let direct = site(old.iter().map(RedisServer::url).collect());
        let (staying, moving) = tokio::join!(direct.running_proxy(), balanced.running_proxy());
        let lock = Lock::held("job", &staying, LEASE).await;
        Self { _busy: keep_busy(&moving), balancers, proxies: [staying, moving], lock, stale }
    }

    /// Open connections stay.
    fn lead_to(&self, new: &[RedisServer]) {
        for (balancer, server) in self.balancers.iter().zip(new) {
            balancer.move_to(server);
        }
    }

    async fn assert_outwaited(&self, moved_at: Instant) {
        self.lock.assert_outwaited(self.proxies.each_ref(), LEASE, moved_at + self.stale).await;
    }
}

async fn old_connections_still_answer(count: usize) {
    let (old, new) = (servers(count), servers(count));
    stop(&new);
    let mut balanced = Balanced::start(&old).await;
    // After a stop for the discovery time, the proxy looks up all addresses at once, and finds servers that have just
    // started. If it found them in turn, it would tell the old servers of their successors.
    balanced.proxies[1].process.signal(Signal::STOP);
    sleep(if count == 1 { 2 * SECOND } else { 5 * SECOND }).await;
    restart(&new);
    let moved_at = Instant::now();
    balanced.lead_to(&new);
    balanced.proxies[1].process.signal(Signal::CONT);
    balanced.assert_outwaited(moved_at).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_has_just_started_is_no_restart_while_the_old_one_answers() {
    old_connections_still_answer(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_that_have_just_started_are_no_restart_while_the_old_ones_answer() {
    old_connections_still_answer(3).await;
}

async fn standbys_have_run_for_long(count: usize) {
    let (standbys, old) = (servers(count), servers(count));
    let balanced = Balanced::start(&old).await;
    let uptime = |it: &RedisServer| it.info("uptime_in_seconds")?.parse::<u64>().ok();
    assert!(eventually(SOON, async || uptime(&standbys[count - 1]) >= Some(5)).await);
    let moved_at = Instant::now();
    balanced.lead_to(&standbys);
    balanced.balancers.iter().for_each(FaultProxy::reset_connections);
    balanced.assert_outwaited(moved_at).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_ran_beside_the_old_server_is_no_restart_although_the_connection_ends() {
    standbys_have_run_for_long(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_standbys_that_ran_beside_the_old_servers_are_no_restart_either() {
    standbys_have_run_for_long(3).await;
}

/// To these two clients, the standby looks like a server that has restarted.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_proxy_and_the_status_say_that_holders_lose_their_locks_to_a_standby() {
    let (standby, old) = (RedisServer::start(), RedisServer::start());
    let balancer = FaultProxy::in_front_of(&old).await;
    let site = Site::new(vec![balancer.url()], USUAL_LEASE).with_init().initialised().await;
    let running = site.running_proxy().await;
    let (_busy, lock) = (keep_busy(&running), Lock::held("job", &running, USUAL_LEASE).await);
    balancer.move_to(&standby);
    let is_true = async || site.run("cluster status").await.1.contains("holders can't renew");
    assert!(eventually(SOON, is_true).await, "{}", site.run("cluster status").await.1);
    let new = site.proxy().await;
    let names_cause = |answer: &Answer| answer.message().contains("has seen the address move");
    until(&new, SOON, async || lock.renew(&new, USUAL_LEASE).await, names_cause).await;
}
