//! The simulation's nodes: their clocks differ, and their servers lose data or are replaced.

use std::sync::Weak;

use everlock::internal::ServerFacts;
use everlock::protocol::ClusterInfo;
use everlock::testing::{Admission, MarkerCommand, admit, median};

use super::prelude::*;
use super::sim_keys::Keys;
use super::sim_rules::{afterwards, execute};

/// The present server of a node, or the one that it has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    Present,
    Former,
}

/// Shows the lock and the owner of a command, which its `Debug` output hides.
struct Names<'a>(&'a Op);

impl std::fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let owner = lock_and_owner(self.0).map(|(_, owner)| owner);
        let (lock, owner) =
            (self.0.lock().map(Resource::as_str), owner.as_ref().map(OwnerId::as_str));
        write!(f, "{} {}", lock.unwrap_or("-"), owner.unwrap_or("-"))
    }
}

/// The history of a server.
#[derive(Clone, Copy, Default)]
struct Run {
    /// When the server started, in true microseconds.
    started: u64,
    was_replica: bool,
}

/// An in-memory node. After a restart it is checked like a real server.
#[derive(derive_more::Debug)]
#[debug("{memory:?}")]
pub(crate) struct SimNode {
    /// The server that the node's address leads to.
    pub(crate) memory: MemoryNode,
    former: MemoryNode,
    /// By [`Server`].
    runs: Mutex<[Run; 2]>,
    /// The processes that are still connected to the former server.
    staying: Mutex<BTreeSet<u64>>,
    /// The processes that can't reach the node.
    pub(crate) cut_off: Mutex<BTreeSet<u64>>,
    pub(crate) number: usize,
    pub(crate) clock: Arc<SimClock>,
    pub(crate) notes: Arc<Notes>,
    dice: Dice,
    pub(crate) cluster: OnceLock<ClusterInfo>,
    /// All nodes of the cluster.
    all: OnceLock<Vec<Weak<Self>>>,
    pub(crate) keys: Mutex<Keys>,
    judging: AtomicBool,
    /// Whether it may have a released lock again, because it has old data, or because its clock was set back,
    /// which lengthens leases.
    pub(crate) unreliable: AtomicBool,
    /// Whether it is one of the minority of nodes that fail in turn.
    pub(crate) has_failed: AtomicBool,
}

impl SimNode {
    pub(crate) fn new(number: usize, seed: u64, notes: &Arc<Notes>) -> Arc<Self> {
        let dice = Dice::stream(seed, 300 + number as u64);
        let clock = Arc::new(SimClock::of_node(notes, &dice));
        Arc::new(Self {
            memory: MemoryNode::new(&format!("node-{number}"), clock.clone()),
            former: MemoryNode::new(&format!("spare-{number}"), clock.clone()),
            runs: Mutex::default(),
            staying: Mutex::default(),
            cut_off: Mutex::default(),
            number,
            clock,
            notes: Arc::clone(notes),
            dice,
            cluster: OnceLock::new(),
            all: OnceLock::new(),
            keys: Mutex::default(),
            judging: AtomicBool::new(false),
            unreliable: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        })
    }

    pub(crate) fn joined(&self, cluster: ClusterInfo, all: &[Arc<Self>]) {
        let _ = self.cluster.set(cluster);
        let _ = self.all.set(all.iter().map(Arc::downgrade).collect());
    }

    /// All nodes of the cluster.
    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<Self>> {
        self.all.get().into_iter().flatten().filter_map(Weak::upgrade)
    }

    /// The server that a process is connected to.
    pub(crate) fn server_of(&self, process: u64) -> Server {
        if self.staying.lock().unwrap().contains(&process) {
            Server::Former
        } else {
            Server::Present
        }
    }

    pub(crate) const fn memory_of(&self, server: Server) -> &MemoryNode {
        match server {
            Server::Present => &self.memory,
            Server::Former => &self.former,
        }
    }

    pub(crate) fn data(&self) -> NodeState {
        self.memory.read(|data, _| data.clone())
    }

    /// Restarts the server with all its data.
    pub(crate) fn restart(&self) {
        self.runs.lock().unwrap()[0].started = self.notes.now();
        self.memory.restart(None);
    }

    /// Replaces the data of the running server.
    pub(crate) fn load(&self, data: NodeState) {
        self.memory.load(data, None);
        self.has_other_data();
    }

    /// The running server was a replica with this data, and is promoted.
    pub(crate) fn promote(&self, data: NodeState) {
        self.runs.lock().unwrap()[0].was_replica = true;
        self.memory.load(data, Some(&self.dice.below(u64::MAX).to_string()));
        self.has_other_data();
    }

    /// The address leads to a new, empty server.
    pub(crate) fn replace(&self) {
        self.former.restart(Some(NodeState::default()));
        self.runs.lock().unwrap()[1] = Run { started: self.notes.now(), was_replica: false };
        self.swap();
    }

