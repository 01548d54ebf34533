//! The model of revocations: an operator ends a holder's extensions, while the holder works and a rival waits.
//!
//! **Each request is atomic here**, and reaches any subset of three nodes. [`locks`](super::locks) shows that the order
//! of late requests does not matter for P1. The holder keeps one owner id, also when it acquires the lock again.

use stateright::{Model, Property};

const NODES: usize = 3;
const QUORUM: u32 = 2;
/// The lease of an extension, in ticks. That of an acquire is one tick.
const LEASE: u8 = 3;
/// The highest sequence number of a round.
const ROUNDS: u8 = 2;

/// The name of P1 in the output.
pub const NO_OVERLAP: &str = "P1: the rival does not hold the lock while the holder relies on it";
/// The name of the promise of a revocation. It ends with the first lease on a node that has confirmed it.
pub const ENDS: &str = "after a confirmed revocation, the holder can't prolong its lock";
/// The name of the promise to later holders.
pub const SPARES: &str = "no node refuses a later acquisition";

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// A revocation leaves the lock on the nodes.
    keeps_lock,
    /// A holder that is refused releases the lock only after its work.
    releases_after_work,
    /// Nodes refuse repeated acquires, and not only extensions.
    refuses_repeats,
    /// Nodes refuse only locks whose `acquired_at` is not above the revocation's sequence number.
    compares_acquired_at,
    /// The operator reads the lease again, and checks that the revocation outlasts it.
    outlasts_lease,
    /// Only nodes that have both the lock and the revocation count.
    counts_holding_nodes,
}

/// The holder's lock or the revocation, on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key {
    number: u8,
    left: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Operator {
    #[default]
    Idle,
    /// It has read the lock, and stores a revocation with this life next.
    Read(u8),
    /// The revocation lasts for this long at least.
    Stored(u8),
    /// These nodes have confirmed it.
    Confirmed(u8),
    Done,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    locks: [Option<Key>; NODES],
    revocations: [Option<Key>; NODES],
    rounds: u8,
    /// For how long the holder's work may rely on the lock.
    validity: u8,
    operator: Operator,
    /// The sequence number of the revocation.
    number: u8,
    has_escaped: bool,
    has_hit_later: bool,
}

/// A step. Each has the nodes that it reaches, as bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The holder acquires the lock, or repeats that.
    Acquire(u8),
    /// The holder extends the lock.
    Extend(u8),
    /// The holder ends its work, and releases the lock.
    Release(u8),
    /// The operator reads the lock.
    Read(u8),
    /// The operator stores the revocation.
    Store(u8),
    /// The operator reads the lock again.
    Confirm(u8),
}

fn each(nodes: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| nodes >> node & 1 == 1)
}

fn those(nodes: u8, test: impl Fn(usize) -> bool) -> u8 {
    each(nodes).filter(|node| test(*node)).map(|node| 1 << node).sum()
}

impl State {
    fn longest(&self, nodes: u8) -> Option<u8> {
        each(nodes).filter_map(|node| Some(self.locks[node]?.left)).max()
    }

    fn tick(&mut self) {
        for key in self.locks.iter_mut().chain(&mut self.revocations) {
            *key = key.map(|key| Key { left: key.left - 1, ..key }).filter(|key| key.left > 0);
        }
        self.validity = self.validity.saturating_sub(1);
        if let Operator::Stored(life) = &mut self.operator {
            *life = life.saturating_sub(1);
        }
    }
}

impl Config {
    /// `revoked.lua`
    fn refuses(self, state: &State, node: usize) -> bool {
        let both = state.locks[node].zip(state.revocations[node]);
        both.is_some_and(|(lock, it)| lock.number <= it.number || !self.rules.compares_acquired_at)
    }

