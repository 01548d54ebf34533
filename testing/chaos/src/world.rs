//! The servers, their network links, the proxies and the clients of one run.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use everlock::Redlock;
use everlock::cluster::Cluster;
use everlock_testkit::{FaultProxy, RedisCluster, Signal};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::client::Api;
use crate::now;
use crate::options::{Deployment, RunOptions};
use crate::pauses::Target;
use crate::probes::Probes;
use crate::processes::{Launcher, PROXIES, Process, Role, START, until_listening};
use crate::servers::Servers;

/// The number of processes that use the library. As many processes use HTTP.
const CLIENTS: usize = 2;

/// By then, a node with `appendfsync everysec` has synced.
const SYNCED: Duration = Duration::from_secs(3);

/// All targets of faults.
pub(crate) struct World {
    pub(crate) servers: Arc<Servers>,
    /// Each node has two links: one for clients of the library and one for the proxies. Runs that expect
    /// availability have no links.
    pub(crate) links: Vec<[FaultProxy; 2]>,
    /// The links of the monitor and the operator. They have no faults, but follow a failover.
    pub(crate) own_links: Vec<FaultProxy>,
    /// Asks whether nodes vote. Runs that expect availability have none, so that it rebuilds no node.
    pub(crate) monitor: Option<Redlock>,
    /// Reads the markers.
    pub(crate) operator: Cluster,
    pub(crate) proxies: Vec<Mutex<Process>>,
    pub(crate) clients: Vec<Mutex<Process>>,
    pub(crate) launcher: Launcher,
}

impl World {
    pub(crate) async fn start(
        seed: u64,
        folder: PathBuf,
        register: SocketAddr,
        options: &RunOptions,
    ) -> Self {
        let has_links = !options.expects_availability();
        let for_servers = options.clone();
        let starting = tokio::task::spawn_blocking(move || Servers::start(&for_servers));
        let servers = Arc::new(starting.await.unwrap());
        let (mut links, mut own_links) = (Vec::new(), Vec::new());
        for node in servers.all().into_iter().filter(|_| has_links) {
            links.push([FaultProxy::in_front_of(node).await, FaultProxy::in_front_of(node).await]);
            own_links.push(FaultProxy::in_front_of(node).await);
        }
        let urls = |links: Vec<&FaultProxy>| {
            if has_links {
                links.into_iter().map(FaultProxy::url).collect()
            } else {
                servers.urls()
            }
        };
        let builder = || Redlock::builder().node_urls(urls(own_links.iter().collect()));
        let operator: Cluster = builder().cluster().unwrap();
        // The clients initialise one primary by its URL.
        if !options.has_one_primary() {
            operator.init_with(options.init_options()).await.unwrap();
        }
        let mut monitor = None;
        if has_links {
            // A node that loses its marker waits for another `cluster init`. So wait until it is synced.
            sleep(SYNCED).await;
            monitor = Some(builder().connect().await.unwrap());
        }
        let node_urls = [0, 1].map(|api| urls(links.iter().map(|links| &links[api]).collect()));
        let launcher =
            Launcher::new(options, seed, folder, register, node_urls, Probes::start(&servers));
        let roles = (0..PROXIES).map(Role::Proxy);
        let proxies: Vec<_> = roles.map(|role| Mutex::new(launcher.start(role))).collect();
        for port in &launcher.ports {
            until_listening(port.addr()).await;
        }
        let is_rolling = options.rolling.is_some();
        let apis = if is_rolling { &[Api::Http][..] } else { &[Api::Library, Api::Http] };
        // Each client looks after all groups of a Redis Cluster, or asks three Sentinels each second. That takes more
        // CPU than its locks.
        let is_small = options.light
            && matches!(options.on, Some(Deployment::Cluster | Deployment::OnePrimary));
        let apis = apis.repeat(if is_small { 1 } else { CLIENTS });
        let clients = apis.into_iter().map(Role::Client);
        let clients = clients.map(|role| Mutex::new(launcher.start(role))).collect();
        Self { servers, links, own_links, monitor, operator, proxies, clients, launcher }
    }

    /// The independent servers. Panics in a run on Sentinel or Redis Cluster.
    pub(crate) fn nodes(&self) -> &Arc<RedisCluster> {
        match &*self.servers {
            Servers::Independent(nodes) => nodes,
            _ => unreachable!("this fault needs independent servers"),
        }
    }

    /// Kills a process and starts another in its place.
    pub(crate) async fn replace(&self, process: &Mutex<Process>) {
        let mut process = process.lock().await;
        let from = now();
        process.running.signal(Signal::KILL);
        process.running.wait_exit(START).await;
        self.launcher.keep_log(&process.running.output());
        *process = self.launcher.start(process.role);
        if let Role::Proxy(number) = process.role {
            let (probes, port) =
                (Arc::clone(&self.launcher.probes), self.launcher.ports[number].addr());
            tokio::spawn(async move {
                until_listening(port).await;
                probes.injected(Target::Proxy(number), from);
            });
        }
    }

    /// Kills all clients and proxies. Returns the output of those that had ended unexpectedly.
    pub(crate) async fn end(&self) -> Vec<String> {
        let mut crashed = Vec::new();
        for process in self.clients.iter().chain(&self.proxies) {
            let mut process = process.lock().await;
            process.signal(Signal::KILL);
            let status = process.running.wait_exit(START).await;
            self.launcher.keep_log(&process.running.output());
            if std::os::unix::process::ExitStatusExt::signal(&status).is_none() {
                crashed.push(format!("{status}\n{}", process.running.output()));
            }
        }
        crashed
    }
}
