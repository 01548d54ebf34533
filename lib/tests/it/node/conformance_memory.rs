//! Runs the conformance suite of all nodes on the in-memory node.

use everlock::testing::{MemoryNode, NodeState};
use everlock_testkit::ManualClock;
use everlock_testkit::nodes::conformance::Subject;

use crate::support::prelude::*;

struct Memory(Arc<MemoryNode>, Arc<ManualClock>);

impl Subject for Memory {
    fn node(&self) -> Arc<dyn Node> {
        self.0.clone()
    }

    fn restart(&self) {
        self.0.restart(None);
    }

    fn forget(&self) {
        self.0.restart(Some(NodeState::default()));
    }

    fn pass(&self, time: Duration) {
        self.1.advance(time);
    }

    fn step_back(&self, by: Duration) {
        self.1.step_wall(self.1.wall().minus(by));
    }
}

/// The node has no disk, so `_durable` has no effect on it. The marker says whether writes are durable.
fn memory(_durable: bool) -> Memory {
    let clock = ManualClock::at(WallTime::from_micros(1_800_000_000_000_000));
    let clock = Arc::new(clock);
    Memory(Arc::new(MemoryNode::new("memory", clock.clone())), clock)
}

everlock_testkit::node_conformance!(memory);
