//! Hazard: a dead name server makes each name take 5 s, and holders of healthy servers lose their locks.

use std::time::Duration;

use everlock_testkit::{
    ClusterMode, ProcessUnderTest, RedisCluster, RedisServer, Sentinels, TestDns, eventually,
};
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::operate;
use crate::identity::setup::{Holder, SECRET, SECRETS_ENV, issue};
use crate::support::{Answer, BINARY, Proxy, SOON, run, timed};

const SECOND: Duration = Duration::from_secs(1);
/// The time for each name while the first of two name servers is dead.
const SLOW: Duration = Duration::from_secs(5);
/// With these limits, a look-up counts for 15 s, and peers confirm a server for 30 s more.
const LIMITS: [&str; 2] = ["--max-lease", "1m"];

/// Servers with host names, and the resolver of the programs that use them.
struct Site {
    dns: TestDns,
    urls: Vec<String>,
}

impl Site {
    async fn initialised(urls: &[String], limits: &[&str]) -> Self {
        operate("init", urls, limits).await;
        let urls = urls.iter().map(|url| TestDns::named(url)).collect();
        Self { dns: TestDns::new(Duration::ZERO), urls }
    }

    /// A proxy that demands API keys, so that it needs its other connections, too.
    async fn proxy(&self) -> (Proxy, Holder) {
        let env = [&self.dns.env()[..], &[(SECRETS_ENV, SECRET)]].concat();
        let proxy =
            Proxy::over_with(&self.urls, &["--auth", "keys", "--node-timeout", "1s"], &env).await;
        let holder = Holder::new(proxy.client(), &issue("acme", SECRET).await);
        (proxy, holder)
    }

    async fn ready_proxy(&self) -> (Proxy, Holder) {
        let (proxy, holder) = self.proxy().await;
        (proxy.ready().await, holder)
    }

    /// Runs the program on these servers. It must succeed.
    async fn run(&self, args: &[&str]) -> String {
        let nodes = self.urls.join(" ");
        let env = [&self.dns.env()[..], &[("EVERLOCK_NODES", &nodes)]].concat();
        let (status, output) = run(args, &env).await;
        assert!(status.success(), "{args:?}: {output}");
        output
    }

    async fn runs_a_job(&self) {
        let job = ["lock", "job", "--identity", "acme", "--lease", "10s", "--", "echo", "ran"];
        let output = self.run(&job).await;
        assert!(output.lines().any(|line| line == "ran"), "{output}");
    }
}

async fn post(holder: &Holder, action: &str, key: &str, uuid: &str) -> Answer {
    let mut body = json!({"key": key, "uuid": uuid, "lease": 10_000});
    if action == "acquire" {
        body["wait"] = 0.into();
    }
    holder.post(&format!("/lock/{action}"), &body).await
}

async fn expect(holder: &Holder, action: &str, key: &str, uuid: &str, status: u16) {
    let answer = post(holder, action, key, uuid).await;
    assert_eq!(answer.status, status, "{action} {key}: {answer:?}");
}

/// Holds 50 locks through alternating proxies against a rival, until `events` are over. No request may fail.
async fn locks_outlive(site: &Site, events: impl Future<Output = ()>) {
    let ((_first, first), (_second, second)) = tokio::join!(site.ready_proxy(), site.ready_proxy());
    let keys: Vec<_> = (0..50).map(|number| number.to_string()).collect();
    join_all(keys.iter().map(|key| expect(&first, "acquire", key, "holder", 200))).await;
    let holding = async {
        for (one, other) in [(&first, &second), (&second, &first)].into_iter().cycle() {
            join_all(keys.iter().map(|key| expect(one, "extend", key, "holder", 200))).await;
            expect(other, "acquire", "0", "rival", 409).await;
            expect(other, "acquire", "new", "rival", 200).await;
            assert_eq!(one.release("new", "rival").await.status, 200);
            sleep(SECOND).await;
        }
    };
    tokio::select! {
        () = holding => {}
        () = events => {}
    }
}

#[tokio::test]
async fn holders_new_locks_and_new_processes_outlive_a_machine_with_a_name_server_and_a_node() {
    let servers = RedisCluster::start(3);
    let site = Site::initialised(&servers.urls(), &LIMITS).await;
    let events = async {
        let began = Instant::now();
        site.dns.set_delay(SLOW);
        // A dead machine answers nothing, and the other nodes can't confirm each other without it.
        servers.pause(0);
        site.runs_a_job().await;
        let (proxy, holder) = site.ready_proxy().await;
        assert!(eventually(SOON, async || holder.is_admitted().await).await);
        sleep((50 * SECOND).saturating_sub(began.elapsed())).await;
        // It has been idle for longer than a look-up counts.
        expect(&holder, "acquire", "idle", "u", 200).await;
        assert!(proxy.process.output().contains("DNS is slow"), "{}", proxy.process.output());
    };
    locks_outlive(&site, events).await;
}

