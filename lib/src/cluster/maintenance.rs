//! One round of care for the nodes, which every client makes every few seconds.
//!
//! It reads all markers and clocks, lets `protocol/members/clock_monitor.rs` and `protocol/members/recovery.rs` decide,
//! and writes their changes. Failures of a step are ignored: they show in the next round.
//!
//! Invariant: a round may be dropped at any await point, and several clients may make one at once.

pub(super) mod rebuild;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::{Admissions, STEP_TIMEOUT};
use crate::clock::{Clock, Moment};
use crate::entropy::Entropy;
use crate::names::NodeId;
use crate::node::redis::{LONGEST_DNS_DELAY, timeout_beside_dns};
use crate::node::{Checked, Node, RecoveryClient};
use crate::observer::{Event, Observer};
use crate::protocol::clocks::{ClockStep, ClockUpdate};
use crate::protocol::members::clock_monitor::{ClockMonitor, ClockSample};
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{Marked, MarkerCommand, NotVoting};
use crate::protocol::members::recovery::{Markers, Servers};
use crate::protocol::members::settings::{ClusterSettings, address_hash};
use crate::protocol::vote::{Fault, Vote, majority};
use crate::time::{median, micros};

/// The interval between two looks at a rebuild that another task is at.
const REBUILD_INTERVAL: Duration = Duration::from_millis(50);
/// Before a program exits, it waits for a node that has never answered for the node timeout, and at most for this time.
const LONGEST_FIRST_ANSWER: Duration = Duration::from_secs(1);

/// The nodes of one client, and what it has learnt about them.
pub(crate) struct Maintenance {
    pub(super) nodes: Vec<Arc<dyn Node>>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) entropy: Arc<dyn Entropy>,
    observer: Option<Arc<dyn Observer>>,
    /// The timeout of each response.
    timeout: Duration,
    clocks: Mutex<ClockMonitor>,
    memory: Mutex<Memory>,
    /// The maximum lease in microseconds. Zero until it is known.
    max_lease: AtomicU64,
    /// Whether the last round has found a node that does not vote, and has enough peers for a rebuild.
    awaits_rebuild: AtomicBool,
    /// Whether a node has answered since then that it waits.
    has_met_wait: AtomicBool,
    /// The number of nodes that the last round has read.
    nodes_read: AtomicUsize,
}

/// Knowledge that nodes may lose.
#[derive(Default)]
struct Memory {
    /// The id of the cluster that the other fields are for.
    cluster: String,
    settings: Option<ClusterSettings>,
    servers: Servers,
}

/// The markers and clocks of all nodes at one time.
pub(super) struct Sample {
    pub(super) markers: Vec<Option<Marked>>,
    pub(super) clocks: Vec<Option<ClockSample>>,
}

impl Sample {
    fn of(checked: Vec<Checked>) -> Self {
        let of_node = |Checked { marked, sent, received }| {
            (Some(ClockSample::new(marked.to_public(), sent, received)), Some(marked))
        };
        let (clocks, markers) = checked.into_iter().map(of_node).unzip();
        Self { markers, clocks }
    }
}

impl Maintenance {
    pub(crate) fn new(
        nodes: Vec<Arc<dyn Node>>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        observer: Option<Arc<dyn Observer>>,
        timeout: Duration,
    ) -> Self {
        let clocks = Mutex::new(ClockMonitor::new(majority(nodes.len())));
        let max_lease = AtomicU64::new(0);
        let memory = Mutex::default();
        let awaits_rebuild = AtomicBool::new(false);
        Self {
            nodes,
            clock,
            entropy,
            observer,
            timeout,
            clocks,
            memory,
            max_lease,
            awaits_rebuild,
            has_met_wait: AtomicBool::new(false),
            nodes_read: AtomicUsize::new(usize::MAX),
        }
    }

    /// The cluster's maximum lease; `None` until a quorum of nodes has named the cluster.
    pub(crate) fn max_lease(&self) -> Option<Duration> {
        match self.max_lease.load(Ordering::Relaxed) {
            0 => Some(Admissions::last(&self.nodes).cluster()?.max_lease),
            known => Some(Duration::from_micros(known)),
        }
    }

    /// The newest settings that the rounds have shown.
    pub(crate) fn settings(&self) -> Option<ClusterSettings> {
        self.memory.lock().settings.clone()
    }

