//! One primary with replicas behind a host name, as managed services sell it. Its maintenance must cost seconds and no
//! lock, and each event without evidence must keep the long pause.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use everlock_testkit::{FaultProxy, Flow, RedisServer, Signal, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::lock::{
    Lock, SECOND, USUAL_LEASE, assert_grants_locks, assert_short_pause, is_granted, keep_busy,
    pause_at, until,
};
use super::site::Site;
use crate::support::{Proxy, SOON};

/// Any pause that waits for the stale time is longer.
const LONG_PAUSE: Duration = Duration::from_secs(150);

/// A primary and a replica, a proxy that knows both, and a lock that it has granted.
struct Managed {
    primary: RedisServer,
    replica: RedisServer,
    site: Site,
    proxy: Proxy,
    lock: Lock,
}

fn host_of(server: &RedisServer) -> Ipv4Addr {
    server.addr().ip().to_string().parse().unwrap()
}

async fn until_info(server: &RedisServer, field: &str, value: &str) {
    let is_true = async || server.info(field).as_deref() == Some(value);
    assert!(eventually(SOON, is_true).await, "{field} is not {value}: {}", server.log());
}

fn point_at(primary: &RedisServer, replica: &RedisServer) {
    let (host, port) = (host_of(primary).to_string(), primary.port().to_string());
    replica.command(&["REPLICAOF", &host, &port]);
}

async fn follow(primary: &RedisServer, replica: &RedisServer) {
    point_at(primary, replica);
    until_info(replica, "master_link_status", "up").await;
    let line = format!("ip={},port={},state=online", host_of(replica), replica.port());
    let is_online = async || primary.command(&["INFO", "replication"]).contains(&line);
    assert!(eventually(SOON, is_online).await);
}

/// A replica on the machine with this number.
async fn new_replica(primary: &RedisServer, machine: u8) -> RedisServer {
    let host = Ipv4Addr::new(127, 0, 0, machine);
    let replica = primary.twin_at(host);
    replica.command(&["CONFIG", "SET", "replica-announce-ip", &host.to_string()]);
    follow(primary, &replica).await;
    replica
}

async fn hand_over(primary: &RedisServer, replica: &RedisServer) {
    let (host, port) = (host_of(replica).to_string(), replica.port().to_string());
    assert_eq!(primary.command(&["FAILOVER", "TO", &host, &port]), "OK");
    until_info(replica, "role", "master").await;
    until_info(primary, "master_failover_state", "no-failover").await;
}

fn promote(replica: &RedisServer) {
    replica.command(&["REPLICAOF", "NO", "ONE"]);
}

fn lead_to(site: &Site, server: &RedisServer) {
    site.dns.answer(host_of(server), Duration::ZERO);
}

async fn until_replicated(primary: &RedisServer, replica: &RedisServer) {
    primary.command(&["SET", "sign", &format!("{:?}", Instant::now())]);
    assert!(eventually(SOON, async || replica.get("sign") == primary.get("sign")).await);
}

async fn first_server() -> (RedisServer, RedisServer, Site) {
    let builder = RedisServer::builder().config("repl-diskless-sync-delay", "0");
    let primary = builder.config("replica-announce-ip", "127.0.0.1").start();
    let replica = new_replica(&primary, 2).await;
    let site = Site::named(std::slice::from_ref(&primary), USUAL_LEASE).with_init();
    (primary, replica, site)
}

impl Managed {
    async fn start() -> Self {
        let (primary, replica, site) = first_server().await;
        Self::with(primary, replica, site.initialised().await).await
    }

    async fn with(primary: RedisServer, replica: RedisServer, site: Site) -> Self {
        let proxy = site.running_proxy().await;
        let lock = Lock::held("job", &proxy, USUAL_LEASE).await;
        until_replicated(&primary, &replica).await;
        Self { primary, replica, site, proxy, lock }
    }