    /// The address leads to the former server again. All processes follow it.
    pub(crate) fn swap(&self) {
        self.memory.swap(&self.former);
        self.runs.lock().unwrap().reverse();
        self.staying.lock().unwrap().clear();
        self.has_other_data();
    }

    /// These processes use the former server, and all others the present one.
    pub(crate) fn keep_connected(&self, processes: BTreeSet<u64>) {
        *self.staying.lock().unwrap() = processes;
    }

    pub(crate) fn has_former_in_use(&self) -> bool {
        !self.staying.lock().unwrap().is_empty()
    }

    fn has_other_data(&self) {
        *self.keys.lock().unwrap() = Keys::default();
        self.notes.lines.forgotten(self.number);
    }

    /// The holder of the lock, and the entry in its key.
    pub(crate) fn held(&self, resource: &Resource) -> Option<(OwnerId, Entry)> {
        self.memory.read(|data, now| {
            let owner = data.holder(resource, now)?.clone();
            Some((owner, data.entry(resource, now)?))
        })
    }

    /// Whether another request of this owner has the lock here.
    fn is_repeated(&self, command: &Op) -> bool {
        let (
            Op::Acquire { round_id, .. } | Op::AcquireShare { round_id, .. },
            Some((resource, owner)),
        ) = (command, lock_and_owner(command))
        else {
            return false;
        };
        self.held(&resource).is_some_and(|(holder, entry)| {
            let own = matches!(entry, Entry::Unpinned(of) if of.request() == round_id.request());
            holder == owner && !own
        })
    }

    /// The number of waiters in its queues.
    pub(crate) fn waiters(&self) -> u32 {
        let length = |index: u32| {
            let resource = Resource::new(format!("r{index}")).unwrap();
            match self.memory.apply(&Op::CountQueue { lock: resource }).vote {
                Vote::Queue { length } => length,
                other => panic!("{other:?}"),
            }
        };
        length(0) + length(1)
    }

    /// Executes a command on one of the servers.
    pub(crate) fn execute(self: &Arc<Self>, server: Server, command: &Op) -> Reply {
        let (notes, number) = (&self.notes, self.number);
        let repeated = self.is_repeated(command);
        let reply = execute(self.memory_of(server), notes.without, command);
        let (vote, accepted) = (&reply.vote, reply.accepted);
        notes.trace(format_args!(
            "node {number} {server:?} {} {command:?} => {vote:?}, accepted: {accepted}",
            Names(command)
        ));
        if server == Server::Former {
            notes.count("old server answered");
            return reply;
        }
        let ticket =
            |resource: &_, request| self.memory.read(|data, _| data.ticket(resource, request));
        notes.lines.answered((number, self.clock.wall()), command, &reply, repeated, ticket);
        afterwards(&self.memory, notes.without, command, &reply);
        self.note_command(command, vote);
        match (command, vote) {
            (_, Vote::Guarded { remaining, .. }) if remaining.is_none() => self.check_soon(),
            (_, Vote::Granted) if command.name() == "repair" => notes.count("repaired"),
            (_, vote) if repeated && vote.may_be_taken() => notes.count("requests met"),
            (_, Vote::Unfenced { .. }) => notes.count("unfenced"),
            (_, Vote::Exists) => notes.count("exists"),
            (_, Vote::Undone { deleted: true }) => notes.count("undone"),
            (_, Vote::Newer { .. }) => notes.count("newer"),
            _ => {}
        }
        reply
    }

    /// The connection of some client checks the server soon.
    pub(crate) fn check_soon(self: &Arc<Self>) {
        if self.judging.swap(true, Ordering::Relaxed) {
            return;
        }
        let (node, pause) = (Arc::clone(self), ms(self.dice.below(150)));
        tokio::spawn(async move {
            sleep(pause).await;
            node.judging.store(false, Ordering::Relaxed);
            node.be_checked(Server::Present).await;
        });
    }

    pub(crate) async fn facts(&self, server: Server) -> ServerFacts {
        let facts = self.memory_of(server).facts().await.unwrap();
        let run = self.runs.lock().unwrap()[server as usize];
        ServerFacts {
            uptime_secs: (self.notes.now() - run.started) / 1_000_000,
            durable: Some(self.notes.terms.durable),
            promoted: run.was_replica,
            ..facts
        }
    }

    /// Checks the server like each connection does, by the rules of `admission`.
    pub(crate) async fn be_checked(&self, server: Server) -> Admission {
        let (notes, memory) = (&self.notes, self.memory_of(server));
        let state = memory.mark(MarkerCommand::Read).await.unwrap();
        let facts = self.facts(server).await;
        let nodes_time = median(self.all().map(|node| node.clock.wall()).collect());
        let (admission, guard) =
            admit(&facts, &state, self.cluster.get(), notes.terms.nodes, nodes_time);
        if let Some(MarkerCommand::Guard(loss)) = guard {
            notes.count("guarded");
            notes.trace(format_args!("node {} {server:?} is guarded", self.number));
            memory.guard(loss, notes.settings.get().unwrap_or(&NodeState::default()));
            notes.alert_clients();
        }
        admission
    }
}
