//! Hazard: on a single server, a failover gives a lock a second holder, or the application's load ends jobs.

use std::time::Duration;

use everlock_testkit::{FaultProxy, HaProxy, ProcessUnderTest, RedisServer, eventually};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::support::{Answer, BINARY, Client, Proxy, SOON, cluster, run, words};

/// Longer than the lease of a job.
const FAULT_TIME: Duration = Duration::from_secs(12);
/// The exit code of a job that has lost its lock.
const LOST: Option<i32> = Some(76);

/// A primary that is initialised, and its replica.
async fn replicated(max_lease: &str) -> (RedisServer, RedisServer) {
    let primary = RedisServer::builder().config("repl-diskless-sync-delay", "0").start();
    let (status, output) = cluster("init", &[primary.url()], &["--max-lease", max_lease]).await;
    assert!(status.success(), "{output}");
    let replica = RedisServer::start();
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let is_up = async || replica.info("master_link_status").as_deref() == Some("up");
    assert!(eventually(SOON, is_up).await);
    (primary, replica)
}

fn lead_to(address: &FaultProxy, server: &RedisServer) {
    address.move_to(server);
    address.reset_connections();
}

/// Starts a job with this key and these flags, and waits until it has the lock.
async fn job(key_and_flags: &str) -> ProcessUnderTest {
    let line = format!("lock {key_and_flags} --lease 10s --kill-after 1s -- sh -c");
    let args = [words(&line), vec!["echo running; exec sleep 3600"]].concat();
    let mut process = ProcessUnderTest::spawn(BINARY, &args, &[]);
    process.wait_for_line(|line| line == "running", SOON).await;
    process
}

/// Jobs of each kind, on the server and through two proxies behind the load balancer.
struct Jobs {
    all: Vec<ProcessUnderTest>,
    proxies: [Proxy; 2],
    _balancer: HaProxy,
}

impl Jobs {
    async fn start(url: String) -> Self {
        let urls = [url];
        let proxies = [Proxy::over_urls(&urls, &[]).await, Proxy::over_urls(&urls, &[]).await];
        let balancer = HaProxy::start(&proxies.each_ref().map(|proxy| proxy.addr));
        Client::new(balancer.addr()).until_ready(200).await;
        let mut all = Vec::new();
        for way in [format!("--node {}", urls[0]), format!("--base-url http://{}", balancer.addr())]
        {
            for kind in ["", "--permits 3", "--min-hold 1h"] {
                all.push(job(&format!("job-{} {kind} {way}", all.len())).await);
            }
        }
        let jobs = Self { all, proxies, _balancer: balancer };
        jobs.assert_contended().await;
        jobs
    }

    /// Each job runs, and a rival is refused because of its lock.
    async fn assert_contended(&self) {
        self.assert_refused(|answer| answer.code() == "contended").await;
    }

    /// Each job runs, and a rival is refused for this cause. That does not show that the jobs have their locks.
    async fn assert_unavailable(&self, cause: &str) {
        self.assert_refused(|it| it.code() == "unavailable" && it.message().contains(cause)).await;
    }

    /// The same in a pause, in which the server itself must show the locks.
    async fn assert_reclaimed(&self, server: &RedisServer, cause: &str) {
        self.assert_unavailable(cause).await;
        for number in 0..self.all.len() {
            let key = format!("Evermind:anonymous:job-{number}");
            assert!(eventually(SOON, async || server.get(&key).is_some()).await, "{key}");
        }
    }

    /// Each job runs, and a rival is refused for the expected cause.
    async fn assert_refused(&self, is_expected: impl Fn(&Answer) -> bool) {
        for (number, job) in self.all.iter().enumerate() {
            assert_eq!(job.stderr(), "", "job {number}");
            let (proxy, key) = (&self.proxies[0], format!("job-{number}"));
            // On a busy machine, a try may time out. None may get the lock.
            let is_refused = async || {
                let answer = ask(proxy, &key).await;
                assert_ne!(answer.status, 200, "{key}");
                is_expected(&answer)
            };
            assert!(eventually(SOON, is_refused).await, "{key}: {:?}", ask(proxy, &key).await);
        }
    }
}

async fn ask(proxy: &Proxy, key: &str) -> Answer {
    let body = json!({"key": key, "lease": 5_000, "retryAttempts": 0});
    proxy.client().post("/lock/acquire", body.to_string()).await
}

