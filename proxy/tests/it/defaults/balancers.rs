//! A load balancer leads one proxy to empty servers, while another proxy stays on the old ones. No IP address changes,
//! and in each test only one sign tells this from a restart.

use std::time::Duration;

use everlock_testkit::{FaultProxy, RedisServer, Signal, eventually};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::lock::{Lock, SECOND, keep_busy};
use super::site::{Site, restart, servers, stop};
use crate::support::{Proxy, SOON};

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
