//! The simulation's faults of messages and of servers.

use everlock::protocol::FaultKind;
use everlock_testkit::nodes::faulty::draw;

use super::prelude::*;
use super::sim::LATEST;

/// A temporary fault of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
pub(crate) enum NodeFault {
    /// The server is stopped. Requests arrive when it continues.
    Stopped,
    /// Connections are refused.
    Away,
    /// Some clients can't reach the server.
    Partition,
    /// All requests are lost.
    RequestsLost,
    /// All replies are lost.
    RepliesLost,
    /// A restart with all data.
    Restarted,
    /// All data is lost, also the marker, with or without a restart.
    Amnesia,
    /// A restart with data that is up to a second old.
    RolledBack,
    /// The clock jumps forwards or backwards.
    ClockJumped,
    /// A replica with old data takes over.
    StaleReplica,
    /// A replica or an empty server takes over, but some clients keep using the old server for a while.
    OldServerStays,
    /// Another server takes over, and later the old one again.
    Failback,
}

impl NodeFault {
    /// The faults of nodes that sync each write, or don't. A durable node loses nothing when it restarts.
    pub(crate) fn possible(durable: bool) -> impl Iterator<Item = Self> {
        Self::VARIANTS.iter().copied().filter(move |it| !(durable && *it == Self::RolledBack))
    }

    pub(crate) const fn loses_data(self) -> bool {
        matches!(self, Self::Amnesia | Self::RolledBack | Self::StaleReplica)
            || self.needs_generations()
    }

    /// Whether only the generations of the servers show it.
    const fn needs_generations(self) -> bool {
        matches!(self, Self::OldServerStays | Self::Failback)
    }

    /// Whether only a minority of nodes may have this fault.
    const fn is_grave(self) -> bool {
        self.loses_data() || matches!(self, Self::ClockJumped)
    }
}

/// Draws the fault of one message, with its name. Others have the usual latency, so they may overtake each other.
fn mishap(notes: &Notes, dice: &Dice) -> (Option<&'static str>, Option<Mishap>) {
    if let Some((name, mishap)) = draw(notes.terms.odds, dice) {
        // Mostly a short delay, sometimes a long one.
        let longest = if dice.one_in(3) { LATEST } else { 40 };
        return (Some(name), Some(mishap(Duration::from_micros(dice.below(longest * 1_000)))));
    }
    let usual = (notes.terms.latency > 0).then(|| {
        let takes = Duration::from_micros(dice.below(notes.terms.latency * 1_000));
        if dice.one_in(2) { Mishap::RequestDelayed(takes) } else { Mishap::ReplyDelayed(takes) }
    });
    (None, usual)
}

/// The requests for markers and rebuilds have the same faults as commands.
fn plan_recovery_requests(node: &SimNode, faulty: &FaultyNode, dice: &Dice) {
    let (notes, dice) = (Arc::clone(&node.notes), Dice::stream(dice.below(u64::MAX), 9));
    faulty.plan_marks(move || {
        let (name, met) = mishap(&notes, &dice);
        notes.count_all("recovery request failed", name.is_some().into());
        met.unwrap_or(Mishap::ReplyDelayed(Duration::ZERO))
    });
}

/// Messages have faults at the schedule's odds. Requests to a stopped server arrive now.
fn usual_weather(node: &SimNode, faulty: &FaultyNode, dice: &Dice) {
    let notes = Arc::clone(&node.notes);
    let dice = Dice::stream(dice.below(u64::MAX), 4);
    let number = node.number;
    let mut last_arrival = 0;
    faulty.plan(move |command| {
        let (name, met) = mishap(&notes, &dice);
        if let Some(name) = name {
            notes.count(name);
            notes.trace(format_args!("node {number} {command:?}: {met:?}"));
        }
        let arrival = match met {
            Some(Mishap::RequestDelayed(late)) => notes.now() + micros(late),
            _ => notes.now(),
        };
        if arrival < last_arrival {
            notes.count("reordered");
        }
        last_arrival = last_arrival.max(arrival);
        met
    });
}

/// After a jump, no clock is this close to its original offset, in microseconds. Such a small jump may be
/// taken for drift, also as the sum of two jumps, as docs/concepts/guarantees.md says.
const UNNOTICED: u64 = 200_000;
/// Clients leave an old server within this many milliseconds, which is less than the discovery time.
const LONGEST_STAY: u64 = 4_500;

fn jump(node: &SimNode, dice: &Dice) {
    let by = dice.either_way(10_000_000);
    node.unreliable.store(true, Ordering::Relaxed);
    if node.clock.jump(by).unsigned_abs() < UNNOTICED {
        node.clock.jump(-by);
        return;
    }
    node.notes.trace(format_args!("its clock jumps by {by}"));
    node.notes.lines.clock_set(node.number, node.clock.wall());
}

/// Returns the node's data from up to a second ago.
async fn old_data(node: &SimNode, dice: &Dice) -> NodeState {
    let data = node.data();
    sleep(dice.mostly_short(1, 1_000)).await;
    node.unreliable.store(true, Ordering::Relaxed);
    data
}

/// A replica or an empty server takes over.
async fn fail_over(node: &SimNode, dice: &Dice, to_replica: bool) {
    let replica = if to_replica { Some(old_data(node, dice).await) } else { None };
    node.notes.trace(format_args!("node {} has a new server", node.number));
    node.replace();
    if let Some(data) = replica {
        node.promote(data);
    }
}

