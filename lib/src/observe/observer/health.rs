//! Computes from events whether each node, and a quorum of them, can grant locks.
//!
//! Invariant: an answer of a node that changes nothing takes no lock.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use super::Event;
use crate::names::NodeId;
use crate::protocol::vote::{FaultKind, Vote};

/// The bit in the state of a node that was guarded, and has not voted since. It stays while the node is down.
const WAITS: u8 = 0x80;

/// Whether a node can grant locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeHealth {
    /// There was no event yet.
    #[default]
    Unknown,
    /// It does not respond, or refuses writes.
    Down,
    /// It responds, but waits before it votes.
    Guarded,
    /// It can grant locks.
    Up,
}

impl NodeHealth {
    const ALL: [Self; 4] = [Self::Unknown, Self::Down, Self::Guarded, Self::Up];

    /// The state after an event about this node.
    fn after(self, event: &Event<'_>) -> Self {
        match event {
            Event::NodeUp { .. } | Event::Rebuilt { .. } => Self::Up,
            Event::NodeDown { .. } => Self::Down,
            Event::NodeGuarded { .. } => Self::Guarded,
            Event::Answered { operation, vote, .. } => match vote {
                // The node was just initialised, and has lost nothing.
                Vote::Guarded { remaining: None, .. } if self == Self::Unknown => self,
                Vote::Guarded { .. } => Self::Guarded,
                // Nodes that refuse writes respond to this command, too.
                Vote::Pong if *operation == "mark" && self == Self::Down => self,
                Vote::Pong | Vote::Granted | Vote::Unfenced { .. } | Vote::Extended { .. } => {
                    Self::Up
                }
                Vote::Failed(fault) => match fault.kind {
                    // Other commands may succeed.
                    FaultKind::Timeout
                    | FaultKind::Backlog
                    | FaultKind::FailedOver
                    | FaultKind::NoPermission
                    | FaultKind::Unexpected => self,
                    _ => Self::Down,
                },
                // Guarded nodes respond to releases and similar commands, too.
                _ => self,
            },
            _ => self,
        }
    }
}

/// The health of a client's nodes, by its events. Threads may share it.
#[derive(Debug, Default)]
pub struct ClusterMonitor {
    /// The nodes and the size of a quorum.
    known: OnceLock<(Vec<(NodeId, AtomicU8)>, usize)>,
    /// The number of nodes in each group, if there are several.
    group_size: OnceLock<usize>,
    /// The groups whose clocks disagree, by their first nodes. This kind of mutex keeps the type unwind safe.
    astray: Mutex<BTreeSet<Option<NodeId>>>,
    clocks_disagree: AtomicBool,
}

impl ClusterMonitor {
    /// Handles an event. Returns whether the health of a node or of the cluster has changed.
    pub fn event(&self, event: &Event<'_>) -> bool {
        match event {
            Event::Opened { nodes, quorum } => {
                let unknown = |node: &&NodeId| ((*node).clone(), AtomicU8::default());
                let nodes = nodes.iter().map(unknown).collect();
                self.known.set((nodes, *quorum)).is_ok()
            }
            Event::Grouped { size } => self.group_size.set(*size).is_ok(),
            Event::ClocksSeen { offsets, disagree } => {
                let mut astray = self.astray.lock().unwrap_or_else(PoisonError::into_inner);
                let group = offsets.first().filter(|_| self.group_size.get().is_some());
                let group = group.map(|(node, _)| (*node).clone());
                if *disagree {
                    astray.insert(group);
                } else {
                    astray.remove(&group);
                }
                let disagree = !astray.is_empty();
                self.clocks_disagree.swap(disagree, Ordering::Relaxed) != disagree
            }
            _ => {
                let Some(state) = event.node().and_then(|node| self.state(node)) else {
                    return false;
                };
                let changed = |before| Some(next(before, event)).filter(|after| *after != before);
                state.try_update(Ordering::Relaxed, Ordering::Relaxed, changed).is_ok()
            }
        }
    }

    fn state(&self, node: &NodeId) -> Option<&AtomicU8> {
        let (nodes, _) = self.known.get()?;
        let (_, state) = nodes.iter().find(|(known, _)| known == node)?;
        Some(state)
    }

    /// The health of a node.
    pub fn health(&self, node: &NodeId) -> NodeHealth {
        self.state(node).map_or(NodeHealth::Unknown, health)
    }

    /// The number of nodes with this health.
    pub fn count(&self, of: NodeHealth) -> usize {
        let nodes = self.known.get().into_iter().flat_map(|(nodes, _)| nodes);
        nodes.filter(|(_, state)| health(state) == of).count()
    }

    /// Whether too many clocks jumped, so that no lock can be acquired.
    pub fn clocks_disagree(&self) -> bool {
        self.clocks_disagree.load(Ordering::Relaxed)
    }

