//! Injects faults into a minority of the nodes at a time.
//!
//! Two tasks inject faults into nodes, each into one node at a time. A third task affects clients and
//! proxies. A task picks another node only after the last one votes again. After a loss of data
//! or a jump of its clock, that is as soon as it is rebuilt.

mod deployments;
mod failover;
mod kinds;
mod nodes;
mod one_primary;
mod redis_cluster;
mod sentinel;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use everlock::cluster::{NodeOverview, Recovery};
use everlock::protocol::Vote;
use everlock_testkit::{RedisServer, Signal};
use futures_util::future::{join, join_all, join3};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout, timeout_at};

use crate::options::RunOptions;
use crate::outage::{Outage, OutageKind};
use crate::pauses::Target;
use crate::probes::Probes;
use crate::servers::{NODES, PERSISTENCE};
use crate::world::World;
use crate::{micros, now};
use everlock_testkit::Dice;
pub(crate) use kinds::{MajorityFault, NodeFault, ProcessFault};

/// The number of tasks that inject faults into nodes: fewer than half of the nodes.
const NODE_TASKS: usize = 2;

/// The longest stop of a node, a client or a proxy, in milliseconds: two leases.
const LONGEST_STOP: u64 = 4_000;

/// The run fails if a node does not vote again within this time.
const BACK_WITHIN: Duration = Duration::from_mins(1);

const POLL_EVERY: Duration = Duration::from_millis(25);
const WATCH_EVERY: Duration = Duration::from_millis(300);

/// The time between two restarts of a rolling restart.
const RESTART_EVERY: Duration = Duration::from_secs(5);

/// The node may have lost the tickets in its queues at any time between `from` and `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    /// The position of the node, or its slot in a Redis Cluster.
    pub(crate) node: usize,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

/// The injected faults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    /// Each event with its time.
    pub(crate) entries: Vec<(u64, String)>,
    /// How often each kind was injected.
    pub(crate) counts: BTreeMap<&'static str, u64>,
    /// The time of each fault, until it had healed.
    pub(crate) faults: Vec<Range<u64>>,
    /// The times at which nodes may have lost tickets.
    pub(crate) losses: Vec<Loss>,
    /// The times in which a single node need not grant locks: from each fault until its pause should end.
    pub(crate) without_locks: Vec<Range<u64>>,
    /// The parts of these in which it must grant none.
    pub(crate) guarded: Vec<Range<u64>>,
    /// Nodes that did not vote again in time.
    pub(crate) missing: Vec<String>,
    /// Nodes that delayed a rolling restart.
    pub(crate) late: Vec<Outage>,
    /// Measurements for the report.
    pub(crate) findings: Vec<String>,
}

pub(crate) struct Nemesis {
    world: Arc<World>,
    seed: u64,
    options: RunOptions,
    journal: Mutex<Journal>,
    probes: Arc<Probes>,
    /// In a Redis Cluster, the slots of the nodes.
    node_slots: OnceCell<Vec<u16>>,
}

impl Nemesis {
    pub(crate) fn new(
        world: Arc<World>,
        probes: Arc<Probes>,
        seed: u64,
        options: RunOptions,
    ) -> Self {
        Self {
            world,
            seed,
            options,
            journal: Mutex::default(),
            probes,
            node_slots: OnceCell::new(),
        }
    }

    pub(crate) fn journal(&self) -> Journal {
        self.journal.lock().unwrap().clone()
    }

    /// Injects faults until the run is over. Afterwards, all faults are undone.
    pub(crate) async fn run(&self) {
        if self.options.on.is_some() {
            return self.inject_into_deployment().await;
        }
        if let Some(restarts) = self.options.rolling {
            return self.restart_in_turn(restarts).await;
        }
        let until = now() + micros(Duration::from_secs(self.options.seconds));
        let processes = self.inject_into_processes(Dice::new(self.seed), until);
        if self.options.majority {
            join(processes, self.inject_into_majorities(Dice::new(self.seed + 1), until)).await;
        } else {
            let tasks = (1..=NODE_TASKS as u64)
                .map(|task| self.inject_into_nodes(Dice::new(self.seed + task), until));
            join3(processes, join_all(tasks), self.watch_healthy_nodes(until)).await;
        }
    }