/// About half of the processes that have started.
fn some_processes(notes: &Notes, dice: &Dice) -> BTreeSet<u64> {
    (1..=notes.processes.load(Ordering::Relaxed)).filter(|_| dice.one_in(2)).collect()
}

/// Some processes keep using the former server for a while. A partition may be the reason. Then they reach a bare
/// quorum, with that server in it.
async fn keep_former(node: &Arc<SimNode>, dice: &Dice) {
    let notes = &node.notes;
    // Their releases don't reach the present server.
    node.unreliable.store(true, Ordering::Relaxed);
    let staying = some_processes(notes, dice);
    let is_split = notes.terms.failures != Failures::Minority && !dice.one_in(3);
    let others = node.all().filter(|other| is_split && other.number != node.number);
    let beyond: Vec<_> = others.take(notes.terms.nodes / 2).collect();
    for other in &beyond {
        other.cut_off.lock().unwrap().clone_from(&staying);
    }
    notes.trace(format_args!("node {}: {staying:?} stay, cut off from {beyond:?}", node.number));
    node.keep_connected(staying);
    node.check_soon();
    notes.alert_clients();
    let longest = if dice.one_in(3) { LONGEST_STAY } else { 1_500 };
    sleep(ms(dice.below(longest))).await;
    node.keep_connected(BTreeSet::new());
    for other in &beyond {
        other.cut_off.lock().unwrap().clear();
    }
}

/// Another server takes over, and then the old one: as it was, or after it has been a replica of the other.
async fn fail_back(node: &Arc<SimNode>, dice: &Dice) {
    fail_over(node, dice, dice.one_in(2)).await;
    node.check_soon();
    sleep(ms(dice.below(1_500))).await;
    let replica = if dice.one_in(3) { Some(old_data(node, dice).await) } else { None };
    node.notes.trace(format_args!("node {} has its old server again", node.number));
    node.unreliable.store(true, Ordering::Relaxed);
    node.swap();
    if let Some(data) = replica {
        node.promote(data);
    }
    if dice.one_in(3) {
        keep_former(node, dice).await;
    }
}

/// Begins a fault. Returns the fault of all messages until the server is back.
async fn begin(fault: NodeFault, node: &Arc<SimNode>, dice: &Dice) -> Option<Mishap> {
    let away = Some(Mishap::Refused(FaultKind::Refused));
    match fault {
        NodeFault::Stopped => return Some(Mishap::Stopped),
        NodeFault::Away => return away,
        NodeFault::Partition => {
            *node.cut_off.lock().unwrap() = some_processes(&node.notes, dice);
            sleep(ms(dice.below(2_000))).await;
            node.cut_off.lock().unwrap().clear();
        }
        NodeFault::RequestsLost => return Some(Mishap::RequestLost),
        NodeFault::RepliesLost => return Some(Mishap::ReplyLost),
        NodeFault::Restarted => {
            node.restart();
            return away;
        }
        NodeFault::RolledBack => {
            node.load(old_data(node, dice).await);
            node.restart();
            return away;
        }
        NodeFault::Amnesia => {
            node.load(NodeState::default());
            // `FLUSHALL` deletes the data of a server that keeps running.
            if dice.one_in(2) {
                node.restart();
                return away;
            }
        }
        NodeFault::ClockJumped => jump(node, dice),
        NodeFault::StaleReplica => fail_over(node, dice, true).await,
        NodeFault::OldServerStays => {
            fail_over(node, dice, dice.one_in(2)).await;
            keep_former(node, dice).await;
        }
        NodeFault::Failback => fail_back(node, dice).await,
    }
    None
}

/// Lets the node have a fault. Returns whether it had it.
pub(crate) async fn inflict(
    fault: NodeFault,
    node: &Arc<SimNode>,
    faulty: &FaultyNode,
    dice: &Dice,
) -> bool {
    let notes = &node.notes;
    notes.count(fault.into());
    notes.trace(format_args!("node {}: {fault:?}", node.number));
    if let Some(mishap) = begin(fault, node, dice).await {
        notes.trace(format_args!("node {} is down", node.number));
        faulty.always(mishap);
        // A holder loses its lock only if a fault outlasts its lease.
        let outlasts = notes.terms.failures == Failures::Minority && dice.one_in(3);
        let longest = if dice.one_in(8) { 3_000 } else { 500 };
        sleep(ms(if outlasts { 2_000 } else { 5 + dice.below(longest) })).await;
        usual_weather(node, faulty, dice);
    }
    notes.trace(format_args!("node {}: {fault:?} is over", node.number));
    if fault != NodeFault::ClockJumped {
        // Clients connect again.
        node.check_soon();
        notes.alert_clients();
    }
    true
}

/// The faults of one node in a schedule, besides those that nodes have in turn.
pub(crate) async fn weather(
    node: Arc<SimNode>,
    faulty: Arc<FaultyNode>,
    dice: Dice,
    in_minority: bool,
) {
    let terms = &node.notes.terms;
    usual_weather(&node, &faulty, &dice);
    plan_recovery_requests(&node, &faulty, &dice);
    if terms.faults.is_empty() || terms.failures == Failures::Minority {
        return;
    }
    for _ in 0..3 {
        sleep(ms(dice.below(1_200))).await;
        let fault = terms.faults[dice.index(terms.faults.len())];
        if in_minority || !fault.is_grave() {
            inflict(fault, &node, &faulty, &dice).await;
        }
    }
}
