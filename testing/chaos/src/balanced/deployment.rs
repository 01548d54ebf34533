//! The nodes, the proxies, the links between them and the load balancer.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use everlock::Redlock;
use everlock::cluster::Cluster;
use everlock_testkit::workload::single::STALE_TIME;
use everlock_testkit::{FaultProxy, HaProxy, ProcessUnderTest, RedisCluster, ReservedPort, Signal};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::recorder::Recorder;
use crate::http::Client;
use crate::options::RunOptions;
use crate::pauses::Target;
use crate::probes::Probes;
use crate::processes::{START, start_proxy, until_listening};
use crate::servers::{LOCK_PREFIX, Servers};

pub(super) const PROXIES: usize = 3;

pub(super) struct Deployment {
    servers: Arc<Servers>,
    pub(super) nodes: Arc<RedisCluster>,
    pub(super) proxies: Vec<Proxy>,
    pub(super) balancer: HaProxy,
    /// Reads the markers, on links without faults. It rebuilds no node. A single node has none, since it would notice
    /// a loss of data before the proxies.
    pub(super) operator: Option<Cluster>,
    /// Which of its two servers a single node has.
    pub(super) primary: AtomicUsize,
    /// Whether new proxies get `?failover=fenced`.
    pub(super) is_fenced: AtomicBool,
    /// Whether the single node has had a replica.
    pub(super) has_replicated: AtomicBool,
    pub(super) probes: Arc<Probes>,
    /// The output of the proxies that have ended.
    log: Mutex<String>,
}

pub(super) struct Proxy {
    pub(super) program: PathBuf,
    /// Whether its URL has the short stale time of a run.
    port: ReservedPort,
    /// One for each node.
    pub(super) links: Vec<FaultProxy>,
    /// Locked during a fault of the process.
    pub(super) process: Mutex<ProcessUnderTest>,
}

impl Proxy {
    pub(super) fn address(&self) -> String {
        self.port.addr().to_string()
    }
}

impl Deployment {
    pub(super) async fn start(options: &RunOptions, seed: u64) -> Self {
        let (count, is_fenced) = (options.nodes, options.may_fence() && seed % 2 == 1);
        let nodes =
            Arc::new(tokio::task::spawn_blocking(move || start_servers(count)).await.unwrap());
        let servers = Arc::new(Servers::Independent(Arc::clone(&nodes)));
        let probes = Probes::start(&servers);
        let operator: Cluster =
            Redlock::builder().node_urls(&nodes.urls()[..count]).cluster().unwrap();
        operator.init_with(options.init_options()).await.unwrap();
        let mut proxies = Vec::new();
        for number in 0..PROXIES {
            let mut links = Vec::new();
            for node in &nodes.servers()[..count] {
                links.push(FaultProxy::in_front_of(node).await);
            }
            let (program, port) =
                (options.programs.of_proxy(number, PROXIES), ReservedPort::take());
            let process = start_proxy(&program, port.addr(), &urls(&links, is_fenced));
            probes.watch(process.pid(), Target::Proxy(number));
            proxies.push(Proxy { program, port, links, process: Mutex::new(process) });
        }
        let addresses: Vec<_> = proxies.iter().map(|proxy| proxy.port.addr()).collect();
        for address in &addresses {
            until_listening(*address).await;
        }
        let balancer = tokio::task::spawn_blocking(move || HaProxy::start(&addresses));
        let balancer = balancer.await.unwrap();
        let started = Self {
            servers,
            nodes,
            proxies,
            balancer,
            operator: (count > 1).then_some(operator),
            primary: 0.into(),
            is_fenced: is_fenced.into(),
            has_replicated: false.into(),
            probes,
            log: Mutex::default(),
        };
        assert!(started.becomes_ready().await, "a new proxy reaches no quorum");
        started
    }

    /// Waits until each proxy grants a lock. Returns whether all do in time.
    pub(super) async fn becomes_ready(&self) -> bool {
        let client = Client::new();
        for proxy in &self.proxies {
            let (address, body) = (
                proxy.address(),
                serde_json::json!({"key": "ready", "shared": true, "lease": 1_000, "wait": 0}),
            );
            let ready = async {
                while client
                    .post(&address, "/lock/acquire", &body)
                    .await
                    .is_none_or(|it| it.status != 200)
                {
                    sleep(Duration::from_millis(50)).await;
                }
            };
            if timeout(3 * START, ready).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Kills a proxy, and waits until another one listens in its place.
    pub(super) async fn replace(&self, number: usize, recorder: &Recorder) {
        let proxy = &self.proxies[number];
        let mut process = proxy.process.lock().await;
        self.kill(&mut process, recorder).await;
        *process = start_proxy(
            &proxy.program,
            proxy.port.addr(),
            &urls(&proxy.links, self.is_fenced.load(Ordering::Relaxed)),
        );
        self.probes.watch(process.pid(), Target::Proxy(number));
        until_listening(proxy.port.addr()).await;
    }

    pub(super) async fn kill_server(&self, server: usize) {
        self.probes.faulty.lock().unwrap()[server] = true;
        let nodes = Arc::clone(&self.nodes);
        tokio::task::spawn_blocking(move || nodes.kill(server)).await.unwrap();
    }

    pub(super) async fn start_server(&self, server: usize) {
        let nodes = Arc::clone(&self.nodes);
        tokio::task::spawn_blocking(move || nodes.restart(server)).await.unwrap();
        self.probes.faulty.lock().unwrap()[server] = false;
    }

    /// The names of the locks whose key is on any node.
    pub(super) fn stored_locks(&self) -> BTreeSet<String> {
        let keys = self
            .nodes
            .servers()
            .iter()
            .filter(|it| it.is_running())
            .flat_map(everlock_testkit::RedisServer::keys);
        keys.filter_map(|key| Some(key.strip_prefix(LOCK_PREFIX)?.to_owned())).collect()
    }

    /// Kills the proxies. Returns the logs of all processes.
    pub(super) async fn end(&self, recorder: &Recorder) -> String {
        for proxy in &self.proxies {
            self.kill(&mut *proxy.process.lock().await, recorder).await;
        }
        format!(
            "{}\nhaproxy:\n{}{}",
            self.log.lock().await,
            self.balancer.log(),
            self.servers.logs()
        )
    }

    async fn kill(&self, process: &mut ProcessUnderTest, recorder: &Recorder) {
        process.signal(Signal::KILL);
        let (status, output) = (process.wait_exit(START).await, process.output());
        if status.signal() != Some(Signal::KILL.as_raw()) || output.contains("panicked at") {
            recorder.fail(format!("a proxy crashed: {status}\n{output}"));
        }
        self.log.lock().await.push_str(&output);
    }
}

/// A single node has a second server, and may evict keys.
fn start_servers(nodes: usize) -> RedisCluster {
    if nodes > 1 {
        return RedisCluster::start(nodes);
    }
    RedisCluster::start_with(2, |_, server| {
        server.config("maxmemory-policy", "volatile-lru").config("repl-diskless-sync-delay", "0")
    })
}

fn urls(links: &[FaultProxy], is_fenced: bool) -> Vec<String> {
    let query = match (is_fenced, links.len()) {
        (true, _) => "?failover=fenced".to_owned(),
        (false, 1) => format!("?stale={STALE_TIME}ms"),
        (false, _) => String::new(),
    };
    links.iter().map(|link| link.url() + &query).collect()
}