    /// Restarts the nodes at fixed times. It only waits longer if a node is late, since a majority would then
    /// have lost its data.
    async fn restart_in_turn(&self, restarts: u64) {
        const KIND: &str = "rolling: kill -9, and an empty start";
        // The holders get their locks first.
        sleep(Duration::from_secs(1)).await;
        for (_, node) in (0..restarts).zip((0..self.world.nodes().len()).cycle()) {
            self.begin(KIND, format!("node {node}: {KIND}"));
            let (from, due) = (now(), sleep(RESTART_EVERY));
            self.probes.faulty.lock().unwrap()[node] = true;
            nodes::on(self.world.nodes(), node, RedisServer::restart).await;
            self.probes.faulty.lock().unwrap()[node] = false;
            self.probes.injected(Target::Restart, from);
            let rebuilt = async {
                while self.votes(node, true).await.is_err() {
                    sleep(WATCH_EVERY).await;
                }
            };
            // A node that is late is reported below.
            let _ = timeout_at(due.deadline(), rebuilt).await;
            self.healed(from);
            due.await;
            if let Err(why) = self.votes(node, true).await {
                let (kind, detail) = (OutageKind::Late, format!("node {node}: {why}"));
                let late =
                    Outage { kind, from, until: now(), client: None, waits: Vec::new(), detail };
                self.journal.lock().unwrap().late.push(late);
                self.until_back(node, true).await;
            }
        }
    }

    async fn inject_into_nodes(&self, dice: Dice, until: u64) {
        while now() < until {
            let kind = NodeFault::pick(&dice);
            let Some(node) = self.take(&dice, kind) else {
                // The other task uses the only nodes to which this fault applies.
                sleep(Duration::from_millis(1)).await;
                continue;
            };
            self.begin(kind.name(), format!("node {node}: {kind}"));
            let from = now();
            self.inject(node, kind, &dice).await;
            self.until_back(node, kind.may_lose_tickets()).await;
            self.healed(from);
            if kind.may_lose_tickets() {
                let loss = Loss { node, from, until: now() };
                self.journal.lock().unwrap().losses.push(loss);
            }
            self.note(format!("node {node}: votes again after {kind}"));
            self.probes.faulty.lock().unwrap()[node] = false;
            sleep(dice.millis(0, 40)).await;
        }
    }

    /// Notes the nodes without a fault that need a rebuild, since each is one more node that has failed.
    async fn watch_healthy_nodes(&self, until: u64) {
        let mut were_out = [false; NODES];
        while now() < until {
            sleep(WATCH_EVERY).await;
            let before = self.probes.faulty.lock().unwrap().clone();
            let Ok(overview) = self.world.operator.overview().await else { continue };
            let after = self.probes.faulty.lock().unwrap().clone();
            for (node, NodeOverview { recovery, .. }) in overview.nodes.iter().enumerate() {
                let is_out = !matches!(recovery, Recovery::Votes | Recovery::Away(_))
                    && !before[node]
                    && !after[node];
                if !std::mem::replace(&mut were_out[node], is_out) && is_out {
                    let what =
                        format!("node {node}: has no fault, and does not vote: {recovery:?}");
                    let mut journal = self.journal.lock().unwrap();
                    let earlier = journal.entries.iter().rev();
                    let last = earlier.filter(|(_, it)| it.starts_with("node")).take(6);
                    let finding = format!("{} {what}, after {:?}", now(), last.collect::<Vec<_>>());
                    journal.findings.push(finding);
                    journal.entries.push((now(), what));
                }
            }
        }
    }