#[tokio::test]
async fn with_slow_dns_a_server_that_restarts_empty_is_rebuilt() {
    let servers = RedisCluster::start(3);
    let site = Site::initialised(&servers.urls(), &LIMITS).await;
    let events = async {
        let began = Instant::now();
        site.dns.set_delay(SLOW);
        servers.restart(0);
        site.run(&["cluster", "repair", "--wait", "15s"]).await;
        sleep((25 * SECOND).saturating_sub(began.elapsed())).await;
        // The rebuilt server is now needed for each quorum. Its recovery wait would last until 75 s.
        servers.kill(1);
        sleep((50 * SECOND).saturating_sub(began.elapsed())).await;
        site.runs_a_job().await;
    };
    locks_outlive(&site, events).await;
}

#[tokio::test]
async fn one_server_grants_new_locks_also_if_search_domains_multiply_the_delay() {
    let server = RedisServer::start();
    let site = Site::initialised(&[server.url()], &["--max-lease", "30s"]).await;
    let events = async {
        site.dns.set_delay(3 * SLOW);
        let job = [
            "lock",
            "job",
            "--identity",
            "acme",
            "--wait",
            "1m",
            "--node",
            &site.urls[0],
            "--",
            "true",
        ];
        let mut new = ProcessUnderTest::spawn(BINARY, &job, &site.dns.env());
        let (status, ()) = tokio::join!(new.wait_exit(3 * SOON), sleep(45 * SECOND));
        assert!(status.success(), "{}", new.output());
    };
    locks_outlive(&site, events).await;
}

#[tokio::test]
async fn with_a_short_wait_one_server_keeps_its_holders_and_its_error_leads_back_to_new_locks() {
    let server = RedisServer::start();
    let limits = ["--max-lease", "1m", "--recovery-wait", "30s"];
    let site = Site::initialised(&[server.url()], &limits).await;
    let (_proxy, holder) = site.ready_proxy().await;
    expect(&holder, "acquire", "held", "holder", 200).await;
    site.dns.set_delay(SLOW);
    for _ in 0..20 {
        sleep(2 * SECOND).await;
        expect(&holder, "extend", "held", "holder", 200).await;
    }
    // A look-up counts for 2 s, so one of 5 s confirms no new lock.
    let answer = post(&holder, "acquire", "new", "u").await;
    let advice = "DNS is slow: if a name server does not answer, remove it from /etc/resolv.conf";
    assert!(answer.status == 503 && answer.message().contains(advice), "{answer:?}");
    assert!(!answer.text.contains("redis.test"), "{answer:?}");
    // The error also advises `options timeout:1`, with which a dead name server costs one second.
    site.dns.set_delay(SECOND);
    assert!(
        eventually(SOON, async || post(&holder, "acquire", "new", "u").await.status == 200).await
    );
    site.runs_a_job().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_processes_find_a_redis_cluster_and_sentinels_through_slow_dns() {
    let (shards, sentinels) = (ClusterMode::start(3, 0), Sentinels::builder().sentinels(3).start());
    let others = RedisCluster::start(2);
    // One of the other servers is dead, so the quorum needs the Sentinels.
    let with_sentinels = [others.urls(), vec![sentinels.url()]].concat();
    let sites = [
        Site::initialised(&[shards.url()], &LIMITS).await,
        Site::initialised(&with_sentinels, &LIMITS).await,
    ];
    others.kill(0);
    for site in sites {
        site.dns.set_delay(SLOW);
        site.runs_a_job().await;
    }
}

#[tokio::test]
async fn dead_servers_with_names_are_reported_without_the_patience_for_dns() {
    let servers = RedisCluster::start(3);
    let site = Site::initialised(&servers.urls(), &LIMITS).await;
    (0..3).for_each(|node| servers.pause(node));
    let ((proxy, _), took) = timed(site.proxy()).await;
    let is_reported = async || proxy.process.output().contains("no connection in time");
    assert!(
        eventually((2 * SLOW).saturating_sub(took), is_reported).await,
        "{}",
        proxy.process.output()
    );
    assert!(!proxy.process.output().contains("DNS is slow"), "{}", proxy.process.output());
}