async fn try_lock(proxy: &Proxy, key: &str) -> u16 {
    ask(proxy, key).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_end_before_an_old_primary_grants_their_locks() {
    let (old, new) = replicated("5m").await;
    let address = FaultProxy::in_front_of(&old).await;
    let mut jobs = Jobs::start(address.url()).await;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    lead_to(&address, &new);
    // A flush must not hide the promotion.
    sleep(Duration::from_secs(1)).await;
    new.command(&["FLUSHALL"]);
    for number in [0, 3] {
        let _rival = job(&format!("job-{number} --node {}", old.url())).await;
        let former = &mut jobs.all[number];
        assert_eq!(former.wait_exit(Duration::from_secs(3)).await.code(), LOST);
        assert!(former.stderr().contains("?failover=fenced"), "{}", former.stderr());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_outlive_a_fenced_failover() {
    let (old, new) = replicated("5m").await;
    let address = FaultProxy::in_front_of(&old).await;
    let fenced = format!("{}?failover=fenced", address.url());
    for (url, is_advised) in [(address.url(), true), (fenced.clone(), false)] {
        for command in ["init", "status"] {
            let (_, output) = cluster(command, std::slice::from_ref(&url), &[]).await;
            assert_eq!(output.contains("add ?failover=fenced"), is_advised, "{output}");
        }
    }
    let jobs = Jobs::start(fenced).await;
    old.kill();
    new.command(&["REPLICAOF", "NO", "ONE"]);
    lead_to(&address, &new);
    sleep(FAULT_TIME).await;
    jobs.assert_reclaimed(&new, "pause").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_primary_that_is_back_at_the_address_waits() {
    let (old, new) = replicated("5s").await;
    let address = FaultProxy::in_front_of(&old).await;
    let proxy = Proxy::over_urls(&[address.url() + "?stale=2s"], &[]).await.ready().await;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    lead_to(&address, &new);
    proxy.client().until_ready(503).await;
    proxy.client().until_ready(200).await;
    let asked = Instant::now();
    assert!(eventually(SOON, async || try_lock(&proxy, "k").await == 200).await);
    lead_to(&address, &old);
    assert!(eventually(SOON, async || try_lock(&proxy, "k").await == 200).await);
    assert!(asked.elapsed() > Duration::from_secs(5), "there are two holders");
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_outlive_a_server_that_takes_no_connections() {
    let (server, _replica) = replicated("5m").await;
    let jobs = Jobs::start(server.url()).await;
    let mut operator = TcpStream::connect(server.addr()).await.unwrap();
    let mut allow = async |clients: u32| {
        let (command, mut reply) = (format!("CONFIG SET maxclients {clients}\r\n"), [0; 5]);
        operator.write_all(command.as_bytes()).await.unwrap();
        operator.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"+OK\r\n");
    };
    allow(1).await;
    sleep(FAULT_TIME).await;
    jobs.assert_unavailable("new connections fail").await;
    assert_eq!(try_lock(&jobs.proxies[0], "free").await, 503);
    allow(100).await;
    assert!(eventually(SOON, async || try_lock(&jobs.proxies[0], "free").await == 200).await);
    jobs.assert_contended().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_without_new_connections_end_before_a_successor_votes() {
    let (old, new) = replicated("13s").await;
    let address = FaultProxy::in_front_of(&old).await;
    let mut holder = job(&format!("k --node {}", address.url())).await;
    address.door(everlock_testkit::Door::Reset).await;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    let proxy = Proxy::over_urls(&[new.url() + "?stale=0s"], &[]).await;
    assert!(eventually(2 * SOON, async || try_lock(&proxy, "k").await == 200).await);
    assert_eq!(holder.wait_exit(Duration::from_secs(3)).await.code(), LOST);
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_outlive_a_server_that_keeps_evicting() {
    // A promotion whose pause is over does not matter.
    let (_old, server) = replicated("5m").await;
    server.command(&["REPLICAOF", "NO", "ONE"]);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    let (status, output) = cluster("resume", &[server.url()], &[]).await;
    assert!(status.success(), "{output}");
    let jobs = Jobs::start(server.url()).await;
    let end = Instant::now() + FAULT_TIME;
    while Instant::now() < end {
        // This evicts the locks, too.
        server.command(&["SET", "another application's", "", "EX", "100"]);
        server.command(&["CONFIG", "SET", "maxmemory", "1"]);
        server.command(&["CONFIG", "SET", "maxmemory", "0"]);
        sleep(Duration::from_millis(100)).await;
    }
    assert!(server.info("evicted_keys").unwrap().parse::<u32>().unwrap() > 10);
    jobs.assert_reclaimed(&server, "evicted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_of_fifty_machines_initialise_an_emptied_server_and_run_once() {
    let server = RedisServer::start();
    let url = format!("{}?init=15s", server.url());
    cluster("init", std::slice::from_ref(&url), &[]).await;
    let asked = Instant::now();
    let (status, output) =
        run(&words(&format!("acquire report --lease 15s --node {url}")), &[]).await;
    assert!(status.success(), "{output}");
    server.restart();
    let line =
        format!("lock report --node {url} --if-held skip --min-hold 1h --patience 2m -- echo ran");
    let mut jobs: Vec<_> =
        (0..50).map(|_| ProcessUnderTest::spawn(BINARY, &words(&line), &[])).collect();
    let saying = |jobs: &[ProcessUnderTest], text| {
        jobs.iter().filter(|job| job.output().contains(text)).count()
    };
    assert!(
        eventually(6 * SOON, async || saying(&jobs, "ran\n") > 0).await,
        "{}",
        jobs[0].output()
    );
    assert!(asked.elapsed() > Duration::from_secs(15), "the forgotten lease has not ended");
    for job in &mut jobs {
        assert!(job.wait_exit(3 * SOON).await.success(), "{}", job.output());
    }
    assert_eq!((saying(&jobs, "ran\n"), saying(&jobs, "init=15s has initialised")), (1, 1));
}
