//! The nodes and processes of one schedule, and the checks at its end.

use everlock::cluster::{Cluster, InitOptions, Limits};
use everlock::testing::TICKET_LIFE;
use everlock_testkit::history;
use tokio::task::JoinSet;

use super::holds::breaches;
use super::prelude::*;
use super::sim::{LATEST, NODE_TIMEOUT, SILENCE};
use super::sim_clients::Owners;
use super::sim_crowd::Sections;
use super::sim_process::Process;
use super::sim_route::Route;
use super::{sim_operator, sim_rolling, sim_weather};

/// After the faults, all nodes must vote within this time: a client's next round, the wait, and some to spare.
const RECOVERY: Duration = Duration::from_secs(30);

/// A client's process.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) process: Arc<Process>,
    pub(crate) redlock: Redlock,
}

pub(crate) struct World {
    pub(crate) notes: Arc<Notes>,
    pub(crate) nodes: Vec<Arc<SimNode>>,
    pub(crate) faulty: Vec<Arc<FaultyNode>>,
    pub(crate) owners: Mutex<Owners>,
    pub(crate) sections: Sections,
}

impl World {
    pub(crate) async fn open(seed: u64, notes: &Arc<Notes>) -> Arc<Self> {
        let servers: Vec<_> =
            (0..notes.terms.nodes).map(|number| SimNode::new(number, seed, notes)).collect();
        let faulty = |node| FaultyNode::new(Route::new(node, 0)).silence(SILENCE);
        let faulty: Vec<_> = servers.iter().map(faulty).map(Arc::new).collect();
        let clock = SimClock::of_node(notes, &Dice::stream(seed, 1));
        let all = faulty.iter().map(|node| node.clone() as Arc<dyn Node>);
        let cluster = Cluster::of(all.collect(), Arc::new(clock), Arc::new(Dice::new(seed)));
        let limits = Limits::new().max_lease(notes.terms.max_lease);
        let opened = cluster.init_with(InitOptions::new().new_servers(true).limits(limits)).await;
        let cluster = opened.unwrap().cluster;
        for node in &servers {
            node.joined(cluster.clone(), &servers);
        }
        notes.learn_settings(&servers[0]);
        let (notes, owners, sections) = (Arc::clone(notes), Mutex::default(), Sections::default());
        Arc::new(Self { notes, nodes: servers, faulty, owners, sections })
    }

    /// Starts a client's process. Some nodes may be down or silent.
    pub(crate) async fn connect(&self, client: usize, clock: &Arc<SimClock>, seed: u64) -> Running {
        let process = Arc::new(Process::new(client, self));
        let number = process.number;
        let redlock = Redlock::builder()
            .global_prefix("")
            .nodes(process.nodes())
            .node_timeout(NODE_TIMEOUT)
            .patience(ms(300))
            .clock(clock.clone())
            .entropy(Arc::new(Dice::new(seed ^ (number << 32))))
            .connect()
            .await
            .unwrap();
        let running = Running { process, redlock };
        self.notes.running.lock().unwrap().push(running.clone());
        running
    }

    /// Begins the faults, and the work of the operator.
    pub(crate) fn weather(self: &Arc<Self>, seed: u64) -> JoinSet<()> {
        let (mut weather, failures) = (JoinSet::new(), self.notes.terms.failures);
        // Only a minority may lose data or have clocks that jump.
        let dice = Dice::stream(seed, 2);
        let mut minority: BTreeSet<usize> = BTreeSet::new();
        while failures == Failures::Random && minority.len() < self.nodes.len() / 2 {
            minority.insert(dice.index(self.nodes.len()));
        }
        for (number, (node, faulty)) in self.nodes.iter().zip(&self.faulty).enumerate() {
            let dice = Dice::stream(seed, 200 + number as u64);
            let (node, faulty) = (Arc::clone(node), Arc::clone(faulty));
            let in_minority = minority.contains(&number);
            weather.spawn(sim_weather::weather(node, faulty, dice, in_minority));
        }
        if failures != Failures::Random {
            self.notes.is_rolling.store(true, Ordering::Relaxed);
            weather.spawn(sim_rolling::fail_in_turn(Arc::clone(self), seed));
        }
        weather.spawn(sim_operator::work(Arc::clone(self), seed));
        weather
    }

    /// Whether the votes of each node count.
    pub(crate) fn voting(&self) -> Vec<bool> {
        MemoryNode::voting(self.nodes.iter().map(|node| &node.memory))
    }

