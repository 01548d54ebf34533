//! The model of `cluster set`: the maximum lease and the recovery wait change while three nodes serve a
//! lock and lose their data, one at a time.
//!
//! The nodes can't rebuild, so they wait. Each command sets both values to the same length. P1 holds if no
//! node votes again while a lock that it forgot is valid. Times count down in ticks.

pub mod lost;

use stateright::{Model, Property};

/// The name of P1 in the output.
pub const ONE_HOLDER: &str = "P1: no node votes while a lock that it forgot is valid";

/// A short lease or wait.
pub const SHORT: u8 = 1;
/// A long lease or wait.
pub const LONG: u8 = 2;

const NODES: usize = 3;
const ALL: u8 = (1 << NODES) - 1;
const QUORUM: u32 = 2;

rules! {
    /// The first phase stores the lower maximum lease and the longer wait on all nodes.
    first_phase,
    /// The second phase begins only after another read has shown the first one on all nodes.
    read_again,
    /// That read compares the values, since another command may have chosen the same version.
    compare_values,
    /// The values include a nonce of the command, since two commands may have the same first phase.
    nonces,
    /// A node takes no settings of a lower version.
    versions_rise,
    /// It takes none of its own version either, not even with a longer wait.
    equal_versions_stay,
    /// A lowered wait stays in force for the length of the old one.
    old_wait_stays,
    /// A vote counts only if its lease is at most the node's maximum lease.
    lease_within_maximum,
    /// A node that lost data takes the highest version among a quorum, itself included.
    highest_version,
    /// These settings are read after the loss.
    read_after_loss,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The maximum lease and the wait at first.
    pub first: u8,
    /// The new length of each command. The commands may overlap, and stop at any step.
    pub changes: &'static [u8],
    /// The maximum number of losses of data.
    pub losses: u8,
    /// The rules.
    pub rules: Rules,
}

impl Default for Config {
    fn default() -> Self {
        Self { first: SHORT, changes: &[LONG], losses: 2, rules: Rules::default() }
    }
}

/// Of two settings with one version, those with the longer wait are the higher ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Settings {
    version: u8,
    wait: u8,
    max_lease: u8,
    /// How long an earlier, longer wait stays in force.
    old_wait: u8,
    nonce: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Node {
    /// `None` after a loss of data, until a client stores the wait.
    settings: Option<Settings>,
    /// The settings that this client has read.
    offered: Option<Settings>,
    /// The time until it votes.
    guard: u8,
}

impl Node {
    fn voting_settings(&self) -> Option<Settings> {
        self.settings.filter(|_| self.guard == 0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    First,
    Read,
    Second,
}

/// A `cluster set` that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Change {
    /// The settings that this phase stores or expects.
    settings: Settings,
    phase: Phase,
    /// The nodes that have completed this phase, a bit each.
    done: u8,
}

/// A lock with a long lease. Every wait outlasts a short one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lock {
    validity: u8,
    /// The nodes that have granted it, a bit each.
    votes: u8,
    /// Those of them that have lost their data since.
    forgotten: u8,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    changes: Vec<Change>,
    lock: Option<Lock>,
    losses: u8,
}

impl State {
    fn held(&self) -> Option<Lock> {
        self.lock.filter(|lock| lock.votes.count_ones() >= QUORUM)
    }

    fn tick(&mut self) {
        for node in &mut self.nodes {
            node.guard = node.guard.saturating_sub(1);
        }
        let stored = self.nodes.iter_mut().flat_map(|node| [&mut node.settings, &mut node.offered]);
        for settings in stored.flatten().chain(self.changes.iter_mut().map(|it| &mut it.settings)) {
            settings.old_wait = settings.old_wait.saturating_sub(1);
        }
        self.lock.take_if(|lock| {
            lock.validity -= 1;
            lock.validity == 0
        });
    }
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the command and the nodes of the step")]
pub enum Action {
    /// The next `cluster set` reads the highest settings.
    BeginChange,
    /// A `cluster set` completes its current phase on a node.
    Change { change: usize, node: usize },
    /// A client begins an attempt.
    Acquire,
    /// A node grants the lock.
    Grant { node: usize },
    /// A node returns to its first settings, without the lock.
    LoseData { node: usize },
    /// A client reads a peer's settings for a node that lost data.
    ReadSettings { node: usize, peer: usize },
    /// The client stores them, and the node begins to wait.
    Guard { node: usize },
    /// Time passes.
    Tick,
}

impl Config {
    const fn first_settings(&self) -> Settings {
        Settings { version: 0, max_lease: self.first, wait: self.first, old_wait: 0, nonce: 0 }
    }

    /// The settings of the second phase.
    fn second(&self, first: Settings, length: u8) -> Settings {
        let stays = length < first.wait && self.rules.old_wait_stays;
        let old_wait = first.old_wait.max(if stays { first.wait } else { 0 });
        Settings { version: first.version + 1, wait: length, max_lease: length, old_wait, ..first }
    }

