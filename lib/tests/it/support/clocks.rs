//! Nodes with clocks and markers of their own, for the tests of the clock monitor.

use everlock::protocol::ClusterInfo;
use everlock::testing::{
    Agreement, ClockMonitor, ClockSample, ClockStep, ClockUpdate, DataLoss, Marker, MarkerCommand,
    MarkerState, NodeClock,
};

use super::prelude::{Duration, Moment, WallTime};

/// In microseconds.
pub(crate) const SECOND: i64 = 1_000_000;
pub(crate) const MAX_LEASE: Duration = Duration::from_mins(1);
const EPOCH: i64 = 1_800_000_000 * SECOND;

fn moment(micros: i64) -> Moment {
    Moment::from_origin(Duration::from_micros(u64::try_from(micros).unwrap()))
}

/// Nodes with markers and clocks of their own, and one client's clock.
pub(crate) struct World {
    /// True time.
    pub(crate) now: i64,
    /// The error of the client's clock.
    pub(crate) local: i64,
    pub(crate) offsets: Vec<i64>,
    /// Gain in parts per million.
    pub(crate) rates: Vec<i64>,
    pub(crate) markers: Vec<Option<Marker>>,
}

impl World {
    pub(crate) fn of(offsets: Vec<i64>) -> Self {
        let nodes = offsets.len();
        let cluster = ClusterInfo { id: "c".into(), nodes, max_lease: MAX_LEASE };
        let mut world = Self {
            now: 1_000 * SECOND,
            local: 0,
            rates: vec![0; nodes],
            offsets,
            markers: vec![None; nodes],
        };
        for node in 0..nodes {
            let nonce = "n".to_owned();
            let prepare = MarkerCommand::Prepare {
                cluster: cluster.clone(),
                nonce: nonce.clone(),
                over: None,
            };
            world.mark(node, prepare);
            world.mark(node, MarkerCommand::Activate { nonce });
        }
        world
    }

    pub(crate) fn monitor(&self) -> ClockMonitor {
        ClockMonitor::new(self.offsets.len() / 2 + 1)
    }

    fn clock(&self, node: usize) -> WallTime {
        let gained = self.now * self.rates[node] / SECOND;
        let shown = EPOCH + self.now + self.offsets[node] + gained;
        WallTime::from_micros(u64::try_from(shown).unwrap())
    }

    pub(crate) fn here(&self) -> Moment {
        moment(self.now + self.local)
    }

    pub(crate) fn mark(&mut self, node: usize, command: MarkerCommand) -> Marker {
        let now = self.clock(node);
        command.apply(&mut self.markers[node], "run", now);
        self.marker(node).clone()
    }

    pub(crate) fn marker(&self, node: usize) -> &Marker {
        self.markers[node].as_ref().unwrap()
    }

    /// Guards a node that has lost some of its data.
    pub(crate) fn guard(&mut self, node: usize, cluster: ClusterInfo) {
        let loss = DataLoss { cluster, started: None, durable: false, nodes_time: None };
        self.mark(node, MarkerCommand::Guard(loss));
        assert!(self.is_guarded(node));
    }

    /// A sample that was requested `before` microseconds ago and is received `after` microseconds from now.
    pub(crate) fn sample(&self, node: usize, (before, after): (i64, i64)) -> ClockSample {
        let at = self.now + self.local;
        ClockSample::new(self.state(node), moment(at - before), moment(at + after))
    }

    fn state(&self, node: usize) -> MarkerState {
        MarkerState {
            time: self.clock(node),
            run_id: "run".into(),
            marker: self.markers[node].clone(),
        }
    }

    /// Samples of all nodes over a fast network.
    pub(crate) fn samples(&self) -> Vec<Option<ClockSample>> {
        let all = 0..self.offsets.len();
        all.map(|node| Some(self.sample(node, (300, 200)))).collect()
    }

    /// Compares samples, and updates the markers.
    pub(crate) fn compare(
        &mut self,
        monitor: &mut ClockMonitor,
        samples: &[Option<ClockSample>],
    ) -> Vec<Option<ClockUpdate>> {
        let updates = monitor.compare(samples, self.here());
        for (node, update) in updates.iter().enumerate() {
            if let Some(update) = update {
                self.mark(node, MarkerCommand::Clock(*update));
            }
        }
        updates
    }

    /// The same with samples of all nodes.
    pub(crate) fn compare_all(&mut self, monitor: &mut ClockMonitor) -> Vec<Option<ClockUpdate>> {
        let samples = self.samples();
        self.compare(monitor, &samples)
    }

    /// The number of these nodes' votes that count together.
    pub(crate) fn counted(&self, nodes: &[usize]) -> usize {
        let here = self.now + self.local;
        let (sent, received) = (moment(here - 300), moment(here + 200));
        let shifts = nodes.iter().map(|node| {
            let marker = self.markers[*node].as_ref();
            let clock = NodeClock {
                time: self.clock(*node),
                baseline: marker.and_then(|marker| marker.clock.baseline),
            };
            clock.shift(sent, received)
        });
        Agreement::of_votes(shifts).count
    }

    pub(crate) fn is_guarded(&self, node: usize) -> bool {
        self.state(node).not_voting().is_some()
    }

    /// Whether the node has been guarded just now, for the maximum lease.
    pub(crate) fn is_newly_guarded(&self, node: usize) -> bool {
        self.marker(node).voting_from == self.clock(node).plus(MAX_LEASE)
    }
}

/// The nodes whose clocks have jumped.
pub(crate) fn jumps(updates: &[Option<ClockUpdate>]) -> Vec<usize> {
    let has_jumped = |update: &Option<ClockUpdate>| {
        update.is_some_and(|update| matches!(update.step, ClockStep::Jumped { .. }))
    };
    let nodes = 0..updates.len();
    nodes.filter(|node| has_jumped(&updates[*node])).collect()
}

/// Five nodes whose clocks are hours apart, compared twice.
pub(crate) fn calm() -> (World, ClockMonitor) {
    let hour = 3_600 * SECOND;
    let mut world = World::of(vec![0, hour, -5 * hour, 200, 3 * hour]);
    let mut monitor = world.monitor();
    for _ in 0..2 {
        world.compare_all(&mut monitor);
        world.now += 5 * SECOND;
    }
    (world, monitor)
}
