//! The model of `cluster set`: the maximum lease and the recovery wait change while three nodes serve a
//! lock and lose their data, one at a time.
//!
//! The nodes can't rebuild, so they wait. Each command sets both values to the same length. P1 holds if no
//! node votes again while a lock that it forgot is valid. Times count down in ticks.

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
    /// That read checks the command's nonce, since another command may have chosen the same version.
    check_nonce,
    /// A node takes only settings of a higher version.
    versions_rise,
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Settings {
    version: u8,
    /// The command that stored them.
    nonce: usize,
    max_lease: u8,
    wait: u8,
    /// How long an earlier, longer wait stays in force.
    old_wait: u8,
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
    /// The version of its first phase. That of the second one is the next.
    version: u8,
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
            if let Some(settings) = &mut node.settings {
                settings.old_wait = settings.old_wait.saturating_sub(1);
            }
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
    /// The next `cluster set` reads the highest version.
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
        Settings { version: 0, nonce: 0, max_lease: self.first, wait: self.first, old_wait: 0 }
    }

    /// `None` if the node refuses.
    fn change(&self, state: &mut State, change: usize, node: usize) -> Option<()> {
        let (one, length) = (&mut state.changes[change], self.changes[change]);
        let settings = state.nodes[node].settings.as_mut()?;
        let Settings { version, nonce, max_lease, wait, mut old_wait } = *settings;
        if length < wait && one.phase == Phase::Second && self.rules.old_wait_stays {
            old_wait = old_wait.max(wait);
        }
        *settings = match one.phase {
            Phase::First => Settings {
                version: one.version,
                nonce: change,
                max_lease: max_lease.min(length),
                wait: wait.max(length),
                old_wait,
            },
            Phase::Read => *settings,
            Phase::Second => Settings {
                version: one.version + 1,
                nonce: change,
                max_lease: length,
                wait: length,
                old_wait,
            },
        };
        let agrees = match one.phase {
            Phase::Read => version == one.version && (nonce == change || !self.rules.check_nonce),
            _ => version < settings.version || !self.rules.versions_rise,
        };
        one.done |= 1 << node;
        if one.done == ALL && one.phase != Phase::Second {
            let reads = one.phase == Phase::First && self.rules.read_again;
            one.phase = if reads { Phase::Read } else { Phase::Second };
            one.done = 0;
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
            Action::BeginChange => {
                let versions = state.nodes.iter().map(|node| Some(node.settings?.version));
                let version = versions.collect::<Option<Vec<_>>>()?.into_iter().max()? + 1;
                let phase = if self.rules.first_phase { Phase::First } else { Phase::Second };
                state.changes.push(Change { version, phase, done: 0 });
            }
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