    /// Whether the newest settings that the rounds have shown have reclaims.
    pub(crate) fn has_reclaims(&self) -> bool {
        self.memory.lock().settings.as_ref().is_some_and(ClusterSettings::has_reclaims)
    }

    /// Whether the last round has shown a node that can be rebuilt, or a later vote one that waits.
    pub(crate) fn awaits_rebuild(&self) -> bool {
        self.awaits_rebuild.load(Ordering::Relaxed) || self.has_met_wait.load(Ordering::Relaxed)
    }

    /// Notes a vote on an acquire or an extension. Another client may rebuild a node before this one's next round.
    pub(crate) fn note(&self, vote: &Vote) {
        if matches!(vote, Vote::Guarded { remaining: Some(left), .. } if !left.is_zero()) {
            self.has_met_wait.store(true, Ordering::Relaxed);
        }
    }

    /// Whether too many clocks have jumped, so that no quorum of votes can count.
    pub(crate) fn clocks_disagree(&self) -> bool {
        self.clocks.lock().disagree()
    }

    /// Reads what the rounds have shown of the servers.
    pub(crate) fn servers<T>(&self, read: impl FnOnce(&Servers) -> T) -> T {
        read(&self.memory.lock().servers)
    }

    pub(super) fn event(&self, event: &Event<'_>) {
        if let Some(observer) = &self.observer {
            observer.event(event);
        }
    }

