//! The metrics of each node, and whether a quorum of them is available.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Duration;

use ::metrics::{Counter, Gauge, Histogram};
use parking_lot::Mutex;

use super::{CountersByLabel, Registrar, names};
use crate::names::NodeId;
use crate::observer::Event;
use crate::observer::health::{ClusterMonitor, NodeHealth};
use crate::protocol::vote::look_up_faults::is_warning;
use crate::protocol::vote::{FaultKind, Vote};

pub(super) struct MetricsByNode {
    source: Registrar,
    monitor: ClusterMonitor,
    /// Set by [`Event::Opened`].
    known: OnceLock<Vec<NodeMetrics>>,
    clocks_disagree: Gauge,
    quorum_available: Gauge,
    /// Held while gauges are set, so that they show the last change.
    setting: Mutex<()>,
}

struct NodeMetrics {
    id: NodeId,
    /// It has the label of the node.
    source: Registrar,
    up: Gauge,
    guarded: Gauge,
    look_ups_fail: Gauge,
    rebuilding: Gauge,
    rebuild_locks: Gauge,
    rebuilds_done: Counter,
    rebuilds_failed: Counter,
    clock_offset: Gauge,
    errors: CountersByLabel<FaultKind>,
    /// By operation.
    durations: Mutex<HashMap<&'static str, Histogram>>,
}

impl MetricsByNode {
    pub(super) fn new(source: Registrar) -> Self {
        Self {
            monitor: ClusterMonitor::default(),
            known: OnceLock::new(),
            clocks_disagree: source.gauge(names::CLOCKS_DISAGREE),
            quorum_available: source.gauge(names::QUORUM_AVAILABLE),
            setting: Mutex::new(()),
            source,
        }
    }

    pub(super) fn event(&self, event: &Event<'_>) {
        match event {
            Event::Opened { nodes, quorum } => {
                // If there are several groups, each has an odd number of nodes.
                let groups = nodes.chunks((2 * quorum).max(2) - 1);
                let has_several = groups.len() > 1;
                let nodes = groups.zip(1_usize..).flat_map(|(nodes, number)| {
                    let labelled =
                        has_several.then(|| self.source.label("group", number.to_string()));
                    let source = labelled.unwrap_or_else(|| self.source.clone());
                    nodes.iter().map(move |id| NodeMetrics::new(&source, id))
                });
                let _ = self.known.set(nodes.collect());
            }
            Event::ClocksSeen { offsets, .. } => {
                for (id, offset) in *offsets {
                    if let (Some(node), Some(micros)) = (self.node(id), offset) {
                        let size = Duration::from_micros(micros.unsigned_abs()).as_secs_f64();
                        let offset = if *micros < 0 { -size } else { size };
                        node.clock_offset.set(offset);
                    }
                }
            }
            Event::Answered { node, operation, vote, took } => {
                if let Some(node) = self.node(node) {
                    node.answered(operation, vote, *took);
                }
            }
            Event::NodeUp { node, warnings, .. } => {
                if let Some(node) = self.node(node) {
                    set(&node.look_ups_fail, warnings.iter().any(|it| is_warning(it)));
                }
            }
            Event::NodeDown { node, .. } => {
                if let Some(node) = self.node(node) {
                    set(&node.look_ups_fail, false);
                }
            }
            Event::Rebuilding { node, .. }
            | Event::Rebuilt { node, .. }
            | Event::RebuildFailed { node, .. } => {
                if let Some(node) = self.node(node) {
                    node.rebuild(event);
                }
            }
            _ => {}
        }
        if self.monitor.event(event) {
            self.set_gauges();
        }
    }

    fn node(&self, id: &NodeId) -> Option<&NodeMetrics> {
        self.known.get()?.iter().find(|node| node.id == *id)
    }

    pub(super) fn quorum_available(&self) -> bool {
        self.monitor.has_quorum() == Some(true)
    }

    fn set_gauges(&self) {
        let setting = self.setting.lock();
        for node in self.known.get().into_iter().flatten() {
            let health = self.monitor.health(&node.id);
            let is_up = matches!(health, NodeHealth::Up | NodeHealth::Guarded);
            set(&node.up, is_up);
            set(&node.guarded, health == NodeHealth::Guarded);
            // A rebuild that another client takes over ends without an event.
            if health == NodeHealth::Up {
                set(&node.rebuilding, false);
            }
        }
        set(&self.clocks_disagree, self.monitor.clocks_disagree());
        set(&self.quorum_available, self.quorum_available());
        drop(setting);
    }
}

fn set(gauge: &Gauge, value: bool) {
    gauge.set(f64::from(u8::from(value)));
}

impl NodeMetrics {
    fn new(source: &Registrar, id: &NodeId) -> Self {
        let source = source.label("node", id.to_string());
        Self {
            id: id.clone(),
            up: source.gauge(names::NODE_UP),
            guarded: source.gauge(names::NODE_GUARDED),
            look_ups_fail: source.gauge(names::NODE_LOOK_UPS_FAIL),
            rebuilding: source.gauge(names::NODE_REBUILDING),
            rebuild_locks: source.gauge(names::NODE_REBUILD_LOCKS),
            rebuilds_done: source.label("outcome", "done").counter(names::NODE_REBUILDS),
            rebuilds_failed: source.label("outcome", "failed").counter(names::NODE_REBUILDS),
            clock_offset: source.gauge(names::NODE_CLOCK_OFFSET),
            errors: source.counters(names::NODE_ERRORS, "kind"),
            durations: Mutex::default(),
            source,
        }
    }

    fn rebuild(&self, event: &Event<'_>) {
        set(&self.rebuilding, matches!(event, Event::Rebuilding { .. }));
        let show = |locks: u64| self.rebuild_locks.set(u32::try_from(locks).unwrap_or(u32::MAX));
        match *event {
            Event::Rebuilding { copied, .. } => show(copied),
            Event::Rebuilt { locks, .. } => {
                show(locks);
                self.rebuilds_done.increment(1);
            }
            _ => self.rebuilds_failed.increment(1),
        }
    }

    fn answered(&self, operation: &'static str, vote: &Vote, took: Duration) {
        let operation = match operation {
            "repair" | "record_run" => "extend",
            "renew_ticket" | "leave_queue" => "queue",
            other => other,
        };
        let mut durations = self.durations.lock();
        let histogram = durations.entry(operation).or_insert_with(|| {
            self.source.label("op", operation).histogram(names::NODE_REQUEST_DURATION)
        });
        histogram.record(took);
        drop(durations);
        if let Vote::Failed(fault) = vote {
            self.errors.increment(fault.kind);
        }
    }
}