    async fn inject_into_majorities(&self, dice: Dice, until: u64) {
        while now() < until {
            let kind = MajorityFault::pick(&dice);
            // Three to five nodes, any of them.
            let mut nodes: Vec<_> = (0..NODES).collect();
            for _ in 0..dice.below(3) {
                nodes.remove(dice.index(nodes.len()));
            }
            self.begin(kind.name(), format!("nodes {nodes:?}: {kind}"));
            let from = now();
            self.inject_into_many(&nodes, kind, &dice).await;
            self.healed(from);
            sleep(dice.millis(0, 2_000)).await;
        }
        for node in 0..NODES {
            self.until_back(node, true).await;
        }
    }

    async fn inject_into_processes(&self, dice: Dice, until: u64) {
        while now() < until {
            let kind = ProcessFault::pick(&dice);
            self.begin(kind.name(), kind.to_string());
            let processes = match kind {
                ProcessFault::ClientKill | ProcessFault::ClientStop => &self.world.clients,
                ProcessFault::ProxyKill | ProcessFault::ProxyStop => &self.world.proxies,
            };
            let process = &processes[dice.index(processes.len())];
            if matches!(kind, ProcessFault::ClientKill | ProcessFault::ProxyKill) {
                self.world.replace(process).await;
            } else {
                let mut process = process.lock().await;
                let from = now();
                process.signal(Signal::STOP);
                sleep(dice.mostly_short(10, LONGEST_STOP)).await;
                process.signal(Signal::CONT);
                self.probes.injected(process.target, from);
                self.note(format!("{:?}: runs again", process.target));
                self.healed(from);
            }
            sleep(dice.millis(0, 300)).await;
        }
    }

    /// Reserves a free node to which this fault applies.
    fn take(&self, dice: &Dice, kind: NodeFault) -> Option<usize> {
        let mut taken = self.probes.faulty.lock().unwrap();
        let free = (0..NODES).filter(|node| !taken[*node] && kind.concerns(PERSISTENCE[*node]));
        let free: Vec<_> = free.collect();
        let node = (!free.is_empty()).then(|| free[dice.index(free.len())])?;
        taken[node] = true;
        Some(node)
    }

    /// The error says why the node does not vote. Only the markers of all nodes show whether a server was
    /// replaced, so they are read if it may have lost data.
    async fn votes(&self, node: usize, may_have_lost: bool) -> Result<(), String> {
        if let Some(monitor) = &self.world.monitor {
            let (_, vote) = &monitor.readiness().await.nodes[node];
            if *vote != Vote::Pong {
                return Err(format!("{vote:?}"));
            }
        }
        if !may_have_lost {
            return Ok(());
        }
        let overview = self.world.operator.overview().await.map_err(|error| error.to_string())?;
        match &overview.nodes[node].recovery {
            Recovery::Votes => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    async fn until_back(&self, node: usize, may_have_lost: bool) {
        let votes = async {
            while self.votes(node, may_have_lost).await.is_err() {
                sleep(POLL_EVERY).await;
            }
        };
        if timeout(BACK_WITHIN, votes).await.is_err() {
            let why = self.votes(node, may_have_lost).await;
            let mut journal = self.journal.lock().unwrap();
            let of_node = format!("node {node}: ");
            let last = journal.entries.iter().rev();
            let last = last.filter(|(_, what)| what.starts_with(&of_node));
            let last: Vec<_> = last.take(5).cloned().collect();
            let missing = format!("{of_node}{why:?} after {last:?}");
            journal.missing.push(missing);
        }
    }

    fn begin(&self, kind: &'static str, what: String) {
        let mut journal = self.journal.lock().unwrap();
        *journal.counts.entry(kind).or_default() += 1;
        journal.entries.push((now(), what));
    }

    fn healed(&self, injected_at: u64) {
        self.journal.lock().unwrap().faults.push(injected_at..now());
    }

    fn note(&self, what: String) {
        self.journal.lock().unwrap().entries.push((now(), what));
    }
}