    pub(super) fn client(&self, node: usize) -> RecoveryClient<'_> {
        RecoveryClient { node: &*self.nodes[node], timeout: self.timeout, run_id: None }
    }

    /// A client for the server of a node that gave this answer.
    fn client_of<'a>(&'a self, node: usize, marked: &'a Marked) -> RecoveryClient<'a> {
        RecoveryClient { run_id: Some(&marked.run.id), ..self.client(node) }
    }

    /// Whether the node's address leads to the server that gave this answer.
    pub(super) async fn look_up(&self, node: usize, marked: &Marked) -> bool {
        // A new connection takes several round trips.
        let time = STEP_TIMEOUT.max(self.timeout * 4);
        let client =
            RecoveryClient { timeout: time + LONGEST_DNS_DELAY, ..self.client_of(node, marked) };
        timeout_beside_dns(time, client.look_up()).await.unwrap_or(false)
    }

    pub(super) fn address(&self, node: usize) -> u32 {
        address_hash(self.nodes[node].id())
    }

    /// Reads the markers and clocks of some nodes concurrently.
    pub(super) async fn sample(&self, some: &[NodeId]) -> Sample {
        let samples = (0..self.nodes.len()).map(async |node| {
            if !some.contains(self.nodes[node].id()) {
                return None;
            }
            let sent = self.clock.now();
            let marked = self.client(node).mark(Change::READ).await.ok()?;
            let received = self.clock.now();
            let clock = ClockSample::new(marked.to_public(), sent, received);
            // The timeout does not run while the client is paused. Such a reply would hide a jump of the clock.
            (received <= sent + 2 * self.timeout).then_some((marked, clock))
        });
        let (markers, clocks) = join_all(samples).await.into_iter().map(Option::unzip).unzip();
        Sample { markers, clocks }
    }

    /// Sends each node its change, if it has one, and updates the markers by the replies.
    pub(super) async fn change(
        &self,
        markers: &mut [Option<Marked>],
        change: impl Fn(Markers<'_>, usize) -> Option<Change>,
    ) {
        self.try_change(markers, change).await;
    }

    /// Like [`change`](Self::change), and returns the failures.
    pub(super) async fn try_change(
        &self,
        markers: &mut [Option<Marked>],
        change: impl Fn(Markers<'_>, usize) -> Option<Change>,
    ) -> Vec<(NodeId, Fault)> {
        let changes: Vec<_> =
            (0..markers.len()).map(|node| change(Markers(markers), node)).collect();
        let all = markers.iter_mut().zip(changes).enumerate();
        let all = all.map(async |(node, (marked, change))| {
            let answer = self.client_of(node, marked.as_ref()?).mark(change?).await;
            let fault = answer.as_ref().err().map(|it| (self.nodes[node].id().clone(), it.clone()));
            *marked = answer.ok();
            fault
        });
        join_all(all).await.into_iter().flatten().collect()
    }

    /// Makes one round. Returns the markers after it.
    pub(crate) async fn round(&self) -> Vec<Option<Marked>> {
        self.round_after(None).await
    }

    /// Makes one round, and returns the markers after it. If all nodes were just `checked`, it does not read their
    /// markers again.
    pub(crate) async fn round_after(&self, checked: Option<Vec<Checked>>) -> Vec<Option<Marked>> {
        let started = checked.iter().flatten().map(|it| it.sent).fold(self.clock.now(), Ord::min);
        // No other clock is compared with that of a single node. So a new client need not wait for a better baseline.
        let may_skip = checked.is_some() && self.nodes.len() == 1;
        let (mut markers, mut updates) = self.compare_clocks(checked.map(Sample::of)).await;
        if may_skip {
            updates[0].take_if(|update| update.step == ClockStep::Refresh);
        }
        let settings = self.remember(&markers);
        if let Some(settings) = &settings {
            self.renew(&mut markers, settings).await;
        }
        let update = |node: usize| Some(Change::Command(MarkerCommand::Clock(updates[node]?)));
        self.change(&mut markers, |_, node| update(node)).await;
        self.report_jumps(&markers, &updates);
        if let Some(settings) = &settings {
            self.number(&mut markers, settings).await;
            self.change(&mut markers, |all, node| all.reminder(node, settings)).await;
            self.change(&mut markers, |all, node| all.wait(node, settings)).await;
            self.confirm(&markers, started).await;
            let all = Markers(&markers);
            let awaits = |node: usize| {
                all.0[node].is_some() && !all.votes(node) && all.peers(node).is_some()
            };
            self.awaits_rebuild.store((0..markers.len()).any(awaits), Ordering::Relaxed);
            self.has_met_wait.store(false, Ordering::Relaxed);
            self.nodes_read.store(markers.iter().flatten().count(), Ordering::Relaxed);
        }
        markers
    }

    /// Returns when no node awaits a rebuild, or one has failed. It sends nothing if the last round has read all nodes
    /// that answer, and found none.
    pub(crate) async fn finish_rebuilds(&self) {
        // A short job can end before a slow or distant node has answered at all, and that may be the one without data.
        let unknown = self.nodes.iter().filter(|it| it.admission().is_none());
        let first_answers = join_all(unknown.map(|it| it.check()));
        let _ = tokio::time::timeout(self.timeout.min(LONGEST_FIRST_ANSWER), first_answers).await;
        let Admissions { new, members, .. } = Admissions::last(&self.nodes);
        // The check guards a server that answered before a quorum had named the cluster.
        join_all(self.nodes.iter().filter(|it| new.contains(it.id())).map(|it| it.check())).await;
        let mut is_due = !new.is_empty() || members.len() > self.nodes_read.load(Ordering::Relaxed);
        while std::mem::take(&mut is_due) || self.awaits_rebuild.load(Ordering::Relaxed) {
            if !rebuild::rebuild_nodes(self, self.round().await).await.is_empty() {
                return;
            }
            tokio::time::sleep(REBUILD_INTERVAL).await;
        }
    }

    /// Samples all members of the cluster, and returns their markers and the updates of their baselines.
    async fn compare_clocks(
        &self,
        known: Option<Sample>,
    ) -> (Vec<Option<Marked>>, Vec<Option<ClockUpdate>>) {
        let (markers, before) = self.sample_clocks(known).await;
        if !before.iter().flatten().any(has_jumped) {
            return (markers, before);
        }
        // If this process is suspended between two responses, it looks like a jump. So two samples must show it.
        let (markers, mut updates) = self.sample_clocks(None).await;
        for (update, before) in updates.iter_mut().zip(&before) {
            let had_jumped = before.as_ref().is_some_and(has_jumped);
            *update = update.filter(|update| had_jumped || !has_jumped(update));
        }
        (markers, updates)
    }

    async fn sample_clocks(
        &self,
        known: Option<Sample>,
    ) -> (Vec<Option<Marked>>, Vec<Option<ClockUpdate>>) {
        // Nodes of other clusters have other baselines.
        let seen = Admissions::last(&self.nodes);
        let Sample { mut markers, mut clocks } = match known {
            Some(known) => known,
            None => self.sample(&seen.members).await,
        };
        for (marked, clock) in markers.iter_mut().zip(&mut clocks) {
            // The node may have been initialised again since its last check.
            let named = marked.as_ref().and_then(Marked::marker).map(|marker| &marker.cluster.id);
            if named.is_some() && named != seen.largest.as_ref().map(|cluster| &cluster.id) {
                (*marked, *clock) = (None, None);
            }
        }
        let mut monitor = self.clocks.lock();
        let updates = monitor.compare(&clocks, self.clock.now());
        let disagree = monitor.disagree();
        drop(monitor);
        // How far each clock is ahead of the median.
        if let Some(median) = median(clocks.iter().flatten().map(ClockSample::offset).collect()) {
            let ahead = |sample: &ClockSample| sample.offset().saturating_sub(median);
            let nodes = self.nodes.iter().zip(&clocks);
            let offsets = nodes.map(|(node, sample)| (node.id(), sample.as_ref().map(ahead)));
            let offsets: Vec<_> = offsets.collect();
            self.event(&Event::ClocksSeen { offsets: &offsets, disagree });
        }
        (markers, updates)
    }

    fn report_jumps(&self, markers: &[Option<Marked>], updates: &[Option<ClockUpdate>]) {
        for ((node, marked), update) in self.nodes.iter().zip(markers).zip(updates) {
            if let (Some(marked), Some(update)) = (marked, update.filter(has_jumped))
                && let Some(marker) = marked.marker()
                && marker.clock.baseline == Some(update.baseline)
                && let Some(NotVoting::Guarded(left)) = marked.not_voting()
            {
                let (remaining, cause) = (Some(left), marker.cause);
                self.event(&Event::NodeGuarded { node: node.id(), remaining, cause });
            }
        }
    }

    /// Notes the settings and positions in the markers. Returns the settings, unless no node is active.
    fn remember(&self, markers: &[Option<Marked>]) -> Option<ClusterSettings> {
        let mut memory = self.memory.lock();
        let named = markers.iter().flatten().filter_map(Marked::marker);
        if let Some(cluster) = named.clone().next().map(|marker| &marker.cluster) {
            if memory.cluster != cluster.id {
                *memory = Memory { cluster: cluster.id.clone(), ..Memory::default() };
            }
            memory.settings = memory.settings.take().max(Markers(markers).settings().cloned());
            memory.servers.note(Markers(markers));
            if named.count() >= majority(markers.len()) {
                let settings = memory.settings.as_ref();
                let max_lease = settings.map_or(cluster.max_lease, |settings| settings.max_lease);
                self.max_lease.store(micros(max_lease), Ordering::Relaxed);
            }
        }
        memory.settings.clone()
    }

    /// Treats replaced servers as ones that have lost data, if their addresses lead to them again.
    async fn renew(&self, markers: &mut [Option<Marked>], settings: &ClusterSettings) {
        let all = Markers(markers);
        let changes = markers.iter().enumerate().map(async |(node, marked)| {
            let change = all.renewal(node, self.address(node), settings)?;
            self.look_up(node, marked.as_ref()?).await.then_some(change)
        });
        let changes = join_all(changes).await;
        self.change(markers, |_, node| changes[node].clone()).await;
    }

    /// Gives new generations to the servers that have lost data.
    async fn number(&self, markers: &mut [Option<Marked>], settings: &ClusterSettings) {
        let all = Markers(markers);
        let times = markers.iter().flatten().map(|marked| marked.time);
        let now = median(times.collect()).unwrap_or_default();
        let lost = all.lost();
        let guesses = self.memory.lock().servers.may_guess(&lost, self.clock.now());
        let hints = |node: usize| {
            let recovery = markers[node].as_ref().and_then(Marked::recovery);
            let listed = settings.addresses.iter().position(|it| *it == self.address(node));
            let remembered = self.memory.lock().servers.position(node);
            [recovery.map(|it| it.generations.position), remembered, listed]
        };
        // Any position is safe. A wrong one costs a rebuild of the node that had it.
        let mut changes = vec![None; markers.len()];
        for (node, position) in all.positions(&lost, hints, guesses) {
            let generation = all.next_generation(position, now, self.entropy.bits());
            changes[node] = Some(Change::Number { position, generation });
        }
        self.change(markers, |_, node| changes[node].clone()).await;
    }

    async fn confirm(&self, markers: &[Option<Marked>], at: Moment) {
        let confirmed =
            markers.iter().enumerate().filter(|(node, _)| Markers(markers).confirm(*node));
        let confirmed = confirmed.filter_map(|(node, marked)| Some((node, marked.as_ref()?)));
        join_all(confirmed.map(|(node, marked)| self.client_of(node, marked).confirm(at))).await;
    }
}

const fn has_jumped(update: &ClockUpdate) -> bool {
    matches!(update.step, ClockStep::Jumped { .. })
}