    /// Whether a quorum of nodes can grant locks, in each group; `None` while the health of too many is unknown.
    pub fn has_quorum(&self) -> Option<bool> {
        let (nodes, quorum) = self.known.get()?;
        let size = self.group_size.get().copied().unwrap_or(nodes.len()).max(1);
        let all_have = |wanted: &[NodeHealth]| {
            let is_wanted = |(_, state): &&(NodeId, AtomicU8)| wanted.contains(&health(state));
            let has = |group: &[_]| group.iter().filter(is_wanted).count() >= *quorum;
            nodes.len() >= *quorum && nodes.chunks(size).all(has)
        };
        if self.clocks_disagree() || !all_have(&[NodeHealth::Up, NodeHealth::Unknown]) {
            Some(false)
        } else {
            all_have(&[NodeHealth::Up]).then_some(true)
        }
    }
}

fn health(state: &AtomicU8) -> NodeHealth {
    NodeHealth::ALL[usize::from(state.load(Ordering::Relaxed) & !WAITS)]
}

/// The state of a node after an event: its health, and [`WAITS`].
fn next(state: u8, event: &Event<'_>) -> u8 {
    // A node that waits accepts connections, too, and extends the locks that holders reclaim.
    let may_wait = state & WAITS != 0
        && matches!(
            event,
            Event::NodeUp { .. } | Event::Answered { vote: Vote::Extended { .. }, .. }
        );
    match NodeHealth::ALL[usize::from(state & !WAITS)].after(event) {
        NodeHealth::Up if !may_wait => NodeHealth::Up as u8,
        NodeHealth::Up | NodeHealth::Guarded => NodeHealth::Guarded as u8 | WAITS,
        other => other as u8 | (state & WAITS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::vote::Fault;
    use std::time::Duration;

    #[test]
    fn a_node_is_up_only_after_a_response_that_proves_it() {
        let node = NodeId::new("a");
        let failed = |kind| Vote::Failed(Fault::maybe_executed(kind, ""));
        let guarded = Vote::Guarded { remaining: None, taken: false };
        let (down, up) = (NodeHealth::Down, NodeHealth::Up);
        for (before, operation, vote, after) in [
            (NodeHealth::Unknown, "mark", Vote::Pong, up),
            (NodeHealth::Guarded, "mark", Vote::Pong, up),
            (down, "mark", Vote::Pong, down),
            (down, "ping", Vote::Pong, up),
            (down, "acquire", Vote::Granted, up),
            (up, "acquire", guarded, NodeHealth::Guarded),
            (NodeHealth::Guarded, "release", Vote::Absent, NodeHealth::Guarded),
            (down, "release", Vote::Released { since: None }, down),
            (up, "acquire", failed(FaultKind::OutOfMemory), down),
            (up, "acquire", failed(FaultKind::ReadOnly), down),
            (up, "acquire", failed(FaultKind::Timeout), up),
            (up, "acquire", failed(FaultKind::Unexpected), up),
        ] {
            let event =
                Event::Answered { node: &node, operation, vote: &vote, took: Duration::ZERO };
            assert_eq!(before.after(&event), after, "{before:?} {operation} {vote:?}");
        }
    }

    #[test]
    fn each_group_needs_a_quorum_and_clocks_that_agree() {
        let ids = ["a", "b", "c", "d", "e", "f"].map(NodeId::new);
        let monitor = ClusterMonitor::default();
        monitor.event(&Event::Opened { nodes: &ids.each_ref(), quorum: 2 });
        monitor.event(&Event::Grouped { size: 3 });
        let up = |node: usize| {
            monitor.event(&Event::NodeUp { node: &ids[node], version: "", warnings: &[] });
            monitor.has_quorum()
        };
        assert_eq!([0, 1, 2, 3, 4].map(up), [None, None, None, None, Some(true)]);
        let clocks = |first: usize, disagree| {
            monitor.event(&Event::ClocksSeen { offsets: &[(&ids[first], None)], disagree });
            monitor.clocks_disagree()
        };
        assert_eq!([clocks(0, true), clocks(3, false), clocks(0, false)], [true, true, false]);
    }

    #[test]
    fn a_quorum_is_lost_and_regained() {
        let [a, b, c] = ["a", "b", "c"].map(NodeId::new);
        let monitor = ClusterMonitor::default();
        let after = |event| (monitor.event(&event), monitor.has_quorum());
        let opened = Event::Opened { nodes: &[&a, &b, &c], quorum: 2 };
        assert_eq!(after(opened), (true, None));
        let says =
            |node, vote| Event::Answered { node, operation: "mark", vote, took: Duration::ZERO };
        let new = Vote::Guarded { remaining: None, taken: false };
        assert_eq!(after(says(&a, &new)), (false, None), "it is new");
        assert_eq!(after(says(&a, &Vote::Pong)), (true, None));
        assert_eq!(after(says(&b, &Vote::Pong)), (true, Some(true)));
        let fault = Fault::unsent(FaultKind::Refused, "");
        let down = |node| Event::NodeDown { node, fault: &fault };
        assert_eq!(after(down(&c)), (true, Some(true)));
        assert_eq!(after(down(&c)), (false, Some(true)));
        assert_eq!(after(says(&b, &new)), (true, Some(false)), "it lost data");
        assert_eq!(monitor.health(&b), NodeHealth::Guarded);
        assert_eq!(after(says(&b, &Vote::Pong)), (true, Some(true)));
        let clocks = |disagree| Event::ClocksSeen { offsets: &[], disagree };
        assert_eq!(after(clocks(true)), (true, Some(false)));
        assert_eq!(after(clocks(false)), (true, Some(true)));
    }
}