    /// Promotes the replica, while the primary takes one more write.
    fn split(&self) {
        promote(&self.replica);
        self.primary.command(&["DEL", "sign"]);
    }

    /// Waits until `cluster status` names this evidence, or its lack.
    async fn assert_evidence(&self, name: &str) {
        let deadline = Instant::now() + SOON;
        loop {
            let (_, output) = self.site.run("cluster status --json").await;
            let rows: Value = serde_json::from_str(&output).unwrap_or_default();
            if rows[0]["evidence"]["name"] == name {
                return;
            }
            assert!(Instant::now() < deadline, "{output}\n{}", self.proxy.process.output());
        }
    }

    /// The holder reclaims its lock, and the pause is short.
    async fn assert_kept(&self, evidence: &str) {
        // The command must not be the first to find the new server.
        pause_at(&self.proxy).await;
        self.assert_evidence(evidence).await;
        self.lock.assert_kept_through_short_pause(&self.site, &self.proxy).await;
    }

    /// The pause is long, and no reclaim counts.
    async fn assert_long_pause(&self, gap: &str) {
        pause_at(&self.proxy).await;
        self.assert_evidence(gap).await;
        // Reclaims would count by now.
        sleep(3 * SECOND).await;
        let renewal = self.lock.renew(&self.proxy, USUAL_LEASE).await;
        assert!(renewal.message().contains("cluster status"), "{}", renewal.text);
        assert!(pause_at(&self.proxy).await > LONG_PAUSE);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_that_demotes_the_old_primary_has_the_short_pause_and_keeps_its_holder() {
    let it = Managed::start().await;
    it.split();
    lead_to(&it.site, &it.replica);
    it.assert_long_pause("not-demoted").await;
    // The proxy needs a new connection to the old place.
    it.primary.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    point_at(&it.replica, &it.primary);
    it.assert_kept("demotion").await;
    let (_, status) = it.site.run("cluster status").await;
    assert!(status.contains("\nevidence has shortened the pause: the old primary had"), "{status}");
    assert!(it.proxy.process.output().contains("the pause is shortened"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_proxy_may_find_the_successor_first_and_serves_the_holder_after_the_evidence() {
    let mut it = Managed::start().await;
    it.proxy.process.signal(Signal::STOP);
    it.split();
    follow(&it.replica, &it.primary).await;
    lead_to(&it.site, &it.replica);
    let new = it.site.proxy().await;
    assert!(pause_at(&new).await > LONG_PAUSE);
    it.assert_evidence("no-client").await;
    it.proxy.process.signal(Signal::CONT);
    it.lock.assert_renewed(&new, USUAL_LEASE).await;
    it.lock.assert_kept_through_short_pause(&it.site, &new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_beside_a_replica_keeps_its_holder_whether_empty_or_from_a_snapshot() {
    join_all([false, true].map(async |has_snapshot| {
        let it = Managed::start().await;
        if has_snapshot {
            it.primary.command(&["SAVE"]);
        }
        it.replica.pause();
        it.primary.kill();
        if !has_snapshot {
            _ = std::fs::remove_file(it.primary.dir().join("dump.rdb"));
        }
        it.primary.restart();
        it.assert_long_pause("missing-replica").await;
        it.replica.resume();
        it.assert_kept("restart").await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_balancer_that_leads_from_a_silent_primary_to_its_restarted_replica_gives_no_evidence() {
    let builder = || RedisServer::builder().config("repl-diskless-sync-delay", "0");
    let [primary, replica, next] = [(); 3].map(|()| builder().start());
    // Behind a gateway, each replica has the same address.
    let follow_from_gateway = async |primary: &RedisServer, replica: &RedisServer| {
        replica.command(&["CONFIG", "SET", "replica-announce-port", "7000"]);
        point_at(primary, replica);
        until_replicated(primary, replica).await;
    };
    follow_from_gateway(&primary, &replica).await;
    let cut = FaultProxy::in_front_of(&primary).await;
    let balancer = FaultProxy::start(cut.addr()).await;
    let site = Site::new(vec![balancer.url()], USUAL_LEASE).with_init().initialised().await;
    let it = Managed::with(primary, replica, site).await;

    it.replica.command(&["SAVE"]);
    cut.both(Flow::Stall);
    it.replica.kill();
    it.replica.restart();
    follow_from_gateway(&it.replica, &next).await;
    balancer.move_to(&it.replica);
    it.assert_long_pause("no-answer").await;

    // The same end of the connection follows the restart of a machine.
    it.primary.kill();
    cut.reset_connections();
    it.assert_kept("restart").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_failover_and_a_failback_have_no_pause_also_past_a_frozen_proxy() {
    let it = Managed::start().await;
    let mut frozen = it.site.running_proxy().await;
    assert_grants_locks(&frozen).await;
    frozen.process.signal(Signal::STOP);
    let third = new_replica(&it.primary, 3).await;
    for (from, to) in
        [(&it.primary, &it.replica), (&it.replica, &it.primary), (&it.primary, &third)]
    {
        follow(from, to).await;
        it.lock.assert_renewed(&it.proxy, USUAL_LEASE).await;
        hand_over(from, to).await;
        lead_to(&it.site, to);
        it.lock.assert_kept_without_pause(&it.proxy).await;
    }
    it.assert_evidence("handover").await;
    frozen.process.signal(Signal::CONT);
    for proxy in [&frozen, &it.proxy] {
        it.lock.assert_kept_without_pause(proxy).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_after_a_crash_has_the_long_pause() {
    let it = Managed::start().await;
    it.primary.kill();
    promote(&it.replica);
    lead_to(&it.site, &it.replica);
    it.assert_long_pause("no-answer").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_replica_that_was_promoted_keeps_the_pause_long() {
    let it = Managed::start().await;
    let other = new_replica(&it.primary, 3).await;
    it.lock.assert_renewed(&it.proxy, USUAL_LEASE).await;
    promote(&other);
    it.split();
    follow(&it.replica, &it.primary).await;
    lead_to(&it.site, &it.replica);
    it.assert_long_pause("missing-replica").await;
    follow(&it.replica, &other).await;
    it.assert_kept("demotion").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_just_before_the_failover_keeps_the_pause_long() {
    let mut it = Managed::start().await;
    it.proxy.process.signal(Signal::STOP);
    it.primary.command(&["FLUSHALL"]);
    hand_over(&it.primary, &it.replica).await;
    lead_to(&it.site, &it.replica);
    it.proxy.process.signal(Signal::CONT);
    it.assert_long_pause("other-data").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_a_full_copy_has_rewound_hands_nothing_over() {
    let (primary, replica, site) = first_server().await;
    let link = FaultProxy::in_front_of(&primary).await;
    replica.command(&["REPLICAOF", "127.0.0.1", &link.port().to_string()]);
    until_replicated(&primary, &replica).await;
    let mut it = Managed::with(primary, replica, site.initialised().await).await;
    link.replies(Flow::Stall);
    it.lock = Lock::held("lost", &it.proxy, USUAL_LEASE).await;
    it.proxy.process.signal(Signal::STOP);
    follow(&it.replica, &it.primary).await;
    promote(&it.replica);
    // Both servers now look as after FAILOVER, although neither has the lock.
    until_info(&it.primary, "master_replid", &it.replica.info("master_replid").unwrap()).await;
    for field in ["master_replid2", "second_repl_offset"] {
        assert_eq!(it.primary.info(field), it.replica.info(field));
    }
    assert_eq!(it.replica.get("Evermind:anonymous:lost"), None);
    lead_to(&it.site, &it.replica);
    it.proxy.process.signal(Signal::CONT);
    it.assert_kept("demotion").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demoted_server_that_restarts_as_a_primary_takes_no_reclaim_from_a_stale_proxy() {
    let it = Managed::start().await;
    let elsewhere = it.site.elsewhere();
    let mut stale = elsewhere.running_proxy().await;
    assert_grants_locks(&stale).await;
    stale.process.signal(Signal::STOP);
    hand_over(&it.primary, &it.replica).await;
    lead_to(&it.site, &it.replica);
    it.lock.assert_kept_without_pause(&it.proxy).await;
    it.primary.kill();
    it.primary.restart();
    stale.process.signal(Signal::CONT);
    Managed { site: elsewhere, proxy: stale, ..it }.assert_long_pause("missing-replica").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_has_met_a_third_server_keeps_the_pause_long() {
    let it = Managed::start().await;
    let (third, elsewhere) = (it.primary.twin_at(Ipv4Addr::new(127, 0, 0, 3)), it.site.elsewhere());
    let astray = elsewhere.running_proxy().await;
    lead_to(&elsewhere, &third);
    assert!(pause_at(&astray).await > LONG_PAUSE);
    it.split();
    follow(&it.replica, &it.primary).await;
    lead_to(&it.site, &it.replica);
    pause_at(&it.proxy).await;
    it.assert_evidence("demotion").await;
    assert_short_pause(&it.site, &it.proxy).await;
    lead_to(&elsewhere, &it.replica);
    it.assert_evidence("disputed").await;
    it.assert_long_pause("disputed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_its_url_has_initialised_and_an_operator_has_resumed_takes_evidence() {
    let (primary, replica, site) = first_server().await;
    let first = site.proxy().await;
    assert!(pause_at(&first).await > LONG_PAUSE);
    site.operate("resume").await;
    // For some seconds after such an initialisation, each pause also allows for clients that know format 3.
    sleep(6 * SECOND).await;
    let it = Managed::with(primary, replica, site).await;
    it.split();
    follow(&it.replica, &it.primary).await;
    lead_to(&it.site, &it.replica);
    it.assert_kept("demotion").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_4_takes_no_evidence_until_an_upgrade_raises_it_beside_a_held_lock() {
    let (primary, replica, site) = first_server().await;
    site.init("--new --format 4").await;
    let it = Managed::with(primary, replica, site).await;
    let (_, status) = it.site.run("cluster status").await;
    assert!(status.contains("run `everlock cluster upgrade`"), "{status}");
    let old_client = client_of_0_10(&it.primary).await;
    for (flags, state, advice) in [
        ("", "has format 4 already", "repeat this command"),
        ("--format 5 --dry-run", "would be upgraded from format 4 to 5", "upgrade them first"),
        ("--format 5", "upgraded from format 4 to 5", "upgrade them now"),
    ] {
        let (code, output) = it.site.run(&format!("cluster upgrade {flags}")).await;
        assert!(code == 0 && output.contains(state), "{output}");
        assert!(output.contains("everlock 0.10.0: 1") && output.contains(advice), "{output}");
    }
    drop(old_client);
    it.lock.assert_kept_without_pause(&it.proxy).await;
    // The proxy takes the new format from its next check.
    sleep(SECOND).await;
    hand_over(&it.primary, &it.replica).await;
    lead_to(&it.site, &it.replica);
    it.lock.assert_kept_without_pause(&it.proxy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_that_cannot_see_the_clients_keeps_format_4_until_its_advice_is_followed() {
    for (permission, cure) in [("+client|list", ""), ("+ping", "--format 5")] {
        let server = RedisServer::start();
        let site = Site::named(std::slice::from_ref(&server), USUAL_LEASE);
        let upgrade = async |flags: &str, state: &str, warns: bool| {
            let (code, output) = site.run(&format!("cluster upgrade {flags}")).await;
            assert!(code == 0 && output.contains(state), "{output}");
            assert_eq!(output.contains("allow CLIENT LIST"), warns, "{output}");
        };
        site.init("--new --format 4").await;
        server.command(&["ACL", "SETUSER", "default", "-client", "+client|id", "+client|kill"]);
        upgrade("", "has format 4 already", true).await;
        server.command(&["ACL", "SETUSER", "default", permission]);
        upgrade(cure, "upgraded from format 4 to 5", false).await;
        upgrade("", "has format 5 already", false).await;
    }
}

/// A connection with the name that 0.10.0 gives its own.
async fn client_of_0_10(server: &RedisServer) -> redis::aio::MultiplexedConnection {
    let client = redis::Client::open(server.url()).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    let name = redis::cmd("CLIENT").arg("SETNAME").arg("everlock/0.10.0").to_owned();
    name.exec_async(&mut connection).await.unwrap();
    connection
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_server_gets_format_4_while_a_client_of_0_10_is_connected() {
    for command in ["acquire job --wait 0s --patience 2s --node-timeout 2s", "cluster init"] {
        let server = RedisServer::start();
        let site = Site::named(std::slice::from_ref(&server), USUAL_LEASE).with_init();
        let _old_client = client_of_0_10(&server).await;
        let (_, output) = site.run(command).await;
        let marker = server.get("everlock~marker").expect(&output);
        assert!(marker.starts_with("4 "), "{command}: {marker}");
    }
}

/// Counts under one lock, through each proxy in turn. A lost update or a token that does not rise shows a second holder.
async fn count(worker: usize, proxies: &[Proxy], last_token: &AtomicU64, is_over: &AtomicBool) {
    let uuid = format!("worker-{worker}");
    for turn in (worker..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let proxy = |step: usize| &proxies[(turn + step) % proxies.len()];
        let body = json!({"key": "counter", "uuid": uuid, "lease": 30_000, "wait": 2_000});
        let grant = proxy(0).client().acquire(body).await;
        if is_granted(&grant) {
            let token = grant.json["fencingToken"].as_u64().unwrap();
            assert!(last_token.swap(token, Ordering::Relaxed) < token);
            sleep(Duration::from_millis(worker as u64)).await;
            assert_eq!(last_token.load(Ordering::Relaxed), token);
            let release = async || proxy(1).client().release("counter", &uuid).await;
            until(proxy(1), SOON, release, |answer| answer.status != 503).await;
        }
    }
}

/// `EVERLOCK_FAILOVERS=100` makes it the long run.
#[tokio::test(flavor = "multi_thread")]
async fn planned_failovers_under_load_lose_no_lock() {
    let failovers = std::env::var("EVERLOCK_FAILOVERS").map_or(5, |it| it.parse().unwrap());
    let Managed { mut primary, mut replica, site, proxy, lock } = Managed::start().await;
    let (proxies, idle) = ([proxy, site.running_proxy().await], site.running_proxy().await);
    let (last_token, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let _busy = keep_busy(&proxies[0]);
    let maintenance = async {
        let mut longest = Duration::ZERO;
        for round in 0..failovers {
            lock.assert_renewed(&proxies[round % 2], USUAL_LEASE).await;
            hand_over(&primary, &replica).await;
            lead_to(&site, &replica);
            let moved_at = Instant::now();
            join_all(proxies.iter().map(assert_grants_locks)).await;
            longest = longest.max(moved_at.elapsed());
            lock.assert_kept_without_pause(&proxies[0]).await;
            // The new replica comes before the old server goes.
            let next = new_replica(&replica, u8::try_from(3 + round % 250).unwrap()).await;
            primary = std::mem::replace(&mut replica, next);
        }
        is_over.store(true, Ordering::Relaxed);
        println!("after {failovers} failovers, new locks took at most {longest:.1?}");
    };
    let workers = join_all((0..8).map(|worker| count(worker, &proxies, &last_token, &is_over)));
    tokio::join!(maintenance, workers);
    assert!(last_token.load(Ordering::Relaxed) > 0);
    lock.assert_kept_without_pause(&idle).await;
}