    fn begin_change(&self, state: &mut State) -> Option<()> {
        let all = state.nodes.iter().map(|node| node.settings).collect::<Option<Vec<_>>>()?;
        let (present, length) = (all.into_iter().max()?, self.changes[state.changes.len()]);
        let first = Settings {
            version: present.version + 1,
            wait: present.wait.max(length),
            max_lease: present.max_lease.min(length),
            nonce: if self.rules.nonces { state.changes.len() } else { 0 },
            ..present
        };
        state.changes.push(if self.rules.first_phase {
            Change { settings: first, phase: Phase::First, done: 0 }
        } else {
            Change { settings: self.second(present, length), phase: Phase::Second, done: 0 }
        });
        Some(())
    }

    /// `None` if the node does not have the command's settings afterwards.
    fn change(&self, state: &mut State, change: usize, node: usize) -> Option<()> {
        let (one, rules) = (&mut state.changes[change], &self.rules);
        let (new, stored) = (one.settings, state.nodes[node].settings.as_mut()?);
        let is_higher =
            if rules.equal_versions_stay { new.version > stored.version } else { new > *stored };
        if one.phase != Phase::Read && (is_higher || !rules.versions_rise) {
            *stored = new;
        }
        let agrees =
            if rules.compare_values { *stored == new } else { stored.version == new.version };
        one.done |= 1 << node;
        if one.done == ALL && one.phase != Phase::Second {
            one.done = 0;
            if one.phase == Phase::First && rules.read_again {
                one.phase = Phase::Read;
            } else {
                (one.phase, one.settings) = (Phase::Second, self.second(new, self.changes[change]));
            }
        }
        agrees.then_some(())
    }

    fn grant(&self, state: &mut State, node: usize) -> Option<()> {
        let (lock, settings) = (state.lock.as_mut()?, state.nodes[node].voting_settings()?);
        lock.votes |= 1 << node;
        (LONG <= settings.max_lease || !self.rules.lease_within_maximum).then_some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node = Node { settings: Some(self.first_settings()), offered: None, guard: 0 };
        vec![State { nodes: [node; NODES], changes: Vec::new(), lock: None, losses: 0 }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Tick);
        if state.changes.len() < self.changes.len() {
            actions.push(Action::BeginChange);
        }
        if state.lock.is_none() {
            actions.push(Action::Acquire);
        }
        let all_have_settings = state.nodes.iter().all(|node| node.settings.is_some());
        for (node, one) in state.nodes.iter().enumerate() {
            for (change, begun) in state.changes.iter().enumerate() {
                // The nodes are alike, so one order is enough for the very first phase.
                let is_ordered = change == 0 && begun.phase == Phase::First;
                let is_next = !is_ordered || begun.done + 1 == 1 << node;
                if is_next && begun.done & 1 << node == 0 {
                    actions.push(Action::Change { change, node });
                }
            }
            if state.lock.is_some_and(|lock| lock.votes & 1 << node == 0) {
                actions.push(Action::Grant { node });
            }
            if all_have_settings && state.losses < self.losses {
                actions.push(Action::LoseData { node });
            }
            if one.offered.is_some() {
                actions.push(Action::Guard { node });
            } else if one.settings.is_none() {
                let peers = (0..NODES).filter(|peer| *peer != node);
                actions.extend(peers.map(|peer| Action::ReadSettings { node, peer }));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::BeginChange => self.begin_change(&mut state)?,
            Action::Change { change, node } => self.change(&mut state, change, node)?,
            Action::Acquire => {
                state.lock = Some(Lock { validity: LONG, votes: 0, forgotten: 0 });
            }
            Action::Grant { node } => self.grant(&mut state, node)?,
            Action::LoseData { node } => {
                state.losses += 1;
                // A write with the first settings may have been on its way all the time.
                let offered = (!self.rules.read_after_loss).then(|| self.first_settings());
                state.nodes[node] = Node { settings: None, offered, guard: 0 };
                if let Some(lock) = &mut state.lock {
                    lock.forgotten |= lock.votes & 1 << node;
                }
            }
            Action::ReadSettings { node, peer } => {
                let highest = state.nodes[peer].settings.filter(|_| self.rules.highest_version);
                state.nodes[node].offered = highest.or(Some(self.first_settings()));
            }
            Action::Guard { node } => {
                let settings = state.nodes[node].offered?;
                let guard = settings.wait.max(settings.old_wait);
                state.nodes[node] = Node { settings: Some(settings), offered: None, guard };
            }
            Action::Tick => state.tick(),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| {
                let forgotten = state.held().map_or(0, |lock| lock.forgotten);
                let waits = |node: usize| state.nodes[node].voting_settings().is_none();
                (0..NODES).all(|node| forgotten & 1 << node == 0 || waits(node))
            }),
            Property::sometimes("a node waits for a long lease", |_, state: &State| {
                state.held().is_some_and(|lock| lock.forgotten != 0)
                    && state.nodes.iter().any(|node| node.guard == LONG)
            }),
            Property::sometimes("the last change takes effect", |config: &Self, state: &State| {
                let is_last = |one: Settings| {
                    usize::from(one.version) == 2 * config.changes.len()
                        && config.changes.last() == Some(&one.wait.max(one.old_wait))
                };
                state.losses > 0
                    && state.nodes.iter().all(|node| node.settings.is_some_and(is_last))
            }),
        ]
    }
}
