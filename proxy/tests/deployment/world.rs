//! The servers and the processes of one run, and the links between them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use everlock::Redlock;
use everlock_proxy::settings::{Limits, Settings, Sources};
use everlock_proxy::{App, Authenticator, Recorders};
use everlock_testkit::TokioClock;
use everlock_testkit::simulated::Setup;
use everlock_testkit::workload::single::{Incident, init_options};
use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::notes::Notes;
use crate::plan::{Link, Place, Plan};
use crate::process::Process;
use crate::servers::Servers;
use crate::single::{Replacement, Single};
use crate::wire::Wire;
use crate::zones::Zones;

/// The beginning of the keys on the nodes.
const PREFIX: &str = "e";

static LIMITS: LazyLock<Limits> = LazyLock::new(|| {
    let flags = BTreeMap::from([("dev".into(), vec!["true".into()])]);
    let sources = Sources { flags, env: Vec::new() };
    Settings::read(sources).unwrap().limits
});

/// The name that the nodes and the applications have for a key of the HTTP API.
pub(crate) fn stored_name(key: &str) -> String {
    format!("{PREFIX}:anonymous:{key}")
}

/// A process with its client of the library. An application is one that gets no HTTP requests.
pub(crate) struct Proxy {
    pub(crate) process: Arc<Process>,
    /// Whether it has a single node, and has answered its last acquire with 503.
    pub(crate) is_unavailable: AtomicBool,
    /// A move replaces them.
    pub(crate) running: Mutex<Option<(Redlock, Arc<App>)>>,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) notes: Arc<Notes>,
    pub(crate) zones: Arc<Zones>,
    pub(crate) servers: Arc<Servers>,
    /// The incidents of the only node. `None` on a quorum.
    pub(crate) single: Option<Single>,
    pub(crate) proxies: Vec<Proxy>,
    wires: Vec<(Link, Arc<Wire>)>,
    /// The clients that have stopped renewing.
    pub(crate) negligent: Mutex<BTreeSet<usize>>,
    /// By client and proxy: when the last request was sent, if a fault has closed its connection.
    pub(crate) closed: Mutex<BTreeMap<(usize, usize), u64>>,
    /// Nodes lose their data one at a time.
    pub(crate) restarting: tokio::sync::Mutex<()>,
    /// Each is locked while the server of its node is down.
    pub(crate) down: Vec<tokio::sync::Mutex<()>>,
    /// When a fault that must be alone may begin. It is locked during such a fault.
    pub(crate) rested_at: tokio::sync::Mutex<u64>,
}

impl World {
    /// Initialises the servers, connects the processes, and waits for the start of the plan.
    pub(crate) async fn open(plan: &Plan) -> Arc<Self> {
        Self::open_with(plan, plan.has_names()).await
    }

    /// The same, with host names in the URLs or with the IP addresses of load balancers.
    pub(crate) async fn open_with(plan: &Plan, has_names: bool) -> Arc<Self> {
        let notes = Arc::new(Notes::new(plan.is_traced));
        let zones = Zones::new(plan.distances, &notes);
        let servers =
            Servers::start(setups(plan, &notes), (&plan.query(), has_names), &zones, &notes);
        initialise(plan, &servers).await;
        let proxy = |(number, place)| Proxy {
            process: Process::new(number, place, &notes),
            is_unavailable: false.into(),
            running: None.into(),
        };
        let world = Self {
            plan: plan.clone(),
            single: (plan.nodes.len() == 1).then(|| Single::new(plan, &servers)),
            proxies: plan.processes.iter().copied().enumerate().map(proxy).collect(),
            wires: plan.delays.iter().map(|(link, it)| (*link, Wire::new(*it, &notes))).collect(),
            negligent: Mutex::default(),
            closed: Mutex::default(),
            restarting: ().into(),
            down: plan.nodes.iter().map(|_| ().into()).collect(),
            rested_at: 0.into(),
            notes,
            zones,
            servers,
        };
        world.start_all().await;
        world.wait_until(0).await;
        Arc::new(world)
    }

    /// Waits until this many milliseconds after the start of the plan.
    pub(crate) async fn wait_until(&self, at: u64) {
        self.notes.wait_until(|| (self.plan.start + at) * 1_000).await;
    }

    pub(crate) async fn start_all(&self) {
        join_all((0..self.proxies.len()).map(|process| self.start(process))).await;
    }

    /// Gives a process a new client. The old one finishes its requests.
    pub(crate) async fn start(&self, proxy: usize) {
        let Proxy { process, running, .. } = &self.proxies[proxy];
        let builder = self.servers.client(process, |node| self.wire(Link::Node { proxy, node }));
        let redlock = builder.global_prefix("").connect().await.unwrap();
        let (limits, open) = (LIMITS.clone(), Authenticator::open());
        let app = App::new(redlock.clone(), PREFIX, limits, open, Recorders::default());
        *running.lock() = Some((redlock, app));
    }

    /// The library's client in this process.
    pub(crate) fn client(&self, process: usize) -> Redlock {
        self.proxies[process].running.lock().as_ref().unwrap().0.clone()
    }

    /// Whether no proxy grants locks on the single node.
    pub(crate) fn is_paused(&self) -> bool {
        self.proxies[..self.plan.proxies()]
            .iter()
            .all(|it| it.is_unavailable.load(Ordering::Relaxed))
    }

    pub(crate) fn wire(&self, link: Link) -> Arc<Wire> {
        Arc::clone(&self.wires.iter().find(|(of, _)| *of == link).unwrap().1)
    }

    /// Whether any node has a value for this key.
    pub(crate) fn stores(&self, key: &str) -> bool {
        self.servers.all().iter().any(|server| server.get(&stored_name(key)).is_some())
    }
}

fn setups(plan: &Plan, notes: &Notes) -> Vec<Setup> {
    let setup = |(node, place): (usize, &Place)| {
        let clock = Arc::new(TokioClock::drifting(notes.origin, place.fast));
        clock.jump(place.ahead);
        Setup {
            zone: place.zone,
            policy: plan.eviction_policy(),
            has_replica: plan.has(Incident::Promotion)
                && plan.replacement() == Replacement::Replica
                || plan.promotes_replicas(),
            is_durable: plan.is_durable,
            flaw: plan.flaw,
            ..Setup::new(&format!("node-{node}"), clock)
        }
    };
    plan.nodes.iter().enumerate().map(setup).collect()
}

async fn initialise(plan: &Plan, servers: &Servers) {
    let operator = servers.operator(servers.all());
    operator.init_with(init_options(plan.max_lease)).await.unwrap();
    if plan.eviction_policy().starts_with("allkeys") {
        // A cache begins with the pause.
        operator.resume().await.unwrap();
    }
}
