//! The nodes. They restart without their data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use everlock::clock::Clock as _;
use everlock::cluster::{Cluster, InitOptions, Limits};
use everlock::node::memory::MemoryNode;
use everlock::node::{Admission, Node};
use everlock::protocol::{ClusterInfo, MarkerCommand, NodeState, ServerFacts, admit, median};
use everlock_testkit::{Dice, TokioClock};
use futures_util::FutureExt as _;

use crate::notes::Notes;
use crate::plan::Plan;

/// The result of a request to a node in memory, which never waits.
pub(crate) fn at_once<T>(request: impl Future<Output = T>) -> T {
    request.now_or_never().unwrap()
}

pub(crate) struct Servers {
    pub(crate) memory: Vec<Arc<MemoryNode>>,
    pub(crate) cluster: ClusterInfo,
    clocks: Vec<Arc<TokioClock>>,
    /// The true time at which each has started.
    started: Vec<AtomicU64>,
    /// The data of a new node, with the settings that clients know.
    settings: NodeState,
    notes: Arc<Notes>,
}

impl Servers {
    pub(crate) async fn open(plan: &Plan, notes: &Arc<Notes>) -> Arc<Self> {
        let (mut memory, mut clocks) = (Vec::new(), Vec::new());
        for (number, skew) in plan.nodes.iter().enumerate() {
            let clock = Arc::new(TokioClock::drifting(notes.origin, skew.fast));
            clock.jump(skew.ahead);
            memory.push(Arc::new(MemoryNode::new(&format!("node-{number}"), clock.clone())));
            clocks.push(clock);
        }
        let all = memory.iter().map(|node| node.clone() as Arc<dyn Node>).collect();
        let cluster = Cluster::of(all, clocks[0].clone(), Arc::new(Dice::new(plan.seed)));
        let limits = Limits::new().max_lease(Duration::from_millis(plan.max_lease));
        let opened = cluster.init_with(InitOptions::new().limits(limits).format(3)).await;
        Arc::new(Self {
            cluster: opened.unwrap().cluster,
            started: clocks.iter().map(|_| AtomicU64::new(0)).collect(),
            settings: memory[0].read(|data, _| data.clone()),
            notes: Arc::clone(notes),
            memory,
            clocks,
        })
    }

    pub(crate) fn all_vote(&self) -> bool {
        MemoryNode::voting(self.memory.iter().map(|node| &**node)).iter().all(|votes| *votes)
    }

    /// Restarts a node, and checks it like the first connection to it.
    pub(crate) fn restart(&self, node: usize) {
        self.memory[node].restart(Some(NodeState::default()));
        self.started[node].store(self.notes.now(), Ordering::Relaxed);
        self.check(node);
    }

    pub(crate) fn facts(&self, node: usize) -> ServerFacts {
        let uptime = self.notes.now() - self.started[node].load(Ordering::Relaxed);
        ServerFacts {
            uptime_secs: uptime / 1_000_000,
            ..at_once(self.memory[node].facts()).unwrap()
        }
    }

    /// Checks a server by the rules of a connection, and guards it if it has lost data.
    pub(crate) fn check(&self, node: usize) -> Admission {
        let memory = &self.memory[node];
        let state = at_once(memory.mark(MarkerCommand::Read)).unwrap();
        let time = median(self.clocks.iter().map(|clock| clock.wall()).collect());
        let (admission, guard) =
            admit(&self.facts(node), &state, Some(&self.cluster), self.memory.len(), time);
        if let Some(MarkerCommand::Guard(loss)) = guard {
            memory.guard(loss, &self.settings);
        }
        admission
    }
}