    /// An extension, or an acquire with this sequence number. An acquire that fails is undone.
    fn ask(self, state: &mut State, nodes: u8, round_id: Option<u8>) {
        let is_checked = round_id.is_none() || self.rules.refuses_repeats;
        let refusing = those(nodes, |node| is_checked && self.refuses(state, node));
        let is_later =
            |node: usize| state.locks[node].is_some_and(|lock: Key| lock.number > state.number);
        state.has_hit_later |= each(refusing).any(is_later);
        let granting =
            those(nodes & !refusing, |node| round_id.is_some() || state.locks[node].is_some());
        let (has_quorum, lease) = (granting.count_ones() >= QUORUM, round_id.map_or(LEASE, |_| 1));
        for node in each(granting) {
            let new = round_id.filter(|_| has_quorum).map(|number| Key { number, left: 0 });
            let lock = state.locks[node].or(new);
            state.locks[node] = lock.map(|lock| Key { left: lock.left.max(lease), ..lock });
        }
        if has_quorum {
            state.validity = state.validity.max(lease);
            state.has_escaped |= matches!(state.operator, Operator::Confirmed(_));
        } else if refusing != 0 && !self.rules.releases_after_work {
            state.locks = [None; NODES];
        }
    }

    fn confirm(self, state: &mut State, nodes: u8, life: u8) {
        let holds =
            |node: usize| state.locks[node].is_some_and(|lock: Key| lock.number <= state.number);
        let holding = those(nodes, holds);
        let stored = those(nodes, |node| state.revocations[node].is_some());
        let counted = if self.rules.counts_holding_nodes { stored & holding } else { stored };
        let remaining = state.longest(holding).unwrap_or_default();
        let outlasts = life >= remaining || !self.rules.outlasts_lease;
        state.operator = match holding {
            0 => Operator::Done,
            _ if counted.count_ones() >= QUORUM && outlasts => {
                Operator::Confirmed(stored & holding)
            }
            _ => Operator::Read(remaining),
        };
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Tick);
        for nodes in 1..1u8 << NODES {
            let is_quorum = nodes.count_ones() >= QUORUM;
            actions.extend([Action::Extend(nodes), Action::Release(nodes)]);
            actions.extend((state.rounds < ROUNDS).then_some(Action::Acquire(nodes)));
            actions.extend(match state.operator {
                Operator::Idle if is_quorum => Some(Action::Read(nodes)),
                Operator::Read(_) => Some(Action::Store(nodes)),
                Operator::Stored(_) if is_quorum => Some(Action::Confirm(nodes)),
                _ => None,
            });
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match (action, last.operator) {
            (Action::Tick, _) => state.tick(),
            (Action::Acquire(nodes), _) => {
                state.rounds += 1;
                self.ask(&mut state, nodes, Some(last.rounds + 1));
            }
            (Action::Extend(nodes), _) => self.ask(&mut state, nodes, None),
            (Action::Release(nodes), _) => {
                state.validity = 0;
                each(nodes).for_each(|node| state.locks[node] = None);
            }
            (Action::Read(nodes), _) => {
                state.number =
                    each(nodes).filter_map(|node| Some(last.locks[node]?.number)).max()?;
                state.operator = Operator::Read(last.longest(nodes)?);
            }
            (Action::Store(nodes), Operator::Read(life)) => {
                // Nodes that miss this round may have an earlier and shorter revocation, so each round is counted alone.
                state.revocations = [None; NODES];
                for node in each(nodes) {
                    state.revocations[node] = Some(Key { number: last.number, left: life });
                    state.locks[node] = last.locks[node].filter(|_| self.rules.keeps_lock);
                }
                state.operator = Operator::Stored(life);
            }
            (Action::Confirm(nodes), Operator::Stored(life)) => {
                self.confirm(&mut state, nodes, life);
            }
            _ => return None,
        }
        if let Operator::Confirmed(nodes) = state.operator
            && each(nodes).any(|node| state.locks[node].is_none())
        {
            state.operator = Operator::Done;
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            // The rival gets the lock as soon as a quorum is free.
            Property::always(NO_OVERLAP, |_, state: &State| {
                let free = those(u8::MAX, |node| state.locks[node].is_none());
                state.validity == 0 || free.count_ones() < QUORUM
            }),
            Property::always(ENDS, |_, state: &State| !state.has_escaped),
            Property::always(SPARES, |_, state: &State| !state.has_hit_later),
            Property::sometimes("a working holder is revoked", |_, state: &State| {
                state.validity > 0 && matches!(state.operator, Operator::Confirmed(_))
            }),
            Property::sometimes("the owner holds the lock again", |_, state: &State| {
                let is_stored = state.revocations.iter().all(Option::is_some);
                let is_later = |lock: &Option<Key>| lock.is_some_and(|it| it.number > state.number);
                is_stored && state.validity == LEASE && state.locks.iter().all(is_later)
            }),
        ]
    }
}