    /// Reports nodes that don't vote again, although a client runs.
    async fn all_vote_again(&self) {
        let deadline = Instant::now() + RECOVERY;
        while let Some(node) = self.voting().iter().position(|votes| !votes) {
            if Instant::now() > deadline {
                return self.notes.wrong(Wrong::Stuck, format!("node {node} does not vote again"));
            }
            self.nodes[node].check_soon();
            sleep(ms(1_000)).await;
        }
    }

    /// Ends all faults, and reports locks and tickets that are left behind.
    pub(crate) async fn settles(&self) {
        let notes = &self.notes;
        notes.trace(format_args!("all faults end"));
        for node in &self.faulty {
            node.heal();
        }
        sleep(ms(LATEST) + 2 * SILENCE).await;
        let running = self.notes.running.lock().unwrap().clone();
        for running in running.iter().filter(|client| !client.process.is_dead()) {
            if !running.redlock.drained(Duration::from_mins(1)).await {
                notes.wrong(Wrong::Undrained, "a client's cleanups never end".into());
            }
        }
        sleep(ms(LATEST) + SILENCE).await;
        self.left_of_released();
        if !notes.terms.wild_clocks && running.iter().any(|client| !client.process.is_dead()) {
            self.all_vote_again().await;
        }
        let longer = self.nodes.iter().map(|node| node.clock.set_back()).max().unwrap_or_default();
        // Slow clocks need more than a lease, or than the life of a ticket.
        sleep((notes.terms.max_lease.max(TICKET_LIFE) + longer) * 4 / 3).await;
        for node in &self.nodes {
            let locks = node.memory.read(NodeState::locks);
            let waiters = node.waiters();
            if locks > 0 || waiters > 0 {
                let left = format!("{locks} locks, {waiters} tickets");
                notes.wrong(Wrong::Outlives, left);
            }
        }
    }

    /// Reports locks whose owner has released all its grants. Some locks may remain until their lease ends:
    ///
    /// - locks of a client that died;
    /// - locks that a node has again, because it was rolled back or its clock jumped;
    /// - locks with more than one round, or with an extension, if they were not released later. No undo
    ///   deletes them;
    /// - copies that [`SimNode::may_keep`] allows.
    fn left_of_released(&self) {
        let holds = self.notes.history.lock().unwrap().holds();
        let kept: BTreeSet<_> = holds
            .iter()
            // A grant that a client got after the release is still held.
            .filter(|hold| hold.released.is_none_or(|at| at < hold.acquired))
            .map(|hold| (hold.resource, hold.owner.as_str()))
            .collect();
        let owners = self.owners.lock().unwrap();
        let is_reliable = |node: &&Arc<SimNode>| !node.unreliable.load(Ordering::Relaxed);
        for node in self.nodes.iter().filter(is_reliable) {
            for index in 0..2 {
                let resource = Resource::new(format!("r{index}")).unwrap();
                let Some((owner, entry)) = node.held(&resource) else {
                    continue;
                };
                let of = (resource, owner);
                // A rebuild tags its copy of an unpinned value.
                let is_held = !matches!(entry, Entry::Unpinned(round_id) if round_id.request() >> 40 != 0xc0_91ed);
                let stays = is_held && (!self.notes.is_over(&of, entry) || node.may_keep(&of));
                let owner = of.1.as_str();
                if !kept.contains(&(index, owner)) && !owners.may_be_left(owner) && !stays {
                    let line = format!("node {}: {owner} still holds r{index}", node.number);
                    self.notes.wrong(Wrong::LeftBehind, line);
                }
            }
        }
    }

    pub(crate) fn verdict(&self) {
        let notes = &self.notes;
        let holds = notes.history.lock().unwrap().holds();
        for violation in breaches(&holds, notes.terms.wild_clocks) {
            let is_overlap = violation.rule == history::Rule::Exclusion;
            let what = if is_overlap { Wrong::Overlap } else { Wrong::Tokens };
            notes.wrong(what, violation.to_string());
        }
        let order = notes.lines.judged();
        notes.count_all("granted in turn", order.grants);
        notes.count_all("granted in turn while others waited", order.contended);
        if let Some(overtaking) = order.first {
            notes.wrong(Wrong::Overtaken, overtaking.to_string());
        }
    }

    pub(crate) fn bury(&self) {
        for running in self.notes.running.lock().unwrap().drain(..) {
            running.process.die();
        }
    }
}
